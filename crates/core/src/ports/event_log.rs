//! The event store port.

use std::fmt;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::domain::cluster::View;
use crate::domain::ids::{Address, Revision, StreamName};
use crate::domain::origin::Origin;

/// A position in the global log (`$all`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub commit: u64,
    pub prepare: u64,
}

impl Position {
    /// The position of a checkpoint that has processed nothing.
    pub const START: Self = Self { commit: 0, prepare: 0 };
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "C:{}/P:{}", self.commit, self.prepare)
    }
}

/// The expected revision of an append. There is deliberately no "any", because it would make retries unsafe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The stream has no events, or its metadata hides them all. In that case, an admission stream is refused.
    NoStream,
    /// The stream's last event has this revision.
    Exact(Revision),
}

impl Expected {
    /// Expects the stream to still end at `last`, or not to exist if that is `None`.
    pub fn after(last: Option<Revision>) -> Self {
        last.map_or(Expected::NoStream, Expected::Exact)
    }
}

/// An event to append. Its ID is derived from its content, so a retried append is identical.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEvent {
    pub id: Uuid,
    pub event_type: String,
    pub data: Value,
    pub metadata: Value,
}

/// An event read from the store. Data that is not JSON is [`Value::Null`], with `is_json` false.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredEvent {
    pub stream: StreamName,
    pub revision: Revision,
    /// The position in the global log, if the store reported it.
    pub position: Option<Position>,
    pub id: Uuid,
    pub event_type: String,
    pub data: Value,
    /// `Null` if the metadata is absent or not JSON.
    pub metadata: Value,
    pub is_json: bool,
    /// When the store wrote the event, by its own clock. The resolution may be one second.
    pub created: jiff::Timestamp,
}

/// An acknowledged append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub last: Revision,
}

/// Why an append was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// Another writer appended first. Nothing was written.
    #[error("stream {stream} is not at the expected revision")]
    Conflict { stream: StreamName },
    /// The store has no leader or does not respond. Nothing was written, and a retry may succeed.
    #[error("the event store is unavailable for the append to {stream}: {found}")]
    Unavailable { stream: StreamName, found: String },
    /// The events may or may not have been written. Retrying the same append is safe, and shows the outcome.
    #[error("the outcome of the append to {stream} is unknown: {found}")]
    Unknown { stream: StreamName, found: String },
    /// The user lacks permission. This may be temporary: permissions change, and a starting node denies access until it
    /// can look them up.
    #[error("the event store denied the append to {stream}: {found}")]
    Denied { stream: StreamName, found: String },
    /// The store rejected the append permanently, because it is too large or the stream is deleted.
    #[error("the event store rejected the append to {stream}: {found}")]
    Refused { stream: StreamName, found: String },
}

/// The error of a failed read. A stream that does not exist reads as empty instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The store has no leader or does not respond. A retry may succeed.
    #[error("the event store is unavailable for the read of {what}: {found}")]
    Unavailable { what: String, found: String },
    /// The user lacks permission. This may be temporary, as for [`AppendError::Denied`].
    #[error("the event store denied the read of {what}: {found}")]
    Denied { what: String, found: String },
    /// The read failed permanently, because the stream is deleted or exceeds a size limit.
    #[error("the event store rejected the read of {what}: {found}")]
    Refused { what: String, found: String },
}

/// The error of an append that could not be sent, because a read that it depends on has failed.
impl From<ReadError> for AppendError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable { what, found } => Self::Unavailable { stream: StreamName(what), found },
            ReadError::Denied { what, found } => Self::Denied { stream: StreamName(what), found },
            ReadError::Refused { what, found } => Self::Refused { stream: StreamName(what), found },
        }
    }
}

/// Where a subscription starts. There is no "end of log", because events written during a reconnect would be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartFrom {
    /// The first event of the log.
    Beginning,
    /// The event after this position.
    After(Position),
}

impl StartFrom {
    pub fn after(position: Position) -> Self {
        if position == Position::START { Self::Beginning } else { Self::After(position) }
    }
}

/// An item of a subscription. A subscription never ends: after any failure, the adapter resumes it from its last
/// position.
#[derive(Clone, Debug, PartialEq)]
pub enum Feed {
    /// An event that matches the filter.
    Event(StoredEvent),
    /// A checkpoint: all matching events up to this position have been delivered.
    Looked(Position),
    /// All events that existed when the subscription last connected have been delivered.
    CaughtUp,
    /// The subscription failed with this error and is reconnecting.
    Reconnecting(String),
}

/// One node's copy of a stream, read without requiring the leader.
#[derive(Clone, Debug)]
pub struct LocalRead {
    pub node: Address,
    /// The stream's events on that node, from the beginning.
    pub events: Vec<StoredEvent>,
}

/// The health of the event store, as its nodes report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreProbe {
    /// The number of voters, from the configuration or from gossip.
    pub voters: u32,
    pub answered: u32,
    /// Whether any responding node reports a leader, including itself.
    pub leader_reported: bool,
}

/// The event store. Calls go to its leader unless stated otherwise, and return within about 5 s.
#[async_trait]
pub trait EventLog: Send + Sync {
    /// The origin that [`Self::append`] adds to the events that record one.
    fn origin(&self) -> Option<&Origin> {
        None
    }

    /// Appends `events` atomically if the stream is at `expected`. Retries idempotently until the timeout.
    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError>;

    /// Reads up to `max` events, starting at `from`. Returns none if the stream does not exist.
    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError>;

    /// Reads the last event of a stream.
    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError>;

    /// Reads the last `max` events of a stream, oldest first.
    async fn read_latest(&self, stream: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError>;

    /// The position of the last event in the global log, or `None` if it is empty.
    async fn end_of_log(&self) -> Result<Option<Position>, ReadError>;

    /// Reads the global log backwards and returns up to `max` events from streams that match `prefixes`. Scans at most
    /// `look_at_most` events, and also returns how many it scanned.
    async fn read_back(
        &self,
        prefixes: &[&str],
        max: usize,
        look_at_most: usize,
    ) -> Result<(Vec<StoredEvent>, usize), ReadError>;

    /// Subscribes to the global log, filtered by stream name prefix. Drop the receiver to unsubscribe.
    async fn subscribe(&self, from: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed>;

    /// Subscribes to a stream, which need not exist yet, from the event at `from`. Drop the receiver to unsubscribe.
    async fn subscribe_to_stream(&self, stream: &StreamName, from: Revision) -> mpsc::Receiver<Feed>;

    /// Sets a stream's `$maxCount`. Returns whether it had to be changed.
    async fn set_max_count(&self, stream: &StreamName, max_count: u64) -> Result<bool, AppendError>;

    /// False only if the event store is known to run without authentication, in which case it ignores ACLs.
    async fn has_users(&self) -> bool;

    /// Whether [`Self::has_users`] rests only on the client's login so far, so that it may still become false.
    fn assumes_users(&self) -> bool {
        false
    }

    /// Whether the user exists, or `None` if that is unknown. Only members of `$admins` can find out.
    async fn has_user(&self, _name: &str) -> Option<bool> {
        None
    }

    /// The gossip of one of the store's nodes, or `None` if none serves it.
    async fn membership(&self) -> Option<View> {
        None
    }

    /// Reads the stream from every responding node. For use while the store has no leader.
    async fn read_everywhere(&self, stream: &StreamName) -> Vec<LocalRead>;

    /// Polls every known node of the store for a leader.
    async fn probe(&self) -> StoreProbe;
}
