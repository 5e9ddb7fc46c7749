//! The decision of a command in the foreground.
//!
//! An exit takes three steps. A [`Reason`] may pause the update. Once no node and no cleanup needs this process, its
//! worker is asked to stop. The exit follows if the same conditions still hold after the worker has stopped.

use std::time::Duration;

use super::signals::ExitCause;
use super::{
    CTRL_C, Decision, Directive, Ending, Goal, HolderHeartbeat, LISTEN_FOR, Reason, Signals, Wait, WorkerFailure,
    is_paused, is_paused_by_apply,
};
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::event::{AssignedBecause, Event};
use crate::lease::LEASE;
use crate::lifecycle::limits::{EC2_CALL_TIMEOUT, RECOVERY_START_AFTER, TAKE_OVER_QUIET};
use crate::lifecycle::state::{State, UnansweredCommand};
use crate::lifecycle::steps::answer_command;
use crate::update::Update;

/// How long the event store may be unavailable. It may be the cluster that is being updated, but no election takes this
/// long.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(1);

/// The same while a node is down. The event store may need that node for its quorum, so this is long enough for a
/// recovery start and for the server to boot.
const OUTAGE_TIMEOUT_WITH_NODE_DOWN: Duration = Duration::from_mins(10);

/// The same after an interrupt. By then EC2 reports any stop that was requested before the outage.
const OUTAGE_TIMEOUT_WHEN_ENDING: Duration = Duration::from_secs(30);

/// How long an exit for an interrupt or an operator waits for cleanups, once every node is in service.
const CLEANUP_TIMEOUT: Duration = Duration::from_mins(2);

/// How long an exit waits for a new request to be admitted, so that the next `apply` finds it.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long after the last event a live lease holder may still lift an outdated park. This outlasts the quiet period,
/// and the time in which a new worker finds a member unreachable or its instance forgotten.
const PARK_GRACE: Duration = Duration::from_secs(45);

/// The delay before a worker that has failed is replaced.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// No exit rests on an older read. The process may have been suspended since.
const READ_MAX_AGE: Duration = Duration::from_secs(10);

/// The same for a description of the instances.
const DESCRIPTION_MAX_AGE: Duration = EC2_CALL_TIMEOUT.saturating_add(Duration::from_secs(5));

/// Decides the next step. `superseded` is the unfinished update that `update` is waiting to supersede.
pub fn decide(update: &Update, superseded: Option<&Update>, signals: &Signals, now: Moment) -> Directive {
    let context = SessionContext { update, active: superseded.unwrap_or(update), state: update.state(), signals, now };
    let Step { decision, wait } = match signals.goal {
        Goal::Watch => Step { decision: context.end_of_watch().map_or(Decision::Wait, Decision::Exit), wait: None },
        Goal::Finish | Goal::Recover | Goal::Guard => context.step(),
    };

    Directive {
        decision,
        waits: [wait, context.operator_wait(wait), context.lease_wait()].into_iter().flatten().collect(),
        gate_to_ask: context.gate_to_ask(),
        holds_lease: context.holds_lease(),
        has_standing_worker: context.has_standing_worker(),
        is_watched_by_another: context.has_standing_worker()
            || context.has_another_live_holder()
            || context.has_an_unheard_standing_holder(),
    }
}

/// A decision, and what it waits for.
struct Step {
    decision: Decision,
    wait: Option<Wait>,
}

struct SessionContext<'a> {
    update: &'a Update,
    /// The update that may have a node out of service: this one, or the one that it supersedes.
    active: &'a Update,
    state: &'a State,
    signals: &'a Signals,
    now: Moment,
}

