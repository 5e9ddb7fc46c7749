//! Polls the admission streams of the configured clusters for unfinished updates that can start or resume.

use std::time::Duration;

use tokio::sync::mpsc;

use super::ADMISSIONS_EVERY;
use super::snag::Snag;
use crate::codec::{Admissions, encode_admission};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::time::Moment;
use crate::ports::Expected;
use crate::store::{fold_update, read_all};
use crate::update::event::{self, AdmissionEvent};
use crate::{Found, Shared, Worker, WorkerError};

/// The minimum pause after polling all admission streams, per configured cluster.
const LOOK_SPARINGLY: Duration = Duration::from_millis(5);

/// How often queued updates are checked, because a worker with different limits may have started one.
const WAITING_EVERY: Duration = Duration::from_secs(60);

/// Wakes a driver for each admitted update within the concurrency limit. The driver starts or resumes the update, or
/// releases its cluster if it has finished. An update beyond the limit gets a driver only if it has already started
/// or finished.
pub(crate) async fn poll_admissions(
    worker: Worker,
    shared: Shared,
    wake: mpsc::Sender<Found>,
) -> Result<(), WorkerError> {
    let mut looked_at_all: Option<Moment> = None;
    loop {
        let in_line = {
            let mut queue = shared.queue.lock().await;
            if let Err(error) = queue.read(&*worker.log, worker.clusters.keys()).await {
                tracing::warn!(%error, "cannot read the admission streams");
            }
            queue.in_line()
        };
        let now = worker.clock.now();
        let looks_at_all = looked_at_all.is_none_or(|at| now.since(at) >= WAITING_EVERY);
        if looks_at_all {
            looked_at_all = Some(now);
        }
        for (ahead, (update, cluster)) in in_line.into_iter().enumerate() {
            if ahead < worker.limits.fleet || looks_at_all && is_begun_or_ended(&worker, update).await {
                let _ = wake.send(Found { update, cluster: Some(cluster) }).await;
            }
        }
        tokio::time::sleep(LOOK_SPARINGLY * few(&worker)).await;
        tokio::select! {
            () = tokio::time::sleep(rest_after_all(&worker)) => {}
            () = shared.bell.notified() => {}
        }
    }
}

fn few(worker: &Worker) -> u32 {
    u32::try_from(worker.clusters.len()).unwrap_or(u32::MAX)
}

/// The idle interval between polls of all admission streams. It grows with the number of clusters, because each poll
/// costs one small read per cluster.
pub(crate) fn rest_after_all(worker: &Worker) -> Duration {
    ADMISSIONS_EVERY.max(LOOK_SPARINGLY * few(worker) * 10)
}

/// Whether an update has started or finished. Returns `false` if its stream cannot be read.
async fn is_begun_or_ended(worker: &Worker, update: UpdateId) -> bool {
    match fold_update(&*worker.log, update, worker.clock.now()).await {
        Ok(state) => state.holder.is_some() || state.end.is_some(),
        Err(error) => {
            tracing::debug!(%update, %error, "cannot check whether the update has started");
            false
        }
    }
}

/// Releases the cluster of a finished update. Returns whether the update was still the active one.
pub(crate) async fn release(worker: &Worker, update: UpdateId, cluster: &ClusterName) -> Result<bool, Snag> {
    let stream = cluster.admission_stream();
    let admissions = Admissions::fold(&read_all(&*worker.log, &stream, Revision(0)).await?);
    if admissions.active != Some(update) {
        return Ok(false);
    }
    let event = AdmissionEvent::UpdateReleased(event::Admission { update });
    let event = encode_admission(cluster, &event, admissions.last, &worker.writer, worker.clock.wall())?;
    worker.log.append(&stream, Expected::after(admissions.last), vec![event]).await?;
    Ok(true)
}
