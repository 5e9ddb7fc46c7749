//! The warnings about what an update leaves unresolved at its end.

use super::{Update, Warning};
use crate::domain::data_loss::CHECK_THE_AGE;
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;

impl<Message> Warning<Message> {
    pub fn new(code: Code, node: NodeName, message: Message) -> Self {
        Self { code: code.as_str(), node, message }
    }
}

impl Update {
    /// The node whose priority may still be changed, and its original priority.
    pub(super) fn changed_priority(&self) -> Option<(NodeName, i32)> {
        if let Some(current) = &self.state.current
            && let Some(lowered) = current.lowered
        {
            return Some((current.node.clone(), lowered.original));
        }
        self.canary.priority.as_ref().map(|change| (change.node.clone(), change.original))
    }

    /// Adds the warnings of a final event. `changed_priority` is from before that event, which clears the current node.
    pub(super) fn note_end_warnings(&mut self, changed_priority: Option<(NodeName, i32)>) {
        for node in self.data_losses.own_doubts.keys() {
            let message = format!(
                "cannot confirm that {node} kept its data; check that its volume is mounted (findmnt), and \
                 {CHECK_THE_AGE}"
            );
            self.warnings.push(Warning::new(Code::DATA_UNKNOWN, node.clone(), message));
        }
        if let Some(node) = &self.capacity.node {
            let results = self.capacity.requests.iter().filter_map(|request| request.result.as_ref());
            for id in results.filter_map(|(_, reserved)| reserved.reservation_id.as_ref()) {
                let message = self.state.with_region(&format!(
                    "the capacity reservation {id} for {node} may be billed until it expires; to cancel it: `aws ec2 \
                     cancel-capacity-reservation --capacity-reservation-id {id}`"
                ));
                self.warnings.push(Warning::new(Code::CAPACITY_NOT_RELEASED, node.clone(), message));
            }
        }
        if let Some((node, original)) = changed_priority {
            let message = format!(
                "the priority of {node} was not restored; if the node responds again without a restart, set it as an \
                 admin: POST /admin/node/priority/{original}"
            );
            self.warnings.push(Warning::new(Code::PRIORITY_NOT_RESTORED, node, message));
        }
    }
}
