//! Two clusters with one name: they share an event store, or one is a restored copy of the other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::codec::put_members;
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::cluster::View;
use esdb_rollout_core::domain::ids::{Address, ClusterName, InstanceId, UpdateId};
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::event::{ApprovalGranted, CancelRequested, Gate, RollbackRequested, Spec, UpdateRequested};
use esdb_rollout_core::ports::wrapper::{AdminWrapper, FleetWrapper};
use esdb_rollout_core::ports::{ClusterAdmin, Expected, Fleet, FleetError, NewEvent, NodeError, Wanted};
use esdb_rollout_rig::{Rig, quick_world, request, with_group_access};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::World;
use esdb_rollout_views::status::Status;
use esdb_rollout_worker::{ClusterPoller, Stop, WorkerError};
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

/// How EC2 responds to the search for the instances of the worker's own cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Search {
    Responds,
    /// Later than a takeover waits.
    IsSlow,
    FindsNothing,
    Fails,
    Hangs,
}

/// An AWS account and a network that have both the worker's own cluster and the original.
struct Surroundings {
    own: Rig,
    original: Rig,
    search: Mutex<Search>,
}

impl Surroundings {
    /// A worker of `own` finds the original's update, and can change the original.
    fn of(own: Rig, original: &Rig, search: Search) -> (Rig, Arc<Self>) {
        let both = Arc::new(Self { own: own.share(), original: original.share(), search: Mutex::new(search) });
        (Rig { update: original.update, fleet: both.clone(), admin: both.clone(), ..own }, both)
    }
}

impl FleetWrapper for Surroundings {
    fn inner(&self) -> &dyn Fleet {
        &*self.original.fleet
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        let search = *self.search.lock().unwrap();
        match search {
            Search::Responds => {}
            Search::IsSlow => sleep(Duration::from_secs(8)).await,
            Search::FindsNothing => return Ok(Vec::new()),
            Search::Hangs => std::future::pending().await,
            Search::Fails => return Err(failed("DescribeInstances", "UnauthorizedOperation")),
        }
        self.own.fleet.find(wanted).await
    }
}

impl AdminWrapper for Surroundings {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.original.admin
    }

    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        Ok(AdminWrapper::gossip_with_placeholders(self, node).await?.view)
    }

    async fn gossip_with_placeholders(&self, node: &Address) -> Result<Gossip, NodeError> {
        let cluster = if addresses_in("10.0.2").contains(node) { &self.own } else { &self.original };
        cluster.admin.gossip_with_placeholders(node).await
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
    Surroundings::of(copy, original, search).0
}

