//! Rules for changes of the leader that go wrong.

use std::time::Duration;

use super::{Checker, Entry};

/// A node is down once it has been unresponsive for this long.
const DOWN_AFTER: Duration = Duration::from_secs(10);

impl Checker {
    /// S7: an update that does not complete may end without restoring the priority of a node that is down.
    pub(super) fn excuse_unreachable_priority(&mut self, entry: &Entry) {
        let changes = ["PriorityLoweringRequested", "ElectionPriorityRequested"];
        let change = self.history().iter().rfind(|e| changes.contains(&e.kind.as_str()));
        let n = change.and_then(|change| self.names.iter().position(|name| name == change.text("node")));
        if let Some(n) = n.filter(|_| entry.is_end() && entry.kind != "UpdateCompleted") {
            let node = &mut self.nodes[n];
            node.priority_disputed |= node.unresponsive_since.is_some_and(|since| since + DOWN_AFTER <= entry.at);
        }
    }
}
