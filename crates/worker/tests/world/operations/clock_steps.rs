//! A machine whose wall clock keeps stepping forward. Every duration survives a small step, but not one that may have
//! been a long sleep.

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::foreground::{Ending, Goal};
use esdb_rollout_core::ports::Clock;
use esdb_rollout_rig::quick_world;
use esdb_rollout_worker::session::{Heartbeats, Options, Runner, Session};
use tokio::time::timeout;

use super::*;

/// The wall clock steps forward by `by` seconds, once in `every` seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Steps {
    by: u64,
    every: u64,
}

/// The last fits several steps into one failing call.
const SMALL_STEPS: [Steps; 3] = [Steps { by: 3, every: 30 }, Steps { by: 3, every: 8 }, Steps { by: 9, every: 5 }];

/// The smallest step that counts as a sleep of the machine.
const SLEEPS: Steps = Steps { by: 10, every: 30 };

struct SteppingClock {
    inner: Arc<dyn Clock>,
    steps: Steps,
}

impl Clock for SteppingClock {
    fn now(&self) -> Moment {
        self.inner.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        let steps_so_far = self.now().0.as_secs() / self.steps.every;
        self.inner.wall() + seconds(steps_so_far * self.steps.by)
    }
}

fn with_steps(rig: &Rig, steps: Steps) -> Rig {
    Rig { clock: Arc::new(SteppingClock { inner: rig.clock.clone(), steps }), ..rig.share() }
}

/// Runs `apply` or `watch` for at most `limit`. Returns `None` if it has not ended by then.
async fn run_session(rig: &Rig, history: History, goal: Goal, limit: Duration) -> Option<Ending> {
    let clusters = rig.worker(1).clusters;
    let (cluster, handle) = clusters.first_key_value().unwrap();
    let commands: Arc<dyn Commands> = Arc::new(Configuration { shell: Shell::new(rig), hooks: &[], refused: None });
    let new_worker = Box::new(|| (rig.worker(1), commands.clone()));
    let runner = Runner { cluster: cluster.clone(), handle, new_worker, why: None };

    let heartbeats = Heartbeats::new(Some(cluster.clone()), rig.clock.now());
    let mut session = Session::new((rig.update, history), (&*rig.log, &*rig.clock), &heartbeats, Some(runner));

    tokio::select! {
        never = heartbeats.monitor(&*rig.log, &*rig.clock) => match never {},
        ending = timeout(limit, session.run(Options { goal, ..Options::default() }, || None)) => ending.ok(),
    }
}

/// Hangs the other follower while the update stops its first voter. Returns that voter, the history and the worker.
async fn lose_the_quorum(rig: &Rig) -> (usize, History, Process) {
    start(rig, &Spec::new(Operation::Resize)).await;
    let worker = Shell::new(rig).worker(rig, 0, &[]);

    let stopping = |w: &mut esdb_rollout_sim::world::World| (0..3).find(|n| w.instance_state(*n).is_off());
    let voter = timeout(seconds(300), rig.world.until(stopping)).await.expect("no voter is stopped");
    let history = rig.read().await.into_history();

    rig.world.with(|w| w.freeze((0..3).find(|n| *n != voter && Some(*n) != w.leader()).unwrap()));
    (voter, history, worker)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_canary_gets_its_verdict_and_no_healthy_node_is_called_unresponsive() {
    for steps in SMALL_STEPS {
        let rig = with_steps(&canary::cluster(630, canary::LIGHT_LOAD), steps);
        append_request(&rig, canary::request_data(60)).await;
        let ending = run_session(&rig, History::default(), Goal::Finish, seconds(600)).await;

        let stream = rig.read().await;
        assert_eq!(ending, Some(Ending::Completed), "{steps:?}\n{stream}");
        assert_eq!(stream.count("CanaryPassed"), 1, "{steps:?}\n{stream}");
        assert!(!stream.lines().contains("is not responding"), "{steps:?}\n{stream}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_lease_holder_starts_its_voter_without_the_event_store() {
    for steps in SMALL_STEPS {
        let rig = with_steps(&Rig::new(quick_world(3)), steps);
        let (voter, _, _worker) = lose_the_quorum(&rig).await;
        sleep(seconds(60)).await;
        assert_eq!(rig.world.with(|w| w.instance_state(voter)), InstanceState::Running, "{steps:?}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_recovery_starts_the_voter_after_a_minute_without_a_sleep() {
    for steps in SMALL_STEPS.into_iter().chain([SLEEPS]) {
        let rig = Rig::new(quick_world(3));
        let (voter, history, worker) = lose_the_quorum(&rig).await;
        drop(worker);
        let ending = run_session(&with_steps(&rig, steps), history, Goal::Recover, seconds(240)).await;

        let state = rig.world.with(|w| w.instance_state(voter));
        if steps == SLEEPS {
            assert_eq!(state, InstanceState::Stopped, "{steps:?}");
            assert_eq!(ending, None, "{steps:?}");
        } else {
            assert_eq!(state, InstanceState::Running, "{steps:?}");
            // The other follower still hangs.
            assert_eq!(ending, Some(Ending::NodeNotRunning), "{steps:?}");
        }
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_command_gives_up_the_event_store_after_a_minute_without_a_sleep() {
    for steps in SMALL_STEPS.into_iter().chain([SLEEPS]) {
        for goal in [Goal::Watch, Goal::Finish] {
            let rig = with_steps(&Rig::new(quick_world(3)), steps);
            start(&rig, &Spec::new(Operation::Resize)).await;
            let history = rig.read().await.into_history();

            for voter in 0..3 {
                rig.world.with(|w| w.freeze(voter));
            }

            let ending = run_session(&rig, history, goal, seconds(120)).await;
            let expected = if steps == SLEEPS { None } else { Some(Ending::StoreLost) };
            assert_eq!(ending, expected, "{goal:?} with {steps:?}");
            rig.world.stop();
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_stays_down_is_recorded_as_soon_as_usual() {
    let rig = with_steps(&Rig::new(quick_world(3)), Steps { by: 3, every: 8 });
    append_request(&rig, json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "dwellSeconds": 30 })).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    rig.until("NodeUpdated", 2).await;
    rig.world.with(|w| w.freeze((0..3).find(|n| w.instance_type(*n) == "m6i.xlarge").unwrap()));
    sleep(seconds(20)).await;

    let stream = rig.read().await;
    assert_eq!(stream.count("MemberDown"), 1, "{stream}");
}
