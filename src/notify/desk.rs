//! Where it stands what a receiver has been told of a cluster: one event in a stream of its own, so that whoever comes next goes on from there.

use std::sync::Arc;
use std::time::Duration;

use super::standing::{Process, Standing};
use super::told::{Due, Told};
use crate::codec::{Writer, encode_record};
use crate::domain::ids::{ClusterName, Revision, StreamName};
use crate::domain::time::Moment;
use crate::ports::{AppendError, Clock, EventLog, Expected, ReadError, StoredEvent};

/// Prefix of these streams, which are the workers' own as those of heartbeats and the checkpoint are.
pub(super) const PREFIX: &str = "updateWorkerNotified-";

/// Stored type.
const NOTIFIED: &str = "PeopleNotified";

/// Tries to write down what was sent, each at the revision found then.
const SETTLE_TRIES: u32 = 3;

/// Rest after the store took none of it.
const WRITE_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// What one receiver has been told of one cluster, as far as this process knows.
pub(super) struct Desk {
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    writer: Writer,
    stream: StreamName,
    last: Option<Revision>,
    /// What it was told; absent until the store has said it.
    pub told: Option<Told>,
    /// Whether the store lacks what was told since.
    unwritten: bool,
    /// When that is tried again.
    next_write: Moment,
    /// Whether the store was asked to keep the last event only.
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
        // No receiver has an @ in its name, so that two streams are never one.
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

    /// Whether the store knows what this process knows.
    pub fn is_settled(&self) -> bool {
        self.told.is_some() && !self.unwritten
    }

    /// Reads what the store says, unless this process knows better. `None`: nobody has begun yet.
    pub async fn read(&mut self) -> Result<Option<&Told>, ReadError> {
        let found = self.log.read_last(&self.stream).await?;
        self.last = found.as_ref().map(|event| event.revision);
        if !self.unwritten {
            self.told = found.as_ref().and_then(read);
        }
        Ok(self.told.as_ref())
    }

    /// Writes down that this process is about to send something. Only one of those who try at a time succeeds.
    pub async fn claim(&mut self, what: Due, now: &Standing) -> Result<(), AppendError> {
        let Some(told) = &self.told else { return Ok(()) };
        let claimed = told.sending(what, now, &self.me());
        self.append(&claimed).await?;
        (self.told, self.unwritten) = (Some(claimed), false);
        Ok(())
    }

    /// The same, where the store takes nothing: this process alone knows.
    pub fn claim_unwritten(&mut self, what: Due, now: &Standing) {
        let me = self.me();
        self.told = self.told.as_ref().map(|told| told.sending(what, now, &me));
        self.unwritten = true;
    }

    /// Writes down what was told, whatever others wrote meanwhile.
    pub async fn settle(&mut self, told: Told) {
        self.told = Some(told);
        (self.unwritten, self.next_write) = (true, self.clock.now());
        self.catch_up().await;
    }

    /// Writes down what the store lacks, if it does.
    pub async fn catch_up(&mut self) {
        for _ in 0..SETTLE_TRIES {
            let is_due = self.unwritten && self.clock.now() >= self.next_write;
            let Some(told) = self.told.clone().filter(|_| is_due) else { return };
            match self.append(&told).await {
                Ok(()) => self.unwritten = false,
                // Somebody took this process for dead, or had no way to know.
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

/// What cannot be read was written by a newer worker, or by somebody else, and counts for nothing: better told twice than never.
fn read(event: &StoredEvent) -> Option<Told> {
    serde_json::from_value(event.data.clone()).ok().filter(|_| event.event_type == NOTIFIED)
}
