//! A restarted node that denies its peers' calls, or whose calls they deny.

use esdb_rollout_core::event::{CancelRequested, ResumeRequested, RollbackRequested};
use esdb_rollout_rig::quick_world;
use esdb_rollout_sim::world::{DeniedNode, Metrics, Shape};

use super::missing_nodes::{resize, rollback_of, submit};
use super::*;
use crate::write_probe::retry;

/// `esdb-1`, the first voter in the order.
const FIRST_VOTER: usize = 0;

/// `esdb-3`, the last node in the order.
const LEADER: usize = 2;

/// `esdb-4`, the first node in the order.
const REPLICA: usize = 3;

fn cluster(metrics: Metrics) -> Rig {
    let rig = Rig::shaped(quick_world(3), Shape::default().with(|shape| shape.metrics = metrics));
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
async fn parked(metrics: Metrics, spec: &Spec) -> (Rig, Process) {
    let rig = cluster(metrics);
    rig.world.with(|w| w.deny_peers_after_restart(FIRST_VOTER));
    let worker = run(&rig, spec).await;
    sleep(seconds(900)).await;

    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some("peerCallsDenied"), "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 2, "{stream}");
    assert_eq!(stream.count("NodeSelected"), 2, "{stream}");
    (rig, worker)
}

async fn status_text(rig: &Rig) -> String {
    let stream = rig.read().await;
    UpdateStatus::in_history(rig.update, &stream, &LiveObservations::default(), rig.clock.wall()).to_string()
}

fn resized_nodes(rig: &Rig) -> usize {
    rig.world.with(|w| (0..4).filter(|n| w.instance_type(*n) == "m6i.xlarge").count())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_update_parks_after_the_first_such_node_until_it_accepts_a_call() {
    let (rig, _worker) = parked(Metrics::Complete, &resize()).await;
    let park = rig.read().await.state().parked.clone().unwrap();
    assert_contains(&park.found, &["esdb-1", "unable to fail over", "do not stop the leader"]);
    assert_contains(&park.remedy, &[&format!("`esdb-rollout retry {}`", rig.update)]);

    let status = status_text(&rig).await;
    assert_eq!(status.matches("do not stop the leader").count(), 1, "{status}");

    rig.append(ResumeRequested::default().into(), 2).await;
    sleep(seconds(60)).await;
    assert_eq!(resized_nodes(&rig), 2, "a resume does not end the park");

    rig.world.with(|w| w.accept_peers(FIRST_VOTER));
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert!(stream.warnings().is_empty(), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn each_command_ends_the_park_although_the_node_is_never_repaired() {
    let (rig, _worker) = parked(Metrics::Complete, &resize()).await;
    rig.append(CancelRequested::default().into(), 2).await;
    let stream = rig.until_end(seconds(60)).await.assert_verdict("cancelled");
    assert_eq!(stream.warnings(), ["peerCallsDenied"]);

    // The rollback of a finished update restarts the node again, and does not park.
    let spec = rollback_of(rig.update);
    let back = submit(&rig, spec, json!({ "targetInstanceType": "m6i.large", "nodes": ["esdb-1", "esdb-4"] })).await;
    back.until_end(seconds(600)).await.assert_completed();
    assert_eq!(resized_nodes(&rig), 0);

    let (rig, _worker) = parked(Metrics::Complete, &resize()).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    rig.until_end(seconds(600)).await;
    assert_eq!(resized_nodes(&rig), 0);

    let (rig, _worker) = parked(Metrics::Complete, &resize()).await;
    retry(&rig, 2).await;
    rig.until("NodeUpdated", 3).await;

    // A successor can repair the node.
    let (rig, _worker) = parked(Metrics::Complete, &resize()).await;
    rig.world.with(|w| w.accept_peers_after_restart(FIRST_VOTER));
    let successor = submit(&rig, patch(), json!({ "supersedes": rig.update })).await;
    let stream = successor.until_end(LIMIT).await.assert_completed();
    assert!(stream.warnings().is_empty(), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_result_names_the_last_node() {
    for is_denied in [false, true] {
        let rig = cluster(Metrics::Complete);
        if is_denied {
            rig.world.with(|w| w.deny_node_after_restart(LEADER, DeniedNode::CatchesUp));
        } else {
            rig.world.with(|w| w.deny_peers_after_restart(LEADER));
        }
        let _worker = run(&rig, &resize()).await;

        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert_contains(&stream.status()["warnings"], &["peerCallsDenied", "esdb-3", "do not stop the leader"]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_healthy_node_is_watched_only_after_a_command_and_without_metrics() {
    let cases = [
        (Metrics::Complete, resize(), 0),
        (Metrics::Disabled, resize(), 0),
        (Metrics::Failing, resize(), 0),
        (Metrics::WithoutGossip, resize(), 0),
        (Metrics::WithoutOwnCalls, resize(), 0),
        (Metrics::Complete, patch(), 0),
        (Metrics::Disabled, patch(), 4),
        (Metrics::Failing, patch(), 4),
    ];
    for (metrics, spec, waits) in cases {
        let rig = cluster(metrics);
        let _worker = run(&rig, &spec).await;

        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert_eq!(stream.lines().matches("peerCallAwaited").count(), waits, "{metrics:?}: {stream}");
        assert!(stream.warnings().is_empty(), "{metrics:?}: {stream}");
    }

    // That watch finds a denial.
    parked(Metrics::Disabled, &patch()).await;
}

/// Runs a resize until it has been parked for some minutes after node `n`, which its peers deny.
async fn parked_after_denied(n: usize) -> (Rig, Process) {
    let rig = cluster(Metrics::Complete);
    rig.world.with(|w| w.deny_node_after_restart(n, DeniedNode::CatchesUp));
    let worker = run(&rig, &resize()).await;
    sleep(seconds(400)).await;

    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some("peerCallsDenied"), "{stream}");
    assert_eq!(stream.count("NodeSelected"), if n == REPLICA { 1 } else { 2 }, "{stream}");
    assert_eq!(stream.count("PeerCallsAccepted"), 0, "the node's accepted calls do not end the park: {stream}");
    (rig, worker)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_update_parks_after_a_node_that_its_peers_deny_until_one_of_its_calls_succeeds() {
    for (n, name) in [(REPLICA, "esdb-4"), (FIRST_VOTER, "esdb-1")] {
        let (rig, _worker) = parked_after_denied(n).await;
        let park = rig.read().await.state().parked.clone().unwrap();
        assert_contains(&park.found, &[name, "calls to its peers"]);
        assert_eq!(park.found.matches("esdb-").count(), 1, "it names no peer: {}", park.found);
        assert_contains(&park.remedy, &["clientAuth", &format!("`esdb-rollout retry {}`", rig.update)]);

        rig.world.with(|w| w.accept_peers(n));
        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert!(stream.warnings().is_empty(), "{stream}");
    }

    let (rig, _worker) = parked_after_denied(REPLICA).await;
    retry(&rig, 2).await;
    assert_eq!(rig.until_end(LIMIT).await.assert_completed().warnings(), ["peerCallsDenied"]);

    let (rig, _worker) = parked_after_denied(FIRST_VOTER).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    rig.until_end(seconds(600)).await;
    assert_eq!(resized_nodes(&rig), 0);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_whose_denial_changes_its_direction_still_blocks_the_next_node() {
    let (rig, _worker) = parked(Metrics::Complete, &resize()).await;
    rig.world.with(|w| {
        w.accept_peers_after_restart(FIRST_VOTER);
        w.deny_node_after_restart(FIRST_VOTER, DeniedNode::CatchesUp);
        w.restart_from_inside(FIRST_VOTER, seconds(3));
    });
    sleep(seconds(600)).await;

    let stream = rig.read().await;
    assert_eq!(stream.count("NodeSelected"), 2, "{stream}");
    assert_contains(&stream.state().parked.as_ref().expect("a park").found, &["esdb-1", "calls to its peers"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_status_says_why_a_voter_that_its_peers_deny_does_not_catch_up() {
    let rig = cluster(Metrics::Complete);
    rig.world.with(|w| w.deny_node_after_restart(FIRST_VOTER, DeniedNode::StaysUnknown));
    let _worker = run(&rig, &resize()).await;
    rig.until("NodeRejoined", 2).await;

    sleep(seconds(60)).await;
    assert_eq!(park_code(&rig.read().await), None);
    assert_contains(&status_text(&rig).await, &["Unknown", "clientAuth"]);

    sleep(seconds(1200)).await;
    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some("catchUpStalled"), "{stream}");
    assert_eq!(stream.count("UpdateParked"), 1, "{stream}");
    assert_contains(&stream.state().parked.as_ref().unwrap().found, &["calls to its peers"]);

    rig.world.with(|w| w.accept_peers(FIRST_VOTER));
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.count("PeerCallsDenied"), 0, "{stream}");
}

/// On three real 26.0.3 servers, each peer listed such a node as dead for 22% to 53% of the time.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_simulated_peers_list_such_a_node_like_real_ones() {
    let rig = cluster(Metrics::Complete);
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
