//! Reports an update that ends with a leader of low priority. Servers compare priorities only during an election, and
//! only among the first voters to respond, so the preferred voter does not take the leadership back by itself.

use super::Deciding;
use crate::aggregate::{EndFields, Extension, LowPriorityLeader, NewEntry};
use crate::domain::cluster::NodeState;
use crate::update::event::{Event, PlannedMember, Role};

impl Deciding<'_> {
    /// Adds the leader to a final event, if another voter has a higher priority.
    pub(super) fn noting_leader_priority(&self, entry: NewEntry) -> NewEntry {
        let NewEntry::Released(event, None) = entry else { return entry };
        let extension = match *event {
            Event::UpdateCompleted(_) => Extension::Completed,
            Event::UpdateFailed(_) => Extension::Failed,
            Event::UpdateCancelled(_) => Extension::Cancelled,
            _ => return NewEntry::Released(event, None),
        };
        let fields = self.low_priority_leader().map(|low_priority_leader| EndFields { low_priority_leader });
        NewEntry::Released(event, fields.map(extension))
    }

    fn low_priority_leader(&self) -> Option<LowPriorityLeader> {
        let voters = self.state.plan.as_ref()?.members.iter().filter(|member| member.role != Role::ReadOnlyReplica);
        let own = |member: &PlannedMember| self.observed.watch.node(&member.node)?.own(self.now);
        let voters = || voters.clone().filter_map(|member| Some((member, own(member)?)));
        let (leader, its) =
            voters().filter(|(_, own)| own.state == NodeState::Leader).max_by_key(|(_, own)| own.epoch)?;
        let (preferred, highest) = voters().max_by_key(|(_, own)| own.priority)?;
        let scheme = if self.inputs.nodes_use_tls { "https" } else { "http" };
        (leader.role != Role::Leader && its.priority < highest.priority).then(|| LowPriorityLeader {
            node: leader.node.clone(),
            priority: its.priority,
            preferred: preferred.node.clone(),
            preferred_priority: highest.priority,
            resign_url: format!("{scheme}://{}/admin/node/resign", leader.address),
        })
    }
}
