//! Several workers and clusters on one event store: concurrency limits and admission.

mod bookings;
mod heartbeats;
mod leases;
mod limits;
mod members;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::{ClusterName, InstanceId, Revision, UpdateId, WorkerName};
use esdb_rollout_core::event::{AssignedBecause, CancelRequested, Event, WorkerAssigned};
use esdb_rollout_core::lifecycle::state::{End, State};
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_sim::model::{Fault, Write};
use esdb_rollout_store::streams::REVIEW_STREAM;
use esdb_rollout_worker::{Limits, REVIEWED, Stop, Worker, WorkerError};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, quick_world_in, request};

const LIMIT: Duration = Duration::from_secs(3600);

/// Clusters `c0`, `c1`, …, each with its own update. The first cluster hosts the event store.
struct Fleet {
    rigs: Vec<Rig>,
}

struct RunningWorker {
    task: JoinHandle<Result<(), WorkerError>>,
    stop: watch::Sender<Stop>,
}

impl RunningWorker {
    async fn shut_down(self) {
        self.stop.send_replace(Stop::AtSafePoint);
        self.task.await.unwrap().unwrap();
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.rigs.clear();
    }
}

impl Fleet {
    /// `faults` affect only the first cluster.
    fn new(seed: u64, clusters: u64, faults: Vec<Fault>) -> Fleet {
        let mut rigs: Vec<Rig> = Vec::new();
        for n in 0..clusters {
            let mut config = quick_world_in(n + 1, seed * 100 + n);
            if n == 0 {
                config.faults.clone_from(&faults);
            }
            let rig = Rig::new(config);
            let log = rigs.first().map_or(rig.log.clone(), |first| first.log.clone());
            let clock = rigs.first().map_or(rig.clock.clone(), |first| first.clock.clone());
            rigs.push(Rig { log, clock, ..rig });
        }
        Fleet { rigs }
    }

    fn worker(&self, name: &str, incarnation: u128, limits: Limits) -> Worker {
        let mut worker = self.rigs[0].worker(incarnation);
        let handle = |rig: &Rig| rig.worker(0).clusters.values().next().unwrap().clone();
        worker.clusters = Arc::new(
            self.rigs.iter().enumerate().map(|(n, rig)| (ClusterName(format!("c{n}")), handle(rig))).collect(),
        );
        worker.writer.worker = WorkerName::from(name);
        worker.limits = limits;
        worker
    }

    fn spawn(&self, name: &str, incarnation: u128, limits: Limits) -> RunningWorker {
        let (task, stop) = self.rigs[0].spawn_worker(self.worker(name, incarnation, limits));
        RunningWorker { task, stop }
    }

    /// Requests a resize of cluster `n`.
    async fn request(&self, n: usize) {
        let request = json!({ "cluster": format!("c{n}"), "targetInstanceType": "m6i.xlarge" });
        self.rigs[n].append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 1 + n as u128).await;
    }

    /// Submits a request with these fields for cluster `n`.
    async fn submit(&self, n: usize, number: u128, mut data: serde_json::Value) -> Rig {
        let rig = Rig { update: UpdateId(Uuid::from_u128(number)), ..self.rigs[n].share() };
        data["cluster"] = format!("c{n}").into();
        let event = NewEvent { id: rig.update.0, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
        rig
    }

    async fn completed(&self, n: usize) -> Snapshot {
        self.rigs[n].until_end(LIMIT).await.assert_completed()
    }

    async fn until_end(&self, n: usize) -> Snapshot {
        self.rigs[n].until_end(LIMIT).await
    }
}

fn assigned(stream: &Snapshot) -> Vec<WorkerAssigned> {
    let assignments = stream.events().filter_map(|event| match event {
        Event::WorkerAssigned(assigned) => Some(assigned.clone()),
        _ => None,
    });
    assignments.collect()
}

/// Returns the times at which an update was assigned and at which it ended.
fn span(stream: &Snapshot) -> (jiff::Timestamp, jiff::Timestamp) {
    (stream.times_of("WorkerAssigned")[0], stream.recorded().last().unwrap().at)
}

