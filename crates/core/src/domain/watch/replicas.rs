//! Identifies the unresponsive members that are certainly read-only replicas. No step has to wait for them.

use super::{ClusterWatch, DOWN_AFTER};
use crate::domain::ids::{Address, NodeName};
use crate::domain::time::Moment;

impl ClusterWatch {
    /// Whether `node` has been unresponsive for [`DOWN_AFTER`], and cannot be a voter: no gossip lists it as one, and
    /// the `other_voters`, dead or alive, are all of the cluster's `voters`.
    pub(crate) fn is_unresponsive_replica(
        &self,
        (node, address): (&NodeName, &Address),
        other_voters: usize,
        voters: usize,
        now: Moment,
    ) -> bool {
        // These views have no placeholders.
        let views = self.nodes.values().filter_map(|track| track.last_view.as_ref());
        let mut entries = views.flat_map(|(_, view)| &view.members).filter(|entry| entry.address == *address);
        self.polls_failed_for(node, now) >= DOWN_AFTER
            && other_voters == voters
            && entries.all(|entry| entry.is_read_only_replica)
    }
}
