//! The recovery start (`return_ticket` in events). The cluster being updated is also the event store, and it becomes
//! unavailable while the current node is down. The worker starts that node without recording an intent first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::{ClusterName, InstanceId};
use esdb_rollout_core::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use esdb_rollout_core::event::Event;
use esdb_rollout_core::lifecycle::limits::ACT_WINDOW;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};
use esdb_rollout_sim::model::{ExpectedRevision, ProposedEvent, Write, WriteOutcome};
use esdb_rollout_worker::{ClusterHandle, NodeMapping, Stop};
use tokio::sync::watch;

/// The node that is updated first.
const REPLICA: usize = 3;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_another_voter_is_lost() {
    another_voter_is_lost(Recoverer::Holder, Loss::Frozen, Duration::from_secs(60)).await;
}

/// The voter's connections stay open, so the event store keeps a leader that serves reads but cannot commit.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_another_voters_volume_hangs() {
    another_voter_is_lost(Recoverer::Holder, Loss::VolumeHangs { stable_leader: true }, Duration::from_secs(120)).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_another_voters_volume_hangs_and_the_worker_crashes() {
    another_voter_is_lost(
        Recoverer::Successor { clusters: 1 },
        Loss::VolumeHangs { stable_leader: true },
        Duration::from_secs(180),
    )
    .await;
}

/// The event store commits each append, but too late for the call that should follow. The client has timed out by then,
/// and retries.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_another_voters_volume_is_slow() {
    another_voter_is_lost(Recoverer::Holder, Loss::VolumeIsSlow { stable_leader: true }, Duration::from_secs(150))
        .await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_another_voters_volume_is_slow_and_the_worker_crashes() {
    another_voter_is_lost(
        Recoverer::Successor { clusters: 1 },
        Loss::VolumeIsSlow { stable_leader: true },
        Duration::from_secs(180),
    )
    .await;
}

/// The event store also loses its leader repeatedly, but each time too briefly to count as leaderless.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_another_voters_volume_is_slow_and_leadership_flaps() {
    another_voter_is_lost(Recoverer::Holder, Loss::VolumeIsSlow { stable_leader: false }, Duration::from_secs(150))
        .await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_a_volume_hangs_leadership_flaps_and_the_worker_crashes() {
    let loss = Loss::VolumeHangs { stable_leader: false };
    another_voter_is_lost(Recoverer::Successor { clusters: 1 }, loss, Duration::from_secs(180)).await;
}

/// The worker stopped the node itself, so the longer delay for another worker's stop does not apply.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_equally_fast_after_an_earlier_takeover() {
    another_voter_is_lost(Recoverer::TookOver, Loss::Frozen, Duration::from_secs(60)).await;
}

/// The worst case: the worker is killed too, and the next worker finds the event store unavailable.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_when_the_worker_crashes_too() {
    another_voter_is_lost(Recoverer::Successor { clusters: 1 }, Loss::Frozen, Duration::from_secs(180)).await;
}

/// The stopped node belongs to the last of a hundred clusters.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_in_time_by_a_worker_with_many_clusters() {
    another_voter_is_lost(Recoverer::Successor { clusters: 100 }, Loss::Frozen, Duration::from_secs(180)).await;
}

/// The worker that brings the node back.
#[derive(Clone, Copy, PartialEq)]
enum Recoverer {
    /// The worker that has held the lease from the start.
    Holder,
    /// A worker that took over before the node was stopped.
    TookOver,
    /// A new worker that finds the node stopped and the event store unavailable.
    Successor { clusters: usize },
}

/// How the other voter fails.
#[derive(Clone, Copy, PartialEq)]
enum Loss {
    Frozen,
    VolumeHangs { stable_leader: bool },
    VolumeIsSlow { stable_leader: bool },
}

