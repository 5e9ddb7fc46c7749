//! Members that no longer have their planned instance. An update changes only the instances in its plan, so it takes a
//! new update to continue.
//!
//! A member has been replaced if it responds although its planned instance is terminated, or unknown to EC2.

use super::{NodeContext, Proposal, UpdateContext, record};
use crate::domain::reason::{self, Code};
use crate::domain::words::without_code;
use crate::event::{NodeFailed, NodeResult, PlannedMember, Role};
use crate::lifecycle::safety;

fn describe_replaced(PlannedMember { node, instance, .. }: &PlannedMember) -> String {
    format!("{node} serves on another instance than {instance}, which the plan names and which is gone")
}

impl UpdateContext<'_> {
    /// Parks if the update needs a member that has been replaced, or a voter whose instance EC2 has forgotten.
    pub(super) fn outdated_plan(&self) -> Option<Proposal> {
        let state = self.state;
        if state.cancelled.is_some() {
            return None;
        }
        let is_ending = state.current.is_none() && state.has_no_node_left();
        if is_ending && (state.failure.is_some() || state.rollback.is_some()) {
            return None;
        }

        for member in &self.cluster.plan.members {
            let is_needed_voter = member.role != Role::ReadOnlyReplica && !is_ending;
            if (is_needed_voter || self.is_in_result(member)) && self.observed.is_replaced(member, self.now) {
                return Some(self.park_for_new_plan(describe_replaced(member), ""));
            }

            let PlannedMember { node, instance, .. } = member;
            let is_forgotten = self.observed.is_gone(member) && !self.observed.instances.contains_key(instance);
            if is_needed_voter && is_forgotten {
                let found = format!("EC2 no longer knows {instance}, the planned instance of {node}");
                return Some(self.park_for_new_plan(found, "replace the node if it is down; "));
            }
        }
        None
    }

    /// Whether the plan changes this member, and it has not been left out.
    fn is_in_result(&self, member: &PlannedMember) -> bool {
        if member.role == Role::ReadOnlyReplica && self.is_rollback {
            return false;
        }
        let result = self.state.results.get(&member.node).map(|outcome| &outcome.result);
        let is_left_out = matches!(result, Some(NodeResult::Pending | NodeResult::Failed));
        self.cluster.plan.order.contains(&member.node) && !is_left_out
    }

    /// Parks, and advises a new update. `first` is the start of that remedy.
    fn park_for_new_plan(&self, found: String, first: &str) -> Proposal {
        let id = self.observed.update;
        let remedy = format!("{first}cancel this update: `esdb-rollout cancel {id}`; then {}", self.plan_again());
        self.parked(Code::OTHER_INSTANCE_TERMINATED, found, &remedy)
    }

    fn plan_again(&self) -> String {
        let request = if self.state.goes_back() {
            let id = self.observed.update;
            format!("roll back{} with a new plan: `esdb-rollout rollback {id}`", self.state.rollback_target())
        } else {
            "request the change again with `esdb-rollout apply`".to_owned()
        };
        format!("{request}; if the configuration has the node's instance_id, correct that first")
    }
}

impl NodeContext<'_> {
    /// The remedy for a terminated instance, at whose address nothing serves.
    pub(super) fn terminated_instance_remedy(&self) -> String {
        let Some(command) = self.added.started_command else {
            return "the instance was terminated outside this update; replace this node before you stop any other, then \
                    start a new update"
                .to_owned();
        };

        // An instance that the command has launched may still be booting.
        format!(
            "the instance was terminated during {}; replace this node before you stop any other, and check that its \
             new instance has the data volume mounted (findmnt, /etc/fstab); then start a new update",
            without_code(command)
        )
    }

    /// Ends the update of a node that has been replaced. Its tag and its lowered priority are gone with its instance.
    pub(super) fn replaced(&self) -> Option<Proposal> {
        let member = self.state.member(&self.current.node)?;
        if !self.observed.is_replaced(member, self.now) {
            return None;
        }

        let found = match self.added.started_command {
            Some(command) => format!(
                "{} was terminated during {}, and a new instance serves at the address of {}; check that it has its \
                 data volume mounted (findmnt, /etc/fstab), and only then",
                member.instance,
                without_code(command),
                member.node
            ),
            None => format!("{};", describe_replaced(member)),
        };
        Some(record(NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::INSTANCE_TERMINATED.into(),
            remedy: format!("{found} {}", self.plan_again()),
            left_in: "running on another instance".into(),
            observed: safety::evidence(&self.cluster),
        }))
    }
}
