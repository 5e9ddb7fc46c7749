//! Handles a voter outside the plan, which has joined while the current node was out of service.
//!
//! The worker neither polls nor changes that voter, so only an operator can remove it or make it resign.

use super::{NodeContext, Proposal};
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::Address;
use crate::domain::reason::Code;
use crate::domain::time::lasting;
use crate::lifecycle::limits::LASTING;
use crate::lifecycle::manual_resignation::{resign_by_hand, resign_url};

impl NodeContext<'_> {
    /// The leader outside the plan that the current node has reported for [`LASTING`]. The node's lag cannot be measured
    /// against it, so the node never counts as caught up.
    pub(super) fn unplanned_leader(&self) -> Option<&Address> {
        let (leader, listed_for) = self.track()?.listed_leader(self.now)?;
        if self.is_planned(leader) || listed_for <= LASTING {
            return None;
        }

        // A node's own entry is more recent than any other node's view.
        let mut own_entries = self.observed.watch.nodes().filter_map(|(_, track)| track.own(self.now));
        if own_entries.any(|own| own.state == NodeState::Leader) {
            return None;
        }
        Some(&leader.address)
    }

    /// Parks the update until a planned voter leads, and the current node has caught up with it.
    pub(super) fn park_for_unplanned_leader(&self, leader: &Address) -> Proposal {
        let node = &self.current.node;
        let found = format!(
            "the voter at {leader} is not in the plan, and has been the leader for more than {}, so the worker cannot \
             confirm that {node} has caught up",
            lasting(LASTING)
        );
        let remedy = format!(
            "the update continues automatically once a planned voter leads and {node} has caught up; if the voter at \
             {leader} is still the leader, do not stop it; {}",
            self.resignation_advice(leader)
        );
        self.parked(Code::UNPLANNED_LEADER, found, &remedy)
    }

    /// The remedy if a voter outside the plan is alive. A leader that has enough voters drops any other that joins.
    pub(super) fn unplanned_voter_remedy(&self) -> Option<String> {
        let node = &self.current.node;
        if !self.cluster.is_voter(node) {
            return None;
        }

        let views = self.observed.watch.nodes().filter_map(|(_, track)| track.fresh_view(self.now));
        let mut voters =
            views.flat_map(|view| &view.members).filter(|entry| entry.is_alive && !entry.is_read_only_replica);
        let unplanned = voters.find(|voter| !self.is_planned(voter))?;

        let other = &unplanned.address;
        let mut steps = format!("stop the server at {other} while the other voters are up, and start that of {node}");
        if unplanned.state == NodeState::Leader {
            let advice = self.resignation_advice(other);
            steps = format!("if it is still the leader, it must resign first; {advice}; then {steps}");
        }
        Some(format!(
            "the voter at {other} is not in the plan, and has probably taken the place of {node}, which the leader \
             then drops at each start; {steps}; the update then continues automatically"
        ))
    }

    fn is_planned(&self, entry: &MemberEntry) -> bool {
        self.cluster.plan.members.iter().any(|member| member.address == entry.address)
    }

    fn resignation_advice(&self, leader: &Address) -> String {
        let (advice, _) = resign_by_hand(&resign_url(leader, self.added.nodes_use_tls));
        advice
    }
}
