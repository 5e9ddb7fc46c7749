//! Crashes the worker at each append and each call of an update in turn. A new process with the same name continues.

use std::collections::BTreeSet;
use std::time::Duration;

use esdb_rollout_core::domain::catch_up::DataKept;
use esdb_rollout_core::domain::ids::WorkerName;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::event::Event;
use esdb_rollout_sim::model::{Fault, WorldConfig};

use esdb_rollout_rig::bomb::{Bomb, When, mined};
use esdb_rollout_rig::{Rig, quick_world, request};

/// Intents, delays and assignments may be recorded again after a crash. Every other event is recorded once.
fn may_repeat(line: &str) -> bool {
    let name = line.split(' ').next().unwrap_or_default();
    name.ends_with("Requested") || name == "StepDelayed" || name == "WorkerAssigned"
}

/// Crashes the worker at its append or call number `at`, and checks that a successor completes the update. Returns
/// `false` if the update has no such crash point.
async fn crashes_at(at: usize, when: When) -> bool {
    let rig = Rig::new(quick_world(11));
    let truth = rig.watch_truth();
    rig.append(request("m6i.xlarge").into(), 1).await;
    let bomb = Bomb::new(at, when);
    let (worker, _stop) = mined(&rig, &bomb).spawn(0);

    tokio::select! {
        () = bomb.gone.notified() => {}
        // The update finished before it reached this crash point, so all crash points have been tested.
        _ = rig.until_end(Duration::from_secs(3600)) => {
            worker.abort();
            return false;
        }
    }

    worker.abort();
    let _ = worker.await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (successor, _stop) = rig.spawn(1);

    let stream = rig.until_end(Duration::from_secs(3600)).await;
    successor.abort();
    let crash_point = format!("crashed {when:?} number {at}");
    assert_eq!(stream.verdict(), "completed", "{crash_point}: {:?}\n{stream}", stream.state().end);
    assert_eq!(truth.check(), [1, 1, 1, 1], "{crash_point}: each instance is stopped once\n{stream}");

    let outline = stream.outline();
    let events: Vec<&str> = outline.lines().filter(|line| !may_repeat(line)).collect();
    let distinct = BTreeSet::from_iter(&events);
    assert_eq!(distinct.len(), events.len(), "{crash_point}: each event is recorded once\n{stream}");
    true
}

async fn crashes_at_each(when: When) {
    let mut at = 0;
    while crashes_at(at, when).await {
        at += 1;
    }
    assert!(at > 60, "an update has more than 60 appends and calls, this one had {at}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_crash_before_any_append_or_call_loses_nothing_and_stops_no_node_twice() {
    crashes_at_each(When::Before).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_crash_after_any_append_or_call_loses_nothing_and_stops_no_node_twice() {
    crashes_at_each(When::After).await;
}

/// Whether every instance is running or starting.
fn all_started(rig: &Rig) -> bool {
    let is_started = |state| matches!(state, InstanceState::Running | InstanceState::Pending);
    rig.world.with(|w| (0..w.node_count()).all(|n| is_started(w.instance_state(n))))
}

/// Returns the seconds until the stopped node is started, when each worker crashes after `lifetime` and is replaced a
/// second later.
async fn seconds_to_recover(rig: &Rig, lifetime: Duration, name_of: &dyn Fn(u128) -> String) -> f64 {
    let started = rig.clock.now();
    for number in 1..60 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut worker = rig.worker(number);
        worker.writer.worker = WorkerName(name_of(number));
        let (running, _stop) = rig.spawn_worker(worker);

        for _ in 0..lifetime.as_millis() / 100 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if all_started(rig) {
                running.abort();
                return rig.clock.now().since(started).as_secs_f64();
            }
        }
        running.abort();
    }
    panic!("the node was never started again\n{}", rig.read().await);
}

/// Crashes the worker while an instance is stopping.
async fn crashed_during_a_stop(seed: u64) -> Rig {
    let rig = Rig::new(quick_world(seed));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, _stop) = rig.spawn(0);
    while all_started(&rig) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    worker.abort();
    rig
}

/// Crashes the worker between the intent to start an instance and the call. For 45 s, the next worker cannot know
/// whether the call is in flight.
async fn crashed_before_a_start(seed: u64) -> Rig {
    // Search for the crash point that follows the replica's start intent.
    for at in 10..40 {
        let rig = Rig::new(quick_world(seed));
        rig.append(request("m6i.xlarge").into(), 1).await;
        let bomb = Bomb::new(at, When::Before);
        let (worker, _stop) = mined(&rig, &bomb).spawn(0);
        bomb.gone.notified().await;
        worker.abort();

        if rig.read().await.outline().ends_with("InstanceStartRequested esdb-4\n") && !all_started(&rig) {
            return rig;
        }
    }
    panic!("no start intent was recorded");
}

/// A crash loop under a supervisor: no worker runs for as long as a lease lasts.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn workers_that_crash_every_few_seconds_bring_a_node_back() {
    let same_name = |_: u128| "w1".to_owned();
    let new_name = |number: u128| format!("w1-{number}");
    let namings: [(&str, &dyn Fn(u128) -> String); 2] = [("the same name", &same_name), ("new names", &new_name)];

    for (seed, seconds) in [(71, 7), (72, 9), (73, 11)] {
        for (naming, name_of) in namings {
            let lifetime = Duration::from_secs(seconds);
            let after_stop = seconds_to_recover(&crashed_during_a_stop(seed).await, lifetime, name_of).await;
            let after_intent = seconds_to_recover(&crashed_before_a_start(seed).await, lifetime, name_of).await;

            let shown =
                format!("lifetime {seconds} s, {naming}: {after_stop:.0} s, {after_intent:.0} s after a start intent");
            println!("{shown}");
            assert!(after_stop < 60.0, "{shown}");
            assert!(after_intent < 120.0, "{shown}");
        }
    }
}

/// The leader's count reveals this only if the node was stopped for longer than it has run since.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_refills_and_restarts_during_a_takeover_is_not_reported_as_intact() {
    let emptied = vec![Fault::ComesBackEmpty { node: 0 }, Fault::ExitsOnceAfterRejoining { node: 0 }];
    for (faults, expected) in [(emptied, DataKept::Unknown), (vec![], DataKept::Yes)] {
        let rig = Rig::new(WorldConfig { faults, ec2_start: Duration::from_secs(20), ..quick_world(600) });
        rig.world.with(|w| w.hide_disk(0));
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = rig.spawn(0);

        // The replica is updated first, so the second start is that of node 0.
        rig.until("InstanceStarted", 2).await;
        worker.abort();
        tokio::time::sleep(Duration::from_secs(10)).await;
        let (_successor, _stop) = rig.spawn(1);

        rig.until("CaughtUp", 2).await;
        let stream = rig.read().await;
        let caught_up = stream.events().rev().find_map(|event| match event {
            Event::CaughtUp(caught_up) => Some(caught_up),
            _ => None,
        });
        assert_eq!(caught_up.unwrap().data_kept.kept, expected, "{caught_up:?}\n{stream}");
    }
}
