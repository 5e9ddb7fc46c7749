//! The checkpoint: the position in `$all` after which commands are processed. It saves a restarted worker from
//! reading the whole log again.

use std::time::Duration;

use tokio::sync::watch;

use super::store_failure::GracePeriod;
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::{CHECKPOINT, CheckpointMoved, encode_record};
use crate::domain::ids::{CHECKPOINT_STREAM, Revision, StreamName};
use crate::domain::time::Moment;
use crate::ports::{EventLog, Expected, Position, ReadError, StartFrom};
use crate::{HeartbeatStatus, Worker, WorkerError};

/// The minimum interval between checkpoint writes. A stale checkpoint only costs a longer read after a restart.
pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

/// The minimum interval between checkpoint writes while only unrelated events arrive, however fast the log grows.
const IDLE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// The volume of unrelated events that justifies a checkpoint write. A restarted worker reads this much in about a
/// second. Heartbeats also grow the log: one worker writes this much in a week.
const IDLE_CHECKPOINT_BYTES: u64 = 64 << 20;

/// The position in the log at which a worker starts to process commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPoint {
    /// Start at the checkpoint, and fail if there is none.
    Checkpoint,
    /// Start at the checkpoint, or at the beginning of the log if there is none.
    CheckpointOrBeginning,
}

/// Returns the checkpoint stream's last revision, and the checkpoint itself: workers process the requests after that
/// position. Both are `None` before `init`.
pub async fn checkpoint(log: &dyn EventLog) -> Result<(Option<Revision>, Option<Position>), ReadError> {
    let last = log.read_last(&StreamName::from(CHECKPOINT_STREAM)).await?;
    let Some(last) = last else { return Ok((None, None)) };
    if last.event_type != CHECKPOINT {
        return Ok((Some(last.revision), None));
    }

    let moved: Option<CheckpointMoved> = serde_json::from_value(last.data).ok();
    Ok((Some(last.revision), moved.map(Into::into)))
}

/// Returns the position after which commands are processed, waiting for the event store if necessary.
///
/// First verifies that `$all` is readable, because a worker without that permission would silently miss every request.
pub(crate) async fn start_position(worker: &Worker, start: StartPoint) -> Result<StartFrom, WorkerError> {
    let mut grace_period = GracePeriod::default();
    let mut reads_all = false;
    loop {
        let read = async {
            if !reads_all {
                worker.log.end_of_log().await?;
                reads_all = true;
            }
            checkpoint(&*worker.log).await
        };

        match read.await {
            Ok((_, Some(position))) => return Ok(StartFrom::After(position)),
            Ok((_, None)) => match start {
                StartPoint::Checkpoint => return Err(WorkerError::NotInitialised),
                StartPoint::CheckpointOrBeginning => return Ok(StartFrom::Beginning),
            },
            Err(error @ ReadError::Denied { .. }) if grace_period.is_running(worker.clock.now()) => {
                tracing::warn!(%error, "waiting for the event store");
            }
            Err(error @ ReadError::Denied { .. }) if !reads_all => return Err(WorkerError::MayNotReadAll(error)),
            Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
                return Err(WorkerError::Store(error.to_string()));
            }
            Err(error @ ReadError::Unavailable { .. }) => tracing::warn!(%error, "waiting for the event store"),
        }
        tokio::time::sleep(STORE_RETRY_DELAY).await;
    }
}

/// Advances the stored checkpoint as the subscription progresses.
pub(super) struct Checkpoint {
    stored: Option<Position>,
    moved: Moment,
    beats: watch::Receiver<HeartbeatStatus>,
    /// The number of acknowledged heartbeats that must be reached before the checkpoint is written. Waiting for
    /// heartbeats reveals whether the event store was replaced.
    beats_awaited: u64,
}

impl Checkpoint {
    /// Starts from the position at which the subscription starts.
    pub fn new(stored: Option<Position>, now: Moment, beats: watch::Receiver<HeartbeatStatus>) -> Self {
        Self { stored, moved: now, beats, beats_awaited: 0 }
    }

    /// Suspends checkpoint writes after a reconnect. The event store may have been replaced, and the new one may have
    /// unprocessed requests before the current position.
    pub fn note_reconnect(&mut self) {
        // Wait for two heartbeats, because one may already have been in flight.
        self.beats_awaited = self.beats.borrow().beats + 2;
    }

    /// Moves the checkpoint to `safe` if a write is due. All events up to `safe` must have been handled. `is_ours` is
    /// whether the subscription's last item was an update or admission event.
    pub async fn follow(&mut self, worker: &Worker, safe: Option<Position>, is_ours: bool) {
        let Some(safe) = safe else { return };
        if self.stored.is_some_and(|stored| stored >= safe) {
            return;
        }
        if self.beats.borrow().beats < self.beats_awaited {
            return;
        }

        let elapsed = worker.clock.now().since(self.moved);
        let bytes_behind = safe.commit.saturating_sub(self.stored.map_or(0, |stored| stored.commit));
        let is_due = is_ours && elapsed >= CHECKPOINT_INTERVAL;
        let is_due_while_idle = bytes_behind >= IDLE_CHECKPOINT_BYTES && elapsed >= IDLE_CHECKPOINT_INTERVAL;
        if !is_due && !is_due_while_idle {
            return;
        }

        self.moved = worker.clock.now();
        let least = if is_ours { 0 } else { IDLE_CHECKPOINT_BYTES };
        if let Some(stored) = move_checkpoint(worker, safe, least).await {
            self.stored = Some(stored);
        }
    }
}

/// Moves the checkpoint to `to` if that advances it by at least `least` bytes. Returns the checkpoint's position, if
/// known.
pub(super) async fn move_checkpoint(worker: &Worker, to: Position, least: u64) -> Option<Position> {
    let stream = StreamName::from(CHECKPOINT_STREAM);
    let (last, stored) = checkpoint(&*worker.log).await.ok()?;
    // Another worker may have moved it.
    if let Some(stored) = stored
        && (stored >= to || to.commit - stored.commit < least)
    {
        return Some(stored);
    }

    let record = CheckpointMoved::from(to);
    let event = encode_record(&stream, CHECKPOINT, &record, last, &worker.writer, worker.clock.wall()).ok()?;
    match worker.log.append(&stream, Expected::after(last), vec![event]).await {
        Ok(_) => Some(to),
        Err(error) => {
            tracing::debug!(%error, "cannot advance the checkpoint");
            None
        }
    }
}
