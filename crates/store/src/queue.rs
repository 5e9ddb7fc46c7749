//! Decides which admitted updates may start: oldest first, up to the concurrency limit across all clusters, and none
//! after too many consecutive failures. The queue is derived entirely from the streams. An undo without a window does
//! not wait in it, but later updates wait behind that undo.
//!
//! Updates are ordered by the position of their admission in `$all`, which is committed in order. A worker that sees
//! an admission and *then* reads the other admission streams therefore sees every earlier admission. As a result, two
//! workers that start updates at the same time never exceed the limit, and need no lock.
//!
//! An undo without a window (`Update::is_exempt_from_limits`) takes no worker slot. No event records a wait in the
//! queue, so clients derive its reason from the admissions and heartbeats (`status/queue_wait.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

pub use crate::codec::REVIEWED;
use crate::codec::decode_admission;
use crate::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use crate::event::AdmissionEvent;
use crate::last_error::LastError;
use crate::lifecycle::state::End;
use crate::ports::{Clock, EventLog, Position, ReadError, StoredEvent};
use crate::reads::{fold_aggregate, read_all, read_recent_admissions};
use crate::streams::REVIEW_STREAM;

/// The number of releases remembered per cluster, which limits how many consecutive failures can be counted.
const RELEASES_MAX: usize = 32;

/// Records that an operator has reviewed all earlier failed updates, which therefore no longer block new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailuresReviewed {
    /// The operator who reviewed the failures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The operator's note on the review.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// A worker's concurrency and failure limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of updates that one worker runs at a time.
    pub own: usize,
    /// The maximum number of updates that run at a time across all of the worker's clusters.
    pub fleet: usize,
    /// The number of consecutive failed updates after which no new update starts.
    pub failures: Option<usize>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { own: 1, fleet: 1, failures: None }
    }
}

/// The order of an event in `$all`. Servers before 22.10 report no positions, so their timestamps are used instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogOrder {
    position: Option<Position>,
    written: jiff::Timestamp,
    revision: Revision,
}

impl LogOrder {
    fn of(stored: &StoredEvent) -> Self {
        LogOrder { position: stored.position, written: stored.created, revision: stored.revision }
    }

    /// Compares events of different streams, whose revisions say nothing about their order.
    fn is_after(self, other: Self) -> bool {
        (self.position, self.written) > (other.position, other.written)
    }
}

/// The reason why an admitted update cannot start yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WhyQueued {
    /// The updates ahead of it use up the concurrency limit.
    Room {
        /// The number of unfinished updates that were admitted earlier.
        ahead: usize,
        /// The concurrency limit.
        limit: usize,
    },
    /// Too many updates have failed in a row.
    Failures {
        /// The number of consecutive failures.
        failed: usize,
    },
    /// The update is not admitted, or has been released.
    NotAdmitted,
}

impl fmt::Display for WhyQueued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WhyQueued::Room { ahead, limit } => {
                write!(f, "{ahead} updates are ahead of it, and {limit} may run at a time across all clusters")
            }
            WhyQueued::Failures { failed } => write!(
                f,
                "the last {failed} updates failed: review them, then run `esdb-rollout resume --after-failures` to allow new updates"
            ),
            WhyQueued::NotAdmitted => f.write_str("the update is not admitted"),
        }
    }
}

#[derive(Clone, Debug, Default)]
struct ClusterQueue {
    last: Option<Revision>,
    active: Option<(LogOrder, UpdateId)>,
    /// The most recent releases, oldest first.
    released: VecDeque<(LogOrder, UpdateId)>,
    read_error: LastError,
}

impl ClusterQueue {
    fn is_active(&self, update: UpdateId) -> bool {
        self.active.is_some_and(|(_, active)| active == update)
    }

