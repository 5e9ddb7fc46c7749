//! Tests that a repeated event changes nothing. Other tests use its methods of [`Case`] for a whole history.

use esdb_rollout_core::update::History;

use super::auto_scaling::about_to_resume;
use super::case::Case;
use super::decisions::Fact;
use super::*;

impl Case {
    /// Records a cancellation, and the end that follows it.
    pub(super) fn cancel(&mut self) {
        self.record(&[("CancelRequested", json!({})), cancelled()]);
    }
}

pub(super) fn cancelled() -> Fact {
    ("UpdateCancelled", json!({ "seconds": 1.0, "nodes": [], "elections": 0, "notRunning": [] }))
}

pub(super) fn completed() -> Fact {
    ("UpdateCompleted", cancelled().1)
}

/// A repeated intent would otherwise be open again, and a timeline would show it twice.
#[test]
fn an_event_that_is_read_again_changes_neither_the_update_nor_its_history() {
    let entries = about_to_resume().entries();
    let history = History::from_iter(entries.clone());
    let folded = format!("{:?}", history.update());

    for entry in entries {
        let revision = entry.revision;

        let mut update = history.update().clone();
        update.evolve(&entry);
        assert!(format!("{update:?}") == folded, "revision {revision} was folded twice");

        let mut read_again = history.clone();
        read_again.push(entry);
        assert_eq!(read_again.recorded().len(), history.recorded().len(), "revision {revision} is listed twice");
    }
}
