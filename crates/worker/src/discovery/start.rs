//! Finds where a standing worker starts. In an event store with users, that may be the first write.

use tokio::time::sleep;

use super::store_failure::{GracePeriod, StoreFailure};
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::CheckpointMoved;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::Reason;
use crate::store::checkpoint::{self, Checkpoint};
use crate::store::protection::protect;
use crate::store::reads::has_lost_events;
use crate::{ClusterHandle, Worker, WorkerError};

/// Where a worker starts to process requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPoint {
    /// Start at the checkpoint, and fail if there is none, unless the worker's first write sets it.
    Checkpoint,
    /// Start at the checkpoint, or at the first request if there is none.
    CheckpointOrBeginning,
}

/// Returns the checkpoint after which requests are processed, waiting for the event store if necessary.
pub(crate) async fn first_checkpoint(worker: &Worker, start: StartPoint) -> Result<CheckpointMoved, WorkerError> {
    let read = || async { Ok(Checkpoint::read(&*worker.log).await?.record) };
    if let Some(record) = with_retries(worker, read).await? {
        return Ok(record);
    }

    // No update has been admitted, so none waits for this.
    let mut error = WorkerError::NotInitialised;
    if worker.log.has_users().await {
        for (cluster, handle) in &*worker.clusters {
            if let Some(reason) = with_retries(worker, || refusal(worker, cluster, handle)).await? {
                error = WorkerError::OpenStore(Box::new(reason));
            }
        }
        if let Some(record) = with_retries(worker, read).await? {
            return Ok(record);
        }
    }

    // An earlier release's checkpoint was the only record of the requests that must never run.
    let was_deleted = || async { Ok(has_lost_events(&*worker.log, &checkpoint::stream()).await?) };
    if start == StartPoint::Checkpoint {
        return Err(error);
    }
    if with_retries(worker, was_deleted).await? {
        // Another worker may have written one meanwhile, which hides its earlier ones.
        let advice = "its checkpoint was deleted: run `esdb-rollout init`, which rejects the earlier requests";
        return with_retries(worker, read).await?.ok_or_else(|| WorkerError::Store(advice.into()));
    }
    Ok(CheckpointMoved::default())
}

/// Restricts the clusters that are new to the event store, and warns of those whose requests would be rejected.
pub(crate) async fn protect_clusters(worker: Worker) {
    for (cluster, handle) in &*worker.clusters {
        match with_retries(&worker, || refusal(&worker, cluster, handle)).await {
            Ok(None) => {}
            Ok(Some(reason)) => tracing::warn!(%cluster, "rejecting new updates: {}; {}", reason.found, reason.remedy),
            Err(error) => tracing::warn!(%cluster, %error, "cannot restrict write access; run `esdb-rollout doctor`"),
        }
    }
}

/// Why no new update of the cluster may run. The cluster is restricted first, if this is its first write.
pub(super) async fn refusal(
    worker: &Worker,
    cluster: &ClusterName,
    handle: &ClusterHandle,
) -> Result<Option<Reason>, StoreFailure> {
    Ok(protect(&*worker.log, cluster, handle.store_terms().await, UpdateId((worker.random_id)())).await?)
}

async fn with_retries<T, Call>(worker: &Worker, call: impl Fn() -> Call) -> Result<T, WorkerError>
where
    Call: Future<Output = Result<T, StoreFailure>>,
{
    let mut grace_period = GracePeriod::default();
    loop {
        match call().await {
            Ok(value) => return Ok(value),
            Err(StoreFailure::Unavailable(error)) => tracing::warn!(error, "waiting for the event store"),
            Err(StoreFailure::Transient(error)) if grace_period.is_running(worker.clock.now()) => {
                tracing::warn!(error, "waiting for the event store");
            }
            Err(StoreFailure::Transient(error) | StoreFailure::Permanent(error)) => {
                return Err(WorkerError::Store(error));
            }
        }
        sleep(STORE_RETRY_DELAY).await;
    }
}
