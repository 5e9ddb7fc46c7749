//! Which admitted updates may begin now: the oldest first, as many as may run at a time over all clusters, and none while too many have
//! failed in a row. Computed from the streams at each look; nothing is kept that they do not say.
//!
//! An update's place is the position of its admission in the whole log. The log is committed in order. So a worker that has seen an admission, and
//! reads the other admission streams *after that*, sees every admission ahead of it. Two workers that begin two updates at one moment never exceed the
//! limit, and need no lock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use super::store::{fold_update, read_all};
use crate::codec::decode_admission;
use crate::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use crate::ports::{Clock, EventLog, Position, ReadError, StoredEvent};
use crate::update::event::AdmissionEvent;
use crate::update::state::End;

/// Stream of [`FailuresReviewed`].
pub const REVIEW_STREAM: &str = "updateFailures";
/// Stored type of [`FailuresReviewed`].
pub const REVIEWED: &str = "FailuresReviewed";

/// Releases of one cluster that are remembered: as many failures in a row can be counted.
const RELEASES_MAX: usize = 32;

/// A person has looked at the updates that failed before this event: they are not held against new ones any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailuresReviewed {
    /// Who.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// What was found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// How much is done at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Updates that one worker has in hand.
    pub own: usize,
    /// Updates that run over all clusters that the worker knows.
    pub fleet: usize,
    /// Failed updates in a row after which no new one begins.
    pub failures: Option<usize>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { own: 1, fleet: 1, failures: None }
    }
}

/// Where something stands in the whole log. A store too old to say positions (before 22.10) is believed its calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    position: Option<Position>,
    written: jiff::Timestamp,
    revision: Revision,
}

impl Place {
    fn of(stored: &StoredEvent) -> Self {
        Place { position: stored.position, written: stored.created, revision: stored.revision }
    }
}

/// Why an admitted update does not begin yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WhyQueued {
    /// As many as may run at a time are ahead of it.
    Room {
        /// How many are ahead of it.
        ahead: usize,
        /// How many may run at a time.
        limit: usize,
    },
    /// Too many updates have failed in a row.
    Failures {
        /// How many.
        failed: usize,
    },
    /// Its admission does not stand, or not any more.
    NotAdmitted,
}

impl fmt::Display for WhyQueued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WhyQueued::Room { ahead, limit } => {
                write!(f, "{ahead} updates are ahead of it, and {limit} may run at a time over all clusters")
            }
            WhyQueued::Failures { failed } => write!(
                f,
                "the last {failed} updates failed: look at them, then `esdb-rollout resume --after-failures` lets new ones begin"
            ),
            WhyQueued::NotAdmitted => f.write_str("its admission does not stand"),
        }
    }
}

#[derive(Clone, Debug, Default)]
struct ClusterQueue {
    last: Option<Revision>,
    active: Option<(Place, UpdateId)>,
    /// The latest, oldest first.
    released: VecDeque<(Place, UpdateId)>,
}

impl ClusterQueue {
    fn evolve(&mut self, stored: &StoredEvent) {
        self.last = Some(stored.revision);
        match decode_admission(stored) {
            Some(AdmissionEvent::UpdateAdmitted(a)) => {
                self.active.get_or_insert((Place::of(stored), a.update));
            }
            Some(AdmissionEvent::UpdateReleased(a)) if self.active.is_some_and(|(_, u)| u == a.update) => {
                self.active = None;
                if self.released.len() == RELEASES_MAX {
                    self.released.pop_front();
                }
                self.released.push_back((Place::of(stored), a.update));
            }
            Some(AdmissionEvent::UpdateReleased(_)) | None => {}
        }
    }
}

/// The admissions of all clusters of a worker, as last read.
#[derive(Debug, Default)]
pub struct Queue {
    clusters: BTreeMap<ClusterName, ClusterQueue>,
    /// Updates that nobody can go on with, since the store does not hold their streams. They hold their own clusters, and nobody else up.
    set_aside: BTreeSet<UpdateId>,
    /// Reads that have begun: told to those who wait for their turn to read.
    begun: Arc<AtomicU64>,
    /// The last read that reached every cluster, by its number.
    complete: u64,
}

impl Queue {
    /// Reads the admission streams of these clusters on.
    ///
    /// # Errors
    /// The first stream that could not be read; the others have been read on.
    pub async fn read(
        &mut self,
        log: &dyn EventLog,
        clusters: impl IntoIterator<Item = &ClusterName>,
    ) -> Result<(), ReadError> {
        let mut all_read = Ok(());
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        for cluster in clusters {
            let known = self.clusters.entry(cluster.clone()).or_default();
            let from = known.last.map_or(Revision(0), Revision::next);
            match read_all(log, &cluster.admission_stream(), from).await {
                Ok(events) => events.iter().for_each(|stored| known.evolve(stored)),
                // Deleted, too long, or not ours to read: the others do not wait for it. What was read of it before still counts.
                Err(error @ (ReadError::Refused { .. } | ReadError::Denied { .. })) => {
                    tracing::error!(%cluster, %error, "passed over");
                }
                Err(error @ ReadError::Unavailable { .. }) => all_read = all_read.and(Err(error)),
            }
        }
        if all_read.is_ok() {
            self.complete = number;
        }
        all_read
    }

