//! The logic shared by all tasks, from `TaskStarted` to `TaskEnded`. See also `reboot.rs`, and the features `commands`
//! and `scavenge`.

use std::time::Duration;

use super::DecisionContext;
use super::intent::EffectStatus;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::event::{Event, Evidence, Operation, Outcome, TaskEnded, TaskResult};
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::safety::stop_blockers;
use crate::lifecycle::state::{NodeUpdate, Step};
use crate::lifecycle::steps::{Proposal, is_put_off};
use crate::update::fold::TaskRun;
use crate::update::{CommandJob, Decision, Execution, SideEffect};

/// Backoff before a task is retried after a transient refusal.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(10);

/// The maximum number of runs of a task that takes its node down, if the outcome of each is unknown. More than two
/// suggest that the task itself ends the worker, or that EC2's response is always lost.
const DISRUPTIVE_RUNS_MAX: u32 = 3;

/// The current node's task, while it has not ended.
#[derive(Clone, Copy)]
pub(in crate::update) struct OpenTask<'a> {
    pub name: &'a str,
    pub current: &'a NodeUpdate,
    pub run: &'a TaskRun,
}

/// How a run ends: the fields of its `TaskEnded`.
pub(in crate::update) struct RunEnd {
    pub result: TaskResult,
    code: Option<String>,
    output: Vec<String>,
}

impl RunEnd {
    fn new(outcome: Outcome, code: Option<String>) -> Self {
        let result = TaskResult {
            outcome,
            exit_code: None,
            scavenge_id: None,
            bytes_freed: None,
            left_running: None,
            restart_pending: None,
        };
        Self { result, code, output: Vec::new() }
    }

    pub fn succeeded() -> Self {
        Self::new(Outcome::Succeeded, None)
    }

    pub fn failed(reason: impl Into<String>) -> Self {
        Self::new(Outcome::Failed, Some(reason.into()))
    }

    /// The task was stopped, and resumes with the update.
    pub fn suspended() -> Self {
        Self::new(Outcome::Suspended, Some(reason::PUT_OFF.into()))
    }

    pub fn not_started() -> Self {
        Self::new(Outcome::NotStarted, Some(reason::NOT_BEGUN.into()))
    }

    /// The outcome is unknown, and the task is not run again during this update of the node.
    pub fn unknown(why: impl Into<String>) -> Self {
        Self::new(Outcome::Unknown, Some(reason::OUTCOME_UNKNOWN.into())).with_output(vec![why.into()])
    }

    pub fn with_output(self, output: Vec<String>) -> Self {
        Self { output, ..self }
    }
}

