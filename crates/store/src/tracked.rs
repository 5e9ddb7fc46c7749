//! Reads updates from the event store, and keeps them current.

use futures::{Stream, StreamExt};

use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::PlannedMember;
use crate::event::window::{in_words, is_open, next_opening};
use crate::lifecycle::state::State;
use crate::ports::{Clock, EventLog, ReadError};
use crate::reads::{is_deleted, read_history, read_update};
use crate::status::StatusReader;
use crate::update::History;
use crate::update::booking::Booking;
use crate::update::follow_up::RecentUpdate;
use crate::views::progress::Progress;
use crate::views::update_state::UpdateState;

/// Maximum number of update streams that one caller reads at a time, because the event store has other clients.
pub const CONCURRENT_READS: usize = 16;

/// Why an update could not be read.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    #[error("update {0} not found in this event store")]
    NotFound(UpdateId),
    #[error("reading update {0}: {1}")]
    Read(UpdateId, ReadError),
}

/// The events of an update that have been read so far.
#[derive(Clone, Debug)]
pub struct Tracked {
    pub update: UpdateId,
    pub history: History,
}

impl Tracked {
    /// Creates a tracker that has read no events yet.
    pub fn empty(update: UpdateId) -> Self {
        Self { update, history: History::default() }
    }

    /// Reads an update that must exist.
    pub async fn read(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Self, UpdateError> {
        Self::read_if_any(log, clock, update).await?.existing()
    }

    /// Fails if the update does not exist.
    pub fn existing(self) -> Result<Self, UpdateError> {
        if self.is_empty() { Err(UpdateError::NotFound(self.update)) } else { Ok(self) }
    }

    /// Reads an update whose stream may be empty or deleted.
    pub async fn read_if_any(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Self, UpdateError> {
        let mut tracked = Self::empty(update);
        tracked.catch_up(log, clock).await.map_err(|error| UpdateError::Read(update, error))?;
        Ok(tracked)
    }

    /// Reads an update, which counts as deleted if the event store refuses that.
    pub async fn read_unless_refused(
        log: &dyn EventLog,
        clock: &dyn Clock,
        update: UpdateId,
    ) -> Result<Self, ReadError> {
        match read_history(log, update, clock.now()).await {
            Ok(history) => Ok(Self { update, history }),
            Err(ReadError::Refused { .. }) => Ok(Self::empty(update)),
            Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => Err(error),
        }
    }

    /// Reads the events that have been appended since the last read, and returns their number.
    pub async fn catch_up(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Result<usize, ReadError> {
        let entries = match read_update(log, self.update, self.history.next_revision(), clock.now()).await {
            // A stream that was deleted permanently reads like one that was deleted softly.
            Err(ReadError::Refused { .. }) if self.is_empty() && is_deleted(log, self.update).await? => Vec::new(),
            entries => entries?,
        };
        let count = entries.len();
        self.history.extend(entries);
        Ok(count)
    }

    /// Whether no event has been read. The stream of such an update was deleted, or never written.
    pub fn is_empty(&self) -> bool {
        self.history.recorded().is_empty()
    }

    pub fn state(&self) -> &State {
        self.history.state()
    }

    pub fn as_recent(&self) -> RecentUpdate<'_> {
        RecentUpdate { id: self.update, update: self.history.update() }
    }

    pub fn cluster(&self) -> Option<&ClusterName> {
        Some(&self.state().request.as_ref()?.cluster)
    }

    /// Whether the update was requested for this cluster.
    pub fn is_for(&self, cluster: &ClusterName) -> bool {
        self.cluster() == Some(cluster)
    }

    /// The booking, while it waits for a worker.
    pub fn booking(&self) -> Option<Booking<'_>> {
        Booking::of(self.state())
    }

    /// The progress that the stream alone shows.
    pub fn progress(&self, clock: &dyn Clock) -> Progress {
        StatusReader::default().status(self, None, clock).progress
    }

    /// When the update starts, such as `Sat 2 Jan 02:00 (UTC), in 22 hours`, if it waits only for its start time or
    /// its first window.
    pub fn scheduled_start(&self, clock: &dyn Clock) -> Option<String> {
        if self.progress(clock).state() != UpdateState::Scheduled {
            return None;
        }

        let request = self.state().request.as_ref()?;
        let now = clock.wall();
        let earliest = request.not_before.map_or(now, |start| start.max(now));
        let start = match &request.window {
            Some(window) if !is_open(window, earliest) => next_opening(window, earliest)?,
            Some(_) | None => earliest.to_zoned_datetime(clock.zone()),
        };
        Some(in_words(&start, now))
    }

    /// The planned members.
    pub fn members(&self) -> &[PlannedMember] {
        self.state().plan.as_ref().map_or(&[], |plan| &plan.members)
    }
}

/// Reads several updates concurrently, and yields the results in the order of `updates`.
pub fn read_many(
    log: &dyn EventLog,
    clock: &dyn Clock,
    updates: Vec<UpdateId>,
) -> impl Stream<Item = (UpdateId, Result<Tracked, ReadError>)> {
    let read = move |update| async move {
        let mut tracked = Tracked::empty(update);
        (update, tracked.catch_up(log, clock).await.map(|_| tracked))
    };
    futures::stream::iter(updates).map(read).buffered(CONCURRENT_READS)
}

/// Awaits several reads concurrently, and returns their results in order.
pub fn concurrently<F: Future>(reads: Vec<F>) -> impl Future<Output = Vec<F::Output>> {
    futures::stream::iter(reads).buffered(CONCURRENT_READS).collect()
}
