//! Refuses an id whose stream has lost events. A request there would not be the stream's first event, so no worker could
//! run it, and a repeated job could not report what its first run did.

use crate::app::failure::Failure;
use crate::domain::ids::{Revision, StreamName, UpdateId};
use crate::ports::{EventLog, ReadError};

/// Fails if the stream of an id that a requester has chosen was deleted or truncated.
pub(crate) async fn refuse_if_deleted(log: &dyn EventLog, update: UpdateId) -> Result<(), Failure> {
    if !has_lost_events(log, &update.stream()).await? {
        return Ok(());
    }
    Err(Failure::refused(format!("the history of update {update} was deleted or truncated, so nothing was started"))
        .with_remedy("an earlier request with this id may have run, so check the cluster, and then use another id"))
}

async fn has_lost_events(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    match log.read(stream, Revision(0), 1).await {
        Ok(events) => match events.first() {
            Some(first) => Ok(first.revision != Revision(0)),
            None => may_hide_events(log, stream).await,
        },
        // It was deleted permanently.
        Err(ReadError::Refused { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Whether the stream's metadata explains why it reads as empty. A soft delete sets `$tb` too.
async fn may_hide_events(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    let metadata = match log.read_last(&stream.metadata_stream()).await {
        Ok(Some(last)) => last.data,
        // A requester needs no access to metadata unless the event store uses locks.
        Ok(None) | Err(ReadError::Denied { .. }) => return Ok(false),
        Err(error) => return Err(error),
    };

    Ok(["$tb", "$maxAge"].iter().any(|key| metadata[key].as_u64().is_some_and(|value| value > 0)))
}