/// Limits that no test reaches.
const MANY: Limits = Limits { own: 10, fleet: 10, failures: None };

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn updates_run_one_at_a_time_across_clusters_and_workers_oldest_first() {
    for seed in 1..=6 {
        let fleet = Fleet::new(seed, 4, vec![]);
        // Submit the requests in this order before any worker starts, so that the workers find them all at once.
        for n in [2, 0, 3, 1] {
            fleet.request(n).await;
        }

        let _workers = [0, 1, 2].map(|w| fleet.spawn(&format!("w{w}"), w, Limits::default()));
        let mut spans = BTreeMap::new();
        for n in 0..4 {
            let stream = fleet.until_end(n).await;
            assert_eq!(stream.verdict(), "completed", "seed {seed}: {stream}");
            assert_eq!(stream.count("WorkerAssigned"), 1, "seed {seed}: {stream}");
            spans.insert(span(&stream), n);
        }

        let order: Vec<usize> = spans.values().copied().collect();
        assert_eq!(order, [2, 0, 3, 1], "seed {seed}: the oldest first");

        let times: Vec<(jiff::Timestamp, jiff::Timestamp)> = spans.keys().copied().collect();
        for ((_, ended), (next_assigned, _)) in times.iter().zip(&times[1..]) {
            assert!(ended <= next_assigned, "seed {seed}: two ran at a time: {times:?}");
        }
    }
}

impl Fleet {
    /// Submits another request for cluster `n`.
    async fn request_again(&self, n: usize, number: u128) -> Rig {
        let again = Rig { update: UpdateId(Uuid::from_u128(number)), ..self.rigs[n].share() };
        let request = json!({ "cluster": format!("c{n}"), "targetInstanceType": "m6i.xlarge" });
        again.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), number).await;
        again
    }
}

fn rejection_code(state: &State) -> &str {
    match &state.end {
        Some(End::Rejected(end)) => &end.reasons[0].code,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unwritable_admission_stream_blocks_only_its_own_cluster() {
    let fleet = Fleet::new(10, 3, vec![]);
    // The streams of all clusters are stored in the first cluster.
    let store = &fleet.rigs[0];
    store.tombstone("updatedCluster-c0").await;
    fleet.request(0).await;
    fleet.request(1).await;
    let _worker = fleet.spawn("w0", 0, Limits::default());

    let stream = fleet.rigs[0].until_end(LIMIT).await;
    assert_eq!(rejection_code(stream.state()), "admissionRefused");

    // An update that ends but cannot be released does not block other clusters either.
    fleet.rigs[1].until("NodeUpdated", 1).await;
    store.tombstone("updatedCluster-c1").await;
    fleet.request(2).await;
    for n in [1, 2] {
        fleet.completed(n).await;
    }
}

/// The cluster stays blocked because the update may have left a node out of service, and no history says which.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_whose_stream_was_deleted_blocks_only_its_own_cluster() {
    let fleet = Fleet::new(11, 2, vec![]);
    let deleted = &fleet.rigs[0];
    let _workers = [0, 1].map(|w| fleet.spawn(&format!("w{w}"), w, Limits::default()));

    fleet.request(0).await;
    deleted.until("InstanceStopped", 1).await;
    deleted.tombstone(deleted.update.stream().as_str()).await;
    fleet.request(1).await;

    fleet.completed(1).await;

    // A new worker, which never saw the update, does not release the cluster either.
    let _next = fleet.spawn("w2", 2, Limits::default());
    tokio::time::sleep(Duration::from_secs(300)).await;
    let stream = fleet.request_again(0, 0x70).await.until_end(LIMIT).await;
    assert_eq!(rejection_code(stream.state()), "clusterBusy");
}

/// An operator unlocks a cluster by deleting its admission stream.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_deleted_admission_stream_is_read_again() {
    let fleet = Fleet::new(12, 2, vec![]);
    let _workers = [0, 1].map(|w| fleet.spawn(&format!("w{w}"), w, Limits::default()));
    fleet.request(0).await;

    fleet.rigs[0].until("InstanceStopped", 2).await;
    fleet.rigs[0].delete("updatedCluster-c0", Write::Delete).await;
    fleet.request(1).await;
    for n in [0, 1] {
        fleet.completed(n).await;
    }

    // The cluster admits its next update.
    fleet.request_again(0, 0x73).await.until_end(LIMIT).await.assert_completed();
}

