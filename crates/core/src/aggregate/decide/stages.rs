//! The stages of a decision, as one ordered list. The first stage that has a step decides.

use super::DecisionContext;
use super::gates::Gates;
use crate::aggregate::Decision;
use crate::update::action::Call;
use crate::update::lifecycle::{Proposal, answer_pending_command};

type Stage = fn(&DecisionContext<'_>, &Gates<'_>) -> Option<Decision>;

/// ARCHITECTURE.md describes the stages under these names.
const STAGES: [(&str, Stage); 18] = [
    ("group call", |d, _| d.due_group_call().map(Decision::Execute)),
    ("lifecycle call", |d, _| d.lifecycle_call()),
    ("side effect", |d, _| d.side_effect()),
    ("group protection", |d, _| d.group_step()),
    ("node recovery", |d, _| d.node_recovery()),
    ("outcome", |d, _| d.unrecorded_outcome().map(Decision::record)),
    ("restart", |d, _| d.restart_step()),
    ("canary", |d, _| d.canary_step()),
    ("lifecycle event", |d, gates| d.lifecycle_event(gates)),
    ("gate query", |_, gates| gates.query().map(Decision::Observe)),
    ("cleanups", |d, gates| d.cleanups(gates)),
    ("drained node", |d, gates| d.drained_during_pause(gates)),
    // After the cleanups, because a node that is still drained may fail the group's health checks.
    ("group resume", |d, _| d.resume_groups()),
    ("gates", |_, gates| gates.blocker().cloned()),
    ("expired credentials", |d, _| d.expired_credentials().filter(|_| d.state.parked.is_none())),
    ("canary selection", |d, _| d.select_canary()),
    ("task", |d, _| d.task_step()),
    ("workloads", |d, _| d.await_workloads()),
];

impl DecisionContext<'_> {
    /// The step of the first stage that has one, or else the lifecycle's proposal.
    pub(super) fn run_stages(&self, gates: &Gates<'_>) -> Decision {
        STAGES.iter().find_map(|(_, stage)| stage(self, gates)).unwrap_or_else(|| self.lifecycle_step())
    }

    fn lifecycle_call(&self) -> Option<Decision> {
        let Proposal::Act(action) = self.proposal else { return None };
        let takes_down = matches!(action.call, Call::StopInstance { .. } | Call::RebootInstance { .. });
        if takes_down && let Some(read) = self.confirm_suspension() {
            return Some(read);
        }
        Some(Decision::Call(action.clone()))
    }

    fn side_effect(&self) -> Option<Decision> {
        let execution = self.due_effect()?;
        let takes_down = execution.effect.starts_the_task() && self.takes_nodes_down();
        if takes_down && let Some(read) = self.confirm_suspension() {
            return Some(read);
        }
        Some(Decision::Execute(execution))
    }

    /// The lifecycle's events for a node that is out of service.
    fn node_recovery(&self) -> Option<Decision> {
        let is_out = self.state.in_hand.as_ref().is_some_and(|current| current.step.out_of_service());
        let records = matches!(self.proposal, Proposal::Record(..));
        let recovers = is_out && records && self.outstanding_restart().is_none() && !self.ends_the_update();
        recovers.then(|| self.lifecycle_step())
    }

    fn restart_step(&self) -> Option<Decision> {
        let step = self.outstanding_restart()?;
        // The lifecycle does not process operators' commands while a node is out of service, so do that here.
        if matches!(step, Decision::Wait(_))
            && let Some(answer) = answer_pending_command(self.state, &self.observed.update)
        {
            return Some(Decision::record_event(answer));
        }
        Some(step)
    }

    /// The lifecycle's events that need neither a gate nor a cleanup.
    fn lifecycle_event(&self, gates: &Gates<'_>) -> Option<Decision> {
        let is_free = matches!(self.proposal, Proposal::Record(..)) && !self.needs_cleanups(gates);
        is_free.then(|| self.lifecycle_step())
    }

    /// Cleanups run side by side while the lifecycle waits. They block only the next node, a canary and the end.
    fn cleanups(&self, gates: &Gates<'_>) -> Option<Decision> {
        let mut first_wait = None;
        for cleanup in [Self::release_capacity, Self::after_node] {
            match cleanup(self, gates) {
                Some(wait @ Decision::Wait(_)) => first_wait = first_wait.or(Some(wait)),
                Some(step) => return Some(step),
                None => {}
            }
        }
        if self.needs_cleanups(gates) { first_wait } else { None }
    }
}