fn set_instance_states(rig: &Rig, state: InstanceState) {
    rig.world.with(|w| (0..w.node_count()).for_each(|n| w.follow_instance(n, &Instance { state, ..w.described(n) })));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_worker_of_a_copy_takes_no_lease_unless_the_original_is_off_or_it_cannot_tell() {
    let table = [
        (Search::Responds, InstanceState::Running, false),
        (Search::Responds, InstanceState::Pending, false),
        (Search::Responds, InstanceState::Stopping, false),
        (Search::Responds, InstanceState::Stopped, true),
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

/// Waits for a park, and asserts that the status shows its cause and the way out.
async fn expect_park(rig: &Rig, code: &str, cause: &str) {
    let parked = timeout(Duration::from_secs(300), rig.read_after("UpdateParked")).await;
    let Ok(stream) = parked else { panic!("no park in {}", rig.read().await) };
    let status = stream.status();
    assert_eq!(status["notices"][0]["code"], code, "{stream}");
    assert!(status["notices"][0]["message"].to_string().contains(cause), "{status}");
    assert!(status["steps"].to_string().contains(&format!("esdb-rollout cancel {}", rig.update)), "{status}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_copy_that_cannot_tell_disrupts_no_node_of_the_original_and_a_cancel_ends_its_update() {
    let table = [
        ("NodeUpdated", Search::FindsNothing, false, "EC2 has none"),
        ("NodeUpdated", Search::Fails, true, "UnauthorizedOperation"),
        ("InstanceStopRequested", Search::Hangs, false, "respond"),
        ("PriorityLoweringRequested", Search::FindsNothing, false, "EC2 has none"),
    ];

    for (backed_up_at, search, rolls_back, cause) in table {
        let original = Rig::new(quick_world(3));
        let truth = original.watch_truth();
        original.append(request("m6i.xlarge").into(), 1).await;
        let (_worker, _stop) = original.spawn(0);
        original.until(backed_up_at, 1).await;
        let copy = copy_of(&original, search).await;
        original.append(CancelRequested::default().into(), 2).await;
        original.until_end(LIMIT).await;
        let untouched = || (truth.stops(), original.world.with(|w| w.leader()));
        let before = untouched();

        if rolls_back {
            copy.append(RollbackRequested::default().into(), 3).await;
        }
        let (_worker, _stop) = copy.spawn(1);
        expect_park(&copy, "clusterUnconfirmed", cause).await;
        copy.append(CancelRequested::default().into(), 4).await;
        let stream = copy.until_end(Duration::from_secs(120)).await;
        assert_eq!(untouched(), before, "{backed_up_at}, {search:?}: {stream}");
        original.world.stop();
        copy.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_cannot_tell_starts_its_stopped_node_and_continues_once_it_can() {
    for search in [Search::Fails, Search::IsSlow] {
        let cluster = Rig::new(quick_world(3));
        let truth = cluster.watch_truth();
        cluster.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = cluster.spawn(0);
        cluster.until("InstanceStopped", 1).await;
        worker.abort();

        let (rig, surroundings) = Surroundings::of(cluster.share(), &cluster, search);
        let (_worker, _stop) = rig.spawn(1);
        if search == Search::Fails {
            expect_park(&rig, "clusterUnconfirmed", "UnauthorizedOperation").await;
            assert_eq!(rig.read().await.count("CaughtUp"), 1);
            assert_eq!(truth.stops(), [0, 0, 0, 1]);
            *surroundings.search.lock().unwrap() = Search::Responds;
        }
        rig.until_end(LIMIT).await.assert_completed();
        cluster.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_copy_that_cannot_tell_hands_a_shared_update_to_the_worker_of_the_original() {
    let original = at_a_gate().await;
    let copy = Rig { log: original.log.clone(), ..copy_of(&original, Search::FindsNothing).await };
    let spawn = |rig: &Rig, number| {
        let mut worker = rig.worker(number);
        worker.writer.worker = format!("worker-{number}").as_str().into();
        rig.spawn_worker(worker)
    };
    let _workers = [1, 2].map(|number| spawn(&copy, number));
    let answers = original.read().await.state().awaited.as_ref().map(|awaited| awaited.revision);
    let approval: ApprovalGranted = serde_json::from_value(json!({ "answers": answers })).unwrap();
    original.append(approval.into(), 2).await;

    expect_park(&copy, "clusterUnconfirmed", "EC2 has none").await;
    sleep(Duration::from_secs(60)).await;
    assert!(copy.read().await.count("WorkerAssigned") <= 3, "{}", copy.read().await);

    let (_worker, _stop) = spawn(&original, 3);
    original.until_end(Duration::from_secs(300)).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancel_ends_the_update_of_stopped_instances_without_calls_and_names_what_it_leaves() {
    for (backed_up_at, verdict) in [("CapacityReleased", "cancelled"), ("InstanceStopRequested", "failed")] {
        let original = Rig::new(quick_world(3));
        original.accept_downtime();
        original.world.with(|w| {
            w.add_to_group("esdb", 0..4);
        });
        let spec = Spec { hold_capacity: true, ..Spec::default() };
        let gates = Some(vec![Gate::AfterFirst]);
        original.append(UpdateRequested { gates, spec, ..request("m6i.xlarge") }.into(), 1).await;
        let (worker, _stop) = original.spawn_worker(with_group_access(original.worker(0), GroupAccess::Suspend));
        original.until(backed_up_at, 1).await;
        worker.abort();

        let copy = copy_of(&original, Search::Responds).await;
        sleep(Duration::from_secs(30)).await;
        set_instance_states(&original, InstanceState::Stopped);
        original.world.with(|w| (0..4).for_each(|n| w.shutdown(n)));
        let instances = || original.world.with(|w| Vec::from_iter((0..4).map(|n| w.described(n))));
        let before = instances();
        let (_worker, _stop) = copy.spawn_worker(with_group_access(copy.worker(1), GroupAccess::Suspend));
        expect_park(&copy, "clusterDiffers", "belongs to another cluster").await;
        let handle = copy.worker(1).clusters[&ClusterName::from("prod")].clone();
        let parked = copy.read().await;
        let mut poller = ClusterPoller::of_handle(&handle);
        let poll = poller.poll(&parked.state().plan.as_ref().unwrap().members, &*copy.clock).await;
        let status = Status::of(&"prod".into(), Some(poll), &parked, copy.clock.wall());
        assert_eq!((status.members.len(), status.alerts().count()), (4, 0), "{status:?}");

        copy.append(CancelRequested::default().into(), 2).await;
        let stream = copy.until_end(Duration::from_secs(60)).await.assert_verdict(verdict);
        let status = stream.status();
        assert_eq!(status["notRunning"], json!(["esdb-1", "esdb-2", "esdb-3", "esdb-4"]), "{status}");
        let warnings = status["warnings"].to_string();
        assert!(warnings.contains("resume-processes") && warnings.contains("group-name esdb"), "{status}");
        let reservations = original.world.with(|w| w.reservations().len());
        assert_eq!(warnings.matches("cancel-capacity-reservation").count(), reservations, "{status}");
        assert_eq!(reservations > 0, backed_up_at == "InstanceStopRequested");

        assert_eq!(instances(), before);
        assert!(original.world.with(|w| w.groups()["esdb"].suspended.contains("Terminate")));
        original.world.stop();
        copy.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn apply_ends_a_cancelled_update_of_another_cluster_once_that_is_stopped() {
    let original = at_a_gate().await;
    let copy = copy_of(&original, Search::Responds).await;
    copy.append(CancelRequested::default().into(), 2).await;
    let apply = async |number| {
        let (_stop, stopped) = watch::channel(Stop::No);
        let worker =
            copy.worker(number).run_update(Scripts::new(&copy, false, false), "prod".into(), copy.update, stopped);
        timeout(Duration::from_secs(180), worker).await
    };

    let ended = apply(1).await;
    let Ok(Err(WorkerError::OtherCluster(message))) = ended else { panic!("{ended:?}") };
    assert!(message.contains("rename the cluster prod") && message.contains("stop them"), "{message}");

    set_instance_states(&original, InstanceState::Stopped);
    original.world.with(|w| (0..4).for_each(|n| w.shutdown(n)));
    let ended = apply(2).await;
    assert_eq!(copy.read().await.verdict(), "cancelled", "{ended:?}");
    let status = copy.read().await.status();
    assert!(status["notices"][0]["remedy"].to_string().contains("leave it stopped"), "{status}");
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
