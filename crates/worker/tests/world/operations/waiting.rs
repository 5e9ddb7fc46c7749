//! What a paused update, or one outside its window, keeps and what it undoes.

use esdb_rollout_core::domain::instance::FENCE_TAG;
use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::event::{Operation, PauseRequested, ResumeRequested, Spec};
use esdb_rollout_rig::{Rig, put_spec, quick_world};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{LIMIT, REPLICA, Shell, append_request, seconds};

/// The hooks that take a node out of a proxy before its update, and put it back afterwards.
const PROXY: &[&str] = &["drain", "refill"];

async fn request(rig: &Rig, mut data: Value) {
    data["cluster"] = json!("prod");
    append_request(rig, data).await;
}

fn slow_scavenge() -> Value {
    let mut data = json!({ "nodes": ["esdb-4"] });
    put_spec(&Spec::new(Operation::Scavenge(Scavenge::default())), &mut data);
    data["scavenge"] = json!({ "throttlePercent": 5 });
    data
}

fn notice_codes(status: &Value) -> Vec<&str> {
    status["notices"].as_array().unwrap().iter().map(|notice| notice["code"].as_str().unwrap()).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_pause_before_the_stop_undoes_the_drain_and_the_reservation_until_the_resume() {
    let rig = Rig::new(quick_world(620));
    let truth = rig.watch_truth();
    let shell = Shell::new(&rig);
    request(&rig, json!({ "strategy": "Ec2InstanceRestartWithCapacity", "nodes": ["esdb-4"] })).await;
    let _worker = shell.worker(&rig, 0, PROXY);

    rig.until("NodeSelected", 1).await;
    assert!(notice_codes(&rig.read().await.status()).contains(&"capacityReserved"));

    rig.append(PauseRequested::default().into(), 2).await;
    sleep(seconds(120)).await;
    let stream = rig.read().await;
    let reservations = || rig.world.with(|w| w.reservations().len());
    assert_eq!(truth.stops(), [0; 4], "{stream}");
    assert!(shell.drained().is_empty(), "{stream}");
    assert_eq!(reservations(), 0, "{stream}");

    // The node stays selected.
    let status = stream.status();
    assert_eq!(status["inHand"], json!("esdb-4"), "{status}");
    assert_eq!(notice_codes(&status), vec!["paused", "nodeKept"], "{status}");

    rig.append(ResumeRequested::default().into(), 3).await;
    rig.until("InstanceStopRequested", 1).await;
    assert_eq!(shell.drained(), ["esdb-4"], "{}", rig.read().await);
    assert!(reservations() > 0, "{}", rig.read().await);

    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.verdict(), "completed");
    assert_eq!(stream.count("NodeSelected"), 1);
    assert_eq!(truth.check(), vec![0, 0, 0, 1]);
    assert!(shell.drained().is_empty(), "{stream}");
    assert_eq!(reservations(), 0, "{stream}");

    let drains = shell.runs("drain");
    assert_eq!(drains.len(), 2, "{stream}");
    assert_ne!(drains[0].id, drains[1].id, "a receiver may ignore a repeated id");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scavenge_that_waits_leaves_its_node_undrained_and_tagged() {
    for has_window in [false, true] {
        let rig = Rig::new(quick_world(621));
        let mut data = slow_scavenge();
        if has_window {
            data["window"] = json!({ "cron": "*/10 * * * *", "minutes": 1, "timeZone": "UTC" });
        }
        request(&rig, data).await;
        let shell = Shell::new(&rig);
        let _worker = shell.worker(&rig, 0, PROXY);

        // The scavenge waits either because its window closes, or because of a pause.
        rig.until("ScavengeStarted", 1).await;
        if !has_window {
            rig.append(PauseRequested::default().into(), 2).await;
        }
        sleep(seconds(150)).await;

        let stream = rig.read().await;
        let is_tagged = rig.world.with(|w| w.facts().instances[REPLICA].details.tags.contains_key(FENCE_TAG));
        assert!(shell.drained().is_empty(), "{stream}");
        assert!(is_tagged, "{stream}");
        assert!(stream.status().to_string().contains("esdb-4 stays selected and keeps its tag"), "{stream}");

        if !has_window {
            rig.append(ResumeRequested::default().into(), 3).await;
        }
        rig.until("TaskStarted", 2).await;
        assert_eq!(shell.drained(), ["esdb-4"], "{}", rig.read().await);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_is_stopped_during_its_paused_scavenge_is_reported() {
    let rig = Rig::new(quick_world(622));
    request(&rig, json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 5 }, "nodes": ["esdb-1"] })).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    rig.until("ScavengeStarted", 1).await;
    rig.append(PauseRequested::default().into(), 2).await;
    rig.until("TaskEnded", 1).await;
    rig.fleet.stop(&rig.world.with(|w| w.instance_of(0).clone())).await.unwrap();
    sleep(seconds(30)).await;

    let stream = rig.read().await;
    let status = stream.status();
    let alert = &stream.status()["notices"][0];
    assert_eq!(alert["code"], json!("voterDown"), "{status}\n{stream}");
    assert_eq!(alert["severity"], json!("alert"), "{status}\n{stream}");
    assert_eq!(status["notRunning"], json!(["esdb-1"]));
}
