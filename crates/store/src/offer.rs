//! The ID that an event store with users offers, so that any client can start an update with one append. A request
//! under that ID counts as listed. The process that finds it lists it, and only then replaces the offer.

use crate::codec::access::{decode_offer, encode_offer};
use crate::domain::ids::{NEXT_STREAM, Revision, StreamName, UpdateId};
use crate::index;
use crate::locks::{NarrowLock, Usage, has_lock, lock, lock_unused, uses_locks};
use crate::ports::{AppendError, EventLog, Expected, ReadError};
use crate::requests::cluster_of;

pub async fn offered(log: &dyn EventLog) -> Result<Option<UpdateId>, ReadError> {
    let last = log.read_last(&NEXT_STREAM.into()).await?;
    Ok(last.as_ref().and_then(decode_offer))
}

/// Offers `fresh`, unless the present offer is still usable. Returns the ID that is now on offer.
///
/// `fresh` must be random, because a client that predicts it can begin an append before the lock.
///
/// # Errors
/// Returns a conflict if another process has replaced the offer meanwhile.
pub async fn renew(log: &dyn EventLog, fresh: UpdateId) -> Result<UpdateId, AppendError> {
    let next = StreamName::from(NEXT_STREAM);
    let (last, needs_lock) = futures::try_join!(log.read_last(&next), uses_locks(log))?;
    if let Some(update) = last.as_ref().and_then(decode_offer)
        && !list_if_used(log, update, needs_lock).await?
    {
        return Ok(update);
    }

    // A soft delete removes the lock too.
    if needs_lock && last.is_none() {
        lock(log, &next, NarrowLock::Keep).await?;
    }
    if needs_lock {
        let stream = fresh.stream();
        lock_unused(log, &stream, Usage::read(log, &stream).await?).await?;
    }
    let revision = last.map(|last| last.revision);
    log.append(&next, Expected::after(revision), vec![encode_offer(fresh, &next, revision)]).await?;
    Ok(fresh)
}

/// Lists the request under an offered ID, if there is one. Returns whether the offer must be replaced.
async fn list_if_used(log: &dyn EventLog, update: UpdateId, needs_lock: bool) -> Result<bool, AppendError> {
    let stream = update.stream();
    // The stream is judged before it is read, so that a request which arrives in between is still listed.
    let is_usable = !needs_lock || Usage::read(log, &stream).await? == Usage::OnlyLocked;
    let first = match log.read(&stream, Revision(0), 1).await {
        Ok(mut events) => events.pop(),
        Err(ReadError::Refused { .. }) => return Ok(true),
        Err(error) => return Err(error.into()),
    };
    let Some(first) = first else { return Ok(!is_usable) };

    if !needs_lock || has_lock(log, &stream).await? {
        index::list(log, update, cluster_of(&first).as_ref()).await?;
    }
    Ok(true)
}