impl SessionContext<'_> {
    fn end_of_watch(&self) -> Option<Ending> {
        if let Some(result) = Ending::of(self.state) {
            return Some(result);
        }
        if let Some(reason) = self.halt() {
            return Some(reason.into());
        }
        if let Some(interruption) = self.signals.interruption(self.now) {
            return Some(interruption.reason.into());
        }

        let (since, is_refused) = self.signals.outage?;
        let is_store_lost = is_refused || self.now.since(since) >= OUTAGE_TIMEOUT;
        is_store_lost.then_some(Ending::StoreLost)
    }

    fn step(&self) -> Step {
        if matches!(self.signals.worker.ended, Some((_, Some(WorkerFailure::OtherCluster)))) {
            return Step { decision: Decision::Exit(Ending::WorkerFailed), wait: None };
        }
        if let Some(result) = Ending::of(self.state) {
            // A recovery succeeds whatever the update's result is.
            return self.exit(if self.signals.goal == Goal::Finish { result } else { Ending::Completed });
        }
        if let Some(failure) = self.failure() {
            return self.exit_unless_a_node_is_stopped(failure);
        }
        if self.signals.supersedes
            && self.signals.interrupt.is_none()
            && self.has_a_fresh_read()
            && self.node_is_stuck()
        {
            // The worker keeps running, because the command continues.
            return Step { decision: Decision::Exit(Ending::Completed), wait: None };
        }

        let cause = self.exit_cause();
        let blocker = cause.and_then(|cause| self.blocker(cause));
        if let Some(cause) = cause
            && blocker.is_none()
            && self.has_a_fresh_read()
        {
            return self.exit(self.ending(cause.reason));
        }

        Step {
            decision: self.decide_while_running(cause),
            wait: if self.is_listening() { Some(Wait::StandingWorker) } else { blocker },
        }
    }

    /// The decision of a command that does not exit yet: start a worker, pause or resume the update, or wait.
    fn decide_while_running(&self, cause: Option<ExitCause>) -> Decision {
        if self.needs_own_worker() && self.may_start_worker() {
            return Decision::StartWorker;
        }
        if self.signals.outage.is_some() {
            return Decision::Wait;
        }

        match cause {
            Some(ExitCause { reason, .. }) if self.withdraws_booking(reason) && self.state.cancelled.is_none() => {
                Decision::Cancel
            }
            // A standing worker may still be heard, and would continue the update.
            Some(_) if self.signals.goal == Goal::Finish && self.is_listening() => Decision::Wait,
            Some(ExitCause { reason, .. }) if self.must_pause(reason) => Decision::Pause(reason),
            None if self.may_resume() => Decision::Resume,
            Some(_) | None => Decision::Wait,
        }
    }

    /// Stops the worker first. A success, or an exit for an operator, needs a poll of the members as well.
    fn exit(&self, ending: Ending) -> Step {
        let worker = &self.signals.worker;
        if worker.is_running() {
            let decision = if worker.is_stopping { Decision::Wait } else { Decision::StopWorker };
            return Step { decision, wait: Some(Wait::Cleanup) };
        }

        if ending == Ending::NeedsOperator {
            let since = self.signals.halted_since.unwrap_or(self.signals.started);
            let decision = self.signals.voters.decide_for_operator(since, self.now);
            return Step { decision, wait: Some(Wait::Members) };
        }
        if ending == Ending::Completed && self.signals.goal != Goal::Guard {
            let decision = self.signals.members.decide(self.signals.busy_at, self.now);
            return Step { decision, wait: Some(Wait::Members) };
        }
        Step { decision: Decision::Exit(ending), wait: None }
    }

    /// The ending for a command that cannot continue, because the event store is lost or its worker has failed.
    fn failure(&self) -> Option<Ending> {
        match self.signals.worker.ended {
            Some((_, Some(WorkerFailure::Store))) => return Some(Ending::WorkerFailed),
            Some((_, Some(WorkerFailure::Other))) if !self.node_is_down() => return Some(Ending::WorkerFailed),
            Some(_) | None => {}
        }

        let (since, is_refused) = self.signals.outage?;
        let interruption = self.signals.interruption(self.now);
        let timeout = if is_refused || interruption.is_some() {
            OUTAGE_TIMEOUT_WHEN_ENDING
        } else if self.node_is_down() {
            OUTAGE_TIMEOUT_WITH_NODE_DOWN
        } else {
            OUTAGE_TIMEOUT
        };
        if self.now.since(since) < timeout {
            return None;
        }

        match interruption {
            Some(interruption) => Some(interruption.reason.into()),
            None => Some(Ending::StoreLost),
        }
    }

    /// The stream shows neither a stop that came after the last read nor a recovery start, so EC2 decides.
    fn exit_unless_a_node_is_stopped(&self, ending: Ending) -> Step {
        let worker_ended = self.signals.worker.ended.map(|(at, _)| at);
        let is_fresh = |asked: Moment| self.now.since(asked) <= DESCRIPTION_MAX_AGE && Some(asked) >= worker_ended;
        let Some((_, is_stopped)) = self.signals.stopped_node.filter(|(asked, _)| is_fresh(*asked)) else {
            return Step {
                decision: Decision::DescribeInstances,
                wait: self.node_is_down().then_some(Wait::StoppedNode),
            };
        };

        // If EC2 did not respond, only the stream is left to decide.
        if is_stopped.unwrap_or(self.node_is_down()) {
            let decision = if self.may_start_worker() { Decision::StartWorker } else { Decision::Wait };
            return Step { decision, wait: Some(Wait::StoppedNode) };
        }
        self.exit(ending)
    }

    fn exit_cause(&self) -> Option<ExitCause> {
        if let Some(interruption) = self.signals.interruption(self.now) {
            return Some(interruption);
        }

        let Signals { goal, started, halted_since, .. } = *self.signals;
        match goal {
            Goal::Recover | Goal::Guard => Some(ExitCause { since: started, reason: Reason::Recovering }),
            Goal::Finish | Goal::Watch => {
                let reason = self.halt()?;
                Some(ExitCause { since: halted_since.unwrap_or(started), reason })
            }
        }
    }

    fn ending(&self, reason: Reason) -> Ending {
        let leaves_a_cleanup = reason == Reason::Recovering && self.signals.goal == Goal::Recover && self.is_due();
        if leaves_a_cleanup { Ending::NeedsOperator } else { reason.into() }
    }

    /// The reason why the update cannot continue by itself.
    fn halt(&self) -> Option<Reason> {
        if self.state.broken.is_some() && !self.state.needs_a_person() && self.state.cancelled.is_none() {
            return Some(Reason::Unreadable);
        }
        if self.signals.stays {
            return None;
        }
        if self.needs_operator() && self.answerable_gate().is_none() {
            return Some(Reason::NeedsOperator);
        }

        // `watch` waits for a pause to be lifted.
        if self.signals.goal == Goal::Watch {
            return None;
        }
        let stays_paused = is_paused(self.state) && !self.may_resume() && !self.is_ending();
        stays_paused.then_some(Reason::NeedsOperator)
    }

    fn gate_to_ask(&self) -> Option<Revision> {
        let gate = self.answerable_gate()?;
        if self.exit_cause().is_some() || is_paused(self.state) {
            return None;
        }
        Some(gate)
    }

    /// The pending approval, if the user can give it here and the update needs nothing else. Unverified data needs a
    /// check first, so it is never approved at a prompt.
    fn answerable_gate(&self) -> Option<Revision> {
        let can_ask = self.signals.asks_at_gates && self.signals.goal == Goal::Finish && self.is_unfinished();
        let State { parked, foreign, broken, .. } = self.state;
        let needs_something_else = parked.is_some() || foreign.is_some() || broken.is_some();
        if !can_ask || needs_something_else {
            return None;
        }
        self.state.requested_approval().map(|awaited| awaited.revision)
    }

    /// Whether the update needs an operator, and a worker has had the chance to find otherwise.
    fn needs_operator(&self) -> bool {
        if !self.state.needs_a_person() || self.update.ends_despite_its_park() {
            return false;
        }
        if !self.worker_may_find_otherwise() {
            return true;
        }

        let grace_ends = self.state.last_seen.map(|last| last.after(PARK_GRACE));
        let has_had_its_chance = self.holder().alive_at >= grace_ends;
        has_had_its_chance && self.update.running_hook().is_none()
    }

    /// Whether a worker may find that the update no longer needs an operator. It may if a command has arrived since the
    /// park, or if the cause was fixed while no worker ran.
    fn worker_may_find_otherwise(&self) -> bool {
        let state = self.state;
        let is_watching = self.signals.goal == Goal::Watch;
        let is_parked = state.parked.is_some() || state.was_parked_for_its_node();
        let parked_at = if is_parked { state.parked_at } else { None };
        let halted_at = parked_at.max(state.awaited.as_ref().map(|awaited| awaited.revision));

        // `watch` starts no worker to read a pause or its end, and neither passes a gate or ends a park.
        let is_irrelevant = |pending: &UnansweredCommand| {
            is_watching
                && halted_at.is_some()
                && matches!(pending.command.as_deref(), Ok(Event::PauseRequested(_) | Event::ResumeRequested(_)))
        };
        if state.unanswered.iter().any(|command| Some(command.revision) > halted_at && !is_irrelevant(command)) {
            return true;
        }

        let predates_the_first_read =
            parked_at.is_some_and(|at| self.signals.first_revision.is_none_or(|first| at <= first));
        predates_the_first_read && !is_watching
    }

    /// What keeps the command from exiting.
    fn blocker(&self, cause: ExitCause) -> Option<Wait> {
        let ExitCause { since, reason } = cause;
        if self.signals.goal == Goal::Guard && !self.holds_lease() && !self.is_due() && !self.must_pause(reason) {
            return None;
        }
        if self.withdraws_booking(reason) && !self.has_cleanup_timed_out(cause) {
            return Some(Wait::Cleanup);
        }
        if let Some(alive_at) = self.left_to_another() {
            // That process may have died in the last few seconds.
            return (alive_at < since).then_some(Wait::Heartbeat);
        }
        if self.node_is_down() {
            return Some(Wait::Node(reason));
        }
        if self.has_cleanup_timed_out(cause) {
            return None;
        }
        self.awaits_cleanup(reason).then_some(Wait::Cleanup)
    }

    fn has_cleanup_timed_out(&self, cause: ExitCause) -> bool {
        let waits_since = match cause.reason {
            Reason::Recovering if self.needs_operator() => self.signals.halted_since,
            Reason::Recovering => None,
            Reason::Interrupted(_) | Reason::TimedOut | Reason::NeedsOperator | Reason::Unreadable => Some(cause.since),
        };
        waits_since.is_some_and(|since| self.now.since(since.max(self.signals.busy_at)) >= CLEANUP_TIMEOUT)
    }

    /// Whether an admission, a command, a pause or a cleanup is outstanding before an exit for `reason`.
    fn awaits_cleanup(&self, reason: Reason) -> bool {
        let awaits_a_worker = if self.state.holder.is_some() {
            let has_pending_command = answer_command(self.state, &"").is_some();
            has_pending_command || (reason == Reason::Recovering && !self.is_at_rest())
        } else {
            !self.has_had_time_for_admission()
        };
        if awaits_a_worker || self.must_pause(reason) {
            return true;
        }

        let is_stuck = self.needs_operator() && (self.update.hook_node().is_some() || self.is_ending());
        self.is_due() && !is_stuck
    }

    /// Whether no worker would take the next node out of service.
    fn is_at_rest(&self) -> bool {
        if self.state.paused.is_some() {
            return true;
        }
        // A standing worker continues a parked update by itself once the cause is gone.
        self.state.needs_a_person() && !self.holder().is_standing
    }

    fn has_had_time_for_admission(&self) -> bool {
        let since = match self.signals.worker.started {
            Some(worker_started) => worker_started,
            None if self.has_standing_worker() => self.signals.started,
            None => return false,
        };
        self.now.since(since) >= ADMISSION_TIMEOUT
    }

    /// If the goal allows leaving the update to a live process, when that process was last known to be alive.
    fn left_to_another(&self) -> Option<Moment> {
        if self.holds_lease() || self.is_offered() {
            return None;
        }

        let standing_worker_at = if self.has_standing_worker() { self.signals.standing_worker_at } else { None };
        let holder_at = if self.has_another_live_holder() { self.holder().alive_at } else { None };
        match self.signals.goal {
            Goal::Finish => standing_worker_at,
            Goal::Guard => standing_worker_at.max(holder_at),
            Goal::Recover | Goal::Watch => None,
        }
    }

    /// Whether the goal is to run a booking, which has no worker yet.
    fn awaits_booking(&self) -> bool {
        let is_booking = self.state.request.as_ref().is_some_and(|request| request.is_booking());
        is_booking && self.signals.goal == Goal::Finish && self.state.holder.is_none()
    }

    fn withdraws_booking(&self, reason: Reason) -> bool {
        self.awaits_booking() && reason == Reason::Interrupted(CTRL_C) && !self.signals.keeps_booking
    }

    /// Whether the reason calls for a pause that is not in the stream yet.
    fn must_pause(&self, reason: Reason) -> bool {
        if is_paused(self.state) || self.state.cancelled.is_some() {
            return false;
        }

        // A paused booking would be admitted when it is due, and then block its cluster.
        if self.awaits_booking() {
            return false;
        }

        // An update without a lease holder has not started, and must not start now.
        let is_unassigned = self.state.holder.is_none();
        match (self.signals.goal, reason) {
            (Goal::Watch, _) | (_, Reason::NeedsOperator | Reason::Unreadable) => false,
            (Goal::Guard, _) => self.holds_lease() || (is_unassigned && self.signals.worker.is_running()),
            (Goal::Finish, _) => self.left_to_another().is_none(),
            // An update that another live `apply` runs is left to that command's user.
            (Goal::Recover, Reason::Recovering) => is_unassigned || self.holds_lease() || self.holder().is_standing,
            (Goal::Recover, _) => true,
        }
    }

    /// Whether the update has the pause of an earlier `apply`, which this one lifts.
    fn may_resume(&self) -> bool {
        let continues = self.signals.goal == Goal::Finish && self.state.cancelled.is_none();
        continues && is_paused_by_apply(self.state) && !self.signals.was_unpaused
    }

    /// Whether this process must run a worker. An unreadable heartbeat counts as a missing one, because a second worker
    /// is safe, and relying on a dead one is not.
    fn needs_own_worker(&self) -> bool {
        let is_unattended = || self.left_to_another().is_none() && !self.is_listening();
        let has_outage = self.signals.outage_since().is_some_and(|since| self.now.since(since) >= RECOVERY_START_AFTER);
        match self.signals.goal {
            Goal::Watch => false,
            Goal::Finish => is_unattended(),
            Goal::Recover => !self.has_standing_worker() || self.is_offered(),
            Goal::Guard => is_unattended() && (self.is_due() || has_outage || self.holds_lease()),
        }
    }

    fn may_start_worker(&self) -> bool {
        let worker = &self.signals.worker;
        let has_just_failed = matches!(worker.ended, Some((at, Some(_))) if self.now.since(at) < RESTART_DELAY);
        !worker.is_running() && !has_just_failed
    }

    /// Whether it is too early to conclude that no standing worker runs. One would have taken over from an `apply`.
    fn is_listening(&self) -> bool {
        let is_held_by_apply = self.signals.holder.is_some_and(|holder| !holder.is_standing);
        self.signals.goal != Goal::Recover
            && self.signals.standing_worker_at.is_none()
            && !is_held_by_apply
            && !self.signals.knows_no_standing_worker
            && self.now.since(self.signals.listening_since) < LISTEN_FOR
    }

    /// Adds that the node for which an exit waits will not return without an operator.
    fn operator_wait(&self, wait: Option<Wait>) -> Option<Wait> {
        let Some(Wait::Node(reason)) = wait else { return None };
        if reason == Reason::NeedsOperator {
            return None;
        }
        self.needs_operator().then_some(Wait::Node(Reason::NeedsOperator))
    }

    /// Why this process's worker does not act yet.
    fn lease_wait(&self) -> Option<Wait> {
        let holder = self.state.holder.as_ref()?;
        if !self.signals.worker.is_running() || !self.is_unfinished() {
            return None;
        }

        if !self.holds_lease() {
            let is_held = self.signals.holder.is_some_and(|holder| !holder.offers_the_lease);
            return (is_held && !self.has_standing_worker()).then_some(Wait::Lease);
        }
        if self.state.plan.is_none() {
            let request = self.state.request.as_ref()?;
            return request.not_before.is_none().then_some(Wait::Plan);
        }

        let is_quiet = holder.reason != AssignedBecause::Admitted && self.now.since(holder.seen) < TAKE_OVER_QUIET;
        (is_quiet && !self.node_is_down()).then_some(Wait::Quiet)
    }

    fn has_a_fresh_read(&self) -> bool {
        self.signals.outage.is_none() && self.signals.read_at.is_some_and(|at| self.now.since(at) <= READ_MAX_AGE)
    }

    fn is_unfinished(&self) -> bool {
        self.state.end.is_none()
    }

    fn node_is_down(&self) -> bool {
        self.active.node_is_out_of_service()
    }

    /// Whether the node that is down may never return without another request or an operator.
    fn node_is_stuck(&self) -> bool {
        let state = self.active.state();
        let cannot_start =
            state.current.as_ref().is_some_and(|node| node.started_type.is_none() && !node.failed_starts.is_empty());
        self.node_is_down() && (cannot_start || state.needs_a_person())
    }

    /// Whether the update ends, or is put on hold, without taking another node out of service.
    fn is_ending(&self) -> bool {
        let state = self.active.state();
        if state.cancelled.is_some() {
            return true;
        }

        let is_between_nodes = state.plan.is_some() && state.current.is_none();
        let will_be_held = state.held() && state.parked.is_none();
        let is_done = state.has_no_node_left() && self.active.due_canary().is_none();
        is_between_nodes && (is_done || will_be_held)
    }

    /// Whether a worker has something to do now, even if the update is paused.
    fn is_due(&self) -> bool {
        self.node_is_down() || self.active.has_pending_cleanup() || self.is_ending()
    }

    fn holder(&self) -> HolderHeartbeat {
        self.signals.holder.unwrap_or_default()
    }

    fn holds_lease(&self) -> bool {
        self.state.holder.as_ref().is_some_and(|holder| self.signals.worker.incarnations.contains(&holder.incarnation))
    }

    /// Whether the lease holder asks for another process to do what this command is for, such as a start that the holder
    /// is not allowed, or the update of the node that it runs on.
    fn is_offered(&self) -> bool {
        self.holder().offers_the_lease && (self.is_due() || self.signals.goal == Goal::Finish)
    }

    fn is_recent(&self, heartbeat: Option<Moment>) -> bool {
        heartbeat.is_some_and(|at| self.now.since(at) < LEASE)
    }

    fn has_standing_worker(&self) -> bool {
        self.is_recent(self.signals.standing_worker_at)
    }

    /// Whether a standing worker holds the lease, and it is too early to have heard its next heartbeat.
    fn has_an_unheard_standing_holder(&self) -> bool {
        let holder = self.holder();
        holder.is_standing && !holder.offers_the_lease && self.now.since(self.signals.listening_since) < LISTEN_FOR
    }

    fn has_another_live_holder(&self) -> bool {
        !self.holds_lease() && !self.holder().offers_the_lease && self.is_recent(self.holder().alive_at)
    }
}
