//! The execution of intents. Only the process that appended an intent executes its effect: at most once, within
//! seconds, and after an audit.

use std::time::Duration;

use super::DecisionContext;
use super::owner::audit_owner;
use crate::domain::ids::{NodeName, Revision};
use crate::domain::time::Moment;
use crate::lifecycle::audit::{Violation, audit, audit_capacity, audit_task};
use crate::lifecycle::limits::ACT_WINDOW;
use crate::update::fold::IntentRecord;
use crate::update::{Attempts, Decision, EffectReport, Execution, Inputs, SideEffect, Signals, Update};

/// A command that is killed at its time limit needs this long to exit.
const KILLED_WITHIN: Duration = Duration::from_secs(20);

/// The largest error of a wall clock that cannot shorten the wait for another process's command.
const CLOCK_ERROR_MAX: Duration = Duration::from_hours(6);

/// What this process knows about the effect of an intent.
#[derive(Clone, Copy)]
pub(in crate::update) enum EffectStatus<'a> {
    /// The store has not acknowledged the intent.
    Unacknowledged,
    /// The effect may be executed until this moment.
    Due(Moment),
    /// The effect was not executed, and never will be.
    Expired,
    Running,
    Finished(Moment, &'a EffectReport),
    /// Another process appended the intent, and may have executed it.
    OtherProcess,
}

impl Attempts {
    fn status(&self, intent: Revision, now: Moment) -> EffectStatus<'_> {
        let Some(attempt) = self.0.get(&intent) else { return EffectStatus::OtherProcess };
        let deadline = attempt.first_sent.after(ACT_WINDOW);
        match &attempt.report {
            Some((at, report)) => EffectStatus::Finished(*at, report),
            None if attempt.executed => EffectStatus::Running,
            None if now > deadline => EffectStatus::Expired,
            None if attempt.acknowledged => EffectStatus::Due(deadline),
            None => EffectStatus::Unacknowledged,
        }
    }
}

impl Update {
    /// The intents whose effects may still matter.
    pub(in crate::update) fn open_intents(&self) -> impl Iterator<Item = Revision> {
        let task = self.task.run.as_ref().map(|run| run.announced);
        let groups = self.groups.by_name.values().filter_map(|group| group.open.as_ref()).map(|open| open.intent);
        let election = self.canary.election.as_ref().map(|election| election.intent);
        let priority = self.canary.priority.as_ref().map(|change| change.intent);
        let scavenge = self.task.scavenge.run.as_ref();
        let scavenge_start = scavenge.map(|run| run.announced);
        let scavenge_stop = scavenge.and_then(|run| run.stop).map(|stop| stop.announced);
        let hook = self.hooks.open_attempt().map(|(announced, _)| *announced);
        let unanswered = self.capacity.requests.iter().filter(|request| request.result.is_none());
        let reservations = unanswered.map(|request| request.announced);
        let release = self.capacity.release.map(|(announced, _)| announced);

        task.into_iter()
            .chain(groups)
            .chain(election)
            .chain(priority)
            .chain(scavenge_start)
            .chain(scavenge_stop)
            .chain(hook)
            .chain(reservations)
            .chain(release)
            .map(|intent| intent.revision)
    }

    /// Whether this process has yet to record a hook's outcome, a scavenge's id or a recovery suspension. No other
    /// process knows them. A worker that took over now would have to wait for the hook's timeout, or would be unable to
    /// stop the scavenge.
    pub(super) fn awaits_own_record(&self, signals: &Signals, now: Moment) -> bool {
        let is_own = |intent: &IntentRecord| {
            !matches!(signals.attempts.status(intent.revision, now), EffectStatus::OtherProcess)
        };
        let awaits_hook_outcome = self.hooks.open_attempt().is_some_and(|(announced, _)| is_own(announced));
        let awaits_scavenge_id =
            self.task.scavenge.run.as_ref().is_some_and(|run| run.started.is_none() && is_own(&run.announced));

        signals.groups.has_unrecorded() || awaits_hook_outcome || awaits_scavenge_id
    }