impl DecisionContext<'_> {
    pub(in crate::update) fn open_task(&self) -> Option<OpenTask<'_>> {
        let current = self.state.current.as_ref().filter(|current| current.step == Step::Task)?;
        let run = self.update.task.run.as_ref().filter(|run| run.ended.is_none())?;
        let name = self.update.spec.operation.task_name()?;
        Some(OpenTask { name, current, run })
    }

    /// The start of the task, unless the update was paused or cancelled after `TaskStarted`, or a pre-stop check has
    /// failed since. The intent then expires, and the step starts over.
    pub(super) fn due_task(&self) -> Option<Execution> {
        if is_put_off(self.state, self.observed) {
            return None;
        }
        let OpenTask { current, run, .. } = self.open_task()?;
        let node = &current.node;
        let cluster = self.lifecycle_context()?.cluster;

        self.if_due(run.announced, node, || match &self.update.spec.operation {
            // Each run of a scavenge has an intent of its own.
            Operation::Resize | Operation::Restart | Operation::Scavenge(_) => None,
            _ if !stop_blockers(&cluster, node).is_empty() => None,
            Operation::Reboot => Some(SideEffect::Reboot(current.instance.clone())),
            Operation::Run(command) => {
                Some(SideEffect::RunTask(CommandJob { id: run.id, run: command.clone(), node: node.clone() }))
            }
        })
    }

    /// The next step of the task, while the lifecycle waits for it.
    pub(super) fn task_step(&self) -> Option<Decision> {
        if !matches!(self.proposal, Proposal::TaskRuns(_)) {
            return None;
        }
        let task = self.open_task()?;
        let stopped = self.stopped_instance(task.current);
        if let Operation::Scavenge(_) = self.update.spec.operation {
            return Some(self.scavenge_step(task, stopped.is_some()));
        }

        match self.effect_status(task.run.announced) {
            EffectStatus::Unacknowledged | EffectStatus::Due(_) => {
                return Some(self.task_waits(task, "has not started"));
            }
            // The audit failed, the update was paused, or the store was too slow.
            EffectStatus::Expired => return Some(self.end_task(task, RunEnd::not_started())),
            EffectStatus::Running | EffectStatus::Finished(..) | EffectStatus::OtherProcess => {}
        }

        match &self.update.spec.operation {
            Operation::Run(_) => Some(self.command_step(task, stopped)),
            _ if stopped.is_some() => Some(self.end_task(task, instance_was_stopped())),
            Operation::Reboot => Some(self.reboot_step(task)),
            Operation::Resize | Operation::Restart | Operation::Scavenge(_) => None,
        }
    }

    /// The node's instance, if EC2 has twice reported it as stopping or stopped. The lifecycle starts the instance
    /// again after the task has ended.
    fn stopped_instance(&self, current: &NodeUpdate) -> Option<&InstanceSeen> {
        let seen = self.observed.instances.get(&current.instance)?;
        let is_confirmed = seen.times >= 2;
        let is_off = matches!(seen.instance.state, InstanceState::Stopping | InstanceState::Stopped);
        (is_confirmed && is_off).then_some(seen)
    }

    /// A wait for the task. The wait is recorded only to replace an earlier delay that no longer applies.
    pub(in crate::update) fn task_waits(&self, task: OpenTask<'_>, how: &str) -> Decision {
        let detail = format!("{} {how} on {}", task.name, task.current.node);
        let replaces = self.state.delayed.as_ref().is_some_and(|delayed| delayed.reason != reason::STORE_AWAY);
        self.during_task(self.waiting(None, Code::TASK_RUNS, detail, replaces))
    }

    /// Handles a transient refusal: after a backoff the task is started again, with all checks.
    pub(super) fn retry_later(&self, task: OpenTask<'_>, refused_at: Moment, why: &str) -> Decision {
        if self.now.since(refused_at) < REFUSAL_BACKOFF {
            return self.task_waits(task, &format!("was temporarily refused ({why}) and will be retried"));
        }
        self.end_task(task, RunEnd::not_started().with_output(vec![why.to_owned()]))
    }

    /// Whether the current run is repeated, with the same id, if its outcome is unknown.
    fn may_run_again(&self) -> bool {
        if self.is_cancelled_or_rolling_back() {
            return false;
        }
        let runs = self.update.task.interruptions + 1;
        runs < DISRUPTIVE_RUNS_MAX || !self.takes_nodes_down()
    }

    /// The end of a run whose outcome is unknown.
    pub(in crate::update) fn interrupted(&self, why: &str) -> RunEnd {
        let code = if self.may_run_again() { reason::INTERRUPTED } else { reason::OUTCOME_UNKNOWN };
        RunEnd::new(Outcome::Unknown, Some(code.into())).with_output(vec![why.to_owned()])
    }

    /// Whether the node's process differs from the one before the task. An unresponsive node does not count as
    /// restarted.
    pub(in crate::update) fn has_restarted(&self, current: &NodeUpdate) -> bool {
        self.own_entry(&current.node).is_some_and(|own| Some(own.process) != current.process_before)
    }

    pub(in crate::update) fn end_task(&self, task: OpenTask<'_>, end: RunEnd) -> Decision {
        Decision::record(self.task_ended(task, end))
    }

    pub(in crate::update) fn task_ended(&self, task: OpenTask<'_>, end: RunEnd) -> Event {
        let line = |what| Evidence { what, by: task.name.to_owned(), age_seconds: 0.0 };
        let ended = TaskEnded {
            node: task.current.node.clone(),
            attempt: task.current.attempt,
            task: task.name.to_owned(),
            run: task.run.id,
            restarted: self.has_restarted(task.current),
            code: end.code,
            observed: end.output.into_iter().map(line).collect(),
            result: Some(end.result),
        };
        ended.into()
    }
}

pub(in crate::update) fn instance_was_stopped() -> RunEnd {
    RunEnd::unknown("the instance was stopped during the task")
}
