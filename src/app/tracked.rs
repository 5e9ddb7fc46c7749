//! Reads updates from the event store, and keeps them current.

use futures::{Stream, StreamExt};
use jiff::tz::TimeZone;

use crate::app::Warn;
use crate::app::failure::Failure;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::PlannedMember;
use crate::event::window::{in_words, is_open, next_opening};
use crate::lifecycle::state::State;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::reads::{is_deleted, read_update};
use crate::update::History;
use crate::update::follow_up::RecentUpdate;
use crate::views::progress::Progress;
use crate::views::trouble::{LiveObservations, UpdateStatus};
use crate::views::update_state::UpdateState;

/// Maximum number of update streams that one caller reads at a time, because the event store has other clients.
const CONCURRENT_READS: usize = 16;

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
    pub async fn read(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Self, Failure> {
        Self::read_if_any(log, clock, update).await?.existing()
    }

    /// Fails if the update does not exist.
    pub(crate) fn existing(self) -> Result<Self, Failure> {
        if self.is_empty() { Err(no_such_update(self.update)) } else { Ok(self) }
    }

    /// Reads an update whose stream may be empty or deleted.
    pub async fn read_if_any(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Self, Failure> {
        let mut tracked = Self::empty(update);
        let read = tracked.catch_up(log, clock).await;
        read.map_err(|e| Failure::from(e).during(format!("reading update {update}")))?;
        Ok(tracked)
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

    /// The progress that the stream alone shows.
    pub fn progress(&self, clock: &dyn Clock) -> Progress {
        self.account(&LiveObservations::default(), clock).progress
    }

    /// When the update starts, such as `Sat 2 Jan 02:00 (UTC), in 22 hours`, if it waits only for its start time or
    /// its first window.
    pub fn scheduled_start(&self, clock: &dyn Clock) -> Option<String> {
        if self.account(&LiveObservations::default(), clock).progress.state() != UpdateState::Scheduled {
            return None;
        }

        let request = self.state().request.as_ref()?;
        let now = clock.wall();
        let earliest = request.not_before.map_or(now, |start| start.max(now));
        let start = match &request.window {
            Some(window) if !is_open(window, earliest) => next_opening(window, earliest)?,
            Some(_) | None => earliest.to_zoned(TimeZone::UTC),
        };
        Some(in_words(&start, now))
    }

    /// Builds the current status. `heard` holds observations from outside the update's stream, such as heartbeats.
    pub fn account(&self, heard: &LiveObservations, clock: &dyn Clock) -> UpdateStatus {
        UpdateStatus::in_history(self.update, &self.history, heard, clock.wall())
    }

    /// Like [`Self::account`], with a poll of the cluster. The update must be the cluster's latest.
    pub fn account_with(
        &self,
        heard: &LiveObservations,
        poll: Option<&ClusterPoll>,
        clock: &dyn Clock,
    ) -> UpdateStatus {
        self.account(&heard.clone().with_poll(self.state(), poll), clock)
    }

    /// Like [`Self::account_with`], for an update that need not be the latest.
    pub fn account_checked_by(
        &self,
        heard: &LiveObservations,
        poll: Option<&ClusterPoll>,
        clock: &dyn Clock,
    ) -> UpdateStatus {
        self.account(&heard.clone().with_later_poll(self.state(), poll), clock)
    }

    /// The planned members.
    pub fn members(&self) -> &[PlannedMember] {
        self.state().plan.as_ref().map_or(&[], |plan| &plan.members)
    }
}

/// Reads several updates concurrently, and yields the results in the order of `updates`.
pub(crate) fn read_many(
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
pub(crate) fn concurrently<F: Future>(reads: Vec<F>) -> impl Future<Output = Vec<F::Output>> {
    futures::stream::iter(reads).buffered(CONCURRENT_READS).collect()
}

/// The error for an update whose stream is empty.
pub(crate) fn no_such_update(update: UpdateId) -> Failure {
    Failure::other(anyhow::anyhow!(
        "update {update} not found in this event store; `esdb-rollout list` shows the updates"
    ))
}

/// Warns that the event store denied or refused the read of `what`, so that the caller can continue without it.
///
/// # Errors
/// The event store is unavailable.
pub(crate) fn skip_unreadable(error: ReadError, what: String, warn: Warn) -> Result<(), Failure> {
    match error {
        ReadError::Denied { .. } | ReadError::Refused { .. } => {
            warn(&format!("{what}: {error}"));
            Ok(())
        }
        ReadError::Unavailable { .. } => Err(Failure::from(error).during(format!("reading {what}"))),
    }
}
