//! Stores the notification checkpoint of each cluster and channel in its own stream, so that any worker can continue
//! from it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::checkpoint::{Checkpoint, Due};
use super::snapshot::{Snapshot, WorkerProcess};
use crate::codec::{Writer, encode_record};
use crate::domain::ids::{ClusterName, Revision, StreamName};
use crate::domain::time::Moment;
use crate::ports::{AppendError, Clock, EventLog, Expected, ReadError, StoredEvent};
use crate::store::checkpoint::is_initialised;
use crate::store::locks::lock_own;

/// The prefix of checkpoint streams. Like heartbeat streams and the subscription checkpoint, they are internal to
/// workers.
pub(super) const PREFIX: &str = "updateWorkerNotified-";

/// The stored event type.
const EVENT_TYPE: &str = "PeopleNotified";

/// The maximum attempts to write the checkpoint. After a conflict, the next attempt uses the latest revision.
const SAVE_ATTEMPTS: u32 = 3;

/// The delay before retrying a write that failed for another reason.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The checkpoint stream of a cluster and channel. Channel names cannot contain `@`, so these names cannot collide.
pub(super) fn stream(cluster: &ClusterName, receiver: &str) -> StreamName {
    StreamName(format!("{PREFIX}{cluster}@{receiver}"))
}

/// This process's copy of one checkpoint, and its connection to the stream.
pub(super) struct CheckpointStore {
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    writer: Writer,
    stream: StreamName,
    last: Option<Revision>,
    /// The checkpoint, or `None` until it has been loaded or created.
    pub checkpoint: Option<Checkpoint>,
    /// Whether the local checkpoint has changes that are not stored yet.
    dirty: bool,
    /// When to retry writing those changes.
    next_write: Moment,
    /// Whether this process has tried to limit the stream to its last event.
    limited: bool,
    /// The keys of the alerts that were claimed in memory since the last write.
    unstored_keys: BTreeSet<String>,
    /// Such alerts of the updates that the checkpoint has moved past. Only this process can resolve them.
    never_stored: Vec<Checkpoint>,
}

impl CheckpointStore {
    pub fn new(
        log: Arc<dyn EventLog>,
        clock: Arc<dyn Clock>,
        writer: Writer,
        cluster: &ClusterName,
        receiver: &str,
    ) -> Self {
        Self {
            log,
            clock,
            writer,
            stream: stream(cluster, receiver),
            last: None,
            checkpoint: None,
            dirty: false,
            next_write: Moment::default(),
            limited: false,
            unstored_keys: BTreeSet::new(),
            never_stored: Vec::new(),
        }
    }

    pub fn me(&self) -> WorkerProcess {
        WorkerProcess { worker: self.writer.worker.clone(), incarnation: self.writer.incarnation }
    }

    /// Whether the checkpoint is loaded and has no unsaved changes.
    pub fn is_saved(&self) -> bool {
        self.checkpoint.is_some() && !self.dirty
    }

    /// Reloads the checkpoint, and merges any unsaved changes into it. Returns `None` if none exists yet.
    pub async fn read(&mut self) -> Result<Option<&Checkpoint>, ReadError> {
        let last_event = self.log.read_last(&self.stream).await?;
        let revision = last_event.as_ref().map(|event| event.revision);
        let has_changed = revision != self.last;
        self.last = revision;
        let stored = last_event.as_ref().and_then(read);

        if has_changed
            && let (Some(ours), Some(theirs)) = (&self.checkpoint, &stored)
            && (theirs.update != ours.update || theirs.is_end_claimed())
        {
            self.set_aside_unstored();
        }

        if !self.dirty {
            self.checkpoint = stored;
        } else if has_changed && let (Some(ours), Some(theirs)) = (&self.checkpoint, stored) {
            // Another worker considered this process dead, or could not see its claim.
            if ours.update == theirs.update {
                self.checkpoint = Some(ours.merge(&theirs));
            } else {
                self.checkpoint = Some(theirs);
                self.dirty = false;
            }
        }
        Ok(self.checkpoint.as_ref())
    }

