//! Two clusters with one name: they share an event store, or one is a restored copy of the other.

use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::codec::put_members;
use esdb_rollout_core::domain::ids::{Address, ClusterName, InstanceId, UpdateId};
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::event::{CancelRequested, Gate, UpdateRequested};
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{Expected, Fleet, FleetError, NewEvent, Wanted};
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::World;
use esdb_rollout_worker::{Stop, WorkerError};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::plan::failed;
use crate::store_restore::back_up;
use crate::upgrade::replay::Scripts;

const LIMIT: Duration = Duration::from_secs(3600);

fn addresses_in(network: &str) -> Vec<Address> {
    (1..=4).map(|n| Address::new(format!("{network}.{n}"), 2113)).collect()
}

/// Requests a resize as `start` does, after seeing these members.
async fn request_for(rig: &Rig, members: &[Address], mut data: Value) -> Rig {
    let next = Rig { update: UpdateId(Uuid::from_u128(rig.update.0.as_u128() + 1)), ..rig.share() };
    data["cluster"] = json!("prod");
    data["targetInstanceType"] = json!("m6i.2xlarge");
    let mut metadata = json!({});
    put_members(&mut metadata, members);

    let event = NewEvent { id: next.update.0, event_type: "UpdateRequested".into(), data, metadata };
    next.log.append(&next.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
    next
}

/// A cluster whose update waits for an approval after its first node, and has no worker.
async fn at_a_gate() -> Rig {
    let rig = Rig::new(quick_world(3));
    rig.append(UpdateRequested { gates: Some(vec![Gate::AfterFirst]), ..request("m6i.xlarge") }.into(), 1).await;
    let (worker, _stop) = rig.spawn(0);
    rig.until("ApprovalAwaited", 1).await;
    worker.abort();
    rig
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_is_rejected_if_it_shares_no_member_with_the_workers_cluster() {
    let rig = Rig::new(quick_world(3));
    let truth = rig.watch_truth();
    let (_worker, _stop) = rig.spawn(0);

    let foreign = request_for(&rig, &addresses_in("10.0.2"), json!({})).await;
    let stream = foreign.until_end(LIMIT).await.assert_verdict("rejected");
    let [reason] = stream.expect_rejected().reasons.as_slice() else { panic!("{stream}") };
    assert_eq!(reason.code, "clusterDiffers");
    assert!(reason.found.contains("10.0.2.1:2113") && reason.found.contains("10.0.1.1:2113"), "{reason:?}");

    let rollback = request_for(&foreign, &addresses_in("10.0.2"), json!({ "rollbackOf": rig.update })).await;
    assert_eq!(rollback.until_end(LIMIT).await.expect_rejected().reasons[0].code, "clusterDiffers");
    assert_eq!(truth.stops(), [0; 4]);

    // Since the request, every node but one has been replaced.
    let mut members = addresses_in("10.0.2");
    members[3] = Address::new("10.0.1.4", 2113);
    request_for(&rollback, &members, json!({})).await.until_end(LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_for_another_cluster_supersedes_nothing() {
    let rig = at_a_gate().await;
    let (_worker, _stop) = rig.spawn(1);

    let foreign = request_for(&rig, &addresses_in("10.0.2"), json!({ "supersedes": rig.update })).await;
    assert_eq!(foreign.until_end(LIMIT).await.expect_rejected().reasons[0].code, "clusterDiffers");
    assert_eq!(rig.read().await.count("CancelRequested"), 0);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Search {
    Responds,
    Fails,
    Hangs,
}

/// An AWS account that has the instances of a copy and of its original.
struct Account {
    copy: Arc<dyn Fleet>,
    original: Arc<dyn Fleet>,
    search: Search,
}

impl FleetWrapper for Account {
    fn inner(&self) -> &dyn Fleet {
        &*self.copy
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        Ok([self.copy.describe(ids).await?, self.original.describe(ids).await?].concat())
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        match self.search {
            Search::Responds => self.copy.find(wanted).await,
            Search::Hangs => std::future::pending().await,
            Search::Fails => Err(failed("DescribeInstances", "UnauthorizedOperation")),
        }
    }
}

fn rename_instances(w: &mut World) {
    for n in 0..w.node_count() {
        let instance = Instance { id: InstanceId(format!("i-c0b1{n:013x}")), ..w.described(n) };
        w.follow_instance(n, &instance);
    }
}

/// Restores the original's backup on other instances.
async fn copy_of(original: &Rig, search: Search) -> Rig {
    let copy = Rig::new(WorldConfig { addresses: addresses_in("10.0.2"), ..quick_world(4) });
    copy.world.with(rename_instances);
    for stream in [original.update.stream(), ClusterName::from("prod").admission_stream()] {
        back_up(original, &copy, &stream, 1000).await;
    }

    let fleet = Arc::new(Account { copy: copy.fleet.clone(), original: original.fleet.clone(), search });
    Rig { update: original.update, fleet, ..copy }
}

fn set_instance_states(rig: &Rig, state: InstanceState) {
    rig.world.with(|w| (0..w.node_count()).for_each(|n| w.follow_instance(n, &Instance { state, ..w.described(n) })));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_worker_of_a_copy_takes_no_lease_unless_the_original_is_gone_or_it_cannot_tell() {
    let table = [
        (Search::Responds, InstanceState::Running, false),
        (Search::Responds, InstanceState::Pending, false),
        (Search::Responds, InstanceState::Stopping, false),
        (Search::Responds, InstanceState::Stopped, false),
        (Search::Responds, InstanceState::Terminated, true),
        (Search::Fails, InstanceState::Running, true),
        (Search::Hangs, InstanceState::Running, true),
    ];

    for (search, state, takes_over) in table {
        let original = at_a_gate().await;
        let copy = copy_of(&original, search).await;
        set_instance_states(&original, state);

        let (_worker, _stop) = copy.spawn(1);
        sleep(Duration::from_secs(if takes_over { 60 } else { 600 })).await;
        let stream = copy.read().await;
        assert_eq!(stream.count("WorkerAssigned") > 1, takes_over, "{search:?}, {state}: {stream}");
        original.world.stop();
        copy.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancel_ends_the_update_in_a_copy_once_the_stopped_original_is_terminated() {
    let original = at_a_gate().await;
    let copy = copy_of(&original, Search::Responds).await;
    set_instance_states(&original, InstanceState::Stopped);
    copy.append(CancelRequested::default().into(), 2).await;

    let (_worker, _stop) = copy.spawn(1);
    sleep(Duration::from_secs(120)).await;
    assert_eq!(copy.read().await.count("WorkerAssigned"), 1);

    set_instance_states(&original, InstanceState::Terminated);
    copy.until_end(Duration::from_secs(120)).await.assert_verdict("cancelled");
}

/// The cluster may need one of the stopped instances for its quorum. Its event store is a separate one.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_takes_over_if_only_a_replacement_responds_and_the_planned_instances_are_stopped() {
    let store = at_a_gate().await;
    let cluster = Rig::new(quick_world(3));
    set_instance_states(&cluster, InstanceState::Stopped);
    cluster.world.with(|w| w.replace_instance(0));

    let rig = Rig { log: store.log.clone(), update: store.update, ..cluster };
    let (_worker, _stop) = rig.spawn(1);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(rig.read().await.count("WorkerAssigned"), 2);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_worker_of_apply_ends_in_a_copy_and_says_to_rename_the_cluster() {
    let copy = copy_of(&at_a_gate().await, Search::Responds).await;
    let (_stop, stopped) = watch::channel(Stop::No);
    let worker = copy.worker(1).run_update(Scripts::new(&copy, false), "prod".into(), copy.update, stopped);

    let ended = timeout(Duration::from_secs(120), worker).await.expect("the worker ends");
    let Err(WorkerError::OtherCluster(message)) = ended else { panic!("{ended:?}") };
    assert!(message.contains("rename the cluster prod"), "{message}");
}
