//! Leases: heartbeats, lease expiry, takeover and handover.

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use esdb_rollout_core::domain::ids::StreamName;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_rig::{Snapshot, request};
use esdb_rollout_sim::model::WorldConfig;

use super::*;
use crate::update::Denies;

/// The holder's heartbeats are hidden for longer than the lease lasts. Then reads fail, so it is unknown whether they
/// have resumed.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_takeover_relies_on_an_observation_from_before_a_failed_read() {
    let fleet = Fleet::new(13, 1, vec![]);
    let rig = &fleet.rigs[0];
    let _holder = fleet.spawn("w0", 0, MANY);
    let request = json!({ "cluster": "c0", "targetInstanceType": "m6i.xlarge", "dwellSeconds": 60 });
    rig.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 1).await;
    rig.until("NodeSelected", 1).await;

    // To the other worker the lease seems to expire, but it cannot append a takeover.
    let (store_faults, _other) = fleet.spawn_with_faults("w1", 1);
    *store_faults.denied.lock().unwrap() = Some("clusterUpdate-");
    *store_faults.hidden.lock().unwrap() = Some("updateWorker-w0");
    tokio::time::sleep(Duration::from_secs(60)).await;

    // It can append again, but its reads of the heartbeats now fail.
    *store_faults.unavailable.lock().unwrap() = Some("updateWorker-w0");
    *store_faults.denied.lock().unwrap() = None;
    tokio::time::sleep(Duration::from_secs(30)).await;

    *store_faults.hidden.lock().unwrap() = None;
    *store_faults.unavailable.lock().unwrap() = None;
    let stream = fleet.completed(0).await;
    assert_eq!(stream.count("WorkerAssigned"), 1);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stopping_worker_hands_over_without_waiting_for_lease_expiry() {
    for fact in ["NodeSelected", "InstanceStopRequested", "NodeUpdated"] {
        for same_name in [false, true] {
            let fleet = Fleet::new(9, 1, vec![]);
            let truth = fleet.rigs[0].watch_truth();
            let first = fleet.spawn("w0", 0, Limits::default());
            let second = (!same_name).then(|| fleet.spawn("w1", 1, Limits::default()));
            fleet.request(0).await;
            fleet.rigs[0].until(fact, 1).await;

            let holder = assigned(&fleet.rigs[0].read().await)[0].worker.clone();
            let (leaver, _stays) = match second {
                Some(second) if holder == "w1".into() => (second, Some(first)),
                Some(second) => (first, Some(second)),
                None => (first, None),
            };
            leaver.shut_down().await;
            let left_at = fleet.rigs[0].clock.now();

            // A restart under the same name supersedes the heartbeat that announced the handover.
            let _next = same_name.then(|| fleet.spawn("w0", 2, Limits::default()));
            fleet.rigs[0].until("WorkerAssigned", 2).await;
            let waited = fleet.rigs[0].clock.now().since(left_at);
            assert!(waited < Duration::from_secs(8), "{fact}, {same_name}: {waited:?}");

            let stream = fleet.until_end(0).await;
            let context = format!("after {fact}, same name: {same_name}\n{stream}");
            assert_eq!(stream.verdict(), "completed", "{context}");
            let reasons: Vec<AssignedBecause> = assigned(&stream).iter().map(|a| a.reason).collect();
            assert_eq!(reasons, [AssignedBecause::Admitted, AssignedBecause::HandedOver], "{context}");
            assert_eq!(truth.check(), [1, 1, 1, 1], "{context}");
        }
    }
}

/// Makes a worker run on this instance.
struct RunsOn(InstanceId);

#[async_trait]
impl Tap for RunsOn {
    fn own_instance(&self) -> Option<&InstanceId> {
        Some(&self.0)
    }
}

impl Fleet {
    fn spawn_on(&self, name: &str, incarnation: u128, instance: &InstanceId) -> RunningWorker {
        let rigs = self.rigs.iter().map(|rig| tapped(rig, Arc::new(RunsOn(instance.clone())))).collect();
        Fleet { rigs }.spawn(name, incarnation, MANY)
    }
}

