//! Detects that the event store denies this process the access that an update needs. No event can record that.
//!
//! A denial shows in the notifier's own reads, or in an append that expects an unreachable revision and so writes
//! nothing.

use std::time::Duration;

use crate::domain::ids::StreamName;
use crate::domain::time::Moment;
use crate::ports::{AppendError, Clock, EventLog, ReadError};
use crate::store::locks::test_append;
use crate::views::trouble::LiveObservations;

/// How long a denial must last before it is reported. A node that is starting denies access for a few seconds.
const REPORTED_AFTER: Duration = Duration::from_secs(15);

/// The minimum interval between tests of the permission to append.
const TEST_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct DenialWatch {
    tested_at: Option<Moment>,
    /// It ends only when a test succeeds, because an unavailable event store shows nothing about permissions.
    denial: Option<Denial>,
}

struct Denial {
    first: Moment,
    last: Moment,
    cause: String,
}

impl DenialWatch {
    pub fn note_failed_read(&mut self, error: &ReadError, now: Moment) {
        if let ReadError::Denied { .. } = error {
            self.note_denial(error.to_string(), now);
        }
    }

    /// Tests the permission to append to these streams, after a read has succeeded.
    pub async fn test_appends(&mut self, streams: &[StreamName], log: &dyn EventLog, clock: &dyn Clock) {
        let now = clock.now();
        if self.tested_at.is_some_and(|at| now.since(at) < TEST_INTERVAL) {
            return;
        }
        self.tested_at = Some(now);

        let results = futures::future::join_all(streams.iter().map(|stream| test_append(log, stream))).await;
        if results.iter().all(Result::is_ok) {
            self.denial = None;
        }
        for error in results.into_iter().filter_map(Result::err) {
            if let AppendError::Denied { .. } = error {
                self.note_denial(error.to_string(), now);
                return;
            }
            tracing::debug!(%error, "cannot test the permission to append");
        }
    }

    fn note_denial(&mut self, cause: String, now: Moment) {
        let first = self.denial.as_ref().map_or(now, |denial| denial.first);
        self.denial = Some(Denial { first, last: now, cause });
    }

    pub fn is_denied(&self) -> bool {
        self.denial.is_some()
    }

    /// The observations, if a denial has lasted long enough to be reported.
    pub fn heard(&self) -> Option<LiveObservations> {
        let Denial { first, last, cause } = self.denial.as_ref()?;
        let lasted = last.since(*first);
        (lasted >= REPORTED_AFTER).then(|| LiveObservations::with_denial(lasted, cause.clone()))
    }
}
