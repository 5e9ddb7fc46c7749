//! Members that no longer have their planned instance. An update changes only the instances in its plan, so it takes a
//! new update to continue.
//!
//! A member has been replaced if it responds although its planned instance is terminated, or unknown to EC2.

use super::{NodeContext, Proposal, UpdateContext, record};
use crate::domain::reason::{self, Code};
use crate::update::event::{NodeFailed, NodeResult, PlannedMember, Role};
use crate::update::safety;

fn describe_replaced(PlannedMember { node, instance, .. }: &PlannedMember) -> String {
    format!("{node} serves on another instance than {instance}, which the plan names and which is gone")
}

impl UpdateContext<'_> {
    /// Parks if the update needs a member that has been replaced, or a voter whose instance EC2 has forgotten.
    pub(super) fn outdated_plan(&self) -> Option<Proposal> {
        let (state, observed) = (self.state, self.observed);
        let is_ending = state.in_hand.is_none() && state.has_no_node_left();
        if state.cancelled.is_some() || is_ending && (state.failure.is_some() || state.rollback.is_some()) {
            return None;
        }
        self.cluster.plan.members.iter().find_map(|member @ PlannedMember { node, instance, .. }| {
            let is_replica = member.role == Role::ReadOnlyReplica;
            let is_needed_voter = !is_replica && !is_ending;
            let is_left_out = is_replica && self.is_rollback
                || state
                    .results
                    .get(node)
                    .is_some_and(|of| matches!(of.result, NodeResult::Pending | NodeResult::Failed));
            let is_in_result = self.cluster.plan.order.contains(node) && !is_left_out;
            let is_forgotten = observed.is_gone(member) && !observed.instances.contains_key(instance);
            let (found, first) = if (is_needed_voter || is_in_result) && observed.is_replaced(member, self.now) {
                (describe_replaced(member), "")
            } else if is_needed_voter && is_forgotten {
                (
                    format!("EC2 no longer knows {instance}, the planned instance of {node}"),
                    "replace the node if it is down; ",
                )
            } else {
                return None;
            };
            let (id, then) = (observed.update, self.plan_again());
            let remedy = format!("{first}cancel this update: `esdb-rollout cancel {id}`; then {then}");
            Some(self.parked(Code::OTHER_INSTANCE_TERMINATED, found, &remedy))
        })
    }

    fn plan_again(&self) -> String {
        let request = match self.state.goes_back() {
            true => format!(
                "roll back{} with a new plan: `esdb-rollout rollback {}`",
                self.state.rollback_target(),
                self.observed.update
            ),
            false => "request the change again with `esdb-rollout apply`".to_owned(),
        };
        format!("{request}; if the configuration has the node's instance_id, correct that first")
    }
}

impl NodeContext<'_> {
    /// Ends the update of a node that has been replaced. Its tag and its lowered priority are gone with its instance.
    pub(super) fn replaced(&self) -> Option<Proposal> {
        let member = self.state.member(&self.current.node).filter(|m| self.observed.is_replaced(m, self.now))?;
        Some(record(NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::INSTANCE_TERMINATED.into(),
            remedy: format!("{}; {}", describe_replaced(member), self.plan_again()),
            left_in: "running on another instance".into(),
            observed: safety::evidence(&self.cluster),
        }))
    }
}
