//! Keeps a voter up while another one is leaving its group. Under a lifecycle hook, a member that is being terminated
//! serves for an hour by default, so neither gossip nor EC2 shows that the quorum is about to depend on the other voters.

use std::time::Duration;

use crate::domain::auto_scaling::Group;
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::event::{GateName, PlannedMember};
use crate::lifecycle::limits::PERSON_AFTER;
use crate::plan::LEAVING_REMEDY;
use crate::update::Decision;
use crate::update::decide::DecisionContext;

/// The polling interval for a group that the worker cannot read and needs no permission for.
const OPTIONAL_POLL_EVERY: Duration = Duration::from_mins(1);

impl DecisionContext<'_> {
    /// The voters that the quorum depends on while `node` is down, each with its group. Empty for a read-only replica.
    fn other_voters_in_groups(&self, node: &NodeName) -> Vec<(&PlannedMember, &str)> {
        let is_voter = |member: &PlannedMember| member.is_voter(self.observed.watch);
        if !self.takes_nodes_down() || !self.state.member(node).is_some_and(is_voter) {
            return Vec::new();
        }

        let members = self.state.plan.iter().flat_map(|plan| &plan.members);
        let others = members.filter(|member| member.node != *node && is_voter(member));
        others.filter_map(|member| Some((member, self.reported_group(member)?))).collect()
    }

    /// Whether the last read of a voter's group failed, and the update may do without it. That is so if the check for
    /// members of groups is waived.
    fn is_unreadable_and_optional(&self, voter: &NodeName, name: &str) -> bool {
        self.group_of(voter).is_none() && self.signals.groups.error(name).is_some()
    }

    /// The other voters whose groups must be read before `node` is taken down.
    pub(super) fn voters_to_confirm(&self, node: &NodeName) -> Vec<(&PlannedMember, &str)> {
        let mut voters = self.other_voters_in_groups(node);
        voters.retain(|(voter, name)| !self.is_unreadable_and_optional(&voter.node, name));
        voters
    }

    /// The groups to poll for [`Self::leaving_voter_blocks`].
    pub(super) fn groups_of_other_voters(&self, node: &NodeName) -> impl Iterator<Item = &str> {
        let mut voters = self.other_voters_in_groups(node);
        voters.retain(|(voter, name)| {
            !self.is_unreadable_and_optional(&voter.node, name) || self.is_optional_poll_due(name)
        });
        voters.into_iter().map(|(_, name)| name)
    }

    fn is_optional_poll_due(&self, name: &str) -> bool {
        self.signals.groups.attempted_at(name).is_none_or(|at| self.now.since(at) >= OPTIONAL_POLL_EVERY)
    }

    /// The step to take instead of taking `node` down, unless every other voter is known to stay in its group.
    pub(super) fn leaving_voter_blocks(&self, node: &NodeName) -> Option<Decision> {
        self.voters_to_confirm(node).into_iter().find_map(|(voter, name)| match self.current_description(name) {
            Some(group) => self.await_voter(node, voter, group),
            None => Some(self.await_group_read(node, name)),
        })
    }

    /// Waits while `voter` is leaving `group`, and then parks.
    fn await_voter(&self, node: &NodeName, voter: &PlannedMember, group: &Group) -> Option<Decision> {
        let departure = group.departure(&voter.instance)?;
        let found = format!("{node} is not taken down, because {} of {} {departure}", voter.instance, voter.node);

        let gate = Some(GateName::GroupSuspension);
        let code = Code::AUTO_SCALING_LEAVING;
        if !self.is_parked(gate, code) && !self.delayed_for(code, PERSON_AFTER) {
            return Some(self.delay(Some(node), code, found));
        }

        let cancel = format!("esdb-rollout cancel {}", self.observed.update);
        let remedy = format!("{LEAVING_REMEDY}; this update cannot continue with a replacement: `{cancel}`");
        Some(self.park(gate, code, found, remedy))
    }
}
