//! Reads the updates of one cluster for the publisher.
//!
//! The history is kept in memory, so that an alert can be sent even while the event store is unavailable.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{broadcast, watch};

use super::Successor;
use super::change_feed::{Change, wait_for_change};
use super::denial::DenialWatch;
use super::publisher::{Publisher, ReadUpdate};
use super::snapshot::WorkerProcess;
use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::reads::read_all;
use crate::store::status::{Intervals, Scope, StatusReader, read_without_leader};
use crate::store::tracked::Tracked;
use crate::views::trouble::LiveObservations;

/// The poll interval during an update. Polls detect an unavailable event store or an unresponsive lease holder.
const ACTIVE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The minimum poll interval for a cluster without an active update.
const IDLE_POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Events that arrive within this time are fetched with one read.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// The maximum polls per second across all idle clusters.
const IDLE_POLLS_PER_SECOND: u32 = 10;

const INTERVALS: Intervals = Intervals { heartbeat: Duration::from_secs(15), other_streams: Duration::from_secs(15) };

/// How long an outage must last before it is reported. This rules out a leader election, and leaves time for a
/// takeover.
const OUTAGE_THRESHOLD: Duration = Duration::from_mins(1);

/// The updates that the cluster's admission stream lists.
#[derive(Default)]
struct AdmittedUpdates {
    admissions: Admissions,
    /// The admitted updates, shared with the senders.
    admitted: Arc<Vec<UpdateId>>,
    /// When the stream was last read.
    read: Option<Moment>,
}

/// The update that is being watched.
struct FollowedUpdate {
    tracked: Tracked,
    reader: StatusReader,
    denials: DenialWatch,
}

impl FollowedUpdate {
    fn new(update: UpdateId) -> Self {
        Self {
            tracked: Tracked::empty(update),
            reader: StatusReader::new(Scope::default(), INTERVALS),
            denials: DenialWatch::default(),
        }
    }
}

/// Watches one cluster.
pub(super) struct Watcher {
    pub cluster: ClusterName,
    pub log: Arc<dyn EventLog>,
    pub clock: Arc<dyn Clock>,
    pub me: WorkerProcess,
    /// The index of this cluster among the notifier's clusters.
    pub position: usize,
    pub cluster_count: usize,
    /// Signals that a stream has changed.
    pub changes: broadcast::Receiver<Change>,
    /// Becomes true when the worker stops.
    pub ending: watch::Receiver<bool>,
    pub successor: Successor,
}

impl Watcher {
    fn idle_interval(&self) -> Duration {
        let clusters = u32::try_from(self.cluster_count).unwrap_or(u32::MAX);
        IDLE_POLL_INTERVAL.max(Duration::from_secs(1) * clusters / IDLE_POLLS_PER_SECOND)
    }

    /// Watches the cluster until the worker stops, then polls once more.
    pub async fn run(mut self, publisher: &Publisher) {
        let admissions = self.cluster.admission_stream();
        // Stagger the polls of different clusters.
        let offset = self.idle_interval().mul_f64(self.position as f64 / self.cluster_count.max(1) as f64);
        self.wait(offset, std::slice::from_ref(&admissions)).await;

        let mut queue = AdmittedUpdates::default();
        let mut followed: Option<FollowedUpdate> = None;
        let mut unavailable_since: Option<Moment> = None;
        loop {
            let is_last = *self.ending.borrow();
            if is_last && followed.is_none() {
                return;
            }

            let started = self.clock.now();
            let mut responded = true;
            let under_way = followed.as_ref().is_some_and(|followed| followed.tracked.state().end.is_none());
            // No other update can be admitted while one is in progress.
            if !under_way || queue.read.is_none_or(|at| started.since(at) >= self.idle_interval()) {
                responded = self.read_admissions(&mut queue).await;
                if followed.as_ref().map(|followed| followed.tracked.update) != queue.admissions.active {
                    followed = queue.admissions.active.map(FollowedUpdate::new);
                }
            }

            let mut is_read = false;
            if responded && let Some(followed) = &mut followed {
                match self.read_update(followed).await {
                    Ok(()) => is_read = true,
                    Err(error) => responded = self.is_response(&error),
                }
            }

            if responded {
                unavailable_since = None;
            } else if unavailable_since.is_none() {
                unavailable_since = Some(started);
            }
            let outage = unavailable_since
                .map(|since| self.clock.now().since(since))
                .filter(|outage| *outage >= OUTAGE_THRESHOLD);

            let read = match &mut followed {
                Some(followed) if !followed.tracked.is_empty() => Some(self.observe(followed, is_read, outage).await),
                Some(_) | None => None,
            };
            let is_busy = read.as_ref().is_some_and(|read| read.tracked.state().plan.is_some());
            let admitted = queue.read.is_some().then(|| queue.admitted.clone());
            publisher.publish_read(read, admitted, queue.admissions.active);
            if is_last {
                return;
            }

            let streams = match queue.admissions.active {
                Some(active) => vec![active.stream(), admissions.clone()],
                None => vec![admissions.clone()],
            };
            let interval = match unavailable_since {
                // The poll that makes the outage reportable is not delayed.
                Some(since) if outage.is_none() => {
                    ACTIVE_POLL_INTERVAL.min(since.after(OUTAGE_THRESHOLD).since(self.clock.now()))
                }
                None if !is_busy => self.idle_interval(),
                Some(_) | None => ACTIVE_POLL_INTERVAL,
            };
            self.wait(interval, &streams).await;
        }
    }

