//! An event store that responds, but keeps the worker from recording.

use std::sync::atomic::{AtomicBool, Ordering};

use esdb_rollout_core::domain::instance::{FENCE_TAG, InstanceState};
use esdb_rollout_rig::quick_world;
use esdb_rollout_rig::tap::{Kind, tapped};
use esdb_rollout_sim::model::WorldConfig;
use tokio::time::timeout;

use super::*;
use crate::update::Denies;

/// The calls to deny: the kind of each, and the prefix of its stream's name.
type Calls = &'static [(Kind, &'static str)];

const EVERYTHING: Calls = &[(Kind::Read, ""), (Kind::Append, "")];
const APPENDS: Calls = &[(Kind::Append, "")];
const UPDATE_APPENDS: Calls = &[(Kind::Append, "clusterUpdate-")];

/// Returns a rig whose instances take 20 s to stop, the same rig behind a denial of `calls`, and that denial, which is
/// still off.
fn rigs(calls: Calls) -> (Rig, Rig, Arc<Denies>) {
    let rig = Rig::new(WorldConfig { ec2_stop: seconds(20), ..quick_world(3) });
    let denies = Arc::new(Denies { on: AtomicBool::new(false), calls, clock: rig.clock.clone(), until: Duration::MAX });
    (rig.share(), tapped(&rig, denies.clone()), denies)
}

fn all_instances_run(rig: &Rig) -> bool {
    rig.world.with(|w| (0..4).all(|n| w.instance_state(n) == InstanceState::Running))
}

/// Requests a resize and waits for its second stop. The first is that of the replica.
async fn until_a_voter_stops(rig: &Rig) {
    start(rig, &Spec::new(Operation::Resize)).await;
    rig.until("InstanceStopRequested", 2).await;
    sleep(seconds(1)).await;
    assert!(!all_instances_run(rig));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_denied_lease_holder_starts_its_node_and_only_then_exits() {
    for calls in [EVERYTHING, APPENDS, UPDATE_APPENDS] {
        let (rig, denied, denies) = rigs(calls);
        let (worker, stop) = denied.spawn(0);
        until_a_voter_stops(&rig).await;

        denies.on.store(true, Ordering::SeqCst);
        sleep(seconds(55)).await;
        assert!(!all_instances_run(&rig), "{calls:?}: a short denial must not cost the node its change");

        // A standing worker that can send heartbeats has no reason to exit.
        let can_send_heartbeats = calls == UPDATE_APPENDS;
        if can_send_heartbeats {
            stop.send(Stop::AtSafePoint).unwrap();
        }
        let exit = timeout(seconds(45), worker).await.unwrap_or_else(|_| panic!("{calls:?}: no exit")).unwrap();
        assert_eq!(matches!(exit, Err(WorkerError::NoHeartbeat(_))), !can_send_heartbeats, "{calls:?}: {exit:?}");
        assert!(all_instances_run(&rig), "{calls:?}");

        // The next worker records why the node was started.
        let _next = rig.spawn(1);
        assert!(rig.until_end(LIMIT).await.lines().contains("storeLost"));
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_worker_of_one_update_exits_if_only_that_update_is_denied() {
    let (rig, denied, denies) = rigs(UPDATE_APPENDS);
    let (_stop, stopped) = watch::channel(Stop::No);
    let commands = Arc::new(Configuration { shell: Shell::new(&rig), hooks: &[], refused: None });
    let worker = tokio::spawn(denied.worker(0).run_update(commands, "prod".into(), rig.update, stopped));

    until_a_voter_stops(&rig).await;
    denies.on.store(true, Ordering::SeqCst);

    let exit = timeout(seconds(100), worker).await.expect("the worker exits").unwrap();
    assert!(matches!(&exit, Err(WorkerError::Store(why)) if why.contains("denied")), "{exit:?}");
    assert!(all_instances_run(&rig), "{exit:?}");
}

/// The node's instance never stops, so there is no start to wait for.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_denied_lease_holder_exits_when_its_command_has_ended() {
    let (rig, denied, denies) = rigs(EVERYTHING);
    let shell = Shell::with(&rig, with_restart(TIMEOUT), |_, _| RunResult::default());
    let mut worker = shell.worker(&denied, 0, &[]);
    start(&rig, &patch()).await;

    shell.until("patch", 1).await;
    denies.on.store(true, Ordering::SeqCst);

    let exit = timeout(seconds(100), &mut worker.task).await.expect("the worker exits").unwrap();
    assert!(matches!(exit, Err(WorkerError::NoHeartbeat(_))), "{exit:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_lease_holder_starts_its_node_when_the_stream_is_deleted() {
    let (rig, ..) = rigs(&[]);
    let _worker = rig.spawn(0);
    until_a_voter_stops(&rig).await;

    rig.tombstone(rig.update.stream().as_str()).await;
    sleep(seconds(90)).await;
    assert!(all_instances_run(&rig));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_that_was_denied_for_minutes_runs_once_the_permission_is_back() {
    let (rig, denied, denies) = rigs(&[(Kind::Read, "clusterUpdate-")]);
    denies.on.store(true, Ordering::SeqCst);
    let _worker = denied.spawn(0);
    start(&rig, &Spec::new(Operation::Resize)).await;

    sleep(seconds(180)).await;
    denies.on.store(false, Ordering::SeqCst);
    sleep(seconds(20)).await;
    assert_eq!(rig.read().await.count("UpdatePlanned"), 1);
}

/// The denial comes when the guard is about to act on an outage of the worker's connection to the leader.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_denied_guard_starts_nothing_while_the_event_store_has_a_leader() {
    struct CutOffThenDenied {
        reaches_the_leader: AtomicBool,
    }

    #[async_trait]
    impl esdb_rollout_rig::tap::Tap for CutOffThenDenied {
        async fn before(&self, _: Kind, _: &str) -> usize {
            0
        }
        async fn after(&self, _: usize) {}
        fn has_no_way_to_the_leader(&self) -> bool {
            !self.reaches_the_leader.load(Ordering::SeqCst)
        }
        fn denies(&self, _: Kind, _: &str) -> bool {
            true
        }
    }

    // The replica's instance is stopped, and has this update's tag.
    let (rig, ..) = rigs(&[]);
    rig.world.with(|w| {
        w.stop_instances(&[w.instance_of(REPLICA).clone()]).unwrap();
        w.facts_mut().instances[REPLICA].details.tags.insert(FENCE_TAG.into(), format!("{}@8 of prod", rig.update));
    });

    let tap = Arc::new(CutOffThenDenied { reaches_the_leader: AtomicBool::new(false) });
    let (_stop, stopped) = watch::channel(Stop::No);
    let commands = Arc::new(Configuration { shell: Shell::new(&rig), hooks: &[], refused: None });
    let worker = tapped(&rig, tap.clone()).worker(0);
    let _worker = tokio::spawn(worker.run_update(commands, "prod".into(), rig.update, stopped));

    sleep(seconds(60)).await;
    tap.reaches_the_leader.store(true, Ordering::SeqCst);
    sleep(seconds(120)).await;
    assert_eq!(rig.world.with(|w| w.instance_state(REPLICA)), InstanceState::Stopped);
}
