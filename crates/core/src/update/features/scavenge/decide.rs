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

use crate::domain::catch_up::Behind;
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, Code};
use crate::domain::scavenge::reclaimed;
use crate::domain::time::{Moment, lasting};
use crate::event::operation::SCAVENGE_TIMEOUT;
use crate::event::{
    Event, NodeResult, Operation, Outcome, ScavengeRequested, ScavengeStep, UpdateCompleted, UpdateFailed,
};
use crate::lifecycle::limits::{DELAY_CALLS_AFTER, LASTING, SILENT_FOR};
use crate::lifecycle::steps::is_put_off;
use crate::update::decide::DecisionContext;
use crate::update::decide::task::{OpenTask, RunEnd, instance_was_stopped};
use crate::update::fold::duration;
use crate::update::{Decision, Query, ScavengePoll};

const POLL_EVERY: Duration = Duration::from_secs(5);

/// The poll interval during the first [`POLL_EVERY`] of a run. Most runs have nothing to do, and end at once.
const POLL_NEW_RUN_EVERY: Duration = Duration::from_secs(1);

/// The delay before a run that did not succeed is repeated.
const REPEAT_BACKOFF: Duration = Duration::from_secs(10);

/// The next step. An `Err` is a step too: it lets `?` return early with the step that obtains a missing observation.
pub(super) type Step = Result<Decision, Box<Decision>>;

