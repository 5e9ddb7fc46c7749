//! Explains why no standing worker would pick up a request.

use std::time::Duration;

use crate::app::Warn;
use crate::domain::ids::ClusterName;
use crate::domain::reason::Code;
use crate::event::Reason;
use crate::foreground::LISTEN_FOR;
use crate::lease::LEASE;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::checkpoint::is_initialised;
use crate::store::heartbeats::{StandingWorker, standing_workers};

/// The last part of a remedy, which suggests `apply` as the alternative to a standing worker.
const OR_APPLY: &str = "or use `esdb-rollout apply`, and set `standing_worker = false` in the configuration";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The standing workers that are running. Unless one of them serves `cluster`, this waits for a heartbeat, because a
/// worker may be starting, or have another clock.
async fn running_workers(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
) -> Result<Vec<StandingWorker>, ReadError> {
    let until = clock.now().after(LISTEN_FOR);
    let first_read = standing_workers(log, clock.wall()).await?;
    let has_written = |worker: &StandingWorker| {
        let is_same = |first: &&StandingWorker| first.heartbeat.worker == worker.heartbeat.worker;
        first_read.iter().find(is_same).is_some_and(|first| first.revision < worker.revision)
    };

    let mut workers = first_read.clone();
    loop {
        workers.retain(|worker| worker.is_live() || has_written(worker));
        if workers.iter().any(|worker| worker.serves(cluster)) || clock.now() >= until {
            return Ok(workers);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        workers = standing_workers(log, clock.wall()).await?;
    }
}

/// Returns the reason why no worker would pick up a request for `cluster` now.
///
/// Returns `None` if a worker serves the cluster, or if heartbeats cannot be read.
pub async fn missing_worker(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    warn: Warn,
) -> Option<Reason> {
    let workers = match running_workers(log, clock, cluster).await {
        Ok(workers) => workers,
        Err(error) => {
            warn(&format!("cannot check whether a worker is running: {error}; verify that one is"));
            return None;
        }
    };
    if workers.iter().any(|worker| worker.serves(cluster)) {
        return None;
    }

    let reason = |code: Code, found: String, remedy: String| {
        let wanted = format!("a running worker that has {cluster} in its configuration");
        Some(Reason::of(code, found, wanted, remedy))
    };
    if !log.has_users().await && is_initialised(log).await == Ok(false) {
        let remedy = format!("run `esdb-rollout init`, then start a worker: `esdb-rollout worker`; {OR_APPLY}");
        return reason(Code::STORE_NOT_INITIALISED, "the event store is not initialized".into(), remedy);
    }
    if workers.is_empty() {
        let found = format!("no worker heartbeat in {} s", LEASE.as_secs());
        return reason(Code::NO_WORKER, found, format!("start a worker: `esdb-rollout worker`; {OR_APPLY}"));
    }

    let others: Vec<&str> = workers.iter().map(|worker| worker.heartbeat.worker.as_str()).collect();
    let found = format!("no running worker has {cluster} in its configuration (running: {})", others.join(", "));
    reason(Code::NO_WORKER, found, format!("add [clusters.{cluster}] to the worker's configuration, and restart it"))
}
