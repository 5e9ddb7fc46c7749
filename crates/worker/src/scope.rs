//! The updates that a worker is responsible for: all updates of its clusters, or a single one.
//!
//! `apply` runs a worker for a single update, with the credentials of that update's cluster alone.

use crate::domain::ids::{ClusterName, UpdateId};
use crate::store::reads::fold_update;
use crate::{StartPoint, Worker};

/// Determines how a worker finds its updates. It does not affect how an update is executed.
#[derive(Clone, Debug)]
pub(crate) enum Scope {
    /// A standing worker. It processes every request for its clusters, and advances the shared checkpoint.
    Clusters(StartPoint),
    /// A worker for one update. It ignores other requests, so it never writes the checkpoint.
    Update { cluster: ClusterName, update: UpdateId },
}

impl Scope {
    pub fn is_standing(&self) -> bool {
        matches!(self, Scope::Clusters(_))
    }

    /// The clusters whose requests the worker accepts. Clients read them from its heartbeats to check that a new
    /// request will be picked up.
    pub fn served_clusters(&self, worker: &Worker) -> Vec<ClusterName> {
        match self {
            Scope::Clusters(_) => worker.clusters.keys().cloned().collect(),
            Scope::Update { .. } => Vec::new(),
        }
    }

    /// Whether the worker may start a stopped node of this cluster while the event store is unavailable.
    pub fn guards(&self, name: &ClusterName) -> bool {
        match self {
            Scope::Clusters(_) => true,
            Scope::Update { cluster, .. } => cluster == name,
        }
    }

    /// Whether the worker may run a driver for an admitted update.
    ///
    /// A worker for one update also handles two kinds of update that would block its own, because there may be no other
    /// worker to do so. It ends an update that is being superseded by its own, and it releases the cluster of an update
    /// that has already ended.
    pub async fn includes(&self, worker: &Worker, admitted: UpdateId) -> bool {
        let Scope::Update { update: own_update, .. } = self else { return true };
        if admitted == *own_update {
            return true;
        }

        let log = &*worker.log;
        let clock = &*worker.clock;
        let is_obstacle = match fold_update(log, admitted, clock.now()).await {
            Ok(state) if state.end.is_some() => Ok(true),
            Ok(state) if state.cancelled.is_none() => Ok(false),
            Ok(_) => fold_update(log, *own_update, clock.now()).await.map(|own| {
                let supersedes = own.request.as_ref().is_some_and(|request| request.supersedes == Some(admitted));
                supersedes && own.awaits_worker() && own.cancelled.is_none()
            }),
            Err(error) => Err(error),
        };
        is_obstacle.unwrap_or_else(|error| {
            tracing::debug!(update = %admitted, %error, "cannot check whether the update blocks this worker's update");
            false
        })
    }
}
