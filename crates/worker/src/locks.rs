//! Locks streams, so that only operators can write or delete them, and reads whether the event store needs that.

use serde_json::Value;

use crate::codec::access::{Restriction, event_after, is_locked, with_lock};
use crate::domain::ids::{ACCESS_STREAM, Revision, StreamName};
use crate::ports::{AppendError, EventLog, Expected, NewEvent, ReadError, StoredEvent};

/// How many conflicts an append to a shared stream retries. Each means that another process has succeeded.
const MAX_CONFLICTS: u32 = 50;

/// How write access is restricted. `None` until an admin has run `init`, and in an event store without users.
pub async fn restriction(log: &dyn EventLog) -> Result<Option<Restriction>, ReadError> {
    let last = log.read_last(&ACCESS_STREAM.into()).await?;
    Ok(last.as_ref().and_then(Restriction::decode))
}

/// Like [`restriction`], but `None` also for a user that may not read it. That is safe for everything but an admission,
/// and a takeover must not depend on this stream.
pub async fn restriction_if_readable(log: &dyn EventLog) -> Result<Option<Restriction>, ReadError> {
    match restriction(log).await {
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            tracing::debug!(%error, "cannot check whether write access is restricted");
            Ok(None)
        }
        read => read,
    }
}

pub(crate) async fn uses_locks(log: &dyn EventLog) -> Result<bool, ReadError> {
    let restriction = restriction_if_readable(log).await?;
    Ok(restriction.is_some_and(|restriction| restriction.uses_locks()))
}

/// Locks a stream, whether or not it exists.
pub async fn lock(log: &dyn EventLog, stream: &StreamName) -> Result<(), AppendError> {
    let metadata_stream = stream.metadata_stream();
    let locking = |last: Option<&StoredEvent>, revision| {
        let metadata = last.map_or(&Value::Null, |last| &last.data);
        if is_locked(metadata) {
            return None;
        }
        Some(event_after(&metadata_stream, revision, "$metadata", with_lock(metadata)))
    };
    append_after_last(log, &metadata_stream, locking).await
}

/// Locks a stream that this process is about to write, if the event store uses locks.
pub async fn lock_if_restricted(log: &dyn EventLog, stream: &StreamName) -> Result<(), AppendError> {
    if uses_locks(log).await? { lock(log, stream).await } else { Ok(()) }
}

/// Whether the event store uses locks, and this stream has none, so that its events may be any user's.
pub async fn lacks_lock(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    if !uses_locks(log).await? {
        return Ok(false);
    }
    let metadata = log.read_last(&stream.metadata_stream()).await?;
    Ok(!metadata.is_some_and(|metadata| is_locked(&metadata.data)))
}

/// Appends the event, if any, that `next` derives from a stream's last event and revision. Never returns a conflict.
pub async fn append_after_last(
    log: &dyn EventLog,
    stream: &StreamName,
    next: impl Fn(Option<&StoredEvent>, Option<Revision>) -> Option<NewEvent>,
) -> Result<(), AppendError> {
    for _ in 0..MAX_CONFLICTS {
        let last = log.read_last(stream).await?;
        let revision = last.as_ref().map(|last| last.revision);
        let Some(event) = next(last.as_ref(), revision) else { return Ok(()) };

        match log.append(stream, Expected::after(revision), vec![event]).await {
            Ok(_) => return Ok(()),
            Err(AppendError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Err(AppendError::Unavailable { stream: stream.clone(), found: "other clients keep writing to it".to_owned() })
}
