//! Identifies the node processes that were started by updates of this cluster. This distinguishes a voter that an
//! update has just restarted from one that restarted unexpectedly.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Driver, Observations};
use crate::codec::decode_admission;
use crate::concurrent::read_each;
use crate::domain::ids::{ClusterName, ProcessId, UpdateId};
use crate::lifecycle::limits::RESTART_REST;
use crate::ports::{EventLog, ReadError, StoredEvent};
use crate::store::reads::{UNTIMED, read_history, read_recent_admissions};

/// This many of the latest updates are always read, in case the event store's clock has jumped.
const ALWAYS_READ: usize = 4;

/// At most this many updates are read.
const MAX_READ: usize = 64;

/// The updates that may have started a process younger than [`RESTART_REST`], latest first. Only the event store's
/// clock is used: the time of the last admission event counts as the present.
fn recent_updates(admissions: &[StoredEvent]) -> Vec<UpdateId> {
    let Some(last) = admissions.last() else { return Vec::new() };

    let mut updates = Vec::new();
    for stored in admissions.iter().rev() {
        let Some(event) = decode_admission(stored) else { continue };

        let is_old =
            Duration::try_from(last.created.duration_since(stored.created)).is_ok_and(|age| age > RESTART_REST);
        if updates.len() >= MAX_READ || (is_old && updates.len() >= ALWAYS_READ) {
            break;
        }
        if !updates.contains(&event.update()) {
            updates.push(event.update());
        }
    }
    updates
}

async fn recently_started_processes(
    cluster: &ClusterName,
    log: &dyn EventLog,
) -> Result<BTreeSet<ProcessId>, ReadError> {
    let admissions = read_recent_admissions(log, cluster, MAX_READ).await?;
    let reads = read_each(recent_updates(&admissions), |update| read_history(log, update, UNTIMED));

    let mut processes = BTreeSet::new();
    for (_, history) in reads.await {
        match history {
            Ok(history) => processes.extend(history.update().started_processes()),
            // Its stream was deleted.
            Err(ReadError::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(processes)
}

impl Observations {
    /// Loads the processes that earlier updates started, unless they are already loaded.
    pub async fn load_known_restarts(&mut self, cluster: &ClusterName, log: &dyn EventLog) {
        if self.earlier_processes.is_some() {
            return;
        }
        match recently_started_processes(cluster, log).await {
            Ok(processes) => {
                self.watch.mark_started_by_an_update(&processes);
                self.earlier_processes = Some(processes);
            }
            Err(error) => tracing::debug!(%error, "cannot read which voters earlier updates restarted"),
        }
    }
}

impl Driver {
    /// Loads the processes that earlier updates started, before planning or after a takeover. Skipped while a node is
    /// out of service, so that it never delays the node's return.
    pub(super) async fn load_known_restarts(&mut self) {
        let state = self.aggregate.state();
        let is_out = self.aggregate.current_node().is_some_and(|current| current.activity.is_under_way());
        if is_out || state.end.is_some() || self.store_health.seen.away_since.is_some() {
            return;
        }

        self.observations.load_known_restarts(&self.cluster, &*self.worker.log).await;
        if state.plan.is_some() {
            // Try only once. If the read failed, the update merely waits longer after a voter was restarted by an
            // earlier update.
            self.observations.earlier_processes.get_or_insert_default();
        }
    }
}