    /// Sleeps until the time has passed, one of the streams changes, or the worker stops.
    async fn wait(&mut self, duration: Duration, streams: &[StreamName]) {
        tokio::select! {
            () = tokio::time::sleep(duration) => {}
            () = wait_for_change(&mut self.changes, streams) => {
                // Wait for the rest of a burst of events, to fetch them with one read.
                tokio::time::sleep(DEBOUNCE).await;
            }
            () = wait_for_shutdown(&mut self.ending) => {}
        }
    }

    /// Reads new admissions. Returns whether the event store responded.
    async fn read_admissions(&self, queue: &mut AdmittedUpdates) -> bool {
        let next = queue.admissions.last.map_or(Revision(0), Revision::next);
        match read_all(&*self.log, &self.cluster.admission_stream(), next).await {
            Ok(events) => {
                queue.admissions.read_on(&events);
                if queue.admitted.len() != queue.admissions.ever.len() {
                    queue.admitted = Arc::new(queue.admissions.ever.clone());
                }
                queue.read = Some(self.clock.now());
                true
            }
            Err(error) => self.is_response(&error),
        }
    }

    /// Reads new events, and checks that this worker may still record events and heartbeats.
    async fn read_update(&self, followed: &mut FollowedUpdate) -> Result<(), ReadError> {
        let FollowedUpdate { tracked, denials, .. } = followed;
        if let Err(error) = tracked.catch_up(&*self.log, &*self.clock).await {
            denials.note_failed_read(&error, self.clock.now());
            return Err(error);
        }

        if tracked.state().end.is_none() {
            denials.test_appends(&[tracked.update.stream(), self.me.worker.stream()], &*self.log, &*self.clock).await;
        }
        Ok(())
    }

    /// Logs a read error, and returns whether the event store responded. A refused read counts as a response.
    fn is_response(&self, error: &ReadError) -> bool {
        tracing::debug!(cluster = %self.cluster, %error, "cannot read updates for notifications");
        !matches!(error, ReadError::Unavailable { .. })
    }

    fn holds(&self, followed: &FollowedUpdate) -> bool {
        followed.tracked.state().holder.as_ref().is_some_and(|holder| holder.incarnation == self.me.incarnation)
    }

    async fn observe(&self, followed: &mut FollowedUpdate, is_read: bool, outage: Option<Duration>) -> ReadUpdate {
        let mut is_healthy = false;
        let heard = if let Some(outage) = outage {
            match read_without_leader(&*self.log, &*self.clock, followed.tracked.update, outage).await {
                Some((_, heard)) => heard,
                None => LiveObservations::with_store_away(outage),
            }
        } else if let Some(denied) = followed.denials.heard() {
            denied
        } else {
            // No alert is about a request that waits for a worker.
            let state = followed.tracked.state();
            if state.holder.is_some() {
                followed.reader.poll_or_log(&followed.tracked, &*self.log, &*self.clock).await;
            }
            let heard = followed.reader.heard.clone();
            let has_heartbeats = heard.silent.is_none() && heard.store_away.is_none();
            is_healthy = is_read && !followed.denials.is_denied() && has_heartbeats;
            self.reportable(heard, followed)
        };

        let is_abandoned = self.successor.is_exit_unattended() && self.holds(followed);
        let mut reader = followed.reader.clone();
        reader.replace(if is_abandoned { heard.after_exit() } else { heard });
        ReadUpdate {
            tracked: followed.tracked.clone(),
            reader,
            is_abandoned,
            is_healthy,
            may_be_stale: !is_read && !self.holds(followed),
        }
    }

    /// Missing heartbeats are reported only after another worker could have taken over.
    fn reportable(&self, mut heard: LiveObservations, followed: &FollowedUpdate) -> LiveObservations {
        let is_long_enough = |seconds: &f64| *seconds >= OUTAGE_THRESHOLD.as_secs_f64();
        heard.silent = heard.silent.filter(is_long_enough);
        heard.store_away = heard.store_away.filter(is_long_enough);

        match heard.silent {
            // This process is the lease holder and is alive, so the event store must be rejecting its heartbeats.
            Some(silent) if self.holds(followed) => LiveObservations::with_store_away(Duration::from_secs_f64(silent)),
            Some(_) | None => heard,
        }
    }
}

/// Waits until the worker stops. Waits forever if the channel closes first.
async fn wait_for_shutdown(ending: &mut watch::Receiver<bool>) {
    if ending.wait_for(|ending| *ending).await.is_err() {
        std::future::pending::<()>().await;
    }
}
