//! A scavenge as the task of a node: a sequence of runs that takes the node to a scavenge point newer than the request.
//!
//! The server also reports success if a run only finishes a stopped scavenge, or only reaches an old scavenge point.
//! The result does not distinguish these cases from a full run. The [`ScavengeStep`]s therefore run in order, and each
//! rules out one of these cases for the step after it. This module chooses the next run, and the `run` module follows
//! it to its end.
//!
//! Each node gets two `syncOnly` runs, and the first node then a plain run, which creates the new point. No run starts
//! while the node lags, and a restart repeats its runs.

use std::time::Duration;

use crate::aggregate::decide::DecisionContext;
use crate::aggregate::decide::task::{OpenTask, RunEnd, instance_was_stopped};
use crate::aggregate::fold::duration;
use crate::aggregate::{Decision, Operation, Outcome, Query, ScavengePoll, ScavengeRequested, ScavengeStep};
use crate::domain::catch_up::Behind;
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, Code};
use crate::domain::scavenge::reclaimed;
use crate::domain::time::{Moment, lasting};
use crate::update::event::{Event, NodeResult, UpdateCompleted, UpdateFailed};
use crate::update::lifecycle::is_put_off;
use crate::update::limits::{DELAY_CALLS_AFTER, LASTING, SILENT_FOR};
use crate::update::spec::SCAVENGE_TIMEOUT;

const POLL_EVERY: Duration = Duration::from_secs(5);

/// The poll interval during the first [`POLL_EVERY`] of a run. Most runs have nothing to do, and end at once.
const POLL_NEW_RUN_EVERY: Duration = Duration::from_secs(1);

/// The delay before a run that did not succeed is repeated.
const REPEAT_BACKOFF: Duration = Duration::from_secs(10);

/// The next step. An `Err` is a step too: it lets `?` return early with the step that obtains a missing observation.
pub(super) type Step = Result<Decision, Box<Decision>>;

