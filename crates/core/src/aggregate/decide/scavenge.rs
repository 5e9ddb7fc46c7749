//! A scavenge as the task of a node. It continues if the worker crashes, so its id is recorded, and the current lease
//! holder polls and stops it.

use std::time::Duration;

use super::Deciding;
use super::intent::EffectStatus;
use super::task::{OpenTask, RunEnd};
use crate::aggregate::codes::NODE_SILENT;
use crate::aggregate::fold::duration;
use crate::aggregate::{
    Decision, EffectReport, Execution, Query, ScavengePoll, ScavengeStarted, SideEffect, StopReason, TaskStopRequested,
};
use crate::domain::scavenge::Scavenged;
use crate::domain::time::{Moment, lasting};
use crate::update::action::CallOutcome;
use crate::update::limits::{DELAY_CALLS_AFTER, SILENT_FOR, TAKE_OVER_QUIET};
use crate::update::react::is_put_off;
use crate::update::spec::SCAVENGE_TIMEOUT;

const POLL_EVERY: Duration = Duration::from_secs(5);

/// The node writes the result a moment after the end, through the leader.
const RESULT_WITHIN: Duration = Duration::from_secs(120);

/// A scavenge that still runs this long after a stop call has not received the call.
const STOPS_WITHIN: Duration = Duration::from_secs(120);

const STOP_ATTEMPTS_MAX: u32 = 5;

/// Errors that a retry cannot fix: a missing permission, or a disabled admin endpoint.
const PERMANENT_REFUSALS: [&str; 3] = ["http401", "http403", "http404"];