    fn evolve(&mut self, stored: &StoredEvent) {
        self.last = Some(stored.revision);
        match decode_admission(stored) {
            Some(AdmissionEvent::UpdateAdmitted(admission)) => {
                self.active.get_or_insert((LogOrder::of(stored), admission.update));
            }
            Some(AdmissionEvent::UpdateReleased(release)) if self.is_active(release.update) => {
                self.active = None;
                if self.released.len() == RELEASES_MAX {
                    self.released.pop_front();
                }
                self.released.push_back((LogOrder::of(stored), release.update));
            }
            Some(AdmissionEvent::UpdateReleased(_)) | None => {}
        }
    }
}

/// The admissions of all clusters of a worker, as last read.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    clusters: BTreeMap<ClusterName, ClusterQueue>,
    /// Updates that cannot continue because their streams are gone. They block only their own clusters.
    set_aside: BTreeSet<UpdateId>,
    /// The number of reads started. It is shared so that callers can sample it before they lock the queue.
    reads_started: Arc<AtomicU64>,
    /// The sequence number of the last read that covered every cluster.
    complete: u64,
}

impl Queue {
    /// Reads new events from the admission streams of these clusters.
    ///
    /// # Errors
    /// Returns the first error for an unavailable stream. The other streams are still read.
    pub async fn read(
        &mut self,
        log: &dyn EventLog,
        clusters: impl IntoIterator<Item = &ClusterName>,
    ) -> Result<(), ReadError> {
        let mut all_read = Ok(());
        let read_number = self.reads_started.fetch_add(1, Ordering::SeqCst) + 1;
        for cluster in clusters {
            let known = self.clusters.entry(cluster.clone()).or_default();
            let read = match known.last {
                Some(last) => read_all(log, &cluster.admission_stream(), last.next()).await,
                None => read_recent_admissions(log, cluster, RELEASES_MAX + 1).await,
            };
            match read {
                Ok(events) => {
                    known.read_error.clear();
                    for stored in &events {
                        known.evolve(stored);
                    }
                }
                // The stream is deleted, too long or forbidden. It must not block the other clusters, and the events
                // already read from it still count.
                Err(error @ (ReadError::Refused { .. } | ReadError::Denied { .. })) => {
                    if known.read_error.is_new(&error) {
                        tracing::error!(%cluster, %error, "skipping the cluster: cannot read its admission stream");
                    }
                }
                Err(error @ ReadError::Unavailable { .. }) => all_read = all_read.and(Err(error)),
            }
        }

        if all_read.is_ok() {
            self.complete = read_number;
        }
        all_read
    }

    /// Drops a cluster's cached admissions, so that the next read starts afresh.
    pub fn forget(&mut self, cluster: &ClusterName) {
        self.clusters.remove(cluster);
        self.complete = 0;
    }

    /// The counter of started reads, for [`Queue::may_begin`].
    pub fn reads(&self) -> Arc<AtomicU64> {
        self.reads_started.clone()
    }

    /// The updates that were admitted and not released, oldest first.
    pub fn unfinished(&self) -> Vec<(UpdateId, ClusterName)> {
        let mut active: Vec<(LogOrder, UpdateId, &ClusterName)> = self
            .clusters
            .iter()
            .filter_map(|(cluster, known)| known.active.map(|(order, update)| (order, update, cluster)))
            .collect();
        active.sort_unstable();
        active.into_iter().map(|(_, update, cluster)| (update, cluster.clone())).collect()
    }

    /// The unfinished updates, except those that were set aside.
    pub fn queued(&self) -> Vec<(UpdateId, ClusterName)> {
        self.unfinished().into_iter().filter(|(update, _)| !self.set_aside.contains(update)).collect()
    }

    /// The number of updates ahead of this one, as of the last read. `None` if the update is not in the queue.
    pub fn ahead_of(&self, update: UpdateId) -> Option<usize> {
        self.queued().iter().position(|(queued, _)| *queued == update)
    }

