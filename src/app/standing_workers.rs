//! Finds the standing workers of a cluster by their past heartbeats, without waiting for the next one.

use std::collections::BTreeSet;

use crate::codec::{HEARTBEAT, WorkerHeartbeat, written_at};
use crate::domain::ids::{ClusterName, WORKER_PREFIX, WorkerName};
use crate::lease::LEASE;
use crate::ports::{Clock, EventLog, ReadError, StoredEvent};

/// The number of events at the end of `$all` that are searched for heartbeats.
const RECENT_EVENTS: usize = 10_000;

/// The number of heartbeats that covers a lease period of 25 workers.
const LATEST_HEARTBEATS: usize = 100;

fn heartbeat_for(cluster: &ClusterName, event: &StoredEvent) -> Option<WorkerHeartbeat> {
    if event.event_type != HEARTBEAT {
        return None;
    }
    let heartbeat: WorkerHeartbeat = serde_json::from_value(event.data.clone()).ok()?;
    heartbeat.clusters.contains(cluster).then_some(heartbeat)
}

/// Whether a past heartbeat has named a cluster.
pub(crate) enum Served {
    Yes,
    Never,
    /// No recent heartbeat has, and older events were not searched.
    NotRecently,
}

pub(crate) async fn was_served(log: &dyn EventLog, cluster: &ClusterName) -> Result<Served, ReadError> {
    let (events, searched) = log.read_back(&[WORKER_PREFIX], RECENT_EVENTS, RECENT_EVENTS).await?;
    if events.iter().any(|event| heartbeat_for(cluster, event).is_some()) {
        return Ok(Served::Yes);
    }
    let has_searched_all = searched < RECENT_EVENTS;
    Ok(if has_searched_all { Served::Never } else { Served::NotRecently })
}

/// The last heartbeat of a worker that serves the cluster and has not missed its lease. The workers in `likely` are
/// found without permission to read `$all`.
pub(crate) async fn live_worker(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    likely: BTreeSet<&WorkerName>,
) -> Result<Option<WorkerHeartbeat>, ReadError> {
    let live = |event: &StoredEvent| {
        if written_at(event) > clock.wall() - LEASE { heartbeat_for(cluster, event) } else { None }
    };

    for worker in likely {
        let last_event = log.read_last(&worker.stream()).await?;
        if let Some(heartbeat) = last_event.as_ref().and_then(live) {
            return Ok(Some(heartbeat));
        }
    }

    let (events, _) = log.read_back(&[WORKER_PREFIX], LATEST_HEARTBEATS, RECENT_EVENTS).await?;
    Ok(events.iter().find_map(live))
}