/// Stream prefixes that are temporarily hidden from one worker, unavailable to it, or denied to it.
#[derive(Default)]
struct StoreFaults {
    hidden: Mutex<Option<&'static str>>,
    unavailable: Mutex<Option<&'static str>>,
    denied: Mutex<Option<&'static str>>,
    /// The number of appends that the worker has tried.
    appends: AtomicUsize,
}

fn has_prefix(prefix: &Mutex<Option<&'static str>>, stream: &str) -> bool {
    prefix.lock().unwrap().is_some_and(|prefix| stream.starts_with(prefix))
}

#[async_trait]
impl Tap for StoreFaults {
    async fn before(&self, kind: Kind, _: &str) -> usize {
        self.appends.fetch_add(usize::from(kind == Kind::Append), Ordering::Relaxed)
    }
    fn hides(&self, stream: &str) -> bool {
        has_prefix(&self.hidden, stream)
    }
    fn is_away(&self, stream: &str) -> bool {
        has_prefix(&self.unavailable, stream)
    }
    fn denies(&self, kind: Kind, stream: &str) -> bool {
        kind == Kind::Append && has_prefix(&self.denied, stream)
    }
}

impl Fleet {
    fn spawn_with_faults(&self, name: &str, incarnation: u128) -> (Arc<StoreFaults>, RunningWorker) {
        let store_faults = Arc::new(StoreFaults::default());
        let rigs = self.rigs.iter().map(|rig| tapped(rig, store_faults.clone())).collect();
        (store_faults, Fleet { rigs }.spawn(name, incarnation, MANY))
    }
}

/// Another worker's event is not committed yet: reads do not return it, but appends conflict with it.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn conflicts_with_an_uncommitted_event_do_not_cause_a_busy_loop() {
    let fleet = Fleet::new(14, 1, vec![]);
    let first = fleet.spawn("w0", 0, MANY);
    fleet.request(0).await;

    fleet.completed(0).await;
    first.shut_down().await;

    // The next worker cannot see the first update's admission.
    let (store_faults, _other) = fleet.spawn_with_faults("w1", 1);
    *store_faults.hidden.lock().unwrap() = Some("updatedCluster-");
    tokio::time::sleep(Duration::from_secs(10)).await;

    // It keeps trying to admit a new request, but only a few times a second at most.
    let before = store_faults.appends.load(Ordering::Relaxed);
    let again = fleet.request_again(0, 0x74).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    let appends = store_faults.appends.load(Ordering::Relaxed) - before;
    assert!((10..100).contains(&appends), "{appends} in half a minute");

    *store_faults.hidden.lock().unwrap() = None;
    again.until_end(LIMIT).await.assert_completed();
}

