//! A lease holder that has not confirmed that the update belongs to its own cluster, as in a restored copy.
//!
//! While the owner is unknown, it may start a stopped node, and undo what a cancelled update has prepared. If the owner
//! is another cluster, it makes no call at all. In both cases, it offers the lease to other workers once it is blocked.

use super::DecisionContext;
use crate::domain::owner::Owner;
use crate::domain::reason::{CLUSTER_DIFFERS, Code};
use crate::event::{Event, Hook, HookSkipped, StepDelayed};
use crate::lifecycle::action::Call;
use crate::lifecycle::audit::Violation;
use crate::lifecycle::steps::{Proposal, answer_command};
use crate::update::{Decision, SideEffect};

/// What an event's call would do to the instances of another cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Impact {
    /// The event is no intent, or belongs to the start of a stopped node.
    None,
    /// It undoes an earlier step of the update.
    Cleanup,
    /// It disrupts a running node, or prepares for that.
    Disruption,
}

impl DecisionContext<'_> {
    /// The next step, if the update belongs to another cluster.
    pub(super) fn in_another_cluster(&self) -> Option<Decision> {
        let Owner::AnotherCluster(other) = self.inputs.owner else { return None };
        let request = self.state.request.as_ref()?;
        if self.state.end.is_some() || matches!(self.proposal, Proposal::Done(_)) {
            return None;
        }

        if let Some(answer) = answer_command(self.state, &self.observed.update) {
            return Some(Decision::record_event(answer));
        }
        // The worker of a running cluster may share this event store, and still need the update to bring a node back.
        let id = self.observed.update;
        if self.state.cancelled.is_some() && other.is_stopped {
            // The result must not simply advise starting the instances, so the history needs the cause.
            let is_recorded = self.state.delayed.as_ref().is_some_and(|delay| delay.reason == CLUSTER_DIFFERS);
            if !is_recorded {
                let waiting = self.waiting(None, Code::CLUSTER_DIFFERS, other.found(id), true);
                return Some(Decision::record(StepDelayed::from(waiting)));
            }
            return self.end_without_calls(Code::CLUSTER_DIFFERS, "it belongs to another cluster");
        }

        Some(self.unmet(None, Code::CLUSTER_DIFFERS, other.found(id), other.remedy(id, &request.cluster)))
    }

    /// The step to take instead of `decision`, if that needs a confirmed owner. Only intents are examined, because a
    /// process executes no intent but its own.
    pub(super) fn blocked_by_unknown_owner(&self, decision: &Decision) -> Option<Decision> {
        let Owner::Unknown(error) = self.inputs.owner else { return None };
        let Decision::Record(events) = decision else { return None };

        let is_cancelled = self.state.cancelled.is_some();
        let allowed = if is_cancelled { Impact::Cleanup } else { Impact::None };
        if events.iter().all(|event| self.impact(event) <= allowed) {
            return None;
        }

        // A cancellation would restart a node that does not rejoin, or make a failed canary resign.
        if is_cancelled && self.is_parked(None, Code::CLUSTER_UNCONFIRMED) {
            return self.end_without_calls(Code::CLUSTER_UNCONFIRMED, "it may belong to another cluster");
        }

        let found = format!("cannot confirm that the update's instances belong to this cluster: {error}");
        let remedy = format!(
            "fix the cause, and the update continues automatically; if this cluster is a restored copy, end the \
             update: `esdb-rollout cancel {}`",
            self.observed.update
        );
        Some(self.unmet(None, Code::CLUSTER_UNCONFIRMED, found, remedy))
    }

    fn impact(&self, event: &Event) -> Impact {
        match event {
            Event::TagRequested(tag) if tag.remove => Impact::Cleanup,
            Event::HookStarted(hook) if hook.hook == Hook::AfterNode => Impact::Cleanup,
            Event::ElectionPriorityRequested(request) if request.priority == request.original => Impact::Cleanup,
            // An active group would terminate the stopped node.
            Event::GroupSuspendRequested(_) if self.update.node_is_out_of_service() => Impact::None,
            Event::PriorityRestorationRequested(_)
            | Event::TaskStopRequested(_)
            | Event::CapacityReleaseRequested(_)
            | Event::GroupSuspendRequested(_)
            | Event::GroupResumeRequested(_) => Impact::Cleanup,
            Event::NodeSelected(_)
            | Event::HookStarted(_)
            | Event::CapacityRequested(_)
            | Event::TagRequested(_)
            | Event::PriorityLoweringRequested(_)
            | Event::ResignationRequested(_)
            | Event::InstanceStopRequested(_)
            | Event::InstanceRebootRequested(_)
            | Event::TaskStarted(_)
            | Event::ScavengeRequested(_)
            | Event::ElectionPriorityRequested(_)
            | Event::ElectionRequested(_) => Impact::Disruption,
            _ => Impact::None,
        }
    }

    /// The next step in ending a cancelled update, which only records what it leaves behind.
    fn end_without_calls(&self, code: Code, why: &str) -> Option<Decision> {
        let reason = format!("the update was cancelled without any call, because {why}");
        let lifecycle = self.lifecycle_context()?;
        if let Some(current) = &self.state.current {
            return Some(lifecycle.leave_node(current, code, &reason).into());
        }

        if let Some(cycle) = &self.update.hooks.cycle
            && self.update.hooks.required.after_node.is_some()
        {
            return Some(Decision::record(HookSkipped { node: cycle.node.clone(), hook: Hook::AfterNode, reason }));
        }
        if let Some((name, group)) = self.update.groups.by_name.iter().find(|(_, g)| !g.to_resume().is_empty()) {
            return Some(self.leave_suspended(name, group, reason));
        }
        lifecycle.end_cancelled().map(Decision::from)
    }
}

/// Rejects whatever takes a running node out of service or out of the leadership, unless the owner is confirmed.
pub(super) fn audit_owner(decision: &Decision, owner: &Owner) -> Result<(), Vec<Violation>> {
    let disrupts = match decision {
        Decision::Call(action) => {
            matches!(action.call, Call::StopInstance { .. } | Call::RebootInstance { .. } | Call::Resign { .. })
        }
        Decision::Execute(execution) => {
            execution.effect.starts_the_task() || matches!(execution.effect, SideEffect::Resign(_))
        }
        Decision::Record(_) | Decision::Observe(_) | Decision::Wait(_) | Decision::Done(_) => false,
    };
    if disrupts && *owner != Owner::ThisCluster {
        return Err(vec![Violation { rule: "S5", found: "the update may belong to another cluster".into() }]);
    }
    Ok(())
}
