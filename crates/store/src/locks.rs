//! Locks streams, so that only operators can write them, and reads whether the event store needs that.

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use crate::codec::access::{Restriction, event_after, is_bare_lock, is_full_lock, is_locked, with_lock};
use crate::domain::ids::{ACCESS_STREAM, INDEX_STREAM, Revision, StreamName};
use crate::ports::{AppendError, EventLog, Expected, NewEvent, ReadError, StoredEvent};

/// How many conflicts an append to a shared stream retries. Each means that another process has succeeded.
const MAX_CONFLICTS: u32 = 50;

/// How many streams are locked at once.
const CONCURRENT_LOCKS: usize = 16;

/// A revision that no stream reaches. The server checks an append's permission before its expected revision, so an
/// append that expects this revision tests the permission and is never stored. `u64::MAX` would mean "no stream".
pub const UNREACHABLE_REVISION: Revision = Revision(1 << 62);

/// The last record of how write access is restricted. [`crate::protection`] judges whether it is true.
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
    if !log.has_users().await {
        return Ok(false);
    }
    let restriction = restriction_if_readable(log).await?;
    Ok(restriction.is_some_and(|restriction| restriction.uses_locks()))
}

/// The result of `read`, or `None` if the event store uses no locks. The record is read at the same time, which saves a
/// round trip. Do not poll this, because an event store without locks may deny `read`.
pub(crate) async fn read_if_locks_are_used<T>(
    log: &dyn EventLog,
    read: impl Future<Output = Result<T, ReadError>>,
) -> Result<Option<T>, ReadError> {
    if !log.has_users().await {
        return Ok(None);
    }
    let (needs_lock, result) = futures::join!(uses_locks(log), read);
    if needs_lock? { result.map(Some) } else { Ok(None) }
}

/// Whether no other user than operators can write the stream. Nobody can write a hard-deleted one.
pub async fn has_lock(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    match log.read_last(&stream.metadata_stream()).await {
        Err(ReadError::Refused { .. }) if is_hard_deleted(log, stream).await => Ok(true),
        metadata => Ok(metadata?.is_some_and(|metadata| is_locked(&metadata.data))),
    }
}

/// Whether every operator can write the stream, and no other user.
pub(crate) async fn has_full_lock(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    let metadata = log.read_last(&stream.metadata_stream()).await?;
    Ok(metadata.is_some_and(|metadata| is_full_lock(&metadata.data)))
}

/// Whether the event store uses locks, and this stream has none, so that its events may be any user's.
pub(crate) async fn lacks_lock(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    Ok(uses_locks(log).await? && !has_lock(log, stream).await?)
}

/// What happens to a lock that excludes some operators.
#[derive(Clone, Copy, Debug)]
pub enum NarrowLock {
    Keep,
    Widen,
}

/// Locks a stream, whether or not it exists, unless it is hard-deleted.
pub async fn lock(log: &dyn EventLog, stream: &StreamName, narrow: NarrowLock) -> Result<(), AppendError> {
    let metadata_stream = stream.metadata_stream();
    let locking = |last: Option<&StoredEvent>, revision| {
        let metadata = last.map_or(&Value::Null, |last| &last.data);
        let is_done = match narrow {
            NarrowLock::Keep => is_locked(metadata),
            NarrowLock::Widen => is_full_lock(metadata),
        };
        if is_done {
            return None;
        }
        Some(event_after(&metadata_stream, revision, "$metadata", with_lock(metadata)))
    };

    match append_after_last(log, &metadata_stream, locking).await {
        Err(AppendError::Refused { .. }) if is_hard_deleted(log, stream).await => Ok(()),
        result => result,
    }
}

pub async fn lock_all(log: &dyn EventLog, streams: Vec<StreamName>, narrow: NarrowLock) -> Result<(), AppendError> {
    let locking = |stream: StreamName| async move { lock(log, &stream, narrow).await };
    stream::iter(streams).map(locking).buffered(CONCURRENT_LOCKS).try_collect().await
}

async fn is_hard_deleted(log: &dyn EventLog, stream: &StreamName) -> bool {
    matches!(log.read_last(stream).await, Err(ReadError::Refused { .. }))
}

/// Locks a stream that this process is about to write, if the event store uses locks.
///
/// # Errors
/// Returns a denial if this process may not write metadata, or is no operator, and would lock itself out.
pub async fn lock_own(log: &dyn EventLog, stream: &StreamName) -> Result<(), AppendError> {
    if !lacks_lock(log, stream).await? {
        return Ok(());
    }
    test_append(log, &INDEX_STREAM.into()).await?;
    lock(log, stream, NarrowLock::Keep).await
}

/// Locks a stream that nobody has used. `usage` is what the caller has just read.
///
/// # Errors
/// Returns a conflict if the stream has events or other metadata.
pub(crate) async fn lock_unused(log: &dyn EventLog, stream: &StreamName, mut usage: Usage) -> Result<(), AppendError> {
    let metadata_stream = stream.metadata_stream();
    if usage == Usage::Absent {
        let lock = event_after(&metadata_stream, None, "$metadata", with_lock(&Value::Null));
        match log.append(&metadata_stream, Expected::NoStream, vec![lock]).await {
            Ok(_) | Err(AppendError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }
        // Another user may have written before the lock.
        usage = Usage::read(log, stream).await?;
    }

    match usage {
        Usage::OnlyLocked => Ok(()),
        Usage::Absent => Err(stale_read(stream)),
        Usage::Used => Err(AppendError::Conflict { stream: stream.clone() }),
    }
}

/// The error after a read that lacks an acknowledged write, as that of a former leader does.
pub(crate) fn stale_read(stream: &StreamName) -> AppendError {
    AppendError::Unavailable { stream: stream.clone(), found: "a read does not show the last write yet".to_owned() }
}

/// Whether anybody has used a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Absent,
    OnlyLocked,
    /// It has events, or other metadata, which could hide another user's events or expire ours.
    Used,
}

impl Usage {
    pub async fn read(log: &dyn EventLog, stream: &StreamName) -> Result<Self, ReadError> {
        let metadata_stream = stream.metadata_stream();
        match futures::try_join!(log.read_last(&metadata_stream), log.read_last(stream)) {
            Ok((None, None)) => Ok(Self::Absent),
            Ok((Some(metadata), None)) if is_bare_lock(&metadata.data) => Ok(Self::OnlyLocked),
            // A hard-deleted stream refuses reads.
            Ok(_) | Err(ReadError::Refused { .. }) => Ok(Self::Used),
            Err(error) => Err(error),
        }
    }
}

/// Tests the permission to append to a stream. Nothing is stored.
pub async fn test_append(log: &dyn EventLog, stream: &StreamName) -> Result<(), AppendError> {
    let event = event_after(stream, Some(UNREACHABLE_REVISION), "PermissionTest", json!({}));
    match log.append(stream, Expected::Exact(UNREACHABLE_REVISION), vec![event]).await {
        Ok(_) | Err(AppendError::Conflict { .. }) => Ok(()),
        // This append cannot have been stored, so its outcome is not in doubt.
        Err(AppendError::Unknown { stream, found }) => Err(AppendError::Unavailable { stream, found }),
        Err(error) => Err(error),
    }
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
