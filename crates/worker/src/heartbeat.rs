//! Writes the heartbeats that renew this worker's leases, and detects another live worker with the same name.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use uuid::Uuid;

use super::discovery::{GracePeriod, StoreFailure};
use super::slots::{SlotState, WorkerSlots};
use super::{HeartbeatStatus, Worker, WorkerError};
use crate::codec::{HEARTBEAT, Heartbeat, SilentFor, WorkerHeartbeat, encode_record};
use crate::domain::ids::{ClusterName, Incarnation, Revision, StreamName};
use crate::domain::time::Moment;
use crate::lease::{Elders, HEARTBEAT_EVERY};
use crate::lifecycle::limits::ACT_WINDOW;
use crate::lifecycle::state::round_ms;
use crate::ports::{AppendError, Expected, StoredEvent};
use crate::store::heartbeats::{heartbeat_of, previous_incarnations};
use crate::store::last_error::LastError;
use crate::store::locks::lock_own;

/// How often the heartbeat stream's lock is checked, because an operator may run `init` while the worker is running.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The interval after the lock was denied twice in a row. Each denial is a warning in the server's log.
const DENIED_LOCK_INTERVAL: Duration = Duration::from_hours(1);

/// Write failures that last this long count as an outage. Shorter ones are assumed to be leader elections.
const OUTAGE_AFTER: Duration = Duration::from_secs(30);

/// The minimum pause between heartbeats.
const MIN_PAUSE: Duration = Duration::from_millis(500);

/// The number of heartbeat ids to remember: five hours' worth, since a leader may hang for that long.
const MAX_REMEMBERED_IDS: usize = 4096;

/// The incarnation and revision of a stored heartbeat.
pub fn beat_of(stored: Option<&StoredEvent>) -> Option<(Incarnation, Revision)> {
    let stored = stored?;
    let beat = heartbeat_of(Some(stored))?;
    Some((beat.incarnation, stored.revision))
}

/// Appends a heartbeat every five seconds and whenever the slot state changes, and publishes the results to
/// `acknowledged`. Returns only with an error.
pub(super) async fn run(
    worker: Worker,
    served_clusters: Vec<ClusterName>,
    slots: Arc<WorkerSlots>,
    acknowledged: watch::Sender<HeartbeatStatus>,
) -> Result<(), WorkerError> {
    let mut heartbeats = OwnHeartbeats::new(worker, served_clusters, slots, acknowledged);
    loop {
        let started = heartbeats.now();
        let result = heartbeats.beat().await;
        if let Err(WorkerError::Store(_)) = &result {
            // The event store was replaced, so none of this worker's updates can be recorded in it.
            heartbeats.note_attempt(started, false);
        }
        result?;

        let spent = heartbeats.now().since(started);
        tokio::time::sleep(MIN_PAUSE).await;
        if heartbeats.is_acknowledged && heartbeats.acknowledged.borrow().failing_since.is_some() {
            // The event store responds, but only a second timely heartbeat confirms that it is healthy, so send one
            // now. The read that precedes that heartbeat also provides the event store's time.
            continue;
        }
        tokio::select! {
            () = tokio::time::sleep(HEARTBEAT_EVERY.saturating_sub(spent + MIN_PAUSE)) => {}
            Ok(()) = heartbeats.slot_state.changed() => {}
        }
    }
}

/// The state of this worker's heartbeat loop.
struct OwnHeartbeats {
    worker: Worker,
    /// The clusters whose requests the worker accepts.
    served_clusters: Vec<ClusterName>,
    stream: StreamName,
    slots: Arc<WorkerSlots>,
    /// The slot state to publish.
    slot_state: watch::Receiver<SlotState>,
    acknowledged: watch::Sender<HeartbeatStatus>,
    /// The revision of the last acknowledged heartbeat.
    written: Option<Revision>,
    /// The id and first send time of the last heartbeat sent.
    sent: Option<(Uuid, Moment)>,
    /// The ids of recent heartbeats that were acknowledged, or may have been stored.
    stored_ids: VecDeque<Uuid>,
    /// The previous incarnation with this worker's name, and the revision of its latest heartbeat.
    previous: Option<(Incarnation, Revision)>,
    /// The number of heartbeats that the previous incarnation has written since this process wrote its first.
    previous_beats: u32,
    grace_period: GracePeriod,
    denial: LastError,
    /// Whether the last heartbeat was acknowledged.
    is_acknowledged: bool,
    /// Whether the last heartbeat was acknowledged within `ACT_WINDOW`.
    in_time: bool,
    /// Whether setting the stream's `$maxCount` has succeeded, or failed permanently.
    is_limited: bool,
    /// When the stream's lock is checked again.
    lock_check_due: Moment,
    was_lock_denied: bool,
}

