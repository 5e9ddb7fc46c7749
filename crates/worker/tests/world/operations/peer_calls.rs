//! A restarted node that denies its peers' calls.

use esdb_rollout_core::event::{CancelRequested, ResumeRequested, RollbackRequested};
use esdb_rollout_rig::quick_world;
use esdb_rollout_sim::world::Shape;

use super::missing_nodes::{resize, rollback_of, submit};
use super::*;
use crate::write_probe::retry;

/// `esdb-1`, the first voter in the order.
const FIRST_VOTER: usize = 0;

/// `esdb-3`, the last node in the order.
const LEADER: usize = 2;

fn cluster(has_metrics: bool) -> Rig {
    let rig = Rig::shaped(quick_world(3), Shape::default().with(|shape| shape.has_no_metrics = !has_metrics));
    assert_eq!(rig.world.with(|w| w.leader()), Some(LEADER));
    rig
}

/// Starts an update, whose command restarts the server if it has one.
async fn run(rig: &Rig, spec: &Spec) -> Process {
    let shell = Shell::with(rig, with_restart(TIMEOUT), |world, n| {
        world.with(|w| w.restart_from_inside(n, seconds(3)));
        RunResult::default()
    });
    start(rig, spec).await;
    shell.worker(rig, 0, &[])
}

/// Runs an update until it has been parked for ten minutes after its first voter.
async fn parked(has_metrics: bool, spec: &Spec) -> (Rig, Process) {
    let rig = cluster(has_metrics);
    rig.world.with(|w| w.deny_peers_after_restart(FIRST_VOTER));
    let worker = run(&rig, spec).await;
    sleep(seconds(900)).await;

    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some("peerCallsDenied"), "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 2, "{stream}");
    assert_eq!(stream.count("NodeSelected"), 2, "{stream}");
    (rig, worker)
}

fn resized_nodes(rig: &Rig) -> usize {
    rig.world.with(|w| (0..4).filter(|n| w.instance_type(*n) == "m6i.xlarge").count())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_update_parks_after_the_first_such_node_until_it_accepts_a_call() {
    let (rig, _worker) = parked(true, &resize()).await;
    let park = rig.read().await.state().parked.clone().unwrap();
    assert_contains(&park.found, &["esdb-1", "unable to fail over", "do not stop the leader"]);
    assert_contains(&park.remedy, &[&format!("`esdb-rollout retry {}`", rig.update)]);

    let status =
        UpdateStatus::in_history(rig.update, &*rig.read().await, &LiveObservations::default(), rig.clock.wall());
    assert_eq!(status.to_string().matches("do not stop the leader").count(), 1, "{status}");

    rig.append(ResumeRequested::default().into(), 2).await;
    sleep(seconds(60)).await;
    assert_eq!(resized_nodes(&rig), 2, "a resume does not end the park");

    rig.world.with(|w| w.accept_peers(FIRST_VOTER));
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert!(stream.warnings().is_empty(), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn each_command_ends_the_park_although_the_node_is_never_repaired() {
    let (rig, _worker) = parked(true, &resize()).await;
    rig.append(CancelRequested::default().into(), 2).await;
    let stream = rig.until_end(seconds(60)).await.assert_verdict("cancelled");
    assert_eq!(stream.warnings(), ["peerCallsDenied"]);

    // The rollback of a finished update restarts the node again, and does not park.
    let spec = rollback_of(rig.update);
    let back = submit(&rig, spec, json!({ "targetInstanceType": "m6i.large", "nodes": ["esdb-1", "esdb-4"] })).await;
    back.until_end(seconds(600)).await.assert_completed();
    assert_eq!(resized_nodes(&rig), 0);

    let (rig, _worker) = parked(true, &resize()).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    rig.until_end(seconds(600)).await;
    assert_eq!(resized_nodes(&rig), 0);

    let (rig, _worker) = parked(true, &resize()).await;
    retry(&rig, 2).await;
    rig.until("NodeUpdated", 3).await;

    // A successor can repair the node.
    let (rig, _worker) = parked(true, &resize()).await;
    rig.world.with(|w| w.accept_peers_after_restart(FIRST_VOTER));
    let successor = submit(&rig, patch(), json!({ "supersedes": rig.update })).await;
    let stream = successor.until_end(LIMIT).await.assert_completed();
    assert!(stream.warnings().is_empty(), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_result_names_the_last_node() {
    let rig = cluster(true);
    rig.world.with(|w| w.deny_peers_after_restart(LEADER));
    let _worker = run(&rig, &resize()).await;

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_contains(&stream.status()["warnings"], &["peerCallsDenied", "esdb-3", "do not stop the leader"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_healthy_node_is_watched_only_after_a_command_and_without_metrics() {
    for (has_metrics, spec, waits) in
        [(true, resize(), 0), (false, resize(), 0), (true, patch(), 0), (false, patch(), 4)]
    {
        let rig = cluster(has_metrics);
        let _worker = run(&rig, &spec).await;

        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert_eq!(stream.lines().matches("peerCallAwaited").count(), waits, "{stream}");
        assert!(stream.warnings().is_empty(), "{stream}");
    }

    // That watch finds a denial.
    parked(false, &patch()).await;
}

/// On three real 26.0.3 servers, each peer listed such a node as dead for 22% to 53% of the time.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_simulated_peers_list_such_a_node_like_real_ones() {
    let rig = cluster(true);
    rig.world.with(|w| {
        w.deny_peers_after_restart(FIRST_VOTER);
        w.restart_from_inside(FIRST_VOTER, seconds(3));
    });
    sleep(seconds(60)).await;

    let address = rig.world.with(|w| w.address(FIRST_VOTER).clone());
    let mut listed_as_dead = 0;
    for _ in 0..4000 {
        sleep(Duration::from_millis(300)).await;
        let view = rig.world.with(|w| w.view(LEADER));
        listed_as_dead += usize::from(view.members.iter().any(|member| member.address == address && !member.is_alive));
    }
    assert!((800..=2000).contains(&listed_as_dead), "{listed_as_dead}");
}
