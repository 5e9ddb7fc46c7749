//! The recording of outages that the update did not cause.

use std::time::Duration;

use esdb_rollout_core::domain::instance::{ACCEPTS_TAG, InstanceState};
use esdb_rollout_core::event::{CancelRequested, Gate, UpdateRequested};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request, world};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{LIMIT, Process, Shell, seconds};

/// Starts a resize that waits for an approval after its first node. Returns a follower.
async fn at_a_gate(seed: u64) -> (Rig, Process, usize) {
    let rig = Rig::new(quick_world(seed));
    // Terraform launched the instances, so the result lists the resized ones as drift.
    rig.world.with(|w| {
        for n in 0..4 {
            w.set_client_token(n, "terraform-1");
            w.facts_mut().instances[n].details.tags.insert(ACCEPTS_TAG.into(), "infrastructureAsCode".into());
        }
    });

    rig.append(UpdateRequested { gates: Some(vec![Gate::AfterFirst]), ..request("m6i.xlarge") }.into(), 1).await;
    let worker = Shell::new(&rig).worker(&rig, 0, &[]);
    rig.until("ApprovalAwaited", 1).await;

    let follower = (rig.world.with(|w| w.leader()).unwrap() + 1) % 3;
    (rig, worker, follower)
}

async fn hang(rig: &Rig, n: usize, duration: Duration) {
    rig.world.with(|w| w.freeze(n));
    sleep(duration).await;
    rig.world.with(|w| w.unfreeze(n));
}

fn notices(stream: &Snapshot, code: &str) -> Vec<Value> {
    stream.status()["notices"].as_array().unwrap().iter().filter(|notice| notice["code"] == code).cloned().collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_blip_and_an_election_are_not_recorded() {
    let (rig, _worker, follower) = at_a_gate(630).await;
    hang(&rig, follower, seconds(7)).await;
    sleep(seconds(20)).await;
    rig.world.with(|w| w.kill(w.leader().unwrap()));
    sleep(seconds(60)).await;

    let stream = rig.read().await;
    assert_eq!(stream.count("MemberDown"), 0, "{stream}");
    assert_eq!(stream.count("QuorumLost"), 0, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_flapping_voter_adds_a_few_events_and_stays_reported_until_it_is_stable() {
    let (rig, _worker, follower) = at_a_gate(631).await;
    for _ in 0..30 {
        hang(&rig, follower, seconds(25)).await;
        sleep(seconds(25)).await;
    }

    let stream = rig.read().await;
    assert_eq!(stream.count("MemberDown"), 3, "{stream}");
    assert_eq!(stream.count("MemberUp"), 2, "{stream}");
    assert_eq!(notices(&stream, "voterDown")[0]["title"], format!("esdb-{} keeps going DOWN", follower + 1));

    // Once the voter is stable, only the past outages are reported.
    sleep(seconds(300)).await;
    let stream = rig.read().await;
    assert_eq!(notices(&stream, "voterDown").len(), 0, "{stream}");
    assert_eq!(notices(&stream, "outage").len(), 3, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn another_worker_records_the_end_of_an_outage() {
    let (rig, worker, follower) = at_a_gate(632).await;
    rig.world.with(|w| w.freeze(follower));
    rig.until("MemberDown", 1).await;

    drop(worker);
    rig.world.with(|w| w.unfreeze(follower));
    let _worker = Shell::new(&rig).worker(&rig, 1, &[]);

    let stream = rig.read_after("MemberUp").await;
    assert_eq!(stream.count("MemberDown"), 1, "{stream}");
    assert_eq!(notices(&stream, "voterDown").len(), 0, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_terminated_voter_is_to_be_replaced_and_is_not_listed_as_drift() {
    let (rig, _worker, _) = at_a_gate(633).await;
    rig.world.with(|w| {
        let mut instance = w.describe_instances(&[w.instance_of(0).clone()]).unwrap().remove(0);
        instance.state = InstanceState::Terminated;
        w.follow_instance(0, &instance);
    });
    sleep(seconds(45)).await;

    let alert = notices(&rig.read().await, "voterDown").remove(0);
    assert!(alert["remedy"].as_str().unwrap().contains("replace esdb-1"), "{alert}");
    assert!(alert.get("command").is_none(), "{alert}");

    rig.append(CancelRequested::default().into(), 2).await;
    let status = rig.until_end(LIMIT).await.status();
    assert_eq!(status["notRunning"], json!(["esdb-1"]));
    let drift = status["drift"].to_string();
    assert!(drift.contains("esdb-4"), "{status}");
    assert!(!drift.contains("esdb-1"), "{status}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lost_quorum_is_recorded_afterwards_with_its_length() {
    let rig = Rig::new(world(634));
    let leader = rig.world.with(|w| w.leader()).unwrap();
    let nodes = Some(vec![format!("esdb-{}", (leader + 1) % 3 + 1).as_str().into()]);
    rig.append(UpdateRequested { nodes, ..request("m6i.xlarge") }.into(), 1).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    // The other follower hangs while the first one is stopped.
    rig.until("InstanceStopRequested", 1).await;
    sleep(seconds(10)).await;
    hang(&rig, (leader + 2) % 3, seconds(30)).await;

    let stream = rig.until_end(LIMIT).await;
    let outage = stream.update().outages().iter().find(|outage| outage.node.is_none()).expect("QuorumLost");
    let lasted = outage.until.unwrap().duration_since(outage.since).as_secs_f64().round();
    assert!((27.0..40.0).contains(&lasted), "{lasted}\n{stream}");
    let stated = format!("the cluster had no quorum for {lasted}");
    assert!(stream.status()["notices"].to_string().contains(&stated), "{}", stream.status());
}