/// Fails a second voter while the update has one stopped, so that nothing can be appended. Returns the stopped voter
/// and the failed one.
async fn lose_a_voter(rig: &Rig, loss: Loss) -> (usize, usize) {
    // The replica is updated first, so the second stop is a voter's.
    rig.until("InstanceStopRequested", 2).await;
    let stream = rig.read().await;
    let instance = &stream.state().current.as_ref().unwrap().instance;
    let stopped_voter = rig.world.with(|w| (0..3).find(|n| w.instance_of(*n) == instance)).unwrap();
    while rig.world.with(|w| w.instance_state(stopped_voter)) == InstanceState::Running {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    let leader = rig.world.with(|w| w.leader()).unwrap();
    let lost_voter = (0..3).find(|n| *n != stopped_voter && *n != leader).unwrap();
    rig.world.with(|w| match loss {
        Loss::Frozen => w.freeze(lost_voter),
        Loss::VolumeHangs { .. } => w.hang_volume(lost_voter),
        Loss::VolumeIsSlow { .. } => w.crawl_volume(lost_voter, Duration::from_secs(12)),
    });
    (stopped_voter, lost_voter)
}

fn slow_to_stop(seed: u64) -> Rig {
    let mut config = quick_world(seed);
    config.ec2_stop = Duration::from_secs(20);
    config.ec2_start = Duration::from_secs(10);
    Rig::new(config)
}

fn recovery_starts(stream: &Snapshot) -> usize {
    stream.events().filter(|event| matches!(event, Event::InstanceStarted(started) if started.return_ticket)).count()
}

/// Waits until the stopped voter runs again. If leadership is to flap, kills the leader every 30 s meanwhile.
async fn until_brought_back(rig: &Rig, stopped_voter: usize, loss: Loss, back_within: Duration) {
    let flaps =
        matches!(loss, Loss::VolumeHangs { stable_leader: false } | Loss::VolumeIsSlow { stable_leader: false });
    let lost_at = rig.clock.now();
    let mut killed_at = lost_at;

    while rig.world.with(|w| w.instance_state(stopped_voter)) != InstanceState::Running {
        if flaps && rig.clock.now().since(killed_at) > Duration::from_secs(30) {
            killed_at = rig.clock.now();
            rig.world.with(|w| {
                if let Some(leader) = w.leader() {
                    w.kill(leader);
                }
            });
        }

        // The stop takes 20 s and the start 10 s. A recovery start is allowed after 10 s without a leader, or after 60
        // s for a new worker or with a leader that commits nothing.
        if rig.clock.now().since(lost_at) >= back_within {
            panic!("the node is not brought back\n{}", rig.read().await);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Loses a second voter during the update. Asserts that the stopped voter runs again in time, by one recovery start,
/// and that the update then fails.
async fn another_voter_is_lost(recoverer: Recoverer, loss: Loss, back_within: Duration) {
    // When leadership flaps, half of all seeds let appends through between two leaders, so that no recovery start is
    // needed. Seed 24 does not.
    let seed = if loss == (Loss::VolumeIsSlow { stable_leader: false }) { 24 } else { 21 };
    let rig = slow_to_stop(seed);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (mut worker, mut stop) = rig.spawn(0);
    if recoverer == Recoverer::TookOver {
        rig.until("NodeUpdated", 1).await;
        stop.send_replace(Stop::AtSafePoint);
        worker.await.unwrap().unwrap();
        (worker, stop) = rig.spawn(1);
    }

    let (stopped_voter, lost_voter) = lose_a_voter(&rig, loss).await;
    if let Recoverer::Successor { clusters } = recoverer {
        worker.abort();
        let mut successor = rig.worker(1);
        let handle = successor.clusters[&"prod".into()].clone();
        let others = (1..clusters).map(|n| (ClusterName(format!("a{n}")), handle.clone()));
        Arc::make_mut(&mut successor.clusters).extend(others);
        (_, stop) = rig.spawn_worker(successor);
    }

    until_brought_back(&rig, stopped_voter, loss, back_within).await;
    match loss {
        Loss::Frozen => rig.until("StepDelayed", 1).await,
        // Whether this event store commits anything before the volume recovers depends on timing.
        Loss::VolumeIsSlow { stable_leader: false } => {}
        Loss::VolumeHangs { .. } | Loss::VolumeIsSlow { .. } => rig.until("InstanceStarted", 2).await,
    };

    rig.world.with(|w| {
        w.unfreeze(lost_voter);
        w.free_volume(lost_voter);
    });

    let stream = rig.until_end(Duration::from_secs(3600)).await;
    let shown = stream.lines();
    assert_eq!(recovery_starts(&stream), 1, "{shown}");
    assert!(!shown.contains("describingInstances"), "the new worker had not observed the instances yet\n{shown}");

    let end = stream.expect_failed();
    assert_eq!(end.code, "storeLost", "{shown}");
    assert_eq!(end.not_running.len(), 0, "{shown}");
    drop(stop);
}

/// Event store faults for one worker: the store is unreachable, denies update streams, or acknowledges appends too late
/// for a call to follow, or never.
#[derive(Default)]
struct StoreFaults {
    unreachable: AtomicBool,
    denies: AtomicBool,
    acknowledges_late: AtomicBool,
    acknowledges_nothing: AtomicBool,
}

// The values that `before` passes to `after`.
const IN_TIME: usize = 0;
const LATE: usize = 1;

#[async_trait]
impl Tap for StoreFaults {
    async fn before(&self, kind: Kind, _: &str) -> usize {
        if kind == Kind::Ec2Change {
            // Leave time for the test to intervene before the call is made.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let is_late = kind == Kind::Append && self.acknowledges_late.load(Ordering::Relaxed);
        if is_late { LATE } else { IN_TIME }
    }

    async fn after(&self, response: usize) {
        if response == LATE {
            tokio::time::sleep(ACT_WINDOW + Duration::from_secs(1)).await;
        }
    }

    fn loses_answers(&self, _: &str) -> bool {
        self.acknowledges_nothing.load(Ordering::Relaxed)
    }

    fn is_away(&self, _: &str) -> bool {
        self.unreachable.load(Ordering::Relaxed)
    }

    fn denies(&self, _: Kind, stream: &str) -> bool {
        self.denies.load(Ordering::Relaxed) && stream.starts_with("clusterUpdate-")
    }
}

/// Cuts one worker off from the event store's leader only, as a missing security group rule would. The followers and
/// EC2 stay reachable.
#[derive(Default)]
struct LeaderUnreachable(AtomicBool);

#[async_trait]
impl Tap for LeaderUnreachable {
    fn has_no_way_to_the_leader(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The event store is healthy, but no other worker is left to start the node.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_node_is_brought_back_by_a_successor_that_reaches_all_but_the_leader() {
    for starts_after_the_crash in [true, false] {
        let rig = slow_to_stop(21);
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = rig.spawn(0);
        rig.until("WorkerAssigned", 1).await;
        let partition = Arc::new(LeaderUnreachable::default());
        let partitioned = tapped(&rig, partition.clone());
        let mut successor = if starts_after_the_crash { None } else { Some(partitioned.spawn(1)) };

        rig.until("InstanceStopRequested", 1).await;
        while rig.world.with(|w| w.instance_state(REPLICA)) == InstanceState::Running {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        worker.abort();
        partition.0.store(true, Ordering::Relaxed);
        successor.get_or_insert_with(|| partitioned.spawn(1));
        let lost_at = rig.clock.now();
        until_state(&rig, REPLICA, InstanceState::Running).await;

        // The stop takes 20 s, the start 10 s.
        let took = rig.clock.now().since(lost_at).as_secs();
        assert!((80..150).contains(&took), "{took} s");

        partition.0.store(false, Ordering::Relaxed);
        let stream = rig.until_end(Duration::from_secs(3600)).await;
        assert!(stream.expect_failed().not_running.is_empty(), "{stream}");
    }
}

/// The guard needs no history. It identifies the instance's cluster by the fencing tag.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_guard_starts_only_instances_that_an_update_of_its_cluster_left_stopped() {
    const TAG: &str = "11111111-2222-4333-8444-555555555555@8";

    type Change = fn(&mut ClusterHandle, &mut BTreeMap<String, String>, InstanceId);

    fn tag(tags: &mut BTreeMap<String, String>, suffix: &str) {
        tags.insert(FENCE_TAG.into(), format!("{TAG}{suffix}"));
    }

    fn configure_instance(handle: &mut ClusterHandle, instance: InstanceId) {
        let node = NodeMapping { instance, address: None, address_translated: false };
        handle.nodes.insert("esdb-1".into(), node);
    }

    // The stopped instance's tag, and whether the guard starts it while the event store is unreachable.
    let table: [(&str, bool, Change); 8] = [
        ("of this cluster", true, |_, tags, _| tag(tags, " of prod")),
        ("of another cluster", false, |_, tags, _| tag(tags, " of product")),
        ("of another cluster, on a known instance", false, |handle, tags, instance| {
            tag(tags, " of other");
            configure_instance(handle, instance);
        }),
        ("an older version's, on a known instance", true, |handle, tags, instance| {
            tag(tags, "");
            configure_instance(handle, instance);
        }),
        ("an older version's, on any other", false, |_, tags, _| tag(tags, "")),
        ("none", false, |handle, _, instance| configure_instance(handle, instance)),
        ("with the hold tag", false, |_, tags, _| {
            tag(tags, " of prod");
            tags.insert(HOLD_TAG.into(), "1".into());
        }),
        ("fencing is disabled", false, |handle, tags, _| {
            tag(tags, " of prod");
            handle.policy.fence = false;
        }),
    ];

    for (what, is_started, change) in table {
        for is_unreachable in [true, false] {
            let rig = Rig::new(quick_world(28));
            let mut worker = tapped(&rig, Arc::new(LeaderUnreachable(AtomicBool::new(is_unreachable)))).worker(0);
            let mut clusters = (*worker.clusters).clone();
            rig.world.with(|w| {
                let id = w.instance_of(0).clone();
                w.stop_instances(std::slice::from_ref(&id)).unwrap();
                let handle = clusters.values_mut().next().unwrap();
                change(handle, &mut w.facts_mut().instances[0].details.tags, id);
            });
            worker.clusters = Arc::new(clusters);
            let (running, _stop) = rig.spawn_worker(worker);

            tokio::time::sleep(Duration::from_secs(120)).await;
            let is_running = rig.world.with(|w| w.instance_state(0)) == InstanceState::Running;
            assert_eq!(is_running, is_started && is_unreachable, "{what}; event store unreachable: {is_unreachable}");
            running.abort();
        }
    }
}

/// EC2 refuses to remove the tags, and an operator later stops a node.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_guard_ignores_a_tag_that_its_update_tried_to_remove() {
    for is_tagged_again in [false, true] {
        let rig = Rig::new(quick_world(28));
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (first, _stop) = rig.spawn(0);

        rig.until("InstanceStopRequested", 1).await;
        rig.world.with(|w| w.facts_mut().denied.extend(["DeleteTags".to_owned()]));
        rig.until("UpdateParked", 1).await;
        first.abort();

        rig.world.with(|w| {
            let tag = w.facts_mut().instances[REPLICA].details.tags.get_mut(FENCE_TAG).unwrap();
            if is_tagged_again {
                // The intent is missing from the nodes' copies.
                *tag = format!("{}@900 of prod", rig.update);
            }
            let id = w.instance_of(REPLICA).clone();
            w.stop_instances(&[id]).unwrap();
        });

        let (_second, _stop) = tapped(&rig, Arc::new(LeaderUnreachable(AtomicBool::new(true)))).spawn(1);
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!(rig.world.with(|w| w.instance_state(REPLICA)) == InstanceState::Running, is_tagged_again);
    }
}

/// Runs an update up to its first stop, then makes the event store unreachable for the worker.
async fn isolated_at_first_stop() -> (Rig, Arc<StoreFaults>, watch::Sender<Stop>) {
    let rig = slow_to_stop(21);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let faults = Arc::new(StoreFaults::default());
    let (_worker, stop) = tapped(&rig, faults.clone()).spawn(0);
    rig.until("InstanceStopRequested", 1).await;
    faults.unreachable.store(true, Ordering::Relaxed);
    (rig, faults, stop)
}

async fn until_state(rig: &Rig, n: usize, state: InstanceState) {
    for _ in 0..6_000 {
        if rig.world.with(|w| w.instance_state(n)) == state {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("never {state}");
}

/// The isolated worker assumes that it holds the lease for as long as it runs.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_isolated_worker_starts_its_node_once_and_does_not_undo_later_stops() {
    let (rig, _faults, _stop_of_the_isolated) = isolated_at_first_stop().await;
    until_state(&rig, REPLICA, InstanceState::Stopped).await;
    until_state(&rig, REPLICA, InstanceState::Running).await;

    // Another worker takes over and ends the update.
    let (_successor, _stop) = rig.spawn(1);
    rig.until_end(Duration::from_secs(3600)).await;

    // Later, an operator stops the instance for an unrelated reason.
    rig.world.with(|w| {
        let id = w.instance_of(REPLICA).clone();
        w.stop_instances(&[id]).unwrap();
    });
    until_state(&rig, REPLICA, InstanceState::Stopped).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(rig.world.with(|w| w.instance_state(REPLICA)), InstanceState::Stopped, "the operator's stop was undone");
}

/// Selects one of the faults.
type FaultFlag = fn(&StoreFaults) -> &AtomicBool;

/// With either fault every append is written, but the worker cannot act on any intent.
const SLOW_ACKNOWLEDGEMENTS: [FaultFlag; 2] =
    [|faults| &faults.acknowledges_late, |faults| &faults.acknowledges_nothing];

/// This happens, for example, when a volume has used up its burst credits.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_a_minute_of_late_acknowledgements_the_node_is_started_unchanged() {
    for slow in SLOW_ACKNOWLEDGEMENTS {
        let (rig, faults, _stop) = isolated_at_first_stop().await;
        slow(&faults).store(true, Ordering::Relaxed);
        faults.unreachable.store(false, Ordering::Relaxed);

        until_state(&rig, REPLICA, InstanceState::Stopped).await;
        let stopped_at = rig.clock.now();
        until_state(&rig, REPLICA, InstanceState::Running).await;

        // The one-minute delay of a recovery start is measured from the stop call. The stop takes 20 s, and the start
        // 10 s.
        let down = rig.clock.now().since(stopped_at).as_secs();
        assert!((45..75).contains(&down), "{down} s");

        slow(&faults).store(false, Ordering::Relaxed);
        let stream = rig.until_end(Duration::from_secs(3600)).await;
        assert_eq!(recovery_starts(&stream), 1, "{stream}");
    }
}

/// A start that was never attempted has not failed. The worker keeps the type, and waits only for `ACT_WINDOW`.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_start_whose_intent_is_acknowledged_too_late_is_requested_again() {
    for slow in SLOW_ACKNOWLEDGEMENTS {
        let (rig, faults, _stop) = isolated_at_first_stop().await;
        faults.unreachable.store(false, Ordering::Relaxed);
        rig.until("TypeModificationRequested", 1).await;
        // That intent must still be acknowledged in time.
        tokio::time::sleep(Duration::from_millis(50)).await;

        slow(&faults).store(true, Ordering::Relaxed);
        let from = rig.clock.now();
        rig.until("InstanceStartRequested", 3).await;
        let waited = rig.clock.now().since(from).as_secs();
        assert!((10..30).contains(&waited), "{waited} s");

        slow(&faults).store(false, Ordering::Relaxed);
        let stream = rig.until_end(Duration::from_secs(3600)).await.assert_completed();
        let shown = stream.lines();
        assert_eq!(recovery_starts(&stream), 0, "{shown}");
        assert!(!shown.contains("InstanceStartFailed"), "{shown}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn denied_access_to_the_event_store_does_not_trigger_a_recovery_start() {
    let (rig, faults, _stop) = isolated_at_first_stop().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    faults.denies.store(true, Ordering::Relaxed);
    faults.unreachable.store(false, Ordering::Relaxed);

    until_state(&rig, REPLICA, InstanceState::Stopped).await;
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert_eq!(rig.world.with(|w| w.instance_state(REPLICA)), InstanceState::Stopped, "unexpected recovery start");

    faults.denies.store(false, Ordering::Relaxed);
    let stream = rig.until_end(Duration::from_secs(3600)).await.assert_completed();
    assert_eq!(recovery_starts(&stream), 0, "{stream}");
}

/// The first worker read only new events, but the next worker has to read the whole stream.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_oversized_stream_does_not_keep_the_next_worker_from_starting_the_node() {
    let rig = slow_to_stop(21);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("InstanceStopRequested", 1).await;
    let stream = rig.update.stream();
    for n in 0..70 {
        let leader = rig.world.with(|w| w.leader()).unwrap();
        let data = format!("{{\"of\":\"{}\"}}", "x".repeat(1_000_000)).into_bytes();
        let id = uuid::Uuid::from_u128(1_000 + n);
        let event = ProposedEvent { id, event_type: "SomethingElse".into(), is_json: true, data, metadata: vec![] };
        let write = Write::Append(vec![event]);
        let done = rig.world.write(leader, true, stream.as_str(), ExpectedRevision::Any, write).await;
        assert!(matches!(done, WriteOutcome::Done { .. }), "{done:?}");
    }

    worker.abort();
    until_state(&rig, REPLICA, InstanceState::Stopped).await;
    let (_successor, _stop) = rig.spawn(1);
    until_state(&rig, REPLICA, InstanceState::Running).await;

    // Watch the instances, because the rig cannot read so long a stream.
    for _ in 0..3600 {
        if rig.world.with(|w| (0..4).all(|n| w.instance_type(n) == "m6i.xlarge")) {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("the update did not continue");
}