impl DecisionContext<'_> {
    pub(in crate::update) fn scavenge_step(&self, task: OpenTask<'_>, instance_is_stopped: bool) -> Decision {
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
        let node = &task.current.node;
        let scavenge = &self.update.task.scavenge;
        let task_started = task.run.announced.seen;
        let idle_since = scavenge.progress.last.map_or(task_started, |(ended, _)| ended.max(task_started));

        if is_put_off(self.state, self.observed) {
            return self.end_between_runs(task, RunEnd::suspended(), idle_since);
        }
        if self.is_out_of_time(task) {
            return self.end_between_runs(task, self.out_of_time(), idle_since);
        }

        let (_, running) = self.poll_since(task, idle_since)?;
        if let Some(other) = running {
            let detail =
                format!("waiting for scavenge {other} on {node}, which this update is not known to have started");
            return Ok(self.delay(None, Code::SCAVENGE_RUNNING, detail));
        }
        let idle_for = self.now.since(idle_since);
        let repeats = scavenge.progress.last.is_some_and(|(_, outcome)| outcome != Outcome::Succeeded);
        if repeats && idle_for < REPEAT_BACKOFF {
            return Ok(self.task_waits(task, "is about to run again"));
        }
        let Some(entry) = self.own_entry(node).filter(|entry| self.has_log_since(node, entry, task_started)) else {
            return Ok(self.await_scavenge_point(node, idle_for));
        };

        // Another instance may have taken the node's address, and a run on it would outlast the update.
        if self.observed.watch.is_instance_omitted(node) {
            return Ok(self.wait(
                None,
                Code::DESCRIBING_INSTANCES,
                format!("EC2 did not return the instance of {node}"),
            ));
        }

        let next_step = match scavenge.progress.succeeded {
            Some((step, process)) if process == entry.process => scavenge.step_after(step),
            // A new process starts the sequence again, because the node may have lost its scavenge state with its data.
            _ => None,
        };
        let step = next_step.unwrap_or(ScavengeStep::FinishStopped);
        Ok(Decision::record(ScavengeRequested { node: node.clone(), step, process: entry.process }))
    }

    /// Ends the task while it has no run, and reports any other scavenge that is running on the node.
    fn end_between_runs(&self, task: OpenTask<'_>, end: RunEnd, idle_since: Moment) -> Step {
        let mut end = with_bytes_freed(end, self.update.task.scavenge.bytes_freed);
        end.result.left_running = match self.poll_since(task, idle_since) {
            Ok((_, running)) => running.map(str::to_owned),
            Err(poll) if matches!(*poll, Decision::Observe(_)) => return Err(poll),
            // Nothing has to be stopped, so an unresponsive node does not delay the end.
            Err(_) => None,
        };
        Ok(self.end_task(task, end))
    }

    /// Waits for a node that lags, and then parks.
    fn await_scavenge_point(&self, node: &NodeName, waited: Duration) -> Decision {
        let detail = format!("waiting for {node} to catch up, so that it knows the latest scavenge point");
        if waited > DELAY_CALLS_AFTER {
            let remedy = "check the node's log, its disk and its connection to the leader; the update then continues automatically";
            return self.park(None, Code::CATCH_UP_STALLED, detail, remedy.into());
        }
        Decision::Wait(self.waiting(None, Code::TASK_RUNS, detail, waited > LASTING))
    }

    /// Whether the node has indexed everything that the leader had at `moment`. A node that has not received the latest
    /// scavenge point would report success without reaching that point.
    fn has_log_since(&self, node: &NodeName, entry: &MemberEntry, moment: Moment) -> bool {
        if entry.state == NodeState::Leader {
            return true;
        }

        let latest = self.observed.watch.node(node).and_then(|track| track.refreshes.back());
        let Some(refresh) = latest.filter(|refresh| refresh.own.process == entry.process) else { return false };
        let index_lag = refresh.delay.map(|delay| delay.index);
        matches!(index_lag, Some(Behind::By(lag)) if lag < refresh.at.since(moment))
    }

    /// Returns a fresh poll that was sent at or after `since`, and the id of the scavenge that it found running. Until
    /// there is such a poll, returns `Err` with the step to take.
    pub(super) fn poll_since(
        &self,
        task: OpenTask<'_>,
        since: Moment,
    ) -> Result<(&ScavengePoll, Option<&str>), Box<Decision>> {
        // The node may be unreachable from this worker and still be scavenging.
        if self.own_entry(&task.current.node).is_none() {
            return Err(Box::new(self.unresponsive(task)));
        }
        if self.now < since {
            return Err(Box::new(self.task_waits(task, "may be starting")));
        }

        let every = if self.now.since(since) < POLL_EVERY { POLL_NEW_RUN_EVERY } else { POLL_EVERY };
        let is_fresh = |poll: &&ScavengePoll| poll.asked >= since && self.now.since(poll.returned) < every;
        let Some(poll) = self.signals.scavenge.as_ref().filter(is_fresh) else {
            return Err(Box::new(self.request_scavenge_poll(task)));
        };

        match &poll.running {
            Ok(running) => Ok((poll, running.as_deref())),
            Err(why) if poll.asked.since(poll.since) > DELAY_CALLS_AFTER => {
                let why = format!("its status cannot be read, and it may still be running: {why}");
                Err(Box::new(self.abandon_scavenge(task, RunEnd::unknown(&why), &why)))
            }
            Err(why) => Err(Box::new(self.task_waits(task, &format!("cannot be polled ({why})")))),
        }
    }

    fn request_scavenge_poll(&self, task: OpenTask<'_>) -> Decision {
        let Some(member) = self.state.member(&task.current.node) else {
            return self.task_waits(task, "cannot be polled");
        };
        let id = self.update.task.scavenge.run.as_ref().and_then(|run| run.id()).map(str::to_owned);
        Decision::Observe(Query::Scavenge { node: member.address.clone(), id })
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
    pub(in crate::update) fn incomplete_scavenge_end(&self, event: &Event) -> Option<Event> {
        let Event::UpdateCompleted(completed) = event else { return None };
        let id = self.observed.update;
        let fail = |code: &str, remedy| {
            let UpdateCompleted { seconds, nodes, elections, not_running, .. } = completed.clone();
            UpdateFailed {
                code: code.into(),
                remedy,
                seconds,
                nodes,
                elections,
                not_running,
                low_priority_leader: None,
                workloads: None,
            }
            .into()
        };

        let left_out =
            completed.nodes.iter().filter(|outcome| matches!(outcome.result, NodeResult::Pending | NodeResult::Failed));
        let left_out: Vec<&str> = left_out.map(|outcome| outcome.node.as_str()).collect();
        if matches!(self.update.spec.operation, Operation::Scavenge(_)) && !left_out.is_empty() {
            let left_out = left_out.join(", ");
            let remedy = format!(
                "deleted data stays on {left_out}, which the scavenge left out; repair it, then scavenge again: \
                 `esdb-rollout retry {id}`"
            );
            return Some(fail(reason::REPLICA_LEFT_OUT, remedy));
        }

        let unverified: Vec<&str> = self.update.unverified_scavenges().map(NodeName::as_str).collect();
        if !unverified.is_empty() {
            let remedy = format!(
                "an earlier release scavenged {}, and may have left deleted data there; to scavenge again: `esdb-rollout \
                 retry {id}`",
                unverified.join(", ")
            );
            return Some(fail(reason::SCAVENGE_UNVERIFIED, remedy));
        }
        None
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