    /// The last check before a call or effect, using the latest observations. It is independent of `decide`.
    ///
    /// # Errors
    /// Returns every rule that the decision would violate.
    pub fn audit(&self, decision: &Decision, inputs: &Inputs<'_>, now: Moment) -> Result<(), Vec<Violation>> {
        let Inputs { observed, signals, .. } = inputs;
        audit_owner(decision, inputs.owner)?;
        self.audit_groups(decision, signals)?;
        self.audit_election(decision, observed.watch, now)?;

        match decision {
            Decision::Call(action) => {
                audit(action, &self.state, observed, now)?;
                let listed = signals.reservations.listed.as_ref().map(|(at, listed)| (*at, &**listed));
                if self.spec.hold_capacity { audit_capacity(action, &self.state, listed, now) } else { Ok(()) }
            }
            Decision::Execute(execution) => self.audit_effect(execution, inputs, now),
            Decision::Record(_) | Decision::Observe(_) | Decision::Wait(_) | Decision::Done(_) => Ok(()),
        }
    }

    fn audit_effect(&self, execution: &Execution, inputs: &Inputs<'_>, now: Moment) -> Result<(), Vec<Violation>> {
        let Inputs { observed, signals, .. } = inputs;
        match execution.effect {
            // These may take the node out of service, so they must pass the rules of a stop.
            SideEffect::Reboot(_) | SideEffect::RunTask(_) => {
                audit_task(&execution.node, execution.intent, &self.state, observed, now)
            }
            SideEffect::StartScavenge { .. }
            | SideEffect::StopScavenge { .. }
            | SideEffect::RunHook(_)
            | SideEffect::Reserve(_)
            | SideEffect::Release(_)
            | SideEffect::SuspendGroup { .. }
            | SideEffect::ResumeGroup { .. }
            | SideEffect::SetPriority(..)
            | SideEffect::Resign(_) => {
                let holds_lease = self.state.holder.as_ref().is_some_and(|holder| holder.incarnation == observed.me);
                let is_due = matches!(signals.attempts.status(execution.intent, now), EffectStatus::Due(_));
                if holds_lease && is_due {
                    return Ok(());
                }
                let found = "this worker does not hold the update's lease, or the intent is not due".to_owned();
                Err(vec![Violation { rule: "S4", found }])
            }
        }
    }
}

impl DecisionContext<'_> {
    pub(in crate::update) fn effect_status(&self, intent: IntentRecord) -> EffectStatus<'_> {
        self.signals.attempts.status(intent.revision, self.now)
    }

    /// The effect whose intent was just recorded.
    pub(super) fn due_effect(&self) -> Option<Execution> {
        self.due_task()
            .or_else(|| self.due_scavenge_call())
            .or_else(|| self.due_election_call())
            .or_else(|| self.due_hook())
            .or_else(|| self.due_reservation())
            .or_else(|| self.due_release())
    }

    /// The execution of an intent's effect, if that is due.
    pub(in crate::update) fn if_due(
        &self,
        intent: IntentRecord,
        node: &NodeName,
        effect: impl FnOnce() -> Option<SideEffect>,
    ) -> Option<Execution> {
        let EffectStatus::Due(deadline) = self.effect_status(intent) else { return None };
        let effect = effect()?;
        Some(Execution { intent: intent.revision, deadline, node: node.clone(), effect })
    }

    /// Handles a command that was started by another process, and returns the moment by which it must have exited. If
    /// it may still be running, returns `Err` with the wall-clock time by which it will have exited.
    pub(in crate::update) fn orphaned_command_exited(
        &self,
        intent: IntentRecord,
        limit: Duration,
    ) -> Result<Moment, jiff::Timestamp> {
        let lifetime = ACT_WINDOW + limit + KILLED_WITHIN;
        let exits = intent.seen.after(lifetime);

        // The monotonic clock counts only from when this process first saw the intent, so the wall clock may show
        // sooner that the command has exited. It needs a margin, because it can be adjusted in either direction, or
        // differ from that of the other process.
        let age = Duration::try_from(self.observed.wall.duration_since(intent.at)).unwrap_or_default();
        match age.checked_sub(lifetime + CLOCK_ERROR_MAX) {
            Some(overdue) => Ok(self.now.before(overdue).min(exits)),
            None if exits <= self.now => Ok(exits),
            None => Err(self.observed.wall.checked_add(exits.since(self.now)).unwrap_or(jiff::Timestamp::MAX)),
        }
    }
}
