//! Lists the request under the offered ID as soon as it arrives, and offers another ID.

use std::convert::Infallible;

use tokio::time::{sleep, timeout};

use super::store_failure::GracePeriod;
use super::{ADMISSION_POLL_INTERVAL, DENIED_RETRY_DELAY, IDLE_ROUND_INTERVAL};
use crate::Worker;
use crate::backoff::STORE_RETRY_DELAY;
use crate::domain::ids::{NEXT_STREAM, Revision, UpdateId};
use crate::ports::{AppendError, EventLog, Feed};
use crate::store::offer::{offered, renew};

pub(super) async fn keep_on_offer(worker: &Worker) -> Infallible {
    // An event store without users has an offer only if a process once assumed some. Clients then depend on it.
    if !worker.log.has_users().await && !matches!(offered(&*worker.log).await, Ok(Some(_))) {
        std::future::pending::<()>().await;
    }

    let mut denials = GracePeriod::default();
    let mut used = None;
    loop {
        match renew(&*worker.log, UpdateId((worker.random_id)())).await {
            // A former leader does not have the request yet.
            Ok(offered) if used == Some(offered) => {
                used = None;
                sleep(STORE_RETRY_DELAY).await;
            }
            Ok(offered) => {
                denials = GracePeriod::default();
                if timeout(IDLE_ROUND_INTERVAL, await_request(&*worker.log, offered)).await.is_ok() {
                    used = Some(offered);
                }
            }
            Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                if denials.is_running(worker.clock.now()) {
                    sleep(ADMISSION_POLL_INTERVAL).await;
                } else {
                    tracing::warn!(%error, "cannot offer other clients an ID in {NEXT_STREAM}; run `esdb-rollout doctor`");
                    sleep(DENIED_RETRY_DELAY).await;
                }
            }
            // After a conflict, another worker has replaced the offer, which may have been used already.
            Err(AppendError::Conflict { .. } | AppendError::Unavailable { .. } | AppendError::Unknown { .. }) => {
                sleep(STORE_RETRY_DELAY).await;
            }
        }
    }
}

async fn await_request(log: &dyn EventLog, offered: UpdateId) {
    let mut feed = log.subscribe_to_stream(&offered.stream(), Revision(0)).await;
    while let Some(item) = feed.recv().await {
        if matches!(item, Feed::Event(_)) {
            return;
        }
    }
}