    /// Records that this process is about to send a message. Of several concurrent claims, only one succeeds.
    pub async fn claim(&mut self, what: Due, snapshot: &Snapshot) -> Result<(), AppendError> {
        let Some(checkpoint) = &self.checkpoint else { return Ok(()) };
        let claimed = checkpoint.sending(what, snapshot, &self.me());
        self.append(&claimed).await?;
        self.checkpoint = Some(claimed);
        self.dirty = false;
        Ok(())
    }

    /// Claims a message in memory only, for use while the event store is unavailable.
    pub fn claim_in_memory(&mut self, what: Due, snapshot: &Snapshot) {
        let me = self.me();
        self.checkpoint = self.checkpoint.as_ref().map(|checkpoint| checkpoint.sending(what, snapshot, &me));
        self.dirty = true;
        if let (Due::NeedsPerson, Some(problem)) = (what, &snapshot.problem) {
            self.unstored_keys.insert(problem.key.clone());
        }
    }

    /// Leaves the checkpoint's update behind without a message or a write.
    pub fn skip_to(&mut self, checkpoint: Checkpoint) {
        self.set_aside_unstored();
        self.checkpoint = Some(checkpoint);
    }

    fn set_aside_unstored(&mut self) {
        let keys = std::mem::take(&mut self.unstored_keys);
        if let Some(checkpoint) = &self.checkpoint
            && let Some(unstored) = checkpoint.with_only(&keys)
        {
            self.never_stored.push(unstored);
        }
    }

    /// The open incidents that this process could not store in time, with one checkpoint for each update.
    pub fn take_never_stored(&mut self) -> Vec<Checkpoint> {
        std::mem::take(&mut self.never_stored)
    }

    /// Replaces the checkpoint and tries to save it, merging concurrent changes.
    pub async fn save(&mut self, checkpoint: Checkpoint) {
        self.checkpoint = Some(checkpoint);
        self.dirty = true;
        self.next_write = self.clock.now();
        self.flush().await;
    }

    /// Saves any unsaved changes, unless a failed write is still backing off.
    pub async fn flush(&mut self) {
        for _ in 0..SAVE_ATTEMPTS {
            if !self.dirty || self.clock.now() < self.next_write {
                return;
            }
            let Some(checkpoint) = self.checkpoint.clone() else { return };

            match self.append(&checkpoint).await {
                Ok(()) => self.dirty = false,
                Err(AppendError::Conflict { .. }) => {
                    if self.read().await.is_err() {
                        return;
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot write the notification checkpoint; will retry");
                    self.next_write = self.clock.now().after(SAVE_RETRY_DELAY);
                    return;
                }
            }
        }
    }

    /// Locks the stream if this user may.
    async fn lock(&self) -> Result<(), AppendError> {
        // The worker's first write is about to decide whether locks are used.
        if self.log.has_users().await && !is_initialised(&*self.log).await? {
            let found = "the event store is not initialised yet".to_owned();
            return Err(AppendError::Unavailable { stream: self.stream.clone(), found });
        }

        match lock_own(&*self.log, &self.stream).await {
            Err(error @ AppendError::Denied { .. }) => {
                tracing::debug!(%error, "cannot lock the notification checkpoint");
                Ok(())
            }
            result => result,
        }
    }

    async fn append(&mut self, checkpoint: &Checkpoint) -> Result<(), AppendError> {
        let refused = |found: String| AppendError::Refused { stream: self.stream.clone(), found };
        let event = encode_record(&self.stream, EVENT_TYPE, checkpoint, self.last, &self.writer, self.clock.wall());
        let event = event.map_err(|error| refused(error.to_string()))?;
        if !self.limited {
            self.lock().await?;
        }

        let appended = self.log.append(&self.stream, Expected::after(self.last), vec![event]).await?;
        self.last = Some(appended.last);
        self.unstored_keys.clear();

        if !self.limited {
            self.limited = true;
            if let Err(error) = self.log.set_max_count(&self.stream, 1).await {
                tracing::debug!(%error, "cannot limit the length of the notification checkpoint stream; it grows by a few events per update");
            }
        }
        Ok(())
    }
}

/// Parses a checkpoint. An unreadable checkpoint, for example from a newer worker, is ignored, because a duplicate
/// notification is better than a lost notification.
fn read(event: &StoredEvent) -> Option<Checkpoint> {
    if event.event_type != EVENT_TYPE {
        return None;
    }
    serde_json::from_value(event.data.clone()).ok()
}
