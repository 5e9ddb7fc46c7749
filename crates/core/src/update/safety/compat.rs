//! Released items that the program itself no longer uses.

use super::{Restarted, Scene, restarted_voters};
use crate::domain::ids::NodeName;

/// S3: finds the voter whose recent restart blocks the stop or resignation of `node`, even if that voter is up and has
/// caught up. If there are several, returns the one that restarted last. Returns `None` if `node` is already down, or
/// if stopping `node` loses the quorum anyway.
pub fn restarted_beside(cluster: &Scene<'_>, node: &NodeName) -> Option<Restarted> {
    restarted_voters(cluster, node).into_iter().min_by_key(|found| found.runs_for)
}

impl Scene<'_> {
    /// Whether a node is responding.
    pub fn answers(&self, node: &NodeName) -> bool {
        self.watch.node(node).and_then(|t| t.own(self.now)).is_some()
    }

    /// Whether a node has been unresponsive for ten seconds. A single lost response does not count.
    pub fn is_down(&self, node: &NodeName) -> bool {
        self.verdict(node).is_unresponsive()
    }
}
