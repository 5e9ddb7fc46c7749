//! Appends decided events, expecting exactly the folded revision. This concurrency check fences off other workers.

use uuid::Uuid;

use super::{Driver, NextIteration};
use crate::backoff::{APPEND_RETRY_DELAY, REFUSED_RETRY_DELAY};
use crate::codec::encode_facts;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::event::Event;
use crate::lifecycle::limits::ACT_WINDOW;
use crate::lifecycle::state::Recorded;
use crate::ports::{AppendError, Expected};

impl Driver {
    /// Appends one event.
    pub(super) async fn record(&mut self, event: impl Into<Event>) -> NextIteration {
        self.record_all(vec![event.into()]).await
    }

    /// Appends events at exactly the folded revision, and folds them once they are acknowledged.
    pub(super) async fn record_all(&mut self, mut facts: Vec<Event>) -> NextIteration {
        for event in facts.iter_mut() {
            self.aggregate.state().add_region(event);
        }

        let sent = self.now();
        if sent < self.reading.append_from {
            return NextIteration::Sleep(self.reading.append_from.since(sent));
        }

        let facts: Vec<Event> = facts.into_iter().map(Event::within_limits).collect();
        let wall = self.worker.clock.wall();
        let last = self.aggregate.state().last;
        let events = match encode_facts(self.update, &facts, last, &self.worker.writer, wall) {
            Ok(events) => events,
            Err(error) => {
                if self.store_health.append_error.is_new(&error) {
                    tracing::error!(%error, "cannot encode events");
                }
                return self.retry_after_refusal(error.to_string()).await;
            }
        };

        let ids: Vec<Uuid> = events.iter().map(|event| event.id).collect();
        let first_sent = self.intent.send(&ids, sent);
        self.signals.outages.note_sent(&facts);

        let expected = Expected::after(self.aggregate.state().last_revision());
        match self.worker.log.append(&self.update.stream(), expected, events).await {
            Ok(_) => {
                self.fold_acknowledged(facts, ids, wall, first_sent);
                NextIteration::Again
            }
            // A conflict is not a failure: read the new events and decide again.
            Err(AppendError::Conflict { .. }) => {
                self.reading.conflicted(self.aggregate.state().last_revision());
                NextIteration::Again
            }
            Err(error @ (AppendError::Unavailable { .. } | AppendError::Unknown { .. })) => {
                tracing::warn!(%error, "cannot record events");
                self.note_store_unavailable(sent).await;
                // The next read shows whether the append succeeded. An unacknowledged intent is never executed.
                self.reading.invalidate();
                NextIteration::Sleep(APPEND_RETRY_DELAY)
            }
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                if self.store_health.append_error.is_new(&error) {
                    tracing::error!(%error, "the event store refused this update's events");
                }
                // A read shows whether the stream was deleted.
                self.reading.invalidate();
                self.retry_after_refusal(error.to_string()).await
            }
        }
    }

    /// Folds the events of an acknowledged append, which directly follow the last folded one.
    fn fold_acknowledged(&mut self, facts: Vec<Event>, ids: Vec<Uuid>, wall: jiff::Timestamp, first_sent: Moment) {
        self.store_health.note_append();
        self.reading.note_at_end(self.now());
        self.wait_log.log_recorded_events(&facts);

        let first_revision = self.aggregate.state().last.map_or(Revision(0), |(last, _)| last.next());
        let seen = self.now();
        let appended = facts
            .into_iter()
            .zip(ids)
            .enumerate()
            .map(|(i, (fact, id))| Recorded::new(Revision(first_revision.0 + i as u64), id, wall, seen, fact));
        self.fold_events(appended.collect());

        // Measure from the first send. Even a slow event store acknowledges a retry immediately if it has already
        // stored the earlier attempt.
        if seen.since(first_sent) <= ACT_WINDOW {
            self.store_health.served_at = seen;
        }
        self.intent.acknowledged(first_revision, seen);
        self.signals.attempts.acknowledged(first_revision);
    }

    async fn retry_after_refusal(&mut self, cause: String) -> NextIteration {
        let now = self.now();
        self.store_health.note_refusal(cause, now, &*self.worker.log).await;
        // Every observation ends `Driver::sleep` early, so the sleep alone would not delay the next append.
        self.reading.append_from = now.after(REFUSED_RETRY_DELAY);
        NextIteration::Sleep(REFUSED_RETRY_DELAY)
    }
}
