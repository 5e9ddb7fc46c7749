//! Keeps one unused reservation on offer, so that any client can start an update with one append.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::RandomId;
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::access::{decode_reservation, encode_reservation};
use crate::domain::ids::{NEXT_STREAM, StreamName, UpdateId};
use crate::last_error::LastError;
use crate::locks::uses_locks;
use crate::ports::{AppendError, EventLog, Expected, ReadError};
use crate::reservations::{Contents, reserve};

/// The delay after a failure that may need an admin.
const DENIED_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Replaces the offer whenever it has been used. `requested` signals each new request. Never returns.
pub(crate) async fn keep_on_offer<T>(log: Arc<dyn EventLog>, random_id: RandomId, requested: Arc<Notify>) -> T {
    let mut last_error = LastError::default();
    loop {
        match offer_reservation(&*log, UpdateId(random_id())).await {
            Ok(()) => {
                last_error.clear();
                requested.notified().await;
            }
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                if last_error.is_new(&error) {
                    tracing::warn!(%error, "cannot reserve an ID for other clients in {NEXT_STREAM}; run `esdb-rollout doctor`");
                }
                tokio::time::sleep(DENIED_RETRY_DELAY).await;
            }
            // After a conflict, another worker has replaced the offer, which may have been used already.
            Err(AppendError::Conflict { .. } | AppendError::Unavailable { .. } | AppendError::Unknown { .. }) => {
                tokio::time::sleep(STORE_RETRY_DELAY).await;
            }
        }
    }
}

/// Offers a new reservation, unless an unused one is on offer, or clients choose their own IDs.
///
/// `update` must be random, because whoever predicts it can begin an append before the lock.
pub async fn offer_reservation(log: &dyn EventLog, update: UpdateId) -> Result<(), AppendError> {
    let next = StreamName::from(NEXT_STREAM);
    let offer = log.read_last(&next).await?;
    let is_due = match &offer {
        None => uses_locks(log).await?,
        // Clients follow an offer even if the event store no longer uses locks.
        Some(offer) => match decode_reservation(offer) {
            Some(update) => is_used(log, update).await?,
            None => true,
        },
    };
    if !is_due {
        return Ok(());
    }

    reserve(log, update).await?;

    let last = offer.map(|offer| offer.revision);
    log.append(&next, Expected::after(last), vec![encode_reservation(update, &next, last)]).await?;
    Ok(())
}

async fn is_used(log: &dyn EventLog, update: UpdateId) -> Result<bool, ReadError> {
    match Contents::read(log, &update.stream()).await {
        // A soft-deleted stream reads as empty too.
        Ok(contents) => Ok(!contents.is_absent() && !contents.is_reservable()),
        Err(ReadError::Refused { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}
