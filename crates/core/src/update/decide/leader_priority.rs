//! Reports an update that ends with a leader of low priority. Servers compare priorities only during an election, and
//! only among the first voters to respond, so the preferred voter does not take the leadership back by itself.

use super::DecisionContext;
use crate::event::{Event, LowPriorityLeader, Role};

impl DecisionContext<'_> {
    /// Adds the leader to a final event, if another voter has a higher priority.
    pub(super) fn noting_leader_priority(&self, mut event: Event) -> Event {
        match &mut event {
            Event::UpdateCompleted(end) => end.low_priority_leader = self.low_priority_leader(),
            Event::UpdateFailed(end) => end.low_priority_leader = self.low_priority_leader(),
            Event::UpdateCancelled(end) => end.low_priority_leader = self.low_priority_leader(),
            _ => {}
        }
        event
    }

    fn low_priority_leader(&self) -> Option<LowPriorityLeader> {
        let (leader, leader_entry) = self.leader()?;
        let (preferred, preferred_entry) = self.responding_voters().max_by_key(|(_, entry)| entry.priority)?;
        if leader.role == Role::Leader || leader_entry.priority >= preferred_entry.priority {
            return None;
        }

        Some(LowPriorityLeader {
            node: leader.node.clone(),
            priority: leader_entry.priority,
            preferred: preferred.node.clone(),
            preferred_priority: preferred_entry.priority,
            resign_url: self.resign_url(leader),
        })
    }
}
