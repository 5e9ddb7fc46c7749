//! Compatibility wrappers for released functions, which take events in the form that the released `decode` returns.

use jiff::Timestamp;

use super::events;
use super::progress::Progress;
use super::trouble::{Account, Heard};
use crate::aggregate::{Entry, History, Operation, Spec};
use crate::domain::ids::UpdateId;
use crate::domain::scavenge::Scavenge;
use crate::update::event::Event;
use crate::update::state::{Recorded, State};
use crate::update::task::Run;

impl Account {
    /// Builds the account of an update from its history and the `state` that the history folds to.
    pub fn of(update: UpdateId, state: &State, history: &[Recorded], heard: &Heard, now: Timestamp) -> Self {
        let history = history_of(history);
        Self::build(Progress::in_history(update, state, &history, now), state, &history, heard, now)
    }

    /// Like [`Account::of`], with a [`Progress`] that the caller has already computed.
    pub fn with(progress: Progress, state: &State, history: &[Recorded], heard: &Heard, now: Timestamp) -> Self {
        Self::build(progress, state, &history_of(history), heard, now)
    }
}

/// Builds a [`History`] from the output of the released `decode`. That function drops the operation, so a task is
/// recognised only after its first `TaskStarted`, and its arguments are unknown.
pub fn history_of(recorded: &[Recorded]) -> History {
    let task = events(recorded).find_map(|(_, event)| match event {
        Event::TaskStarted(started) => Some(started.task.as_str()),
        _ => None,
    });
    let operation = task.map(|task| {
        let mut built_in = [Operation::Reboot, Operation::Scavenge(Scavenge::default())].into_iter();
        built_in.find(|operation| operation.task_name() == Some(task)).unwrap_or_else(|| Operation::Run(Run::of(task)))
    });
    let entry = |recorded: &Recorded| {
        let mut entry = Entry::from_recorded(recorded.clone());
        entry.spec = entry.spec.take().map(|spec| operation.clone().map_or(spec, Spec::new));
        entry
    };
    recorded.iter().map(entry).collect()
}
