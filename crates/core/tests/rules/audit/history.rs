//! Tests that a repeated event changes nothing. Other tests use its methods of [`Case`] for a whole history.

use esdb_rollout_core::aggregate::{Entry, History};
use esdb_rollout_core::ports::StoredEvent;

use super::auto_scaling::about_to_resume;
use super::case::Case;
use super::decisions::Fact;
use super::*;

impl Case {
    /// Records a cancellation, and the end that follows it.
    pub(super) fn cancel(&mut self) {
        self.record(&[("CancelRequested", json!({})), cancelled()]);
    }

    /// The events as they are read. Unlike [`Self::fold`], it accepts an invalid history.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let decode = |((event_type, data), revision): (&Fact, u64)| {
            let stored = StoredEvent {
                stream: UPDATE.stream(),
                revision: Revision(revision),
                position: None,
                id: Uuid::from_u128(revision.into()),
                event_type: event_type.to_string(),
                data: data.clone(),
                metadata: json!({ "incarnation": ME }),
                is_json: true,
                created: jiff::Timestamp::UNIX_EPOCH,
            };
            Entry::decode(&stored, ago(1))
        };
        self.scenario.events.iter().zip(0..).map(decode).collect()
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
        let revision = entry.recorded.revision;

        let mut update = history.update().clone();
        update.evolve(&entry);
        assert!(format!("{update:?}") == folded, "revision {revision} was folded twice");

        let mut read_again = history.clone();
        read_again.push(entry);
        assert_eq!(read_again.recorded().len(), history.recorded().len(), "revision {revision} is listed twice");
    }
}
