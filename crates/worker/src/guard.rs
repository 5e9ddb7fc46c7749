//! Starts a node that an update stopped, when the event store no longer accepts writes. The event store may be the
//! cluster being updated, and may need that node for its quorum.
//!
//! The guard runs in every worker, independently of the drivers. It starts an instance of a configured cluster, without
//! changing its type, when both of these have been true for a minute:
//!
//! - The event store has accepted no heartbeat from this worker in time.
//! - EC2 reports that the instance is stopped and has an update's fencing tag.
//!
//! It leaves the instance stopped if a node's copy of the stream shows that the update has finished with it.
//!
//! The guard skips updates whose lease this worker holds, because their drivers have the full history and start the
//! node themselves. If another worker holds the lease, both may start the node, which is harmless.
//!
//! The guard goes through neither `Update::decide` nor the audit.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::perform::perform;
use super::scope::Scope;
use super::sleep_watch::{ClockJump, ClockReading, SleepWatch};
use super::slots::WorkerSlots;
use super::{ClusterHandle, HeartbeatStatus, Worker, WorkerError};
use crate::domain::ids::ClusterName;
use crate::domain::instance::{FENCE_TAG, FenceValue, Instance};
use crate::lifecycle::action::Call;
use crate::lifecycle::limits::RECOVERY_START_AFTER;
use crate::ports::{FleetError, Wanted};
use crate::store::reads::read_longest_copy;
use crate::update::{StoppedInstances, has_leftover_tag};

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a start may be delayed by the read of the update's stream.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Guards the nodes of the clusters in `scope`. Never returns.
pub(super) async fn run(
    worker: Worker,
    scope: Scope,
    slots: Arc<WorkerSlots>,
    beats: watch::Receiver<HeartbeatStatus>,
) -> Result<(), WorkerError> {
    let mut stopped = StoppedInstances::default();
    let sleep_watch = SleepWatch::start(&*worker.clock);
    let _sampler = sleep_watch.spawn_sampler(worker.clock.clone());

    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let was_suspended = matches!(sleep_watch.check(&*worker.clock), Some(ClockJump::Suspend(_)));
        if was_suspended
            || writes_fail_for(&worker, &beats) < RECOVERY_START_AFTER
            || may_serve_others(&worker, &beats).await
        {
            stopped = StoppedInstances::default();
            continue;
        }

        for (name, cluster) in worker.clusters.iter() {
            if !cluster.policy.fence || !scope.guards(name) {
                continue;
            }
            if let Err(error) = start_stopped_nodes(&worker, &slots, &beats, name, cluster, &mut stopped).await {
                tracing::warn!(cluster = %name, %error, "the event store is not accepting writes, and the EC2 check for stopped nodes failed");
            }
        }
    }
}

/// Whether the event store may be healthy, and only this worker is cut off from it or denied.
async fn may_serve_others(worker: &Worker, beats: &watch::Receiver<HeartbeatStatus>) -> bool {
    let store = worker.log.probe().await;
    store.answered == 0 || (store.leader_reported && beats.borrow().is_denied)
}

/// How long this worker's heartbeats have been failing or late.
fn writes_fail_for(worker: &Worker, beats: &watch::Receiver<HeartbeatStatus>) -> Duration {
    beats.borrow().failing_since.map_or(Duration::ZERO, |since| worker.clock.now().since(since))
}

/// Starts the tagged instances of one cluster that have been stopped for a minute.
async fn start_stopped_nodes(
    worker: &Worker,
    slots: &WorkerSlots,
    beats: &watch::Receiver<HeartbeatStatus>,
    name: &ClusterName,
    cluster: &ClusterHandle,
    stopped: &mut StoppedInstances,
) -> Result<(), FleetError> {
    let requested_at = worker.clock.now();
    let clocks_at_request = ClockReading::of(&*worker.clock);
    let tagged = cluster.fleet.find(&Wanted::Tag { key: FENCE_TAG.into(), values: vec!["*".into()] }).await?;

    for instance in tagged.into_iter().filter(|instance| belongs_to_cluster(instance, name, cluster)) {
        let holds_lease = fence_value(&instance).update.is_some_and(|update| slots.contains(update));
        let failing_for = writes_fail_for(worker, beats);
        if !stopped.should_start(&instance, holds_lease, failing_for, requested_at, worker.clock.now()) {
            continue;
        }
        if is_finished_with(worker, &instance).await {
            tracing::warn!(cluster = %name, instance = %instance.id, "not starting a tagged node, because its update did not stop it");
            continue;
        }
        // After a clock jump, the machine may have been suspended since EC2 was queried, so the response may be stale.
        if clocks_at_request.has_jumped(&*worker.clock) {
            stopped.keep_due(&instance.id);
            break;
        }

        tracing::warn!(cluster = %name, instance = %instance.id, "starting a node that an update left stopped, because the event store is not accepting writes");
        let start = Call::StartInstance { instance: instance.id.clone() };
        let outcome = perform(&start, &*cluster.admin, &*cluster.fleet).await;
        tracing::warn!(instance = %instance.id, ?outcome, "the update continues when the event store is available");
    }
    Ok(())
}

/// Whether the tag's update is known to have finished with the instance.
async fn is_finished_with(worker: &Worker, instance: &Instance) -> bool {
    let Some(update) = fence_value(instance).update else { return false };
    let read = read_longest_copy(&*worker.log, &*worker.clock, update);
    let Ok(Some((history, _))) = tokio::time::timeout(READ_TIMEOUT, read).await else { return false };
    has_leftover_tag(instance, history.recorded())
}

fn fence_value(instance: &Instance) -> FenceValue<'_> {
    instance.fence().map(FenceValue::parse).unwrap_or_default()
}

/// Whether an instance belongs to the cluster, according to its fencing tag. Tags written by older versions name no
/// cluster. An instance with such a tag belongs to the cluster only if the configuration lists it.
fn belongs_to_cluster(instance: &Instance, name: &ClusterName, cluster: &ClusterHandle) -> bool {
    match fence_value(instance).cluster {
        Some(named) => named == name.as_str(),
        None => cluster.nodes.values().any(|node| node.instance == instance.id),
    }
}