/// A client requests the next update as soon as it sees the previous one end.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_waits_for_the_release_of_an_update_that_has_ended() {
    let fleet = Fleet::new(15, 1, vec![]);
    let (store_faults, _worker) = fleet.spawn_with_faults("w0", 0);
    fleet.request(0).await;

    fleet.rigs[0].until("NodeUpdated", 3).await;
    *store_faults.denied.lock().unwrap() = Some("updatedCluster-");
    fleet.completed(0).await;

    // The release is denied, so the next request is neither admitted nor rejected.
    let again = fleet.request_again(0, 0x75).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(again.read().await.recorded().len(), 1, "{}", again.read().await);

    *store_faults.denied.lock().unwrap() = None;
    again.until_end(LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_at_its_limit_starts_no_update_but_still_takes_one_over() {
    let fleet = Fleet::new(7, 2, vec![]);
    let one_slot = Limits { own: 1, ..MANY };
    let first_worker = fleet.spawn("w0", 0, one_slot);
    fleet.request(0).await;
    fleet.rigs[0].until("WorkerAssigned", 1).await;

    let other = fleet.spawn("w1", 1, one_slot);
    fleet.request(1).await;
    fleet.rigs[1].until("InstanceStopRequested", 1).await;
    assert_eq!(assigned(&fleet.rigs[1].read().await)[0].worker, "w1".into(), "w0 has no free slot");

    // The first worker crashes. The other has no free slot either, but takes over because a node may be down.
    first_worker.task.abort();
    fleet.rigs[0].until("WorkerAssigned", 2).await;

    let stream = fleet.completed(0).await;
    assert_eq!(assigned(&stream)[1].reason, AssignedBecause::Silent);
    drop(other);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_consecutive_failures_no_update_starts_until_an_operator_reviews_them() {
    let fails = Fault::StartFails { instance_type: "m6i.xlarge".into(), code: "Unsupported".into(), times: u32::MAX };
    let fleet = Fleet::new(8, 3, vec![fails]);
    let limits = Limits { failures: Some(1), ..MANY };
    let _worker = fleet.spawn("w0", 0, limits);
    fleet.request(0).await;
    fleet.until_end(0).await.assert_verdict("failed");

    tokio::time::sleep(Duration::from_secs(5)).await;
    fleet.request(1).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(fleet.rigs[1].read().await.recorded().len(), 1, "the request is queued");

    // A later request can still be cancelled in the meantime.
    fleet.request(2).await;
    fleet.rigs[2].append(CancelRequested::default().into(), 77).await;
    fleet.until_end(2).await.expect_cancelled();

    // The review releases the queued request.
    let reviewed = NewEvent {
        id: Uuid::from_u128(0xfa11),
        event_type: REVIEWED.into(),
        data: json!({ "by": "ada" }),
        metadata: json!({}),
    };
    fleet.rigs[0].log.append(&REVIEW_STREAM.into(), Expected::NoStream, vec![reviewed]).await.unwrap();
    fleet.completed(1).await;

    // A completed update resets the failure count, and the cluster of the cancelled request is free.
    let again = Rig { update: UpdateId(Uuid::from_u128(78)), ..fleet.rigs[2].share() };
    let request = json!({ "cluster": "c2", "targetInstanceType": "m6i.xlarge" });
    again.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 79).await;
    again.until_end(LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_is_rejected_while_metadata_hides_the_admission_of_the_active_update() {
    for (key, value) in [("$maxAge", 5), ("$tb", 1)] {
        let rig = Rig::new(esdb_rollout_rig::world(3));
        let set_metadata = async |data, last: Option<Revision>| {
            let id = Uuid::from_u128(8 + u128::from(last.is_some()));
            let event = NewEvent { id, event_type: "$metadata".into(), data, metadata: json!({}) };
            rig.log.append(&"$$updatedCluster-prod".into(), Expected::after(last), vec![event]).await.unwrap();
        };

        let rejection_of = async |number| {
            let next = Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };
            next.append(request("m6i.2xlarge").into(), number).await;
            let stream = next.until_end(Duration::from_secs(30)).await;
            stream.expect_rejected().reasons[0].clone()
        };

        // The metadata hides the admission once the update is running.
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = rig.spawn(0);
        rig.until("UpdatePlanned", 1).await;
        set_metadata(json!({ key: value }), None).await;
        tokio::time::sleep(Duration::from_secs(10)).await;

        let reason = rejection_of(2).await;
        assert_eq!(reason.code, "admissionRefused", "{reason}");
        assert!(reason.found.contains(key), "{reason}");
        assert!(reason.remedy.contains(key), "{reason}");

        // Without the metadata, the admission is visible again.
        set_metadata(json!({}), Some(Revision(0))).await;
        assert_eq!(rejection_of(3).await.code, "clusterBusy");

        worker.abort();
        rig.world.stop();
    }
}
