//! The order of a decision, as four tables: refusals, stages, corrections and reports.
//!
//! The first refusal or stage that has a step decides. If none has, the lifecycle's proposal stands, as `operation.rs`
//! adapts it. The stages and corrections are skipped before the plan, after the end, and while another worker holds the
//! lease.
//!
//! An intent creates an obligation: run `after_node`, release capacity, resume the Auto Scaling group, stop the
//! scavenge. Any worker finishes it, or records its failure, before the update ends. A paused update, or one outside
//! its window, runs the first two as well, and repeats their gates when it continues.

use super::DecisionContext;
use super::gates::Gates;
use crate::lifecycle::action::Call;
use crate::lifecycle::steps::{Proposal, answer_command};
use crate::update::Decision;

type Refusal = fn(&DecisionContext<'_>) -> Option<Decision>;
type Stage = fn(&DecisionContext<'_>, &Gates<'_>) -> Option<Decision>;
type Rewrite = fn(&DecisionContext<'_>, Decision) -> Decision;

/// Why this worker may handle no node of the update.
const REFUSALS: &[Refusal] = &[|d| d.in_wrong_account(), |d| d.in_another_cluster()];

/// Calls come first, because an intent expires within seconds. A stopped node's recovery precedes the gates.
const STAGES: &[Stage] = &[
    // Suspend or resume an Auto Scaling group, after the recorded intent.
    |d, _| d.due_group_call().map(Decision::Execute),
    // Make the proposed call. Before a stop or reboot, read the node's group again.
    |d, _| d.lifecycle_call(),
    // Run the task, hook, election or reservation whose intent was just recorded.
    |d, _| d.side_effect(),
    // Record a group call's outcome, and suspend a group that was resumed from outside.
    |d, _| d.group_step(),
    // Record the proposed events of a node that is out of service.
    |d, _| d.node_recovery(),
    // Record the result of a hook, reservation, failover, write probe, health check or check of peer calls.
    |d, _| d.unrecorded_outcome().map(Decision::record),
    // Wait for a command that may still run, and for the restart that it declares.
    |d, _| d.restart_step(),
    // Measure, elect and judge. A changed priority is restored before anything but an election.
    |d, _| d.canary_step(),
    // Record the proposed events, unless they need a gate or a cleanup.
    |d, gates| d.lifecycle_event(gates),
    // Read what the blocking gate needs.
    |_, gates| gates.query().map(Decision::Observe),
    // Release reserved capacity, and run `after_node`.
    |d, gates| d.cleanups(gates),
    // Report a node that stays drained during a pause, because this worker lacks the hook.
    |d, gates| d.drained_during_pause(gates),
    // Resume the groups before the update ends. This follows the cleanups, because a node that is still drained may
    // fail the group's health checks.
    |d, _| d.resume_groups(),
    // Wait, park, or prepare the node, as the blocking gate says.
    |_, gates| gates.blocker().cloned(),
    // Park if EC2 rejects credentials that their source has not replaced, or any for two minutes. Without EC2, no step
    // reaches the gates.
    |d, _| if d.state.parked.is_none() { d.expired_credentials() } else { None },
    // Select the canary.
    |d, _| d.select_canary(),
    // Follow the reboot, command or scavenge to its end.
    |d, _| d.task_step(),
    // Before a completion, wait up to 60 s for the projections and subscription groups that a resignation interrupted.
    |d, _| d.await_workloads(),
    // Before a completion, wait for successful calls between the last node and its peers.
    |d, _| d.await_peer_calls(),
];

/// Each may replace the step of the stages. An intent that remains then needs the instances' confirmed owner.
const CORRECTIONS: &[Rewrite] = &[
    // Report a node that is silent after its command.
    |d, decision| d.with_silence_after_command(decision),
    // Park again for a lifted suspension, once the node is back.
    |d, decision| d.park_if_suspension_lifted(decision),
];

/// These apply to every decision. They come last, because they only report.
const REPORTS: &[Rewrite] = &[
    // Turn a wait into the record of its delay.
    |d, decision| d.update.with_delay_records(decision, d.inputs, d.now),
    // Turn a wait or the end into the record of an outage.
    |d, decision| d.update.with_outage_records(decision, d.inputs, d.now),
    // Add the projections and subscription groups to the events.
    |d, decision| d.with_workloads(decision),
];

impl DecisionContext<'_> {
    pub(super) fn refusal_of_the_worker(&self) -> Option<Decision> {
        REFUSALS.iter().find_map(|refusal| refusal(self))
    }

    /// The step of the first stage that has one, or else the lifecycle's proposal.
    pub(super) fn run_stages(&self, gates: &Gates<'_>) -> Decision {
        STAGES.iter().find_map(|stage| stage(self, gates)).unwrap_or_else(|| self.lifecycle_step())
    }

    /// The corrected step, and whether this worker can handle no node until it knows the owner.
    pub(super) fn corrected(&self, step: Decision) -> (Decision, bool) {
        let step = CORRECTIONS.iter().fold(step, |step, correct| correct(self, step));
        match self.blocked_by_unknown_owner(&step) {
            Some(instead) => (instead, true),
            None => (step, false),
        }
    }

    pub(super) fn with_reports(&self, decision: Decision) -> Decision {
        REPORTS.iter().fold(decision, |decision, report| report(self, decision))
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
        let is_out = self.state.current.as_ref().is_some_and(|current| current.step.out_of_service());
        if !is_out || !matches!(self.proposal, Proposal::Record(_)) {
            return None;
        }
        if self.outstanding_restart().is_some() || self.ends_the_update() {
            return None;
        }
        Some(self.lifecycle_step())
    }

    fn restart_step(&self) -> Option<Decision> {
        let step = self.outstanding_restart()?;
        // The lifecycle does not process operators' commands while a node is out of service, so do that here.
        if matches!(step, Decision::Wait(_))
            && let Some(answer) = answer_command(self.state, &self.observed.update)
        {
            return Some(Decision::record_event(answer));
        }
        Some(step)
    }

    /// The lifecycle's events that need neither a gate nor a cleanup.
    fn lifecycle_event(&self, gates: &Gates<'_>) -> Option<Decision> {
        if !matches!(self.proposal, Proposal::Record(_)) || self.needs_cleanups(gates) {
            return None;
        }
        Some(self.lifecycle_step())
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
