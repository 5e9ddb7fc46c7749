//! The load that a worker causes while it is idle, and while a thousand updates wait. Every call is counted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::{CHECKPOINT, CheckpointMoved, Writer, encode_facts};
use esdb_rollout_core::domain::ids::{
    ADMISSION_PREFIX, ClusterName, Incarnation, UPDATE_PREFIX, UpdateId, WORKER_PREFIX, WorkerName,
};
use esdb_rollout_core::event::Event;
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_worker::{Limits, StartPoint, Stop};
use serde_json::json;
use tokio::sync::watch;
use uuid::Uuid;

use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, quick_world};

/// The number of clusters in a large fleet, each with a waiting update.
const MANY: u128 = 1000;

/// Counts calls by kind and by stream prefix.
#[derive(Default)]
struct Counted(Mutex<BTreeMap<(Kind, &'static str), u64>>);

#[async_trait]
impl Tap for Counted {
    async fn before(&self, kind: Kind, to: &str) -> usize {
        let prefixes = [UPDATE_PREFIX, ADMISSION_PREFIX, WORKER_PREFIX];
        let stream_prefix = prefixes.into_iter().find(|prefix| to.starts_with(prefix)).unwrap_or("other");
        *self.0.lock().unwrap().entry((kind, stream_prefix)).or_default() += 1;
        0
    }
}

/// Calls per minute.
#[derive(Debug)]
struct PerMinute(BTreeMap<(Kind, &'static str), f64>);

impl PerMinute {
    /// The calls of this kind to streams with this prefix.
    fn of(&self, kind: Kind, stream_prefix: &str) -> f64 {
        self.0.iter().filter(|((k, prefix), _)| *k == kind && *prefix == stream_prefix).map(|(_, n)| n).sum()
    }

    /// The calls of this kind, whatever their target.
    fn all(&self, kind: Kind) -> f64 {
        self.0.iter().filter(|((k, _), _)| *k == kind).map(|(_, n)| n).sum()
    }
}

impl Counted {
    /// Counts the calls of the next `minutes` minutes.
    async fn over(&self, minutes: u64) -> PerMinute {
        self.0.lock().unwrap().clear();
        tokio::time::sleep(Duration::from_secs(60 * minutes)).await;
        let counted = self.0.lock().unwrap().clone();
        let rates = PerMinute(counted.into_iter().map(|(what, n)| (what, n as f64 / minutes as f64)).collect());
        println!("{rates:?}");
        rates
    }
}

/// Starts a worker whose calls are counted. It has `clusters` clusters, which all use the nodes of one world.
fn spawn_counted(rig: &Rig, clusters: u128, limits: Limits) -> (Arc<Counted>, watch::Sender<Stop>) {
    let counted = Arc::new(Counted::default());
    let mut worker = tapped(rig, counted.clone()).worker(0);
    let handle = worker.clusters.values().next().unwrap().clone();
    worker.clusters = Arc::new((0..clusters).map(|n| (ClusterName(format!("c{n}")), handle.clone())).collect());
    worker.limits = limits;

    let (stop, stopped) = watch::channel(Stop::No);
    tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));
    (counted, stop)
}

/// Requests an update of each cluster.
async fn submit(rig: &Rig, clusters: u128, start: Option<&str>) {
    for n in 0..clusters {
        let update = UpdateId(Uuid::from_u128(0xa00_0000 + n));
        let data = json!({
            "cluster": format!("c{n}"),
            "targetInstanceType": "m6i.xlarge",
            "notBefore": start,
        });
        let id = Uuid::from_u128(0xb00_0000 + n);
        let request = NewEvent { id, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        while rig.log.append(&update.stream(), Expected::NoStream, vec![request.clone()]).await.is_err() {}
    }
}

/// Counts the update streams that have exactly `events` events.
fn streams_with_length(rig: &Rig, events: usize) -> usize {
    let mut lengths: BTreeMap<String, usize> = BTreeMap::new();
    for record in rig.world.with(|w| w.committed()).into_iter().filter(|r| r.stream.starts_with(UPDATE_PREFIX)) {
        *lengths.entry(record.stream).or_default() += 1;
    }
    lengths.values().filter(|length| **length == events).count()
}

fn admissions(rig: &Rig) -> usize {
    rig.world.with(|w| w.committed()).iter().filter(|record| record.stream.starts_with(ADMISSION_PREFIX)).count()
}

/// Waits up to an hour for a condition.
async fn until(condition: impl Fn() -> bool) {
    for _ in 0..3600 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("timed out waiting for the condition");
}

/// Asserts that the worker causes only its baseline load. Every 5 s it sends a heartbeat (a read and an append), checks
/// that the event store has a leader (a read), and polls the admissions (a read per cluster up to 100 clusters; at most
/// 20 reads per second beyond that).
fn assert_baseline_load(rates: &PerMinute, clusters: f64) {
    // Twelve calls per minute, with a margin.
    const EVERY_FIVE_SECONDS: f64 = 12.5;

    assert!(rates.of(Kind::Append, WORKER_PREFIX) <= EVERY_FIVE_SECONDS, "{rates:?}");
    assert!(rates.all(Kind::Append) <= EVERY_FIVE_SECONDS, "{rates:?}");
    assert!(rates.of(Kind::Read, WORKER_PREFIX) <= EVERY_FIVE_SECONDS, "{rates:?}");

    // Twenty reads per second, spread over a thousand clusters, are 1.2 per minute for each.
    let polls_per_cluster = if clusters > 100.0 { 1.2 } else { EVERY_FIVE_SECONDS };
    assert!(rates.of(Kind::Read, ADMISSION_PREFIX) <= clusters * polls_per_cluster + EVERY_FIVE_SECONDS, "{rates:?}");

    for kind in [Kind::Subscribe, Kind::Node, Kind::NodeChange, Kind::Ec2, Kind::Ec2Change] {
        assert!(rates.all(kind) == 0.0, "{rates:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_idle_worker_only_sends_heartbeats_and_polls_every_five_seconds() {
    let rig = Rig::new(quick_world(51));
    let (counted, _stop) = spawn_counted(&rig, 1, Limits::default());
    tokio::time::sleep(Duration::from_secs(60)).await;

    let rates = counted.over(10).await;
    assert_baseline_load(&rates, 1.0);
    assert_eq!(rates.of(Kind::Read, UPDATE_PREFIX), 0.0, "{rates:?}");

    // The worker is still sending heartbeats.
    assert!(rates.of(Kind::Append, WORKER_PREFIX) >= 11.0, "{rates:?}");
}

/// Returns the recorded checkpoint positions, in order.
fn checkpoints(rig: &Rig) -> Vec<u64> {
    let records = rig.world.with(|w| w.committed()).into_iter().filter(|r| r.event_type == CHECKPOINT);
    records.map(|r| serde_json::from_slice::<CheckpointMoved>(&r.data).unwrap().commit).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_checkpoint_advances_rarely_for_unrelated_events_and_never_for_heartbeats() {
    let mut config = quick_world(54);
    config.load_bytes_per_second = 4_000_000;
    let rig = Rig::new(config);
    let (counted, _stop) = spawn_counted(&rig, 1, Limits::default());
    tokio::time::sleep(Duration::from_secs(60)).await;

    // The checkpoint is the only other stream to which an idle worker appends.
    let rates = counted.over(30).await;
    assert!(rates.of(Kind::Append, "other") <= 1.0, "{rates:?}");

    // It lags by less than four minutes of load.
    let end = rig.log.end_of_log().await.unwrap().unwrap().commit;
    let checkpoint = *checkpoints(&rig).last().expect("the checkpoint advances");
    assert!(end - checkpoint < 2 * 4_000_000 * 120, "{checkpoint} of {end}");
    assert!(checkpoints(&rig).is_sorted());

    // Without load, only heartbeats are written.
    let rig = Rig::new(WorldConfig { load_bytes_per_second: 0, ..quick_world(55) });
    let (_counted, _stop) = spawn_counted(&rig, 1, Limits::default());
    tokio::time::sleep(Duration::from_secs(3 * 3600)).await;
    assert_eq!(checkpoints(&rig), [0], "the only checkpoint adds the worker's name to the mark");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_queued_update_costs_one_read_per_minute() {
    let rig = Rig::new(quick_world(52));
    submit(&rig, MANY, None).await;
    let (counted, _stop) = spawn_counted(&rig, MANY, Limits { own: 0, ..Limits::default() });
    until(|| admissions(&rig) == MANY as usize).await;
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert_eq!(streams_with_length(&rig, 1), MANY as usize, "every update is queued");

    let rates = counted.over(2).await;
    assert_baseline_load(&rates, MANY as f64);
    assert!(rates.of(Kind::Read, UPDATE_PREFIX) <= MANY as f64 * 1.1, "{rates:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_booking_costs_one_read_per_minute_and_no_node_or_ec2_calls() {
    let rig = Rig::new(quick_world(53));
    submit(&rig, MANY, Some("2026-01-09T00:00:00Z")).await;
    // A new booking is compared with its cluster.
    tokio::time::sleep(Duration::from_mins(10)).await;
    let (counted, _stop) = spawn_counted(&rig, MANY, Limits::default());
    tokio::time::sleep(Duration::from_secs(180)).await;
    assert_eq!(admissions(&rig), 0);

    let rates = counted.over(2).await;
    assert_baseline_load(&rates, MANY as f64);
    assert!(rates.of(Kind::Read, UPDATE_PREFIX) <= MANY as f64 * 1.1, "{rates:?}");
}

/// Another worker takes the lease and never sends a heartbeat. Until the lease expires, only the holder polls the
/// cluster.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_leased_by_another_worker_is_polled_each_second_without_node_or_ec2_calls() {
    let rig = Rig::new(quick_world(54));
    rig.append(esdb_rollout_rig::request("m6i.xlarge").into(), 1).await;
    let counted = Arc::new(Counted::default());
    let (_worker, _stop) = tapped(&rig, counted.clone()).spawn(0);

    rig.until("InstanceStopRequested", 1).await;
    let other_writer = Writer { worker: WorkerName::from("ghost"), incarnation: Incarnation(Uuid::from_u128(0xbad)) };
    let assigned = json!({ "worker": "ghost", "incarnation": other_writer.incarnation, "reason": "silent" });
    let assigned: Event = serde_json::from_value(json!({ "type": "WorkerAssigned", "data": assigned })).unwrap();

    // The append races with the worker's own, so repeat it until it succeeds.
    loop {
        let last = rig.read().await.recorded().last().map(|r| (r.revision, r.id));
        let fact =
            encode_facts(rig.update, std::slice::from_ref(&assigned), last, &other_writer, rig.clock.wall()).unwrap();
        if rig.log.append(&rig.update.stream(), Expected::after(last.map(|(r, _)| r)), fact).await.is_ok() {
            break;
        }
    }

    // Let the worker notice that it has lost the lease, and then count its calls for ten seconds.
    tokio::time::sleep(Duration::from_secs(4)).await;
    counted.0.lock().unwrap().clear();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let counts = counted.0.lock().unwrap().clone();
    let calls_of_kind = |kind: Kind| counts.iter().filter(|((k, _), _)| *k == kind).map(|(_, n)| n).sum::<u64>();
    for kind in [Kind::Node, Kind::NodeChange, Kind::Ec2, Kind::Ec2Change] {
        assert_eq!(calls_of_kind(kind), 0, "{counts:?}");
    }

    // The worker reads the holder's heartbeat and the update stream once per second, plus its own heartbeat.
    assert!(counts[&(Kind::Read, WORKER_PREFIX)] <= 14, "{counts:?}");
    assert!(counts[&(Kind::Read, UPDATE_PREFIX)] <= 11, "{counts:?}");

    // The worker takes the update back, observes the cluster again, and continues.
    rig.until_end(Duration::from_secs(3600)).await.assert_completed();
}
