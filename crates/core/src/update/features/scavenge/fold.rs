//! The scavenge runs of the current node, and the nodes that are known to have reached a new scavenge point.

use std::collections::BTreeSet;

use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::time::Moment;
use crate::event::{Event, NodeResult, Operation, Outcome, ScavengeEnded, ScavengeStep, StopReason};
use crate::update::Update;
use crate::update::fold::{Folded, IntentRecord};

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct ScavengeState {
    /// The run that has no outcome yet.
    pub run: Option<ScavengeRun>,
    pub progress: ScavengeProgress,
    /// The bytes reclaimed since the latest `TaskStarted`, or `None` if a run did not report them.
    pub bytes_freed: Option<i64>,
    /// The nodes that have finished their sequence of runs.
    pub verified: BTreeSet<NodeName>,
}

/// The current node's progress through its sequence. It is kept while the task is suspended.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::update) struct ScavengeProgress {
    /// The last step that succeeded, and the server process that ran it.
    pub succeeded: Option<(ScavengeStep, ProcessId)>,
    /// The number of runs that failed or have an unknown outcome.
    pub failures: u32,
    /// When this process first saw the end of the last run, and that run's outcome.
    pub last: Option<(Moment, Outcome)>,
}

/// One run, from its `ScavengeRequested` on.
#[derive(Clone, Debug)]
pub(in crate::update) struct ScavengeRun {
    pub announced: IntentRecord,
    pub step: ScavengeStep,
    pub process: ProcessId,
    /// The server's id of the run, and when this process first saw it in the stream.
    pub started: Option<(String, Moment)>,
    pub stop: Option<ScavengeStop>,
}

/// The latest `TaskStopRequested`.
#[derive(Clone, Copy, Debug)]
pub(in crate::update) struct ScavengeStop {
    pub announced: IntentRecord,
    pub attempt: u32,
    pub reason: StopReason,
}

impl ScavengeRun {
    pub fn id(&self) -> Option<&str> {
        self.started.as_ref().map(|(id, _)| id.as_str())
    }
}

impl ScavengeState {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        let seen = folded.recorded.seen;
        match (folded.event, &mut self.run) {
            (Some(Event::NodeSelected(_)), ..) => {
                self.run = None;
                self.progress = ScavengeProgress::default();
            }
            (Some(Event::TaskStarted(_) | Event::TaskEnded(_)), ..) => {
                self.run = None;
                self.bytes_freed = Some(0);
            }
            (Some(Event::ScavengeRequested(e)), _) => {
                let announced = folded.intent_record();
                self.run = Some(ScavengeRun { announced, step: e.step, process: e.process, started: None, stop: None });
            }
            (Some(Event::ScavengeStarted(e)), Some(run)) => run.started = Some((e.scavenge_id.clone(), seen)),
            (Some(Event::TaskStopRequested(e)), Some(run)) => {
                let announced = folded.intent_record();
                run.stop = Some(ScavengeStop { announced, attempt: e.attempt, reason: e.reason });
            }
            (Some(Event::ScavengeEnded(e)), _) => self.end_run(e, seen),
            _ => {}
        }
    }

    fn end_run(&mut self, ended: &ScavengeEnded, seen: Moment) {
        let Some(run) = self.run.take() else { return };
        self.bytes_freed = self.bytes_freed_with(ended);
        self.progress.last = Some((seen, ended.outcome));
        match ended.outcome {
            Outcome::Succeeded => {
                self.progress.succeeded = Some((run.step, run.process));
                if self.step_after(run.step).is_none() {
                    self.verified.insert(ended.node.clone());
                }
            }
            Outcome::Failed | Outcome::Unknown => self.progress.failures = self.progress.failures.saturating_add(1),
            Outcome::Suspended | Outcome::NotStarted => {}
        }
    }

    /// The bytes reclaimed by the task, including this run.
    pub fn bytes_freed_with(&self, ended: &ScavengeEnded) -> Option<i64> {
        let never_ran = ended.scavenge_id.is_none() && ended.outcome != Outcome::Unknown;
        let by_this_run = match ended.bytes_freed {
            Some(bytes) => bytes,
            None if never_ran => 0,
            None => return None,
        };
        self.bytes_freed.map(|earlier| earlier.saturating_add(by_this_run))
    }

    /// The step that follows the success of `step`, or `None` if that completes the node's sequence.
    pub fn step_after(&self, step: ScavengeStep) -> Option<ScavengeStep> {
        match step {
            ScavengeStep::FinishStopped => Some(ScavengeStep::ReachLatestPoint),
            // Once one node has created a new point, reaching the latest point is enough for the others.
            ScavengeStep::ReachLatestPoint if !self.verified.is_empty() => None,
            ScavengeStep::ReachLatestPoint => Some(ScavengeStep::CreatePoint),
            ScavengeStep::CreatePoint => None,
        }
    }
}

impl Update {
    /// The nodes that count as scavenged, but are not known to have reached a scavenge point newer than the request.
    /// Only a worker of an earlier release leaves such nodes.
    pub fn unverified_scavenges(&self) -> impl Iterator<Item = &NodeName> {
        let is_scavenge = matches!(self.spec.operation, Operation::Scavenge(_));
        let unverified = self.state.results.iter().filter(move |(node, outcome)| {
            let is_done = matches!(outcome.result, NodeResult::Updated | NodeResult::Skipped);
            is_scavenge && is_done && !self.task.scavenge.verified.contains(*node)
        });
        unverified.map(|(node, _)| node)
    }
}
