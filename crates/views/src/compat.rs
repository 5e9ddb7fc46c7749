//! Released functions that take events as the released `decode` reads them. They convert, and delegate.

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
    /// Of an update with this history, which folds to `state`.
    pub fn of(update: UpdateId, state: &State, history: &[Recorded], heard: &Heard, now: Timestamp) -> Self {
        let history = history_of(history);
        Self::build(Progress::in_history(update, state, &history, now), state, &history, heard, now)
    }

    /// The same where it is known where it is.
    pub fn with(progress: Progress, state: &State, history: &[Recorded], heard: &Heard, now: Timestamp) -> Self {
        Self::build(progress, state, &history_of(history), heard, now)
    }
}

/// The history of events that the released `decode` has read. That drops the operation, so a task is known only from its first `TaskStarted` on,
/// and without its arguments.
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
