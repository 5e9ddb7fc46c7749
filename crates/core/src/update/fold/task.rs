//! The state of the current node's reboot, command or scavenge.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Folded, IntentRecord, ends_a_node_update};
use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::event::{
    CommandTerms, DeclaredRestart, Event, OnRestartTimeout, Operation, Outcome, RestartKind, Run, TaskEnded,
};
use crate::update::features::scavenge::ScavengeState;
use crate::update::{LastRun, Update};

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct TaskState {
    /// The latest run for the current node.
    pub run: Option<TaskRun>,
    /// The declared restart that has not been seen yet.
    pub restart: Option<PendingRestart>,
    /// Whether any run for the current node may have started.
    pub may_have_run: bool,
    /// How many runs for the current node have ended with an unknown outcome, and were to be repeated.
    pub interruptions: u32,
    pub last_runs: BTreeMap<NodeName, LastRun>,
    pub scavenge: ScavengeState,
}

/// One run of a task, from its `TaskStarted` on.
#[derive(Clone, Debug)]
pub(in crate::update) struct TaskRun {
    pub id: Uuid,
    pub announced: IntentRecord,
    /// `None` if the task is not a command, or if an older worker started it.
    pub terms: Option<CommandTerms>,
    /// Whether the node was responding when `TaskStarted` was recorded.
    pub node_responded: bool,
    /// Whether an earlier attempt for this node may have started.
    pub is_rerun: bool,
    pub ended: Option<Outcome>,
    /// The process that `RestartAwaited` names. Unlike the pending restart, it is kept after the wait.
    pub process_after: Option<ProcessId>,
}

#[derive(Clone, Debug)]
pub(in crate::update) struct PendingRestart {
    pub declared: DeclaredRestart,
    /// When this process first saw the end of the command.
    pub since: Moment,
    /// The process that `RestartAwaited` names.
    pub serving: Option<ProcessId>,
}

impl Update {
    /// The last run of the current node's task, ignoring runs that never started.
    pub(in crate::update) fn current_run(&self) -> Option<&LastRun> {
        if !self.task.may_have_run {
            return None;
        }
        self.last_run(&self.state.current.as_ref()?.node)
    }

    /// The request's command, if it may have run on the current node.
    pub(in crate::update) fn started_command(&self) -> Option<&str> {
        let Operation::Run(Run { command, .. }) = &self.spec.operation else { return None };
        let may_be_running = self.task.run.as_ref().is_some_and(|run| run.ended.is_none() || run.is_rerun);
        (self.task.may_have_run || may_be_running).then_some(command)
    }
}

impl TaskState {
    /// Whether a command that has not succeeded may still reboot its node, at any time. With `park`, its configuration
    /// says that the time limit proves nothing. For example, EC2 continues to replace a root volume after a timeout.
    pub fn may_reboot_late(&self) -> bool {
        let Some(PendingRestart { declared, .. }) = &self.restart else { return false };
        let has_succeeded = self.run.as_ref().is_some_and(|run| run.ended == Some(Outcome::Succeeded));
        !has_succeeded && declared.kind == RestartKind::Machine && declared.on_timeout == OnRestartTimeout::Park
    }

    pub fn evolve(&mut self, folded: Folded<'_>) {
        self.scavenge.evolve(folded);
        match folded.event {
            Some(event) if ends_a_node_update(event) || matches!(event, Event::NodeSelected(_)) => {
                self.run = None;
                self.restart = None;
                self.may_have_run = false;
                self.interruptions = 0;
            }
            Some(Event::TaskStarted(e)) => {
                // Older workers recorded no end for an interrupted attempt.
                let is_rerun =
                    self.may_have_run || self.run.as_ref().is_some_and(|run| run.is_rerun || run.ended.is_none());
                self.run = Some(TaskRun {
                    id: e.run,
                    announced: folded.intent_record(),
                    terms: e.terms(),
                    node_responded: e.baseline.is_some(),
                    is_rerun,
                    ended: None,
                    process_after: None,
                });
            }
            Some(Event::TaskEnded(e)) => self.end(e, folded.recorded.seen),
            Some(Event::RestartAwaited(e)) => {
                if let Some(pending) = &mut self.restart {
                    pending.serving = Some(e.process);
                }
                if let Some(run) = &mut self.run {
                    run.process_after = Some(e.process);
                }
            }
            Some(Event::RestartSeen(_) | Event::RestartNotSeen(_)) => self.restart = None,
            _ => {}
        }
    }

    fn end(&mut self, ended: &TaskEnded, seen: Moment) {
        let result = ended.result.as_ref();
        let outcome = match result {
            Some(result) => result.outcome,
            None => outcome_of_older_worker(ended),
        };
        if let Some(run) = &mut self.run {
            run.ended = Some(outcome);
        }
        if outcome == Outcome::NotStarted {
            return;
        }

        self.may_have_run = true;
        if ended.code.as_deref() == Some(reason::INTERRUPTED) {
            self.interruptions += 1;
        }

        let declared = result.and_then(|result| result.restart_pending);
        self.restart = declared.map(|declared| PendingRestart { declared, since: seen, serving: None });

        let output = ended.observed.iter().map(|line| line.what.clone()).collect();
        self.last_runs.insert(ended.node.clone(), LastRun { outcome, reason: ended.code.clone(), output });
    }
}

/// Infers the outcome from an event of an older worker, which recorded only the code.
fn outcome_of_older_worker(ended: &TaskEnded) -> Outcome {
    match ended.code.as_deref() {
        None => Outcome::Succeeded,
        Some(reason::NOT_BEGUN) => Outcome::NotStarted,
        Some(reason::PUT_OFF) => Outcome::Suspended,
        Some(_) => Outcome::Failed,
    }
}
