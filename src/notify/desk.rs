//! Stores the notification checkpoint of each cluster and channel in its own stream, so that any worker can continue
//! from it.

use std::sync::Arc;
use std::time::Duration;

use super::standing::{Process, Standing};
use super::told::{Due, Told};
use crate::codec::{Writer, encode_record};
use crate::domain::ids::{ClusterName, Revision, StreamName};
use crate::domain::time::Moment;
use crate::ports::{AppendError, Clock, EventLog, Expected, ReadError, StoredEvent};

/// The prefix of checkpoint streams. Like heartbeat streams and the subscription checkpoint, they are internal to
/// workers.
pub(super) const PREFIX: &str = "updateWorkerNotified-";

/// The stored event type.
const NOTIFIED: &str = "PeopleNotified";

/// The attempts to write the checkpoint after conflicts, each at the latest revision.
const SETTLE_TRIES: u32 = 3;

/// The delay before retrying a write that failed for another reason.
const WRITE_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// This process's copy of one checkpoint, and its connection to the stream.
pub(super) struct Desk {
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    writer: Writer,
    stream: StreamName,
    last: Option<Revision>,
    /// The checkpoint, or `None` until it has been loaded or created.
    pub told: Option<Told>,
    /// Whether the local checkpoint has changes that are not stored yet.
    unwritten: bool,
    /// When to retry writing those changes.
    next_write: Moment,
    /// Whether this process has tried to limit the stream to its last event.
    limited: bool,
}

impl Desk {
    pub fn new(
        log: Arc<dyn EventLog>,
        clock: Arc<dyn Clock>,
        writer: Writer,
        cluster: &ClusterName,
        receiver: &str,
    ) -> Self {
        // Channel names cannot contain `@`, so stream names cannot collide.
        let stream = StreamName(format!("{PREFIX}{cluster}@{receiver}"));
        Self {
            log,
            clock,
            writer,
            stream,
            last: None,
            told: None,
            unwritten: false,
            next_write: Moment::default(),
            limited: false,
        }
    }

    pub fn me(&self) -> Process {
        Process { worker: self.writer.worker.clone(), incarnation: self.writer.incarnation }
    }

    /// Whether the checkpoint is loaded and has no unsaved changes.
    pub fn is_settled(&self) -> bool {
        self.told.is_some() && !self.unwritten
    }

    /// Reloads the checkpoint, unless the local copy has unsaved changes. Returns `None` if none exists yet.
    pub async fn read(&mut self) -> Result<Option<&Told>, ReadError> {
        let found = self.log.read_last(&self.stream).await?;
        self.last = found.as_ref().map(|event| event.revision);
        if !self.unwritten {
            self.told = found.as_ref().and_then(read);
        }
        Ok(self.told.as_ref())
    }

    /// Records that this process is about to send a message. Of several concurrent claims, only one succeeds.
    pub async fn claim(&mut self, what: Due, now: &Standing) -> Result<(), AppendError> {
        let Some(told) = &self.told else { return Ok(()) };
        let claimed = told.sending(what, now, &self.me());
        self.append(&claimed).await?;
        (self.told, self.unwritten) = (Some(claimed), false);
        Ok(())
    }

    /// Claims a message in memory only, for use while the event store is unavailable.
    pub fn claim_unwritten(&mut self, what: Due, now: &Standing) {
        let me = self.me();
        self.told = self.told.as_ref().map(|told| told.sending(what, now, &me));
        self.unwritten = true;
    }

    /// Replaces the checkpoint and tries to save it, merging concurrent changes.
    pub async fn settle(&mut self, told: Told) {
        self.told = Some(told);
        (self.unwritten, self.next_write) = (true, self.clock.now());
        self.catch_up().await;
    }

    /// Saves any unsaved changes, unless a failed write is still backing off.
    pub async fn catch_up(&mut self) {
        for _ in 0..SETTLE_TRIES {
            let is_due = self.unwritten && self.clock.now() >= self.next_write;
            let Some(told) = self.told.clone().filter(|_| is_due) else { return };
            match self.append(&told).await {
                Ok(()) => self.unwritten = false,
                // Another worker considered this process dead, or could not see its claim.
                Err(AppendError::Conflict { .. }) => {
                    let Ok(found) = self.log.read_last(&self.stream).await else { return };
                    self.last = found.as_ref().map(|event| event.revision);
                    match found.as_ref().and_then(read) {
                        Some(theirs) if theirs.update != told.update => {
                            (self.told, self.unwritten) = (Some(theirs), false);
                        }
                        Some(theirs) => self.told = Some(told.with(&theirs)),
                        None => {}
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot write the notification checkpoint; will retry");
                    self.next_write = self.clock.now().after(WRITE_AGAIN_AFTER);
                    return;
                }
            }
        }
    }

    async fn append(&mut self, told: &Told) -> Result<(), AppendError> {
        let refused = |found: String| AppendError::Refused { stream: self.stream.clone(), found };
        let event = encode_record(&self.stream, NOTIFIED, told, self.last, &self.writer, self.clock.wall());
        let event = event.map_err(|error| refused(error.to_string()))?;
        let appended = self.log.append(&self.stream, Expected::after(self.last), vec![event]).await?;
        self.last = Some(appended.last);
        if !self.limited {
            self.limited = true;
            if let Err(error) = self.log.set_max_count(&self.stream, 1).await {
                tracing::debug!(%error, "cannot limit the length of the notification checkpoint stream; it grows by a few events per update");
            }
        }
        Ok(())
    }
}

/// Parses a checkpoint. One that is unreadable, for example from a newer worker, is ignored, because a duplicate
/// notification is better than a lost one.
fn read(event: &StoredEvent) -> Option<Told> {
    serde_json::from_value(event.data.clone()).ok().filter(|_| event.event_type == NOTIFIED)
}
