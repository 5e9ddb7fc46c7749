//! Reserves the stream of an update before its request, and checks that a request has a reservation.
//!
//! A reservation is a lock on the empty stream, and an entry in the list. An unused one blocks nothing, so a requester
//! may be killed at any point, and may repeat its request under the same ID.

use serde_json::Value;

use crate::codec::access::{decode_reservation, encode_reservation, event_after, is_reservable, with_lock};
use crate::domain::ids::{ClusterName, RESERVED_STREAM, Revision, StreamName, UpdateId};
use crate::locks::{append_after_last, restriction, uses_locks};
use crate::ports::{AppendError, EventLog, Expected, ReadError, StoredEvent};

/// The number of reservations per read. They are small, and only operators write them.
const PAGE: u64 = 500;

/// Reserves an update's stream, if the event store uses locks.
///
/// # Errors
/// Returns a conflict if the stream has events or other metadata, and no reservation.
pub async fn reserve(log: &dyn EventLog, update: UpdateId) -> Result<(), AppendError> {
    if !uses_locks(log).await? {
        return Ok(());
    }

    let stream = update.stream();
    let mut contents = Contents::read(log, &stream).await?;
    if contents.is_absent() {
        let metadata_stream = stream.metadata_stream();
        let lock = event_after(&metadata_stream, None, "$metadata", with_lock(&Value::Null));
        match log.append(&metadata_stream, Expected::NoStream, vec![lock]).await {
            Ok(_) | Err(AppendError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }
        // Another user may have written before the lock.
        contents = Contents::read(log, &stream).await?;
    }

    if contents.is_reservable() {
        return list_reservation(log, update).await;
    }
    // The request is repeated, or an equal one was made at the same time.
    if is_reserved(log, update).await? { Ok(()) } else { Err(AppendError::Conflict { stream }) }
}

/// What an update's stream contains.
pub(crate) struct Contents {
    metadata: Option<StoredEvent>,
    has_events: bool,
}

impl Contents {
    pub async fn read(log: &dyn EventLog, stream: &StreamName) -> Result<Self, ReadError> {
        let metadata_stream = stream.metadata_stream();
        let (metadata, last) = futures::try_join!(log.read_last(&metadata_stream), log.read_last(stream))?;
        Ok(Self { metadata, has_events: last.is_some() })
    }

    pub fn is_absent(&self) -> bool {
        self.metadata.is_none() && !self.has_events
    }

    pub fn is_reservable(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| is_reservable(&metadata.data, self.has_events))
    }
}

/// Adds an update to the list, whatever its stream contains. A second entry for it is harmless.
pub async fn list_reservation(log: &dyn EventLog, update: UpdateId) -> Result<(), AppendError> {
    let list = StreamName::from(RESERVED_STREAM);
    append_after_last(log, &list, |_, last| Some(encode_reservation(update, &list, last))).await
}

/// Whether the request in an update's stream was made under a reservation.
pub async fn is_reserved(log: &dyn EventLog, update: UpdateId) -> Result<bool, ReadError> {
    let stream = update.stream();
    let (is_listed, first) = futures::join!(is_listed(log, update), log.read(&stream, Revision(0), 1));
    if !is_listed? {
        return Ok(false);
    }

    // A soft delete removes the lock, so whatever follows it may be any user's.
    Ok(first?.first().is_some_and(|first| first.revision == Revision(0)))
}

/// Searches the list from its end, because a request follows its reservation closely.
async fn is_listed(log: &dyn EventLog, update: UpdateId) -> Result<bool, ReadError> {
    let list = StreamName::from(RESERVED_STREAM);
    let Some(last) = log.read_last(&list).await? else { return Ok(false) };
    if decode_reservation(&last) == Some(update) {
        return Ok(true);
    }

    let mut end = last.revision.0;
    while end > 0 {
        let start = end.saturating_sub(PAGE);
        let page = log.read(&list, Revision(start), (end - start) as usize).await?;
        if page.iter().any(|entry| decode_reservation(entry) == Some(update)) {
            return Ok(true);
        }
        end = start;
    }
    Ok(false)
}

/// Whether each of these clusters requires a reservation, and this request has none.
pub(crate) async fn lacks_reservation<'a>(
    log: &dyn EventLog,
    update: UpdateId,
    mut clusters: impl Iterator<Item = &'a ClusterName>,
) -> Result<bool, ReadError> {
    let Some(restriction) = restriction(log).await? else { return Ok(false) };
    if !clusters.all(|cluster| restriction.requires_reservation(cluster)) {
        return Ok(false);
    }
    Ok(!is_reserved(log, update).await?)
}