/// Returns the code of each `UpdateParked` event.
fn park_codes(stream: &Snapshot) -> Vec<String> {
    let codes = stream.events().filter_map(|event| match event {
        Event::UpdateParked(parked) => Some(parked.code.clone()),
        _ => None,
    });
    codes.collect()
}

/// Preflight checks only the instance of the worker that plans. A worker that takes over may run on a cluster member.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_worker_never_stops_its_own_instance_and_another_worker_continues() {
    use AssignedBecause::{Admitted, HandedOver};

    // Each row has a seed, the number of workers on the second node's instance, and the event and its count after which
    // the first worker stops.
    for (seed, colocated, fact, times) in
        [(3, 1, "NodeUpdated", 1), (4, 1, "TagRequested", 3), (5, 2, "NodeUpdated", 1)]
    {
        for has_worker_elsewhere in [true, false] {
            let fleet = Fleet::new(seed, 1, vec![]);
            let rig = &fleet.rigs[0];
            let truth = rig.watch_truth();
            let first = fleet.spawn("w0", 0, MANY);
            let request = json!({ "cluster": "c0", "targetInstanceType": "m6i.xlarge", "dwellSeconds": 5 });
            rig.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 1).await;
            rig.until(fact, times).await;

            let plan = rig.read().await.state().plan.clone().unwrap();
            let next_instance = plan.members.iter().find(|m| m.node == plan.order[1]).unwrap().instance.clone();
            let _colocated: Vec<RunningWorker> =
                (0..colocated).map(|n| fleet.spawn_on(&format!("w1{n}"), 10 + n, &next_instance)).collect();
            let elsewhere = has_worker_elsewhere.then(|| fleet.spawn("w2", 2, MANY));
            first.shut_down().await;

            // The update parks, and each of the workers on that instance gets it once at most.
            if !has_worker_elsewhere {
                rig.until("UpdateParked", 1).await;
                tokio::time::sleep(Duration::from_secs(60)).await;
                let index = (0..4).find(|n| rig.world.with(|w| w.instance_of(*n).clone()) == next_instance).unwrap();
                let stream = rig.read().await;
                assert_eq!(truth.stops()[index], 0, "{stream}");
                assert_eq!(park_codes(&stream), ["ownMachine"], "{stream}");
                assert!(assigned(&stream).len() <= 1 + colocated as usize, "{stream}");
            }

            let _elsewhere = elsewhere.unwrap_or_else(|| fleet.spawn("w2", 2, MANY));
            let stream = fleet.until_end(0).await;
            let context = format!("seed {seed}, {colocated} on it, one elsewhere: {has_worker_elsewhere}\n{stream}");
            assert_eq!(stream.verdict(), "completed", "{context}");

            let reasons: Vec<AssignedBecause> = assigned(&stream).iter().map(|a| a.reason).collect();
            assert_eq!(reasons[0], Admitted, "{context}");
            assert!(reasons.len() <= 2 + colocated as usize, "{context}");
            assert!(reasons[1..].iter().all(|reason| *reason == HandedOver), "{context}");
            assert_eq!(assigned(&stream).last().unwrap().worker, "w2".into(), "{context}");
            assert_eq!(park_codes(&stream).is_empty(), has_worker_elsewhere, "{context}");
            assert_eq!(truth.check(), [1, 1, 1, 1], "{context}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_second_worker_with_the_same_name_exits_and_takes_nothing_over() {
    let rig = Rig::new(quick_world(9));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (first, stop) = rig.spawn(0);

    rig.until("NodeSelected", 1).await;
    let (newcomer, _stop) = rig.spawn(1);
    let exit = tokio::time::timeout(Duration::from_secs(20), newcomer).await.expect("it exits before lease expiry");
    assert!(matches!(exit.unwrap(), Err(WorkerError::NamesakeAlive(_))));

    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.count("WorkerAssigned"), 1, "{stream}");
    stop.send(Stop::AtSafePoint).unwrap();
    first.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_worker_that_cannot_send_heartbeats_brings_its_node_back_before_it_exits() {
    // The number of stops after which the heartbeats fail, and whether their stream is deleted or denied.
    for (stops, is_deleted) in [(1, true), (2, true), (2, false), (4, false)] {
        let rig = Rig::new(WorldConfig { ec2_stop: Duration::from_secs(90), ..quick_world(16) });
        let truth = rig.watch_truth();
        rig.append(request("m6i.xlarge").into(), 1).await;
        let denies = Arc::new(Denies {
            on: false.into(),
            calls: &[(Kind::Append, "updateWorker-")],
            clock: rig.clock.clone(),
            until: Duration::MAX,
        });
        let denied = tapped(&rig, denies.clone());
        let (worker, _stop) = denied.spawn(0);

        rig.until("InstanceStopRequested", stops).await;
        if is_deleted {
            rig.tombstone("updateWorker-w1").await;
        } else {
            denies.on.store(true, Ordering::SeqCst);
        }

        let exit = tokio::time::timeout(LIMIT, worker).await.expect("the worker exits").unwrap();
        let stream = rig.read().await;
        let states = rig.world.with(|w| (0..4).map(|n| w.instance_state(n)).collect::<Vec<_>>());
        assert_eq!(states, [InstanceState::Running; 4], "{exit:?}\n{stream}");
        assert!(matches!(exit, Err(WorkerError::NoHeartbeat(_))), "{exit:?}");
        assert_eq!(stream.count("CaughtUp"), stops, "{stream}");

        // A second worker with the same name is also denied its heartbeat stream. Without a heartbeat it cannot prove
        // that a lease has expired, so it takes over no update.
        let (same_name, _stop) = denied.spawn(1);
        let exit = tokio::time::timeout(LIMIT, same_name).await.expect("the worker exits").unwrap();
        assert!(matches!(exit, Err(WorkerError::NoHeartbeat(_))), "{exit:?}");
        assert_eq!(rig.read().await.count("WorkerAssigned"), 1);

        // A worker with another name takes over once the first worker's lease has expired.
        let mut other = rig.worker(2);
        other.writer.worker = "w2".into();
        let (other, stop) = rig.spawn_worker(other);
        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert_eq!(truth.check(), [1, 1, 1, 1], "{stream}");

        stop.send(Stop::AtSafePoint).unwrap();
        other.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_with_one_slot_holds_one_lease_at_a_time() {
    let fleet = Fleet::new(21, 2, vec![]);
    fleet.request(0).await;
    fleet.request(1).await;
    let _worker = fleet.spawn("w0", 0, Limits { own: 1, ..MANY });

    let mut spans = [span(&fleet.completed(0).await), span(&fleet.completed(1).await)];
    spans.sort();

    let [(_, first_ended), (second_assigned, _)] = spans;
    assert!(first_ended <= second_assigned, "the worker held two leases at once: {spans:?}");
}

/// Asks a worker to stop while one of its calls is in flight.
struct StopsDuringCall {
    /// The number of that call, counted from zero.
    call: usize,
    calls: AtomicUsize,
    stop: OnceLock<watch::Sender<Stop>>,
    update_stream: StreamName,
    has_asked_for_the_lease: AtomicBool,
}

#[async_trait]
impl Tap for StopsDuringCall {
    async fn before(&self, kind: Kind, to: &str) -> usize {
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        if number <= self.call && kind == Kind::Append && to == self.update_stream.as_str() {
            self.has_asked_for_the_lease.store(true, Ordering::Relaxed);
        }
        if number == self.call {
            self.stop.get().unwrap().send_replace(Stop::AtSafePoint);
        }
        number
    }
}

/// Tries each call from the worker's start to its request for the lease.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stopping_worker_acquires_no_lease() {
    for call in 0..=usize::MAX {
        let rig = Rig::new(quick_world(22));
        let tap = Arc::new(StopsDuringCall {
            call,
            calls: AtomicUsize::new(0),
            stop: OnceLock::new(),
            update_stream: rig.update.stream(),
            has_asked_for_the_lease: AtomicBool::new(false),
        });

        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, stop) = tapped(&rig, tap.clone()).spawn(0);
        tap.stop.set(stop).unwrap();
        worker.await.unwrap().unwrap();
        let stream = rig.read().await;
        rig.world.stop();

        if tap.has_asked_for_the_lease.load(Ordering::Relaxed) {
            break;
        }
        assert_eq!(stream.count("WorkerAssigned"), 0, "the worker was asked to stop during call {call}\n{stream}");
    }
}
