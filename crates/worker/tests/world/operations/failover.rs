//! Changes of the leader that go wrong: no other voter can lead, or a voter dies and stays dead.

use esdb_rollout_core::event::{CancelRequested, RollbackRequested};
use esdb_rollout_rig::Rig;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::canary::{HEAVY_LOAD, LIGHT_LOAD, cluster, notice, request_data};
use super::{LIMIT, Process, Shell, append_request, assert_contains, seconds};
use crate::write_probe::retry;

/// The priority of a canary that is to win an election.
const RAISED: i32 = 1;

/// The priority of a leader, or of a failed canary, that is to lose an election.
const LOWERED: i32 = -1;

fn resize() -> Value {
    json!({ "cluster": "prod", "targetInstanceType": "m6i.large" })
}

async fn start(data: Value, load: f64) -> (Rig, Process) {
    let rig = cluster(640, load);
    append_request(&rig, data).await;
    let worker = Shell::new(&rig).worker(&rig, 0, &[]);
    (rig, worker)
}

/// Asserts that `text` names the replication port of a follower and not the leader's, and that no priority is left
/// changed.
#[track_caller]
fn assert_names_a_followers_port(rig: &Rig, text: &str) {
    let named: Vec<usize> = (0..3).filter(|n| text.contains(&format!("10.0.1.{}:1112", n + 1))).collect();
    let leader = rig.world.with(|w| w.leader().unwrap());
    assert_contains(text, &["unable to fail over"]);
    assert!(!named.is_empty(), "{text}");
    assert!(!named.contains(&leader), "{text}");

    assert!(rig.world.with(|w| (0..3).all(|n| w.priority(n) == 0)));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_handover_that_restarts_a_voter_ends_after_the_second_attempt_except_in_a_rollback() {
    for is_rollback in [false, true] {
        let mut data = resize();
        data["rollbackOf"] = json!(is_rollback.then(uuid::Uuid::max));
        let (rig, _worker) = start(data, LIGHT_LOAD).await;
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
    let (rig, _worker) = start(request_data(5), LIGHT_LOAD).await;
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
    let (rig, _worker) = start(request_data(5), HEAVY_LOAD).await;
    let before = rig.read_after("CanaryStarted").await.count("ElectionRequested");
    rig.world.with(|w| w.close_followers_replication_ports());

    // Both limits are reached: `CANARY_RESIGNATIONS_MAX`, and then `RESIGNATIONS_MAX` in the rollback.
    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.count("ElectionRequested") - before, 6, "{stream}");
    assert_eq!(stream.count("ResignationRequested"), 5, "{stream}");
}

/// The voter that dies when a priority is changed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    ChangedVoter,
    OtherFollower,
}

/// Waits up to ten minutes until a voter gets this priority, and ends the victim's process. Nothing restarts it.
async fn shut_down_at_priority(rig: &Rig, priority: i32, victim: Victim) {
    for _ in 0..60_000 {
        if let Some(changed) = rig.world.with(|w| (0..3).find(|n| w.priority(*n) == priority)) {
            rig.world.with(|w| {
                let other = (0..3).find(|n| *n != changed && w.leader() != Some(*n)).unwrap();
                w.shutdown(if victim == Victim::ChangedVoter { changed } else { other });
            });
            return;
        }
        sleep(seconds(1) / 100).await;
    }
    panic!("no voter gets priority {priority}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_voter_that_dies_in_a_canarys_election_causes_an_alert_and_does_not_block_a_cancellation() {
    for (priority, victim, parks_within_minutes) in
        [(RAISED, Victim::ChangedVoter, 5), (RAISED, Victim::OtherFollower, 65), (LOWERED, Victim::OtherFollower, 5)]
    {
        let (rig, _worker) = start(request_data(5), HEAVY_LOAD).await;
        shut_down_at_priority(&rig, priority, victim).await;
        sleep(seconds(parks_within_minutes * 60)).await;
        let stream = rig.read().await;
        assert_eq!(stream.verdict(), "parked", "{priority} {victim:?}\n{stream}");

        rig.append(CancelRequested::default().into(), 2).await;
        rig.until_end(seconds(60)).await;
        let status = rig.read().await.status();
        let has_warning = status["notices"].to_string().contains("priorityNotRestored");
        assert_eq!(has_warning, victim == Victim::ChangedVoter, "{status:#}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canary_that_dies_with_a_changed_priority_is_rolled_back() {
    for has_failed in [true, false] {
        let (rig, _worker) = start(request_data(5), HEAVY_LOAD).await;
        shut_down_at_priority(&rig, if has_failed { LOWERED } else { RAISED }, Victim::ChangedVoter).await;
        if !has_failed {
            rig.until("UpdateParked", 1).await;
            rig.append(RollbackRequested::default().into(), 2).await;
        }

        rig.until_end(seconds(600)).await;
        assert!(rig.world.with(|w| (0..3).all(|n| w.instance_type(n) == "m6i.2xlarge")));
        assert!(rig.world.with(|w| (0..3).all(|n| w.priority(n) == 0)));
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_leader_that_dies_with_a_lowered_priority_does_not_block_a_cancellation() {
    let (rig, _worker) = start(resize(), LIGHT_LOAD).await;
    shut_down_at_priority(&rig, LOWERED, Victim::ChangedVoter).await;
    rig.append(CancelRequested::default().into(), 2).await;

    let stream = rig.until_end(seconds(300)).await;
    let warning = notice(&rig.read().await.status(), "priorityNotRestored");
    assert!(stream.state().broken.is_none(), "{stream}");
    assert_contains(warning, &["/admin/node/priority/0"]);
}
