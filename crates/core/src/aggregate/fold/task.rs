//! The state of the current node's reboot, command or scavenge.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Folded, IntentRecord, ends_a_node_update};
use crate::aggregate::{CommandTerms, DeclaredRestart, Extension, LastRun, Outcome, StopReason, TaskResult};
use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::time::Moment;
use crate::update::event::{Event, TaskEnded};
use crate::update::state::{NOT_BEGUN, PUT_OFF};

#[derive(Clone, Debug, Default)]
pub(in crate::aggregate) struct TaskState {
    /// The latest run for the current node.
    pub run: Option<TaskRun>,
    /// The declared restart that is outstanding.
    pub restart: Option<PendingRestart>,
    /// Whether any run for the current node may have started.
    pub may_have_run: bool,
    pub last_runs: BTreeMap<NodeName, LastRun>,
}

/// One run of a task, from its `TaskStarted` on.
#[derive(Clone, Debug)]
pub(in crate::aggregate) struct TaskRun {
    pub id: Uuid,
    pub announced: IntentRecord,
    /// `None` if the task is not a command, or if an older worker started it.
    pub terms: Option<CommandTerms>,
    /// Whether the node was responding when `TaskStarted` was recorded.
    pub node_responded: bool,
    pub scavenge_id: Option<String>,
    pub stop: Option<ScavengeStop>,
    pub ended: Option<Outcome>,
}

/// The latest `TaskStopRequested`.
#[derive(Clone, Copy, Debug)]
pub(in crate::aggregate) struct ScavengeStop {
    pub announced: IntentRecord,
    pub attempt: u32,
    pub reason: StopReason,
}

#[derive(Clone, Debug)]
pub(in crate::aggregate) struct PendingRestart {
    pub declared: DeclaredRestart,
    /// When this process first saw the end of the command.
    pub since: Moment,
    /// The process that `RestartAwaited` names.
    pub serving: Option<ProcessId>,
}

impl TaskState {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        match (folded.event, folded.extension, &mut self.run) {
            (Some(event), ..) if ends_a_node_update(event) || matches!(event, Event::NodeSelected(_)) => {
                (self.run, self.restart, self.may_have_run) = (None, None, false);
            }
            (Some(Event::TaskStarted(e)), extension, _) => {
                let terms = if let Some(Extension::TaskStarted(terms)) = extension { Some(*terms) } else { None };
                let announced = folded.intent_record();
                self.run = Some(TaskRun {
                    id: e.run,
                    announced,
                    terms,
                    node_responded: e.baseline.is_some(),
                    scavenge_id: None,
                    stop: None,
                    ended: None,
                });
            }
            (Some(Event::TaskEnded(e)), extension, _) => {
                let result = if let Some(Extension::TaskEnded(result)) = extension { Some(result) } else { None };
                self.end(e, result, folded.recorded.seen);
            }
            (_, Some(Extension::ScavengeStarted(e)), Some(run)) => run.scavenge_id = Some(e.scavenge_id.clone()),
            (_, Some(Extension::TaskStopRequested(e)), Some(run)) => {
                run.stop =
                    Some(ScavengeStop { announced: folded.intent_record(), attempt: e.attempt, reason: e.reason });
            }
            (_, Some(Extension::RestartAwaited(e)), _) => {
                self.restart.iter_mut().for_each(|pending| pending.serving = Some(e.process));
            }
            (_, Some(Extension::RestartSeen(_) | Extension::RestartNotSeen(_)), _) => self.restart = None,
            _ => {}
        }
    }

    fn end(&mut self, e: &TaskEnded, result: Option<&TaskResult>, seen: Moment) {
        // Older workers recorded only the code.
        let outcome = result.map(|result| result.outcome).unwrap_or(match e.code.as_deref() {
            None => Outcome::Succeeded,
            Some(NOT_BEGUN) => Outcome::NotStarted,
            Some(PUT_OFF) => Outcome::Suspended,
            Some(_) => Outcome::Failed,
        });
        self.run.iter_mut().for_each(|run| run.ended = Some(outcome));
        if outcome == Outcome::NotStarted {
            return;
        }
        self.may_have_run = true;
        let declared = result.and_then(|result| result.restart_pending);
        self.restart = declared.map(|declared| PendingRestart { declared, since: seen, serving: None });
        let output = e.observed.iter().map(|line| line.what.clone()).collect();
        self.last_runs.insert(e.node.clone(), LastRun { outcome, reason: e.code.clone(), output });
    }
}
