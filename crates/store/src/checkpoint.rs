//! The checkpoint: how far the index has been read, which requests still wait, and the names of the standing workers.

use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::codec::access::{event_after, with_random_id};
use crate::codec::{CHECKPOINT, CheckpointMoved};
use crate::domain::ids::{CHECKPOINT_STREAM, Revision, StreamName};
use crate::locks::lock_own;
use crate::ports::{AppendError, EventLog, Expected, Position, ReadError};
use crate::{index, mark};

/// How many write conflicts an initialisation retries.
const MAX_CONFLICTS: u32 = 5;

/// The last event of the checkpoint's stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    pub revision: Option<Revision>,
    /// `None` until the event store is initialised. If the stream has been deleted, it is the [mark](crate::mark)'s.
    pub record: Option<CheckpointMoved>,
}

pub fn stream() -> StreamName {
    CHECKPOINT_STREAM.into()
}

impl Checkpoint {
    pub async fn read(log: &dyn EventLog) -> Result<Self, ReadError> {
        let last = log.read_last(&stream()).await?;
        let revision = last.as_ref().map(|last| last.revision);
        let stored = last.filter(|last| last.event_type == CHECKPOINT);
        let record = match stored.and_then(|stored| CheckpointMoved::deserialize(&stored.data).ok()) {
            Some(record) => Some(record),
            None => mark::read(log).await?,
        };
        Ok(Self { revision, record })
    }

    /// Replaces this checkpoint, unless another process has done so.
    pub async fn replace(&self, log: &dyn EventLog, record: &CheckpointMoved, random: Uuid) -> Result<(), AppendError> {
        let mut event = event_after(&stream(), self.revision, CHECKPOINT, json!(record));

        // The stream may have been soft-deleted, which removes its lock.
        if self.revision.is_none() {
            lock_own(log, &stream()).await?;
            event = with_random_id(event, random);
        }
        log.append(&stream(), Expected::after(self.revision), vec![event]).await?;
        Ok(())
    }
}

pub async fn is_initialised(log: &dyn EventLog) -> Result<bool, ReadError> {
    Ok(Checkpoint::read(log).await?.record.is_some())
}

/// Writes the first checkpoint and the mark, so that workers process only later requests. Returns that checkpoint, unless
/// there was one. A deleted one is restored from the mark.
pub async fn initialise(log: &dyn EventLog, random: Uuid) -> Result<Option<CheckpointMoved>, AppendError> {
    let mut conflicts = 0;
    loop {
        let checkpoint = Checkpoint::read(log).await?;
        let record = match &checkpoint.record {
            Some(_) if checkpoint.revision.is_some() => return Ok(None),
            Some(marked) => marked.clone(),
            None => {
                let position = if log.has_users().await { None } else { log.end_of_log().await? };
                let next_entry = Some(index::end(log).await?);
                CheckpointMoved { next_entry, ..CheckpointMoved::from(position.unwrap_or(Position::START)) }
            }
        };

        match checkpoint.replace(log, &record, random).await {
            Ok(()) if checkpoint.record.is_some() => return Ok(None),
            Ok(()) => return mark::write(log, &record).await.map(|()| Some(record)),
            Err(AppendError::Conflict { .. }) if conflicts < MAX_CONFLICTS => conflicts += 1,
            Err(error) => return Err(error),
        }
    }
}

/// Makes the stream keep only its last event. Returns whether it did not yet.
pub async fn limit(log: &dyn EventLog) -> Result<bool, AppendError> {
    log.set_max_count(&stream(), 1).await
}