impl Deciding<'_> {
    pub(super) fn due_scavenge_stop(&self) -> Option<Execution> {
        let OpenTask { current, run, .. } = self.open_task()?;
        self.if_due(run.stop?.announced, &current.node, || {
            let node = self.state.member(&current.node)?.address.clone();
            Some(SideEffect::StopScavenge { node, id: run.scavenge_id.clone()? })
        })
    }

    pub(super) fn scavenge_step(&self, task: OpenTask<'_>) -> Decision {
        let step = match &task.run.scavenge_id {
            None => self.identify_scavenge(task),
            Some(id) => self.follow_scavenge(task, id),
        };
        step.unwrap_or_else(|waits| *waits)
    }

    /// Finds the scavenge's id. A running scavenge is adopted, because a lost call or a previous worker may have started it.
    fn identify_scavenge(&self, task: OpenTask<'_>) -> Result<Decision, Box<Decision>> {
        let started = |id: &str, adopted| {
            Decision::record(ScavengeStarted { node: task.current.node.clone(), scavenge_id: id.to_owned(), adopted })
        };
        let (refused_at, code, message) = match self.status(task.run.announced) {
            EffectStatus::Finished(_, EffectReport::Scavenge(id)) => return Ok(started(id, false)),
            EffectStatus::Finished(at, EffectReport::Call(CallOutcome::Refused { code, message, .. })) => {
                (at, code, message)
            }
            _ => {
                let settled = task.run.announced.seen.after(TAKE_OVER_QUIET);
                return Ok(match self.running_scavenge(task, settled)?.1 {
                    Some(id) => started(id, true),
                    None => self
                        .end_task(task, self.interrupted("no scavenge is running, and none is known to have started")),
                });
            }
        };
        if PERMANENT_REFUSALS.contains(&code.as_str()) {
            return Ok(self.end_task(task, RunEnd::failed("it was refused").with_output(vec![message.clone()])));
        }
        let poll = self.signals.scavenge.as_ref().filter(|poll| poll.asked >= refused_at);
        Ok(match poll.map(|poll| &poll.running) {
            None => self.poll_scavenge(task),
            Some(Ok(Some(id))) => started(id, true),
            Some(Ok(None) | Err(_)) => self.retry_later(task, refused_at, message),
        })
    }

    fn follow_scavenge(&self, task: OpenTask<'_>, id: &str) -> Result<Decision, Box<Decision>> {
        let (poll, running) = self.running_scavenge(task, task.run.announced.seen)?;
        if running == Some(id) {
            return Ok(self.stop_scavenge(task, id).unwrap_or_else(|| self.task_waits(task, "is running")));
        }
        if poll.result.is_none() && poll.asked.since(poll.since) < RESULT_WITHIN {
            return Ok(self.task_waits(task, "has ended, and its result is being read"));
        }
        Ok(self.end_task(task, self.scavenge_end(task, poll.result.as_ref())))
    }

    fn poll_scavenge(&self, task: OpenTask<'_>) -> Decision {
        match self.state.member(&task.current.node) {
            Some(member) => {
                Decision::Observe(Query::Scavenge { node: member.address.clone(), id: task.run.scavenge_id.clone() })
            }
            None => self.task_waits(task, "cannot be polled"),
        }
    }

    /// A fresh poll sent after `after`, and the scavenge that was running then. `Err`: the step to take until there is one.
    fn running_scavenge(
        &self,
        task: OpenTask<'_>,
        after: Moment,
    ) -> Result<(&ScavengePoll, Option<&str>), Box<Decision>> {
        let node = &task.current.node;
        let poll = self.signals.scavenge.as_ref().filter(|poll| self.now.since(poll.returned) < POLL_EVERY);
        let waits = match poll.map(|poll| (poll, &poll.running)) {
            // The node may be unreachable from this worker and still be scavenging.
            _ if self.own_entry(node).is_none() => self.unresponsive(task),
            None => self.poll_scavenge(task),
            Some((poll, _)) if poll.asked < after => self.task_waits(task, "may be starting"),
            Some((poll, Ok(running))) => return Ok((poll, running.as_deref())),
            Some((poll, Err(why))) if poll.asked.since(poll.since) > DELAY_CALLS_AFTER => self.end_task(
                task,
                RunEnd::unknown(format!("its status cannot be read, and it may still be running: {why}")),
            ),
            Some((_, Err(why))) => self.task_waits(task, &format!("cannot be polled ({why})")),
        };
        Err(Box::new(waits))
    }

    fn unresponsive(&self, task: OpenTask<'_>) -> Decision {
        let node = &task.current.node;
        let silent = self.observed.watch.polls_failed_for(node, self.now);
        let found = format!("{node} does not respond during its scavenge");
        if silent > DELAY_CALLS_AFTER {
            let remedy =
                "check the node's log, and start its process if it has ended; the update continues automatically";
            return self.park(None, NODE_SILENT, format!("{found}, for {}", lasting(silent)), remedy.into());
        }
        Decision::Wait(self.waiting(None, NODE_SILENT, found, silent > SILENT_FOR))
    }

    fn time_limit(&self) -> Duration {
        self.state.request.as_ref().and_then(|request| request.node_timeout_seconds).map_or(SCAVENGE_TIMEOUT, duration)
    }

    /// The step that stops a running scavenge. `None` if the scavenge should continue.
    fn stop_scavenge(&self, task: OpenTask<'_>, id: &str) -> Option<Decision> {
        let reason = if is_put_off(self.state, self.observed) {
            StopReason::Suspended
        } else if self.now.since(task.run.announced.seen) > self.time_limit() {
            StopReason::TimeLimit
        } else {
            return None;
        };
        let may_be_stopping = task.run.stop.is_some_and(|stop| match self.status(stop.announced) {
            EffectStatus::Expired => false,
            EffectStatus::Finished(at, _) => self.now.since(at) < STOPS_WITHIN,
            // A second call does no harm.
            _ => self.now.since(stop.announced.seen) < TAKE_OVER_QUIET,
        });
        if may_be_stopping || self.took_over_recently() {
            return Some(self.task_waits(task, "is being stopped"));
        }
        let attempt = task.run.stop.map_or(1, |stop| stop.attempt.saturating_add(1));
        // Give up only after a stop call was actually sent and had no effect.
        let was_called =
            task.run.stop.is_some_and(|stop| matches!(self.status(stop.announced), EffectStatus::Finished(..)));
        if attempt > STOP_ATTEMPTS_MAX && was_called {
            let reason = format!("it could not be stopped, and is still running; stop it: DELETE /admin/scavenge/{id}");
            return Some(self.end_task(task, RunEnd::failed(reason)));
        }
        let (node, scavenge_id) = (task.current.node.clone(), id.to_owned());
        Some(Decision::record(TaskStopRequested { node, attempt, scavenge_id, reason }))
    }

    fn scavenge_end(&self, task: OpenTask<'_>, result: Option<&Scavenged>) -> RunEnd {
        let mut end = match (result, task.run.stop.map(|stop| stop.reason)) {
            (Some(result), _) if result.result == "Success" => RunEnd::succeeded(),
            (_, Some(StopReason::Suspended)) => RunEnd::suspended(),
            (_, Some(StopReason::TimeLimit)) => {
                RunEnd::failed(format!("its time limit of {} has passed", lasting(self.time_limit())))
            }
            (Some(result), None) if result.result == "Stopped" => RunEnd::failed("it was stopped externally"),
            (Some(result), None) => RunEnd::failed(result.error.as_ref().unwrap_or(&result.result)),
            (None, None) => {
                return RunEnd::unknown("the node did not report the result of its scavenge; check its log");
            }
        };
        end.result.bytes_freed = result.map(|result| result.space_saved);
        end.with_output(result.map(Scavenged::won).into_iter().collect())
    }
}