    /// Reads a cluster's admissions from their beginning the next time.
    pub fn forget(&mut self, cluster: &ClusterName) {
        self.clusters.remove(cluster);
        self.complete = 0;
    }

    /// How many reads have begun, for [`Queue::may_begin`].
    pub fn reads(&self) -> Arc<AtomicU64> {
        self.begun.clone()
    }

    /// Updates that were admitted and not released, the oldest first.
    pub fn unfinished(&self) -> Vec<(UpdateId, ClusterName)> {
        let mut found: Vec<(Place, UpdateId, &ClusterName)> =
            self.clusters.iter().filter_map(|(c, k)| k.active.map(|(place, update)| (place, update, c))).collect();
        found.sort_unstable();
        found.into_iter().map(|(_, update, cluster)| (update, cluster.clone())).collect()
    }

    /// The same without those that were set aside.
    pub(super) fn in_line(&self) -> Vec<(UpdateId, ClusterName)> {
        self.unfinished().into_iter().filter(|(update, _)| !self.set_aside.contains(update)).collect()
    }

    /// How many unfinished updates are ahead of this one, by what was read last. `None`: it is none of them.
    pub fn ahead_of(&self, update: UpdateId) -> Option<usize> {
        self.in_line().iter().position(|(u, _)| *u == update)
    }

    /// Sets aside an update whose stream the store does not hold, so that it blocks only its own cluster; or queues it again.
    /// Returns whether that changed anything.
    pub fn put_aside(&mut self, update: UpdateId, aside: bool) -> bool {
        if aside { self.set_aside.insert(update) } else { self.set_aside.remove(&update) }
    }

    /// The updates that are set aside.
    pub fn set_aside(&self) -> &BTreeSet<UpdateId> {
        &self.set_aside
    }

    /// The log position of an unfinished update's admission, if the store reports positions.
    pub fn admitted_at(&self, update: UpdateId) -> Option<Position> {
        let mut active = self.clusters.values().filter_map(|known| known.active);
        active.find(|(_, active)| *active == update).and_then(|(place, _)| place.position)
    }

    /// Whether that update has had the cluster, and has it no more.
    pub(super) fn is_released(&self, cluster: &ClusterName, update: UpdateId) -> bool {
        self.clusters.get(cluster).is_some_and(|known| known.released.iter().any(|(_, released)| *released == update))
    }

    /// Updates that failed, one after the other, since one completed or a person reviewed them; at most `enough`.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn failures_in_a_row(
        &self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        enough: usize,
    ) -> Result<usize, ReadError> {
        let review = log.read_last(&StreamName::from(REVIEW_STREAM)).await?;
        let reviewed = review.filter(|e| e.event_type == REVIEWED).map(|e| Place::of(&e));
        let mut released: Vec<(Place, UpdateId)> = self.clusters.values().flat_map(|k| &k.released).copied().collect();
        released.sort_unstable();
        let after = |place: &Place| reviewed.is_none_or(|r| (place.position, place.written) > (r.position, r.written));
        let mut failed = 0;
        for (_, update) in released.iter().rev().take_while(|(place, _)| after(place)) {
            match end_of(log, clock, *update).await? {
                Some(End::Completed(_)) => break,
                Some(End::Failed(_)) => failed += 1,
                // That says nothing of the next one.
                Some(End::Cancelled(_) | End::Rejected(_) | End::Superseded(_)) | None => {}
            }
            if failed == enough {
                break;
            }
        }
        Ok(failed)
    }

    /// Whether an update may begin, by what stands now: the streams are read on first, unless all were since `asked`, the number of reads that had
    /// begun when this update's admission had been seen. Of a thousand that ask at one moment the first reads for all.
    ///
    /// # Errors
    /// The store does not answer, or not for every cluster: then nothing new begins.
    pub async fn may_begin(
        &mut self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        clusters: impl IntoIterator<Item = &ClusterName>,
        limits: Limits,
        update: UpdateId,
        asked: u64,
    ) -> Result<Result<(), WhyQueued>, ReadError> {
        let has_room = |queue: &Self| match queue.ahead_of(update) {
            None => Err(WhyQueued::NotAdmitted),
            Some(ahead) if ahead >= limits.fleet => Err(WhyQueued::Room { ahead, limit: limits.fleet }),
            Some(_) => Ok(()),
        };
        // Its admission has been seen; what is ahead of it is seen from here on.
        if has_room(self).is_ok() && self.complete <= asked {
            self.read(log, clusters).await?;
        }
        if let Err(waits) = has_room(self) {
            return Ok(Err(waits));
        }
        if let Some(most) = limits.failures {
            let failed = self.failures_in_a_row(log, clock, most).await?;
            if failed >= most {
                return Ok(Err(WhyQueued::Failures { failed }));
            }
        }
        Ok(Ok(()))
    }
}

/// How an update ended. `None` as well where somebody has deleted it since.
async fn end_of(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Option<End>, ReadError> {
    match fold_update(log, update, clock.now()).await {
        Ok(state) => Ok(state.end),
        Err(ReadError::Refused { .. }) => Ok(None),
        Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => Err(error),
    }
}
