//! An update's stream at one moment, with every event type.

use std::fmt;
use std::ops::Deref;

use esdb_rollout_core::event::{Event, UpdateCancelled, UpdateCompleted, UpdateFailed, UpdateRejected};
use esdb_rollout_core::lifecycle::state::{End, Recorded};
use esdb_rollout_core::update::History;
use esdb_rollout_views::timeline::Line;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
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

    /// The events of this type, in order. Panics if there is no such type.
    #[track_caller]
    pub fn of_type(&self, event_type: &str) -> Vec<&Recorded> {
        let is_known = Event::TYPES.contains(&event_type);
        assert!(is_known, "{event_type} is not an event type: see docs/reference/events.md");

        let has_type = |recorded: &&Recorded| recorded.event().is_some_and(|event| event.type_name() == event_type);
        self.recorded().iter().filter(has_type).collect()
    }

    /// The number of events of this type.
    #[track_caller]
    pub fn count(&self, event_type: &str) -> usize {
        self.of_type(event_type).len()
    }

    /// When each event of this type was recorded.
    #[track_caller]
    pub fn times_of(&self, event_type: &str) -> Vec<jiff::Timestamp> {
        self.of_type(event_type).iter().map(|recorded| recorded.at).collect()
    }

    /// The events, in order.
    pub fn events(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.recorded().iter().filter_map(Recorded::event)
    }

    /// The `verdict` of the JSON status, such as `completed` or `parked`.
    pub fn verdict(&self) -> &'static str {
        self.state().verdict().name()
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

    /// How the update ended. Panics if it has not.
    #[track_caller]
    pub fn expect_end(&self) -> &End {
        let Some(end) = &self.state().end else { self.fail("the update has not ended") };
        end
    }

    #[track_caller]
    pub fn expect_completed(&self) -> &UpdateCompleted {
        let End::Completed(completed) = self.expect_end() else { self.fail("the update did not complete") };
        completed
    }

    #[track_caller]
    pub fn expect_failed(&self) -> &UpdateFailed {
        let End::Failed(failed) = self.expect_end() else { self.fail("the update did not fail") };
        failed
    }

    /// Unlike the verdict `cancelled`, this does not accept a superseded update.
    #[track_caller]
    pub fn expect_cancelled(&self) -> &UpdateCancelled {
        let End::Cancelled(cancelled) = self.expect_end() else { self.fail("the update was not cancelled") };
        cancelled
    }

    #[track_caller]
    pub fn expect_rejected(&self) -> &UpdateRejected {
        let End::Rejected(rejected) = self.expect_end() else { self.fail("the request was not rejected") };
        rejected
    }

    /// The JSON status, derived from the stream alone.
    pub fn status(&self) -> Value {
        json!(UpdateStatus::in_history(self.rig.update, self, &LiveObservations::default(), self.rig.clock.wall()))
    }

    /// The codes of the update's warnings.
    pub fn warnings(&self) -> Vec<&'static str> {
        self.update().warnings().iter().map(|warning| warning.code).collect()
    }

    /// The events as [`lines`] formats them. Unlike the timeline, that text does not depend on the views' wording.
    pub fn lines(&self) -> String {
        lines(self.recorded())
    }

    /// The type and node of each event, one on each line.
    pub fn outline(&self) -> String {
        let line = |event: &Event| match event.node() {
            Some(node) => format!("{} {node}\n", event.type_name()),
            None => format!("{}\n", event.type_name()),
        };
        self.events().map(line).collect()
    }

    pub fn into_history(self) -> History {
        self.history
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
