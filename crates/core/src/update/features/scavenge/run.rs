//! One scavenge run, from `ScavengeRequested` to `ScavengeEnded`. A run continues if the worker crashes, so its id is
//! recorded, and the current lease holder polls and stops it.
//!
//! A run belongs to the update only if the node returned its id to the update's own call. Any other run may be another
//! party's, so it is never stopped and its result never counts.

use std::time::Duration;

use super::decide::{Step, with_bytes_freed};
use super::fold::{ScavengeRun, ScavengeStop};
use crate::domain::time::Moment;
use crate::event::{
    Event, Operation, Outcome, ScavengeEnded, ScavengeStarted, ScavengeStep, StopReason, TaskStopRequested,
};
use crate::lifecycle::action::CallOutcome;
use crate::lifecycle::limits::TAKE_OVER_QUIET;
use crate::lifecycle::steps::is_put_off;
use crate::update::decide::DecisionContext;
use crate::update::decide::intent::EffectStatus;
use crate::update::decide::task::{OpenTask, RunEnd};
use crate::update::{Decision, EffectReport, Execution, ScavengePoll, SideEffect};

/// The time allowed for a run's result to become readable. The node writes it after the run, through the leader.
const RESULT_WITHIN: Duration = Duration::from_mins(2);

/// How long to wait for the result to appear in the run's stream once `/admin/scavenge/last` has reported it. Only the
/// stream has the reclaimed bytes and the error.
const STREAM_WITHIN: Duration = Duration::from_secs(10);

/// If a run continues for this long after a stop call, the node has not received the call.
const STOPS_WITHIN: Duration = Duration::from_mins(2);

const STOP_ATTEMPTS_MAX: u32 = 5;

/// The node fails when this many of its runs have failed or have an unknown outcome.
const FAILURES_MAX: u32 = 5;

/// Errors that a retry cannot fix: a missing permission, or a disabled admin endpoint.
const PERMANENT_REFUSALS: [&str; 3] = ["http401", "http403", "http404"];

