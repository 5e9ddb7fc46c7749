//! Reads the update's stream on, and folds what stands there.

use super::{After, Driver, READ_EVERY};
use crate::aggregate::Entry;
use crate::discovery::Patience;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::ports::ReadError;
use crate::queue::Queue;
use crate::store::{Page, read_page};

/// How far the stream was read.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// When the stream was last read to its end.
    at: Option<Moment>,
    /// The last revision that was folded when an append met another.
    conflicted_at: Option<Option<Revision>>,
    /// Nothing is appended before then: what the last append met cannot be read yet.
    pub append_from: Moment,
    /// For how long nothing at all has stood there. One who led until a moment ago shows less for seconds.
    empty: Patience,
}

impl Reading {
    /// All of the stream was known then.
    pub fn is_at_end(&mut self, now: Moment) {
        self.at = Some(now);
    }

    /// There may be more: it is read on at the next look.
    pub fn may_have_more(&mut self) {
        self.at = None;
    }

    /// An append met another revision than this one, the last that was folded.
    pub fn conflicted(&mut self, last: Option<Revision>) {
        self.conflicted_at = Some(last);
        self.may_have_more();
    }
}

impl Driver {
    /// Reads the stream on and folds. Says what to do instead of going on, where nothing is known, or nothing can be written now.
    pub(super) async fn read_on(&mut self) -> Option<After> {
        let began = self.now();
        if self.reading.at.is_none_or(|at| began.since(at) >= READ_EVERY) {
            match self.read_pages(began).await {
                Ok(()) => {
                    self.reach.is_there();
                    let now = self.now();
                    self.reading.is_at_end(now);
                    if self.reading.conflicted_at.take() == Some(self.aggregate.state().last_revision()) {
                        // What the append met shows in no read: no quorum has acknowledged it yet, or the store is another one.
                        self.reading.append_from = now.after(READ_EVERY);
                        return Some(After::Rest(READ_EVERY));
                    }
                    if self.aggregate.state().last.is_none() && !self.reading.empty.is_left(now) {
                        return Some(self.set_aside("its stream holds nothing").await);
                    }
                    let is_released = |queue: &Queue| queue.is_released(&self.cluster, self.update);
                    let goes_on = self.node_in_hand_is_down() || self.aggregate.state().end.is_some();
                    if !goes_on && self.shared.queue.try_lock().is_ok_and(|queue| is_released(&queue)) {
                        tracing::warn!("somebody has released the cluster: nothing more is done for the update");
                        return Some(After::Leave);
                    }
                }
                Err(error @ ReadError::Unavailable { .. }) => {
                    tracing::warn!(%error, "the update's stream cannot be read");
                    self.store_is_away(began).await;
                }
                // That is an answer, and the rights may be given again.
                Err(error @ ReadError::Denied { .. }) => {
                    tracing::error!(%error, "the update's stream cannot be read");
                    self.reach.says_no(&*self.worker.log).await;
                }
                Err(error @ ReadError::Refused { .. }) => return Some(self.set_aside(&error.to_string()).await),
            }
        }
        // Where nothing stands, nothing is to be begun.
        self.aggregate.state().last.is_none().then_some(After::Rest(READ_EVERY))
    }

    /// Folds what came after the last that is known.
    async fn read_pages(&mut self, seen: Moment) -> Result<(), ReadError> {
        loop {
            let last = self.aggregate.state().last_revision();
            let Page { events, is_last } = read_page(&*self.worker.log, self.update, last, seen).await?;
            self.fold_on(events);
            if is_last {
                return Ok(());
            }
        }
    }

    /// Folds what stands in the stream after all that was folded.
    pub(super) fn fold_on(&mut self, news: Vec<Entry>) {
        for entry in &news {
            let recorded = &entry.recorded;
            self.aggregate.evolve(entry);
            if entry.spec.is_some() {
                self.signals.setup = self.setup();
            }
            self.sights.folded(recorded);
            self.note_recorded_writes(recorded);
            if let Some(first_sent) = self.intent.folded(recorded, self.aggregate.state()) {
                self.signals.attempts.appended(recorded.revision, first_sent);
            }
        }
        self.signals.prune(&self.aggregate);
        self.note_holder();
    }
}
