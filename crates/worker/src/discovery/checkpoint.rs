//! Decides when to write the checkpoint, and keeps a standing worker's name in it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::DENIED_RETRY_DELAY;
use super::store_failure::GracePeriod;
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::CheckpointMoved;
use crate::ports::{AppendError, Position};
use crate::store::checkpoint::Checkpoint;
use crate::store::heartbeats::read_workers;
use crate::{HeartbeatStatus, Worker};

/// The minimum interval between checkpoint writes. A stale checkpoint only costs its readers more reads.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

/// The minimum interval between checkpoint writes while only unrelated events arrive, however fast the log grows.
const IDLE_CHECKPOINT_INTERVAL: Duration = Duration::from_mins(1);

/// The volume of unrelated events that justifies a checkpoint write. A restarted worker reads this much in about a
/// second. Heartbeats also grow the log: one worker writes this much in a week.
const IDLE_CHECKPOINT_BYTES: u64 = 64 << 20;

/// How often the names of retired workers are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_hours(24);

/// The maximum number of workers that the checkpoint names. The newest are kept.
const MAX_WORKERS: usize = 100;

pub(super) struct CheckpointWriter {
    worker: Worker,
    /// `None` unless this is a standing worker.
    beats: Option<watch::Receiver<HeartbeatStatus>>,
    /// The number of acknowledged heartbeats that must be reached before the position moves. Waiting for heartbeats
    /// reveals whether the event store was replaced.
    beats_awaited: u64,
    /// The position in the last checkpoint that was read.
    stored_position: Position,
    /// Whether an event of an update or an admission follows that position.
    has_own_events: bool,
    written_at: Option<Instant>,
    next_write: Instant,
    next_prune: Instant,
    denials: GracePeriod,
}

impl CheckpointWriter {
    pub fn new(worker: Worker, beats: Option<watch::Receiver<HeartbeatStatus>>) -> Self {
        Self {
            worker,
            beats,
            beats_awaited: 0,
            stored_position: Position::START,
            has_own_events: false,
            written_at: None,
            next_write: Instant::now(),
            next_prune: Instant::now(),
            denials: GracePeriod::default(),
        }
    }

    /// The earliest time of the next write.
    pub fn next_write(&self) -> Instant {
        self.next_write
    }

    pub fn note_own_event(&mut self) {
        self.has_own_events = true;
    }

    /// Holds the position after a reconnect. The event store may have been replaced, and the new one may have
    /// unprocessed requests before the current position.
    pub fn note_reconnect(&mut self) {
        // Wait for two heartbeats, because one may already have been in flight.
        if let Some(beats) = self.beats() {
            self.beats_awaited = beats + 2;
        }
    }

    /// Whether enough unrelated events precede `position` to justify a write.
    pub fn is_far_behind(&self, position: Position) -> bool {
        let is_rested = self.written_at.is_none_or(|at| at.elapsed() >= IDLE_CHECKPOINT_INTERVAL);
        is_rested && position.commit.saturating_sub(self.stored_position.commit) >= IDLE_CHECKPOINT_BYTES
    }

    fn beats(&self) -> Option<u64> {
        self.beats.as_ref().map(|beats| beats.borrow().beats)
    }

    /// Replaces `stored` with `record`, if they differ. `handled` is the position up to which `$all` has been handled.
    /// Returns when to try again, if the write is still due.
    pub async fn write(
        &mut self,
        stored: &Checkpoint,
        mut record: CheckpointMoved,
        handled: Option<Position>,
    ) -> Option<Instant> {
        self.stored_position = record.position();
        let mut awaits_heartbeat = false;
        if let Some(handled) = handled
            && handled > self.stored_position
            && (self.has_own_events || self.is_far_behind(handled))
        {
            awaits_heartbeat = self.beats().is_some_and(|beats| beats < self.beats_awaited);
            if !awaits_heartbeat {
                record.commit = handled.commit;
                record.prepare = handled.prepare;
            }
        }

        // Until its first heartbeat, another worker would drop this one's name.
        match self.beats() {
            Some(0) => awaits_heartbeat = true,
            Some(_) => self.add_own_name(&mut record).await,
            None => {}
        }

        if stored.record.as_ref() == Some(&record) {
            return awaits_heartbeat.then(|| Instant::now() + STORE_RETRY_DELAY);
        }
        let is_new_worker = stored.record.as_ref().is_none_or(|stored| stored.workers != record.workers);
        let is_denied = self.next_write > Instant::now() + CHECKPOINT_INTERVAL;
        if Instant::now() < self.next_write && (is_denied || !is_new_worker) {
            return Some(self.next_write);
        }

        let is_written = self.append(stored, &record).await;
        if awaits_heartbeat && is_written {
            return Some(Instant::now() + STORE_RETRY_DELAY);
        }
        if is_written { None } else { Some(self.next_write) }
    }

    async fn append(&mut self, stored: &Checkpoint, record: &CheckpointMoved) -> bool {
        let result = stored.replace(&*self.worker.log, record, (self.worker.random_id)()).await;
        let now = Instant::now();
        let Err(error) = result else {
            self.has_own_events &= record.position() == self.stored_position;
            self.stored_position = record.position();
            self.written_at = Some(now);
            self.next_write = now + CHECKPOINT_INTERVAL;
            self.denials = GracePeriod::default();
            return true;
        };

        tracing::debug!(%error, "cannot advance the checkpoint");
        self.next_write = match error {
            AppendError::Conflict { .. } => now + STORE_RETRY_DELAY,
            AppendError::Denied { .. } | AppendError::Refused { .. }
                if !self.denials.is_running(self.worker.clock.now()) =>
            {
                tracing::warn!(%error, "cannot write the checkpoint; run `esdb-rollout doctor`");
                now + DENIED_RETRY_DELAY
            }
            _ => now + CHECKPOINT_INTERVAL,
        };
        false
    }

    /// Adds this worker to the standing ones, and drops those that have been silent for a day.
    async fn add_own_name(&mut self, record: &mut CheckpointMoved) {
        let own_name = &self.worker.writer.worker;
        if record.workers.contains(own_name) && Instant::now() < self.next_prune {
            return;
        }

        self.next_prune = Instant::now() + PRUNE_INTERVAL;
        match read_workers(&*self.worker.log, &record.workers, self.worker.clock.wall()).await {
            Ok(workers) => record.workers = workers.into_iter().map(|worker| worker.heartbeat.worker).collect(),
            Err(error) => tracing::debug!(%error, "cannot check which workers have been retired"),
        }
        if !record.workers.contains(own_name) {
            record.workers.push(own_name.clone());
        }
        record.workers.drain(..record.workers.len().saturating_sub(MAX_WORKERS));
    }
}