impl DecisionContext<'_> {
    pub(in crate::aggregate) fn scavenge_step(&self, task: OpenTask<'_>, instance_is_stopped: bool) -> Decision {
        if instance_is_stopped {
            return self.abandon_scavenge(task, instance_was_stopped(), "the instance was stopped");
        }
        let step = match &self.update.task.scavenge.run {
            Some(run) => self.follow_run(task, run),
            None => self.next_run(task),
        };
        step.unwrap_or_else(|step| *step)
    }

    /// Requests the node's next run, once the node is idle and knows the latest scavenge point.
    fn next_run(&self, task: OpenTask<'_>) -> Step {
        let (node, scavenge) = (&task.current.node, &self.update.task.scavenge);
        let idle_since = scavenge.progress.last.map_or(Moment::default(), |(at, _)| at).max(task.run.announced.seen);
        let polled = self.poll_since(task, idle_since);
        let end = if is_put_off(self.state, self.observed) {
            Some(RunEnd::suspended())
        } else {
            self.is_out_of_time(task).then(|| self.out_of_time())
        };
        if let Some(end) = end {
            let mut end = with_bytes_freed(end, scavenge.bytes_freed);
            // Nothing has to be stopped, so an unresponsive node does not delay the end.
            end.result.left_running = match polled {
                Ok((_, running)) => running.map(str::to_owned),
                Err(poll) if matches!(*poll, Decision::Observe(_)) => return Err(poll),
                Err(_) => None,
            };
            return Ok(self.end_task(task, end));
        }
        if let (_, Some(other)) = polled? {
            let detail =
                format!("waiting for scavenge {other} on {node}, which this update is not known to have started");
            return Ok(self.delay(None, Code::SCAVENGE_RUNNING, detail));
        }
        let repeats = scavenge.progress.last.is_some_and(|(_, outcome)| outcome != Outcome::Succeeded);
        if repeats && self.now.since(idle_since) < REPEAT_BACKOFF {
            return Ok(self.task_waits(task, "is about to run again"));
        }
        let Some(own) = self.own_entry(node).filter(|own| self.has_log_since(node, own, task.run.announced.seen))
        else {
            let detail = format!("waiting for {node} to catch up, so that it knows the latest scavenge point");
            if self.now.since(idle_since) > DELAY_CALLS_AFTER {
                let remedy = "check the node's log, its disk and its connection to the leader; the update then continues automatically";
                return Ok(self.park(None, Code::CATCH_UP_STALLED, detail, remedy.into()));
            }
            return Ok(Decision::Wait(self.waiting(
                None,
                Code::TASK_RUNS,
                detail,
                self.now.since(idle_since) > LASTING,
            )));
        };
        // A new process starts the sequence again, because the node may have lost its scavenge state with its data.
        let succeeded = scavenge.progress.succeeded.filter(|(_, process)| *process == own.process);
        let step = succeeded.and_then(|(step, _)| scavenge.step_after(step)).unwrap_or(ScavengeStep::FinishStopped);
        Ok(Decision::record(ScavengeRequested { node: node.clone(), step, process: own.process }))
    }

    /// Whether the node has indexed everything that the leader had at `moment`. A node that has not received the latest
    /// scavenge point would report success without reaching that point.
    fn has_log_since(&self, node: &NodeName, own: &MemberEntry, moment: Moment) -> bool {
        let latest = self.observed.watch.node(node).and_then(|track| track.refreshes.back());
        let has_log = latest.filter(|refresh| refresh.own.process == own.process).is_some_and(|refresh| {
            matches!(refresh.delay.map(|delay| delay.index), Some(Behind::By(lag)) if lag < refresh.at.since(moment))
        });
        has_log || own.state == NodeState::Leader
    }

    /// Returns a fresh poll that was sent at or after `since`, and the id of the scavenge that it found running. Until
    /// there is such a poll, returns `Err` with the step to take.
    pub(super) fn poll_since(
        &self,
        task: OpenTask<'_>,
        since: Moment,
    ) -> Result<(&ScavengePoll, Option<&str>), Box<Decision>> {
        let (node, run) = (&task.current.node, self.update.task.scavenge.run.as_ref());
        let every = if self.now.since(since) < POLL_EVERY { POLL_NEW_RUN_EVERY } else { POLL_EVERY };
        let is_fresh = |poll: &&ScavengePoll| poll.asked >= since && self.now.since(poll.returned) < every;
        let poll = self.signals.scavenge.as_ref().filter(is_fresh).map(|poll| (poll, &poll.running));
        Err(Box::new(match (poll, self.state.member(node)) {
            // The node may be unreachable from this worker and still be scavenging.
            _ if self.own_entry(node).is_none() => self.unresponsive(task),
            _ if self.now < since => self.task_waits(task, "may be starting"),
            (None, None) => self.task_waits(task, "cannot be polled"),
            (None, Some(member)) => {
                let id = run.and_then(|run| run.id()).map(str::to_owned);
                Decision::Observe(Query::Scavenge { node: member.address.clone(), id })
            }
            (Some((poll, Ok(running))), _) => return Ok((poll, running.as_deref())),
            (Some((poll, Err(why))), _) if poll.asked.since(poll.since) > DELAY_CALLS_AFTER => {
                let why = format!("its status cannot be read, and it may still be running: {why}");
                self.abandon_scavenge(task, RunEnd::unknown(&why), &why)
            }
            (Some((_, Err(why))), _) => self.task_waits(task, &format!("cannot be polled ({why})")),
        }))
    }

    fn unresponsive(&self, task: OpenTask<'_>) -> Decision {
        let node = &task.current.node;
        let silent = self.observed.watch.polls_failed_for(node, self.now);
        let found = format!("{node} does not respond during its scavenge");
        if silent > DELAY_CALLS_AFTER {
            let remedy = "check the node's log and that its data volume is mounted, then start its process if it has \
                ended; the update continues automatically";
            return self.park(None, Code::NODE_SILENT, format!("{found}, for {}", lasting(silent)), remedy.into());
        }
        Decision::Wait(self.waiting(None, Code::NODE_SILENT, found, silent > SILENT_FOR))
    }

    fn time_limit(&self) -> Duration {
        self.state.request.as_ref().and_then(|request| request.node_timeout_seconds).map_or(SCAVENGE_TIMEOUT, duration)
    }

    pub(super) fn is_out_of_time(&self, task: OpenTask<'_>) -> bool {
        self.now.since(task.run.announced.seen) > self.time_limit()
    }

    pub(super) fn out_of_time(&self) -> RunEnd {
        RunEnd::failed(format!("its time limit of {} has passed", lasting(self.time_limit())))
    }

    /// The failure that replaces `UpdateCompleted` if a selected node was left out, or if a worker of an earlier
    /// release scavenged some of the nodes.
    pub(in crate::aggregate) fn incomplete_scavenge_end(&self, event: &Event) -> Option<Event> {
        let Event::UpdateCompleted(UpdateCompleted { seconds, nodes, elections, not_running }) = event.clone() else {
            return None;
        };
        let left_out =
            nodes.iter().filter(|outcome| matches!(outcome.result, NodeResult::Pending | NodeResult::Failed));
        let left_out: Vec<&str> = left_out.map(|outcome| outcome.node.as_str()).collect();
        if matches!(self.update.spec.operation, Operation::Scavenge(_)) && !left_out.is_empty() {
            let (left_out, id) = (left_out.join(", "), self.observed.update);
            let remedy = format!(
                "deleted data stays on {left_out}, which the scavenge left out; repair it, then scavenge again: \
                 `esdb-rollout retry {id}`"
            );
            return Some(
                UpdateFailed { code: reason::REPLICA_LEFT_OUT.into(), remedy, seconds, nodes, elections, not_running }
                    .into(),
            );
        }
        let unverified: Vec<&str> = self.update.unverified_scavenges().map(NodeName::as_str).collect();
        let remedy = format!(
            "an earlier release scavenged {}, and may have left deleted data there; to scavenge again: `esdb-rollout \
             retry {}`",
            unverified.join(", "),
            self.observed.update
        );
        let failed =
            UpdateFailed { code: reason::SCAVENGE_UNVERIFIED.into(), remedy, seconds, nodes, elections, not_running };
        (!unverified.is_empty()).then(|| failed.into())
    }
}

/// Adds the number of bytes reclaimed by all runs of the task to `end`.
pub(super) fn with_bytes_freed(mut end: RunEnd, bytes_freed: Option<i64>) -> RunEnd {
    end.result.bytes_freed = bytes_freed;
    match end.result.outcome {
        Outcome::Succeeded | Outcome::Suspended => end.with_output(bytes_freed.map(reclaimed).into_iter().collect()),
        // The last line of output is shown as the cause of a failure.
        Outcome::Failed | Outcome::NotStarted | Outcome::Unknown => end,
    }
}