impl DecisionContext<'_> {
    /// The start or stop of a run whose intent was just recorded.
    pub(in crate::update) fn due_scavenge_call(&self) -> Option<Execution> {
        let Operation::Scavenge(options) = self.update.spec.operation else { return None };
        let name = &self.open_task()?.current.node;
        let run = self.update.task.scavenge.run.as_ref()?;
        let node = self.state.member(name)?.address.clone();

        match run.stop {
            Some(stop) => self.if_due(stop.announced, name, || {
                let id = run.id()?.to_owned();
                Some(SideEffect::StopScavenge { node, id })
            }),
            None if is_put_off(self.state, self.observed) => None,
            None => {
                let sync_only = run.step != ScavengeStep::CreatePoint;
                self.if_due(run.announced, name, || Some(SideEffect::StartScavenge { node, options, sync_only }))
            }
        }
    }

    pub(super) fn follow_run(&self, task: OpenTask<'_>, run: &ScavengeRun) -> Step {
        let Some((id, started)) = &run.started else { return self.await_start(task, run) };
        let (poll, running) = self.poll_since(task, *started)?;
        if running == Some(id.as_str()) {
            return Ok(self.stop_run(task, run, id).unwrap_or_else(|| self.task_waits(task, "is running")));
        }

        let Some(mut ended) = self.result(task, run, poll, poll.since.max(*started)) else {
            return Ok(self.task_waits(task, "has ended, and its result is being read"));
        };
        if ended.outcome == Outcome::Succeeded {
            let is_last = self.update.task.scavenge.step_after(run.step).is_none();
            return Ok(self.end_run(task, ended, is_last.then(RunEnd::succeeded)));
        }

        let reported = poll.result.as_ref().map(|result| &result.result).or(poll.last_result.as_ref());
        let task_end = match run.stop.map(|stop| stop.reason) {
            Some(StopReason::Suspended) => {
                ended.outcome = Outcome::Suspended;
                Some(RunEnd::suspended())
            }
            Some(StopReason::TimeLimit) => Some(self.out_of_time()),
            // An operator who stops a run does not want it restarted.
            None if reported.is_some_and(|result| result == "Stopped") => {
                Some(RunEnd::failed("it was stopped externally"))
            }
            None => None,
        };
        Ok(self.end_run(task, ended, task_end))
    }

    /// Records the id that the node returned, or the end of a run whose id is not known.
    fn await_start(&self, task: OpenTask<'_>, run: &ScavengeRun) -> Step {
        let end =
            |outcome, reason: &str, task_end| self.end_run(task, ended(task, run, outcome, Some(reason)), task_end);
        let step = match self.effect_status(run.announced) {
            EffectStatus::Unacknowledged | EffectStatus::Due(_) | EffectStatus::Running => {
                self.task_waits(task, "is starting")
            }
            EffectStatus::Finished(_, EffectReport::Scavenge(id)) => {
                Decision::record(ScavengeStarted { node: task.current.node.clone(), scavenge_id: id.clone() })
            }
            EffectStatus::Expired => end(Outcome::NotStarted, "the update was paused, or the store was too slow", None),
            EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { code, message, .. })) => {
                let is_permanent = PERMANENT_REFUSALS.contains(&code.as_str());
                let task_end =
                    is_permanent.then(|| RunEnd::failed("it was refused").with_output(vec![message.clone()]));
                end(Outcome::Failed, message, task_end)
            }
            EffectStatus::Finished(..) | EffectStatus::OtherProcess => {
                // Let a call that is still in flight arrive, so that the next poll sees its run.
                self.poll_since(task, run.announced.seen.after(TAKE_OVER_QUIET))?;
                end(Outcome::Unknown, "the response to the start was lost", None)
            }
        };
        Ok(step)
    }

    /// The result of a run that has been over since `over_since`. Returns `None` while it may still become readable.
    fn result(
        &self,
        task: OpenTask<'_>,
        run: &ScavengeRun,
        poll: &ScavengePoll,
        over_since: Moment,
    ) -> Option<ScavengeEnded> {
        let reported = |result: &str, error: Option<&str>| match result {
            "Success" => ended(task, run, Outcome::Succeeded, None),
            _ => ended(task, run, Outcome::Failed, Some(error.unwrap_or(result))),
        };
        let unknown = |reason| Some(ended(task, run, Outcome::Unknown, Some(reason)));

        let waited = poll.asked.since(over_since);
        let has_restarted = self.own_entry(&task.current.node).is_some_and(|entry| entry.process != run.process);
        match (&poll.result, &poll.last_result) {
            (Some(end), _) => Some(ScavengeEnded {
                bytes_freed: Some(end.space_saved),
                ..reported(&end.result, end.error.as_deref())
            }),
            (None, Some(result)) if waited >= STREAM_WITHIN => Some(reported(result, None)),
            // A read-only replica never reports an interrupted run.
            (None, None) if has_restarted && waited >= STREAM_WITHIN => unknown("the node restarted during the run"),
            (None, None) if waited >= RESULT_WITHIN => {
                unknown("its result cannot be read; check that the worker's user may read $scavenges-*")
            }
            _ => None,
        }
    }

    /// The step that stops a run in progress. `None` if the run should continue.
    fn stop_run(&self, task: OpenTask<'_>, run: &ScavengeRun, id: &str) -> Option<Decision> {
        let reason = if is_put_off(self.state, self.observed) {
            StopReason::Suspended
        } else if self.is_out_of_time(task) {
            StopReason::TimeLimit
        } else {
            return None;
        };

        if run.stop.is_some_and(|stop| self.may_still_stop_run(stop)) || self.took_over_recently() {
            return Some(self.task_waits(task, "is being stopped"));
        }

        let attempt = run.stop.map_or(1, |stop| stop.attempt.saturating_add(1));
        // Give up only after a stop call was actually sent and had no effect.
        let was_called =
            run.stop.is_some_and(|stop| matches!(self.effect_status(stop.announced), EffectStatus::Finished(..)));
        if attempt > STOP_ATTEMPTS_MAX && was_called {
            let reason = format!("it could not be stopped, and is still running; stop it: DELETE /admin/scavenge/{id}");
            return Some(self.abandon_scavenge(task, RunEnd::failed(&reason), &reason));
        }

        Some(Decision::record(TaskStopRequested {
            node: task.current.node.clone(),
            attempt,
            scavenge_id: id.to_owned(),
            reason,
        }))
    }

    /// Whether an earlier stop may still take effect.
    fn may_still_stop_run(&self, stop: ScavengeStop) -> bool {
        match self.effect_status(stop.announced) {
            EffectStatus::Expired => false,
            EffectStatus::Finished(at, _) => self.now.since(at) < STOPS_WITHIN,
            // The call may have been made, but repeating it does no harm.
            _ => self.now.since(stop.announced.seen) < TAKE_OVER_QUIET,
        }
    }

    /// Ends the task. If a run is open, its outcome is recorded as unknown, with `reason` as the explanation.
    pub(super) fn abandon_scavenge(&self, task: OpenTask<'_>, end: RunEnd, reason: &str) -> Decision {
        match &self.update.task.scavenge.run {
            Some(run) => self.end_run(task, ended(task, run, Outcome::Unknown, Some(reason)), Some(end)),
            None => self.end_task(task, end),
        }
    }

    /// Records the end of a run. The task ends in the same append if `task_end` is given or too many runs have failed.
    fn end_run(&self, task: OpenTask<'_>, ended: ScavengeEnded, task_end: Option<RunEnd>) -> Decision {
        let Some(end) = task_end.or_else(|| self.end_after_failed_runs(&ended)) else {
            return Decision::record(ended);
        };

        let mut end = with_bytes_freed(end, self.update.task.scavenge.bytes_freed_with(&ended));
        end.result.scavenge_id.clone_from(&ended.scavenge_id);
        end.result.left_running = match self.signals.scavenge.as_ref().map(|poll| &poll.running) {
            Some(Ok(running)) if *running != ended.scavenge_id => running.clone(),
            _ => None,
        };
        Decision::Record(vec![Event::from(ended), self.task_ended(task, end)])
    }

    /// The end of the task, if this run brings its failures to [`FAILURES_MAX`].
    fn end_after_failed_runs(&self, ended: &ScavengeEnded) -> Option<RunEnd> {
        if self.update.task.scavenge.progress.failures < FAILURES_MAX - 1 {
            return None;
        }

        let reason = ended.reason.as_deref().unwrap_or("no reason recorded");
        let reason = format!("{FAILURES_MAX} runs did not succeed; the last: {reason}");
        match ended.outcome {
            Outcome::Failed => Some(RunEnd::failed(reason)),
            Outcome::Unknown => Some(RunEnd::unknown(reason)),
            Outcome::Succeeded | Outcome::Suspended | Outcome::NotStarted => None,
        }
    }
}

fn ended(task: OpenTask<'_>, run: &ScavengeRun, outcome: Outcome, reason: Option<&str>) -> ScavengeEnded {
    ScavengeEnded {
        node: task.current.node.clone(),
        step: run.step,
        outcome,
        scavenge_id: run.id().map(str::to_owned),
        bytes_freed: None,
        reason: reason.map(str::to_owned),
    }
}