impl OwnHeartbeats {
    fn new(
        worker: Worker,
        served_clusters: Vec<ClusterName>,
        slots: Arc<WorkerSlots>,
        acknowledged: watch::Sender<HeartbeatStatus>,
    ) -> Self {
        Self {
            stream: worker.writer.worker.stream(),
            worker,
            served_clusters,
            slot_state: slots.subscribe(),
            slots,
            acknowledged,
            written: None,
            sent: None,
            stored_ids: VecDeque::new(),
            previous: None,
            previous_beats: 0,
            grace_period: GracePeriod::default(),
            denial: LastError::default(),
            is_acknowledged: false,
            in_time: false,
            is_limited: false,
            lock_check_due: Moment::default(),
            was_lock_denied: false,
        }
    }

    fn now(&self) -> Moment {
        self.worker.clock.now()
    }

    /// Reads the last heartbeat under this worker's name, and appends the next.
    async fn beat(&mut self) -> Result<(), WorkerError> {
        let started = self.now();
        let last = match self.worker.log.read_last(&self.stream).await {
            Ok(last) => last,
            Err(error) => return self.failed(error.into(), started),
        };
        let predecessors = self.track_predecessors(last.as_ref())?;

        // This follows a successful read, because a denial of all reads hides the restriction too.
        if started >= self.lock_check_due
            && let Err(error) = self.lock_stream().await
        {
            return self.failed(error.into(), started);
        }

        self.append(last.as_ref(), &predecessors).await?;
        if !self.is_limited {
            self.limit_stream().await;
        }
        Ok(())
    }

    /// Locks the stream if this user may. A takeover must not depend on that.
    async fn lock_stream(&mut self) -> Result<(), AppendError> {
        let is_denied = match lock_own(&*self.worker.log, &self.stream).await {
            Ok(()) => false,
            Err(error @ AppendError::Denied { .. }) => {
                tracing::debug!(%error, "cannot lock the heartbeats");
                true
            }
            Err(error) => return Err(error),
        };

        let interval = if is_denied && self.was_lock_denied { DENIED_LOCK_INTERVAL } else { LOCK_CHECK_INTERVAL };
        self.lock_check_due = self.now().after(interval);
        self.was_lock_denied = is_denied;
        Ok(())
    }

    /// Notes the outcome of a heartbeat sent at `sent`. Even a slow event store acknowledges some heartbeats in time,
    /// so the event store counts as healthy only after two timely heartbeats in a row.
    fn note_attempt(&mut self, sent: Moment, acknowledged: bool) {
        let in_time = acknowledged && self.now().since(sent) <= ACT_WINDOW;
        let is_healthy = in_time && self.in_time;
        self.is_acknowledged = acknowledged;
        self.in_time = in_time;

        let now = self.now();
        self.acknowledged.send_modify(|status| {
            status.is_denied = false;
            if is_healthy {
                if let Some(since) = status.failing_since
                    && now.since(since) >= OUTAGE_AFTER
                {
                    status.outage = Some((since, now));
                }
                status.failing_since = None;
            } else if !in_time {
                status.failing_since.get_or_insert(sent);
            }
        });
    }

    /// Updates the previous incarnations from the last heartbeat under this name. Fails if one of them is still alive.
    fn track_predecessors(&mut self, last: Option<&StoredEvent>) -> Result<Elders, WorkerError> {
        let mut predecessors = previous_incarnations(last);
        let other_beat = beat_of(last).filter(|(incarnation, _)| *incarnation != self.worker.writer.incarnation);
        if let Some((incarnation, _)) = other_beat {
            predecessors.beat(incarnation);
        } else if let Some(own_beat) = last {
            self.acknowledged.send_modify(|status| {
                status.predecessors.clone_from(&predecessors);
                status.first_written.get_or_insert(own_beat.created);
            });
        }

        if self.written.is_none() {
            // The previous incarnation may be dead or alive. Only further heartbeats from it can show which.
            if self.previous.is_none() && other_beat.is_some() {
                self.slots.inherit(heartbeat_of(last).map(|beat| beat.handed_over).unwrap_or_default());
            }
            self.previous = other_beat;
        } else if let Some((incarnation, revision)) = other_beat
            && let Some((previous_incarnation, previous_revision)) = self.previous
            && incarnation == previous_incarnation
            && revision > previous_revision
        {
            self.previous = other_beat;
            self.previous_beats += 1;
        }

        // One late heartbeat may be the final append of a killed process. Two prove that the process is alive.
        if self.previous_beats >= 2 {
            return Err(WorkerError::NamesakeAlive(self.worker.writer.worker.clone()));
        }
        Ok(predecessors)
    }

