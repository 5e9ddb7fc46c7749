//! Polls the admission streams of the configured clusters for unfinished updates that can start or resume.

use std::time::Duration;

use tokio::sync::mpsc;

use super::ADMISSION_POLL_INTERVAL;
use super::store_failure::StoreFailure;
use crate::codec::encode_admission;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::time::Moment;
use crate::ports::Expected;
use crate::store::{fold_update, recent_admissions};
use crate::update::event::{self, AdmissionEvent};
use crate::{Shared, WakeUp, Worker, WorkerError};

/// The time that each configured cluster adds to the minimum pause between polls of the admission streams.
const PAUSE_PER_CLUSTER: Duration = Duration::from_millis(5);

/// How often queued updates are checked, because a worker with different limits may have started one.
const QUEUED_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Wakes a driver for each admitted update within the concurrency limit. The driver starts or resumes the update. If
/// the update has finished, the driver releases its cluster instead. An update beyond the limit gets a driver only if
/// it has already started or finished.
pub(crate) async fn poll_admissions(
    worker: Worker,
    shared: Shared,
    wake: mpsc::Sender<WakeUp>,
) -> Result<(), WorkerError> {
    let mut checked_all_at: Option<Moment> = None;
    loop {
        let queued = {
            let mut queue = shared.queue.lock().await;
            if let Err(error) = queue.read(&*worker.log, worker.clusters.keys()).await {
                tracing::warn!(%error, "cannot read the admission streams");
            }
            queue.queued()
        };
        let now = worker.clock.now();
        let checks_all = checked_all_at.is_none_or(|at| now.since(at) >= QUEUED_POLL_INTERVAL);
        if checks_all {
            checked_all_at = Some(now);
        }
        for (ahead, (update, cluster)) in queued.into_iter().enumerate() {
            let is_due = ahead < worker.limits.fleet || checks_all && has_started_or_finished(&worker, update).await;
            if is_due && shared.scope.includes(&worker, update, &cluster).await {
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

fn cluster_count(worker: &Worker) -> u32 {
    u32::try_from(worker.clusters.len()).unwrap_or(u32::MAX)
}

/// The idle interval between polls of all admission streams. It grows with the number of clusters, because each poll
/// costs one small read per cluster.
pub(crate) fn admission_poll_interval(worker: &Worker) -> Duration {
    ADMISSION_POLL_INTERVAL.max(PAUSE_PER_CLUSTER * cluster_count(worker) * 10)
}

/// Whether an update has started or finished. Returns `false` if its stream cannot be read.
async fn has_started_or_finished(worker: &Worker, update: UpdateId) -> bool {
    match fold_update(&*worker.log, update, worker.clock.now()).await {
        Ok(state) => state.holder.is_some() || state.end.is_some(),
        Err(error) => {
            tracing::debug!(%update, %error, "cannot check whether the update has started");
            false
        }
    }
}

/// Releases the cluster of a finished update. Returns whether the update was still the active one.
pub(crate) async fn release(worker: &Worker, update: UpdateId, cluster: &ClusterName) -> Result<bool, StoreFailure> {
    let stream = cluster.admission_stream();
    let admissions = recent_admissions(&*worker.log, cluster).await?;
    if admissions.active != Some(update) {
        return Ok(false);
    }
    let event = AdmissionEvent::UpdateReleased(event::Admission { update });
    let event = encode_admission(cluster, &event, admissions.last, &worker.writer, worker.clock.wall())?;
    worker.log.append(&stream, Expected::after(admissions.last), vec![event]).await?;
    Ok(true)
}