    /// Sets an update aside if `aside` is true, and puts it back in the queue otherwise. An update is set aside when
    /// its stream is gone, so that it blocks only its own cluster. Returns whether the queue changed.
    pub fn put_aside(&mut self, update: UpdateId, aside: bool) -> bool {
        if aside { self.set_aside.insert(update) } else { self.set_aside.remove(&update) }
    }

    /// Whether the update has released the cluster.
    pub fn is_released(&self, cluster: &ClusterName, update: UpdateId) -> bool {
        self.clusters.get(cluster).is_some_and(|known| known.released.iter().any(|(_, released)| *released == update))
    }

    /// Counts the updates that have failed since the last completed update or the last review. Stops counting at
    /// `enough`.
    ///
    /// # Errors
    /// Fails if the event store is unavailable or denies a read.
    pub async fn failures_in_a_row(
        &self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        enough: usize,
    ) -> Result<usize, ReadError> {
        let review = log.read_last(&StreamName::from(REVIEW_STREAM)).await?;
        let reviewed = review.filter(|review| review.event_type == REVIEWED).map(|review| LogOrder::of(&review));
        let mut released: Vec<(LogOrder, UpdateId)> =
            self.clusters.values().flat_map(|known| &known.released).copied().collect();
        released.sort_unstable();

        let mut failed = 0;
        for (order, update) in released.iter().rev() {
            if let Some(reviewed) = reviewed
                && !order.is_after(reviewed)
            {
                break;
            }
            match end_of(log, clock, *update).await? {
                Some(End::Completed(_)) => break,
                Some(End::Failed(_)) => failed += 1,
                // These neither count as failures nor reset the count.
                Some(End::Cancelled(_) | End::Rejected(_) | End::Superseded(_)) | None => {}
            }
            if failed == enough {
                break;
            }
        }
        Ok(failed)
    }

    /// Checks whether an update may start now.
    ///
    /// `reads_before` is the value of [`Queue::reads`] just after the caller saw the update's admission. If a complete
    /// read has started since then, its result is reused, so concurrent callers share one read.
    ///
    /// # Errors
    /// Fails if the event store is unavailable for any cluster. No new update may start in that case.
    pub async fn may_begin(
        &mut self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        clusters: impl IntoIterator<Item = &ClusterName>,
        limits: Limits,
        update: UpdateId,
        reads_before: u64,
    ) -> Result<Result<(), WhyQueued>, ReadError> {
        // Only a read that starts after this admission was seen is certain to include all earlier admissions.
        if self.check_room(update, limits.fleet).is_ok() && self.complete <= reads_before {
            self.read(log, clusters).await?;
        }
        if let Err(why_queued) = self.check_room(update, limits.fleet) {
            return Ok(Err(why_queued));
        }

        if let Some(max_failures) = limits.failures {
            let failed = self.failures_in_a_row(log, clock, max_failures).await?;
            if failed >= max_failures {
                return Ok(Err(WhyQueued::Failures { failed }));
            }
        }
        Ok(Ok(()))
    }

    /// Checks that the update is in the queue with fewer than `limit` updates ahead of it, as of the last read.
    fn check_room(&self, update: UpdateId, limit: usize) -> Result<(), WhyQueued> {
        match self.ahead_of(update) {
            None => Err(WhyQueued::NotAdmitted),
            Some(ahead) if ahead >= limit => Err(WhyQueued::Room { ahead, limit }),
            Some(_) => Ok(()),
        }
    }
}

/// The update's result, or `None` if it is unfinished or its stream was deleted. A completed undo that was exempt from
/// the limits has none either, or it would let the queued updates start without a review of the failures.
async fn end_of(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Option<End>, ReadError> {
    match fold_aggregate(log, update, clock.now()).await {
        Ok(folded) => Ok(match &folded.state().end {
            Some(End::Completed(_)) if folded.is_exempt_from_limits() => None,
            end => end.clone(),
        }),
        Err(ReadError::Refused { .. }) => Ok(None),
        Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => Err(error),
    }
}
