//! Reads the heartbeats of the standing workers that the checkpoint names.

use std::time::Duration;

use futures::future::try_join_all;
use jiff::Timestamp;
use serde::Deserialize;

use crate::checkpoint::Checkpoint;
use crate::codec::{HEARTBEAT, Heartbeat, SilentFor, WorkerHeartbeat, written_at};
use crate::domain::ids::{ClusterName, Revision, WorkerName};
use crate::lease::{Elders, LEASE};
use crate::ports::{EventLog, ReadError, StoredEvent};

/// A worker that has been silent for this long no longer counts as a standing worker.
const RETIRED_AFTER: Duration = Duration::from_hours(24);

/// A worker's last heartbeat.
#[derive(Clone, Debug)]
pub struct StandingWorker {
    pub heartbeat: WorkerHeartbeat,
    pub revision: Revision,
    age: Duration,
}

impl StandingWorker {
    pub fn serves(&self, cluster: &ClusterName) -> bool {
        self.heartbeat.clusters.contains(cluster)
    }

    pub fn has_wrong_clock(&self, cluster: &ClusterName) -> bool {
        self.heartbeat.clock_differs_for.contains(cluster)
    }

    /// Whether it has not missed its lease, if its clock agrees with the reader's.
    pub fn is_live(&self) -> bool {
        self.age < LEASE
    }
}

/// Decodes a stored heartbeat.
pub fn heartbeat_of(stored: Option<&StoredEvent>) -> Option<WorkerHeartbeat> {
    let stored = stored.filter(|stored| stored.event_type == HEARTBEAT)?;
    WorkerHeartbeat::deserialize(&stored.data).ok()
}

/// The standing workers that have written a heartbeat in the last day.
pub async fn standing_workers(log: &dyn EventLog, now: Timestamp) -> Result<Vec<StandingWorker>, ReadError> {
    let checkpoint = Checkpoint::read(log).await?;
    read_workers(log, &checkpoint.record.unwrap_or_default().workers, now).await
}

/// Those of the named workers that have written a heartbeat in the last day.
pub async fn read_workers(
    log: &dyn EventLog,
    names: &[WorkerName],
    now: Timestamp,
) -> Result<Vec<StandingWorker>, ReadError> {
    let workers = try_join_all(names.iter().map(|name| read_worker(log, name, now))).await?;
    Ok(workers.into_iter().flatten().filter(|worker| worker.age < RETIRED_AFTER).collect())
}

async fn read_worker(
    log: &dyn EventLog,
    name: &WorkerName,
    now: Timestamp,
) -> Result<Option<StandingWorker>, ReadError> {
    let last = match log.read_last(&name.stream()).await {
        Ok(Some(last)) => last,
        // A hard-deleted stream refuses reads.
        Ok(None) | Err(ReadError::Refused { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };

    let Some(heartbeat) = heartbeat_of(Some(&last)).filter(|heartbeat| heartbeat.worker == *name) else {
        return Ok(None);
    };
    let sent_at = if heartbeat.clock_differs_for.is_empty() { written_at(&last) } else { last.created };
    let age = Duration::try_from(now.duration_since(sent_at)).unwrap_or_default();
    Ok(Some(StandingWorker { heartbeat, revision: last.revision, age }))
}

/// A standing worker that serves the cluster, and is sending heartbeats. One whose clock is right comes first.
pub async fn running_worker(
    log: &dyn EventLog,
    cluster: &ClusterName,
    now: Timestamp,
) -> Result<Option<StandingWorker>, ReadError> {
    let workers = standing_workers(log, now).await?.into_iter();
    let running = workers.filter(|worker| worker.is_live() && worker.serves(cluster));
    Ok(running.min_by_key(|worker| worker.has_wrong_clock(cluster)))
}

/// Whether a standing worker has served the cluster in the last day.
pub async fn was_served(log: &dyn EventLog, cluster: &ClusterName, now: Timestamp) -> Result<bool, ReadError> {
    Ok(standing_workers(log, now).await?.iter().any(|worker| worker.serves(cluster)))
}

/// Whether the cluster is known to have had no standing worker in the last day.
pub async fn has_no_standing_worker(log: &dyn EventLog, cluster: &ClusterName, now: Timestamp) -> bool {
    match was_served(log, cluster, now).await {
        Ok(was_served) => !was_served,
        Err(error) => {
            tracing::debug!(%error, "cannot read the standing workers");
            false
        }
    }
}

/// The worker's previous incarnations, and how long each had been unresponsive when this heartbeat was written.
pub fn previous_incarnations(stored: Option<&StoredEvent>) -> Elders {
    let Some(stored) = stored.filter(|stored| stored.event_type == HEARTBEAT) else { return Elders::default() };
    let Ok(Heartbeat { silent, after, .. }) = Heartbeat::deserialize(&stored.data) else { return Elders::default() };

    let silences = silent.into_iter().map(|SilentFor { incarnation, seconds }| {
        (incarnation, Duration::try_from_secs_f64(seconds).unwrap_or_default())
    });
    let mut predecessors = Elders::carried(silences);
    if let Some(after) = after {
        predecessors.passed(Duration::try_from(stored.created.duration_since(after)).unwrap_or_default());
    }
    predecessors
}
