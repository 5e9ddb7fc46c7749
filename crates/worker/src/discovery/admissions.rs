//! Polls the admission streams of the configured clusters for unfinished updates that can start or resume.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc;

use super::ADMISSION_POLL_INTERVAL;
use super::store_failure::StoreFailure;
use crate::codec::encode_admission;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::{AdmissionEvent, Release};
use crate::ports::{Expected, ReadError};
use crate::store::reads::{fold_aggregate, recent_admissions};
use crate::update::follow_up::RecentUpdate;
use crate::{Shared, WakeUp, Worker, WorkerError};

/// The time that each configured cluster adds to the minimum pause between polls of the admission streams.
const PAUSE_PER_CLUSTER: Duration = Duration::from_millis(5);

/// How often queued updates are checked, because a worker with different limits may have started one.
const QUEUED_POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Wakes a driver for each admitted update within the concurrency limit. The driver starts or resumes the update. If
/// the update has finished, the driver releases its cluster instead. An update beyond the limit gets a driver only if
/// it is exempt, or has already started or finished.
pub(crate) async fn poll_admissions(
    worker: Worker,
    shared: Shared,
    wake: mpsc::Sender<WakeUp>,
) -> Result<(), WorkerError> {
    // The updates beyond the limit whose streams have been read since `checked_since`.
    let mut checked: BTreeSet<UpdateId> = BTreeSet::new();
    let mut checked_since = worker.clock.now();
    loop {
        let queued = {
            let mut queue = shared.queue.lock().await;
            if let Err(error) = queue.read(&*worker.log, worker.clusters.keys()).await {
                tracing::warn!(%error, "cannot read the admission streams");
            }
            queue.queued()
        };

        let now = worker.clock.now();
        if now.since(checked_since) >= QUEUED_POLL_INTERVAL {
            checked.clear();
            checked_since = now;
        }

        for (ahead, (update, cluster)) in queued.into_iter().enumerate() {
            let has_room = ahead < worker.limits.fleet;
            let is_due = has_room || check_queued_once(&worker, update, &mut checked).await;
            if is_due && shared.scope.includes(&worker, update).await {
                let _ = wake.send(WakeUp { update, cluster: Some(cluster) }).await;
            }
        }

        tokio::time::sleep(PAUSE_PER_CLUSTER * cluster_count(&worker)).await;
        tokio::select! {
            () = tokio::time::sleep(admission_poll_interval(&worker)) => {}
            () = shared.admission_signal.notified() => {}
        }
    }
}

/// Whether an update beyond the limit needs a driver anyway. Skips an update that is already `checked`. A read that
/// finds the event store unavailable does not count as a check.
async fn check_queued_once(worker: &Worker, update: UpdateId, checked: &mut BTreeSet<UpdateId>) -> bool {
    if checked.contains(&update) {
        return false;
    }

    let read = needs_no_room(worker, update).await;
    if !matches!(read, Err(ReadError::Unavailable { .. })) {
        checked.insert(update);
    }
    read.unwrap_or_else(|error| {
        tracing::debug!(%update, %error, "cannot check whether the update has to wait");
        false
    })
}

fn cluster_count(worker: &Worker) -> u32 {
    u32::try_from(worker.clusters.len()).unwrap_or(u32::MAX)
}

/// The idle interval between polls of all admission streams. It grows with the number of clusters, because each poll
/// costs one small read per cluster.
pub(crate) fn admission_poll_interval(worker: &Worker) -> Duration {
    ADMISSION_POLL_INTERVAL.max(PAUSE_PER_CLUSTER * cluster_count(worker) * 10)
}

/// Whether an update is exempt from the limits, or has started or finished.
async fn needs_no_room(worker: &Worker, update: UpdateId) -> Result<bool, ReadError> {
    let folded = fold_aggregate(&*worker.log, update, worker.clock.now()).await?;
    Ok(folded.is_exempt_from_limits() || folded.state().holder.is_some() || folded.state().end.is_some())
}

/// Releases the cluster of a finished update. Returns whether the update was still the active one.
pub(crate) async fn release(worker: &Worker, update: UpdateId, cluster: &ClusterName) -> Result<bool, StoreFailure> {
    let stream = cluster.admission_stream();
    let admissions = recent_admissions(&*worker.log, cluster).await?;
    if admissions.active != Some(update) {
        return Ok(false);
    }

    let mut release = Release { update, unreviewed: None, summary: None };
    match fold_aggregate(&*worker.log, update, worker.clock.now()).await {
        Ok(ended) => {
            // Only a plan lists the findings of earlier updates.
            release.unreviewed = ended.state().plan.is_some().then(|| ended.unreviewed_data_losses(update));
            release.summary = RecentUpdate { id: update, update: &ended }.summary();
        }
        Err(ReadError::Refused { .. }) => {}
        Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => return Err(error.into()),
    }

    let event = AdmissionEvent::UpdateReleased(release);
    let event = encode_admission(cluster, &event, admissions.last, &worker.writer, worker.clock.wall())?;
    worker.log.append(&stream, Expected::after(admissions.last), vec![event]).await?;
    Ok(true)
}
