//! An update's stream at one moment, with every event type.

use std::fmt;
use std::ops::Deref;

use esdb_rollout_core::aggregate::{Extension, History};
use esdb_rollout_core::update::event::Event;
use esdb_rollout_core::update::react::verdict_word;
use esdb_rollout_core::update::state::{Body, Recorded, State, fold};
use esdb_rollout_views::timeline::Line;
use esdb_rollout_views::trouble::{Account, Heard};
use serde_json::{Value, json};

use super::{Rig, lines};

/// Dereferences to the update's [`History`], and displays as its timeline.
pub struct Snapshot {
    rig: Rig,
    pub(crate) history: History,
}

impl Snapshot {
    pub(crate) fn empty(rig: &Rig) -> Self {
        Self { rig: rig.share(), history: History::default() }
    }

    /// The number of events of this type. Panics if there is no such type.
    #[track_caller]
    pub fn count(&self, event_type: &str) -> usize {
        let is_known = Event::TYPES.contains(&event_type) || Extension::TYPES.contains(&event_type);
        assert!(is_known, "{event_type} is not an event type: see docs/reference/events.md");

        let has_type = |recorded: &&Recorded| match &recorded.body {
            Body::Event(event) => event.type_name() == event_type,
            Body::Newer { type_name } => type_name == event_type && self.extension(recorded.revision).is_some(),
            Body::Unreadable { .. } => false,
        };
        self.recorded().iter().filter(has_type).count()
    }

    /// The added event types and fields, in order.
    pub fn extensions(&self) -> impl Iterator<Item = &Extension> {
        self.recorded().iter().filter_map(|recorded| self.extension(recorded.revision))
    }

    /// The `verdict` of the JSON status, such as `completed` or `parked`.
    pub fn verdict(&self) -> &'static str {
        verdict_word(self.state())
    }

    #[track_caller]
    pub fn assert_completed(self) -> Self {
        self.assert_verdict("completed")
    }

    #[track_caller]
    pub fn assert_verdict(self, expected: &str) -> Self {
        if self.verdict() != expected {
            self.fail(&format!("the update is {}, not {expected}", self.verdict()));
        }
        self
    }

    /// The JSON status, derived from the stream alone.
    pub fn status(&self) -> Value {
        json!(Account::in_history(self.rig.update, self, &Heard::default(), self.rig.clock.wall()))
    }

    /// The codes of the update's warnings.
    pub fn warnings(&self) -> Vec<&'static str> {
        self.update().warnings().iter().map(|warning| warning.code).collect()
    }

    /// The events as [`lines`] formats them. Unlike the timeline, that text does not depend on the views' wording.
    pub fn lines(&self) -> String {
        lines(self.recorded())
    }

    pub fn into_history(self) -> History {
        self.history
    }

    /// The events and their state, as the released `decode` and `fold` give them.
    pub(crate) fn released(&self) -> (Vec<Recorded>, State) {
        (self.recorded().to_vec(), fold(self.recorded()))
    }

    #[track_caller]
    pub(crate) fn fail(&self, what: &str) -> ! {
        self.rig.monitor.fail(what, &self.to_string())
    }
}

impl Deref for Snapshot {
    type Target = History;

    fn deref(&self) -> &History {
        &self.history
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&timeline(self))
    }
}

/// The rows that `esdb-rollout history` prints, and why the history is invalid if it is.
pub(crate) fn timeline(history: &History) -> String {
    let mut text = String::new();
    for recorded in history.recorded() {
        text += &format!("{}\n", Line::in_history(recorded, history));
    }
    if let Some(why) = &history.state().broken {
        text += &format!("the history is invalid {why}\n");
    }
    text
}
