//! Changes of the leader that go wrong: no other voter can lead, or a voter dies and stays dead.

use esdb_rollout_core::update::event::{CancelRequested, RollbackRequested};
use esdb_rollout_rig::Rig;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::canary::{cluster, notice, request, request_data};
use super::{LIMIT, Process, Shell, seconds};
use crate::write_probe::retry;

fn resize() -> Value {
    json!({ "cluster": "prod", "targetInstanceType": "m6i.large" })
}

async fn start(data: Value, load: f64) -> (Rig, Process) {
    let rig = cluster(640, load);
    request(&rig, data).await;
    let worker = Shell::new(&rig).worker(&rig, 0, &[]);
    (rig, worker)
}

fn assert_names_a_followers_port(rig: &Rig, text: &str) {
    let named: Vec<usize> = (0..3).filter(|n| text.contains(&format!("10.0.1.{}:1112", n + 1))).collect();
    let leader = rig.world.with(|w| w.leader().unwrap());
    assert!(text.contains("unable to fail over") && !named.is_empty() && !named.contains(&leader), "{text}");
    assert!(rig.world.with(|w| (0..3).all(|n| w.priority(n) == 0)));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_handover_that_restarts_a_voter_ends_after_the_second_attempt_except_in_a_rollback() {
    for is_rollback in [false, true] {
        let mut data = resize();
        data["rollbackOf"] = json!(is_rollback.then(uuid::Uuid::max));
        let (rig, _worker) = start(data, 2.0).await;
        rig.world.with(|w| w.close_followers_replication_ports());

        let stream = rig.until_end(LIMIT).await;
        let end = stream.expect_failed();
        let attempts = if is_rollback { 5 } else { 2 };
        assert_eq!(end.code, "leaderDoesNotResign", "{stream}");
        assert_eq!(stream.count("ResignationRequested"), attempts, "{stream}");
        if !is_rollback {
            assert_names_a_followers_port(&rig, &end.remedy);
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_canarys_election_that_restarts_a_voter_parks_after_the_second_attempt() {
    let (rig, _worker) = start(request_data(5), 2.0).await;
    rig.world.with(|w| w.close_followers_replication_ports());
    let stream = rig.read_after("UpdateParked").await;
    assert_eq!(stream.count("ElectionRequested"), 2, "{stream}");
    assert_names_a_followers_port(&rig, &notice(&stream.status(), "canaryNotElected"));

    rig.world.with(|w| w.cease_faults());
    retry(&rig, 2).await;
    rig.until_end(LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_failed_canary_keeps_all_its_resignations() {
    let (rig, _worker) = start(request_data(5), 8.0).await;
    let before = rig.read_after("CanaryStarted").await.count("ElectionRequested");
    rig.world.with(|w| w.close_followers_replication_ports());
    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.count("ElectionRequested") - before, 6, "{stream}");
    assert_eq!(stream.count("ResignationRequested"), 5, "{stream}");
}

/// Ends the process of the first voter that gets this priority, or of a follower beside it. Nothing restarts it.
async fn shut_down_at_priority(rig: &Rig, priority: i32, is_itself: bool) {
    for _ in 0..60_000 {
        if let Some(changed) = rig.world.with(|w| (0..3).find(|n| w.priority(*n) == priority)) {
            return rig.world.with(|w| {
                let other = (0..3).find(|n| *n != changed && w.leader() != Some(*n)).unwrap();
                w.shutdown(if is_itself { changed } else { other });
            });
        }
        sleep(seconds(1) / 100).await;
    }
    panic!("no voter gets priority {priority}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_voter_that_dies_in_a_canarys_election_causes_an_alert_and_does_not_block_a_cancellation() {
    for (priority, is_canary, minutes) in [(1, true, 5), (1, false, 65), (-1, false, 5)] {
        let (rig, _worker) = start(request_data(5), 8.0).await;
        shut_down_at_priority(&rig, priority, is_canary).await;
        sleep(seconds(minutes * 60)).await;
        let stream = rig.read().await;
        assert_eq!(stream.verdict(), "parked", "{priority} {is_canary}\n{stream}");

        rig.append(CancelRequested::default().into(), 2).await;
        rig.until_end(seconds(60)).await;
        let status = rig.read().await.status();
        assert_eq!(status["notices"].to_string().contains("priorityNotRestored"), is_canary, "{status:#}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canary_that_dies_with_a_changed_priority_is_rolled_back() {
    for has_failed in [true, false] {
        let (rig, _worker) = start(request_data(5), 8.0).await;
        shut_down_at_priority(&rig, if has_failed { -1 } else { 1 }, true).await;
        if !has_failed {
            rig.until("UpdateParked", 1).await;
            rig.append(RollbackRequested::default().into(), 2).await;
        }

        rig.until_end(seconds(600)).await;
        assert!(rig.world.with(|w| (0..3).all(|n| w.instance_type(n) == "m6i.2xlarge" && w.priority(n) == 0)));
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_leader_that_dies_with_a_lowered_priority_does_not_block_a_cancellation() {
    let (rig, _worker) = start(resize(), 2.0).await;
    shut_down_at_priority(&rig, -1, true).await;
    rig.append(CancelRequested::default().into(), 2).await;

    let stream = rig.until_end(seconds(300)).await;
    let warning = notice(&rig.read().await.status(), "priorityNotRestored");
    assert!(stream.state().broken.is_none() && warning.contains("/admin/node/priority/0"), "{warning}");
}
