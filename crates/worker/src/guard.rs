//! Starts a node that an update stopped, where the store takes nothing any more: it may be the very cluster that is updated, and lack this node.
//!
//! The guard runs beside the loop in every worker, and reads no history. It has one rule. For a minute the store has taken nothing from this worker, and for
//! a minute EC2 has said that an instance of this worker's clusters is stopped and carries an update's tag: then the instance is started as it is.
//!
//! What this worker holds itself is left to its driver (`react/start.rs`), which knows more. Another that holds the update may start the node as well: the
//! second start changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::hands::Hands;
use super::perform::perform;
use super::{Acknowledged, ClusterHandle, Worker, WorkerError};
use crate::domain::ids::{ClusterName, InstanceId, UpdateId};
use crate::domain::instance::{FENCE_TAG, Instance, InstanceState};
use crate::domain::time::Moment;
use crate::ports::{FleetError, Wanted};
use crate::update::action::Call;
use crate::update::limits::{EC2_CALL_TIMEOUT, TICKET_AFTER, TICKET_AFTER_REPLACEMENT};

/// Rest between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Instances that an update left stopped, and since when EC2 has said so.
type Stopped = BTreeMap<InstanceId, Moment>;

/// Guards the nodes of all clusters. Never ends.
pub(super) async fn run(
    worker: Worker,
    hands: Arc<Hands>,
    beats: watch::Receiver<Acknowledged>,
) -> Result<(), WorkerError> {
    let mut stopped = Stopped::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        // Where no node of the store answers, this worker may be cut off from a store that is well.
        if !takes_nothing(&worker, &beats, TICKET_AFTER) || worker.log.probe().await.answered == 0 {
            stopped.clear();
            continue;
        }
        for (name, cluster) in worker.clusters.iter().filter(|(_, cluster)| cluster.policy.fence) {
            if let Err(error) = start_what_was_left(&worker, &hands, &beats, name, cluster, &mut stopped).await {
                tracing::warn!(cluster = %name, %error, "the store takes nothing, and EC2 does not say whether a node is down");
            }
        }
    }
}

/// Whether the store has taken no heartbeat in time for so long.
fn takes_nothing(worker: &Worker, beats: &watch::Receiver<Acknowledged>, lasting: Duration) -> bool {
    beats.borrow().failing_since.is_some_and(|since| worker.clock.now().since(since) >= lasting)
}

/// Looks at one cluster, and starts what has been stopped for a minute.
async fn start_what_was_left(
    worker: &Worker,
    hands: &Hands,
    beats: &watch::Receiver<Acknowledged>,
    name: &ClusterName,
    cluster: &ClusterHandle,
    stopped: &mut Stopped,
) -> Result<(), FleetError> {
    let asked = worker.clock.now();
    let tagged = cluster.fleet.find(&Wanted::Tag { key: FENCE_TAG.into(), values: vec!["*".into()] }).await?;
    for instance in tagged.into_iter().filter(|instance| is_of(instance, name, cluster)) {
        let is_ours = instance.fence().and_then(update_of).is_some_and(|update| hands.hold_it(update));
        // A person may keep it stopped for a while.
        if instance.state != InstanceState::Stopped || instance.is_held() || is_ours {
            stopped.remove(&instance.id);
            continue;
        }
        let now = worker.clock.now();
        let since = *stopped.entry(instance.id.clone()).or_insert(now);
        let lasts =
            now.since(since) >= TICKET_AFTER_REPLACEMENT && takes_nothing(worker, beats, TICKET_AFTER_REPLACEMENT);
        // What EC2 said longer ago may not be so any more.
        if lasts && now.since(asked) <= EC2_CALL_TIMEOUT {
            tracing::warn!(cluster = %name, instance = %instance.id, "the store takes nothing, and an update left this node stopped: it is started");
            let start = Call::StartInstance { instance: instance.id.clone() };
            let outcome = perform(&start, &*cluster.admin, &*cluster.fleet).await;
            tracing::warn!(instance = %instance.id, ?outcome, "the update goes on when the store is back");
            // The next start follows in a minute, if it is still stopped then.
            stopped.remove(&instance.id);
        }
    }
    Ok(())
}

/// The update whose tag that is.
fn update_of(tag: &str) -> Option<UpdateId> {
    uuid::Uuid::parse_str(tag.split('@').next()?).ok().map(UpdateId)
}

/// Whether an instance is the cluster's: its tag names the cluster. Tags of older versions name none; then the configuration has to know the instance.
fn is_of(instance: &Instance, name: &ClusterName, cluster: &ClusterHandle) -> bool {
    match instance.fence().and_then(|tag| tag.split_once(" of ")) {
        Some((_, named)) => named == name.as_str(),
        None => cluster.nodes.values().any(|node| node.instance == instance.id),
    }
}