    /// The heartbeat that follows `last`.
    fn next_heartbeat(&self, last: Option<&StoredEvent>, predecessors: &Elders, slot_state: &SlotState) -> Heartbeat {
        let Worker { clusters, clock, .. } = &self.worker;
        let has_wrong_clock = |name: &&ClusterName| clusters[*name].time(&**clock).is_disputed;
        let beat = WorkerHeartbeat {
            worker: self.worker.writer.worker.clone(),
            incarnation: self.worker.writer.incarnation,
            clusters: self.served_clusters.clone(),
            tool_version: env!("CARGO_PKG_VERSION").into(),
            commit: self.worker.log.origin().and_then(|origin| origin.commit.clone()),
            updates_in_hand: u32::try_from(slot_state.held.len()).ok(),
            handed_over: slot_state.handed_over.clone(),
            clock_differs_for: self.served_clusters.iter().filter(has_wrong_clock).cloned().collect(),
        };
        let silent = predecessors
            .iter()
            .map(|(incarnation, silence)| SilentFor { incarnation, seconds: round_ms(silence.as_secs_f64()) });
        Heartbeat { beat, silent: silent.collect(), after: last.map(|last| last.created) }
    }

    async fn append(&mut self, last: Option<&StoredEvent>, predecessors: &Elders) -> Result<(), WorkerError> {
        let slot_state = self.slot_state.borrow_and_update().clone();
        let Worker { writer, log, clock, .. } = &self.worker;
        let heartbeat = self.next_heartbeat(last, predecessors, &slot_state);
        let revision = last.map(|last| last.revision);
        let event = encode_record(&self.stream, HEARTBEAT, &heartbeat, revision, writer, clock.wall())
            .map_err(|error| WorkerError::Store(error.to_string()))?;
        let id = event.id;

        let now = clock.now();
        let previous_attempt = self.sent;
        let sent = match previous_attempt {
            // Measure from the first send. Even a slow event store acknowledges a retry immediately if it has already
            // stored the earlier attempt.
            Some((previous_id, first_sent)) if previous_id == id => first_sent,
            Some(_) | None => now,
        };
        self.sent = Some((id, sent));
        let appended = log.append(&self.stream, Expected::after(revision), vec![event]).await;

        // The previous heartbeat may have been stored although its response was lost.
        if let Some((previous_id, _)) = previous_attempt
            && previous_id != id
        {
            self.remember(previous_id);
        }

        match appended {
            // After a hung leader is replaced, it returns stale reads for a short time. A heartbeat built from a stale
            // read gets the same id as a stored heartbeat, so the event store acknowledges it at the old revision.
            Ok(_) if self.stored_ids.contains(&id) => self.note_attempt(sent, true),
            // Revisions only increase, even after a soft delete, so the event store must have been replaced.
            Ok(appended) if self.written >= Some(appended.last) => {
                return Err(WorkerError::Store(format!(
                    "its history has changed, probably because it was restored from a backup or recreated: \
                     {} ended before revision {}",
                    self.stream, appended.last
                )));
            }
            Ok(appended) => {
                self.written = Some(appended.last);
                self.remember(id);
                self.grace_period = GracePeriod::default();
                self.denial.clear();
                self.note_attempt(sent, true);
                self.acknowledged.send_modify(|status| {
                    status.beats += 1;
                    status.published = slot_state;
                });
            }
            // There are two possible causes. Another process may have written between the read and the append, which
            // the next read will show. Or an earlier append by this process may not be acknowledged yet.
            Err(AppendError::Conflict { .. }) => self.note_attempt(sent, false),
            Err(error) => self.failed(error.into(), sent)?,
        }
        Ok(())
    }

    fn remember(&mut self, id: Uuid) {
        if self.stored_ids.back() != Some(&id) {
            self.stored_ids.push_back(id);
        }
        if self.stored_ids.len() > MAX_REMEMBERED_IDS {
            self.stored_ids.pop_front();
        }
    }

    /// Sets the stream's `$maxCount` so that only the last heartbeat is kept. Correctness does not depend on this.
    async fn limit_stream(&mut self) {
        match self.worker.log.set_max_count(&self.stream, 1).await {
            Ok(_) => self.is_limited = true,
            Err(AppendError::Conflict { .. } | AppendError::Unavailable { .. } | AppendError::Unknown { .. }) => {}
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                self.is_limited = true;
                tracing::warn!(%error, "old heartbeats will accumulate: grant the user permission to write the heartbeat stream's metadata ($mw), then restart the worker");
            }
        }
    }

    /// Handles a failed heartbeat. A worker that is not allowed to write heartbeats must exit, because the other
    /// workers consider it dead and take over its updates.
    fn failed(&mut self, failure: StoreFailure, sent: Moment) -> Result<(), WorkerError> {
        if matches!(failure, StoreFailure::Transient(_)) {
            // The denial may have hidden the restriction too.
            self.lock_check_due = Moment::default();
            self.acknowledged.send_modify(|status| status.is_denied = true);
        }
        match failure {
            StoreFailure::Unavailable(why) => {
                tracing::warn!(why, "heartbeat failed");
                self.note_attempt(sent, false);
            }
            StoreFailure::Transient(why) if self.grace_period.is_running(self.now()) => {
                if self.denial.is_new(&why) {
                    tracing::error!(why, "heartbeat failed");
                }
            }
            StoreFailure::Transient(why) | StoreFailure::Permanent(why) => return Err(WorkerError::NoHeartbeat(why)),
        }
        Ok(())
    }
}
