//! The wait after a voter has started outside an update, its waiver, and the order of the nodes.

use std::time::Duration;

use esdb_rollout_core::event::{CheckWaived, PlannedCheck, Severity, UpdateRequested};
use esdb_rollout_rig::{Rig, quick_world, request};
use serde_json::json;

/// What happens during a resize of a new cluster.
struct Case {
    is_waived: bool,
    /// Whether a voter that is not updated restarts after the first node.
    restarts_after_plan: bool,
}

#[derive(Debug, PartialEq)]
struct Outcome {
    /// The number of voters that the plan reports as recently started.
    noted_voters: usize,
    has_waited: bool,
}

/// Resizes one follower and the leader of a cluster that has just started.
async fn resize_new_cluster(case: Case) -> Outcome {
    let rig = Rig::new(quick_world(551));
    let truth = rig.watch_truth();
    rig.world.with(|w| w.has_run_for(Duration::from_secs(20)));
    let leader = rig.world.with(|w| w.leader()).unwrap();

    // One follower is excluded, because a pending voter that restarts is updated first and causes no wait.
    let follower = (leader + 1) % 3;
    let excluded = (leader + 2) % 3;
    let nodes = Some([follower, leader].map(|n| format!("esdb-{}", n + 1).as_str().into()).to_vec());
    rig.append(UpdateRequested { nodes, dwell_seconds: Some(30.0), ..request("m6i.xlarge") }.into(), 1).await;
    if case.is_waived {
        let waiver = json!({ "answers": 0, "check": "voterRestarted", "why": "new cluster" });
        rig.append(serde_json::from_value::<CheckWaived>(waiver).unwrap().into(), 2).await;
    }

    let _worker = rig.spawn(0);
    if case.restarts_after_plan {
        rig.until("NodeUpdated", 1).await;
        rig.world.with(|w| w.kill(excluded));
    }

    let stream = rig.until_end(Duration::from_secs(3600)).await.assert_completed();
    truth.check();

    // A warning would make `plan --strict` fail on a cluster that it accepted before.
    let is_note = |check: &&PlannedCheck| check.code == "voterRestarted" && check.severity == Some(Severity::Info);
    let noted_voters = stream.state().plan.as_ref().unwrap().checks.iter().filter(is_note).count();
    let events = stream.lines();
    let has_waited = events.lines().any(|line| line.contains("StepDelayed") && line.contains("voterRestarted"));
    Outcome { noted_voters, has_waited }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_plan_reports_the_wait_on_a_new_cluster_and_a_waiver_skips_it() {
    let unwaived = resize_new_cluster(Case { is_waived: false, restarts_after_plan: false }).await;
    assert_eq!(unwaived, Outcome { noted_voters: 3, has_waited: true });

    let waived = resize_new_cluster(Case { is_waived: true, restarts_after_plan: false }).await;
    assert_eq!(waived, Outcome { noted_voters: 3, has_waited: false });
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_waiver_does_not_cover_a_restart_after_the_plan() {
    let outcome = resize_new_cluster(Case { is_waived: true, restarts_after_plan: true }).await;
    assert_eq!(outcome, Outcome { noted_voters: 3, has_waited: true });
}

/// Resizes a cluster. Returns the first node that is selected, which must also be the plan's, and the plan's notes.
async fn first_node(rig: &Rig) -> (String, String) {
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = rig.spawn(0);
    rig.until("NodeSelected", 1).await;

    let stream = rig.read().await;
    let plan = stream.state().plan.as_ref().unwrap();
    assert_eq!(stream.state().current.as_ref().unwrap().node, plan.order[0]);

    let notes = plan.checks.iter().filter(|check| check.code == "voterRestarted").map(|check| check.found.clone());
    (plan.order[0].to_string(), notes.collect())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_replica_of_a_new_cluster_goes_first() {
    let rig = Rig::new(quick_world(3));
    rig.world.with(|w| w.has_run_for(Duration::from_secs(20)));

    let (first, notes) = first_node(&rig).await;
    assert_eq!(first, "esdb-4", "{notes}");
    assert!(!notes.contains("replica"), "{first}: {notes}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_plan_says_why_a_follower_that_alone_has_restarted_precedes_the_replica() {
    let rig = Rig::new(quick_world(3));
    let follower = rig.world.with(|w| (w.leader().unwrap() + 1) % 3);
    rig.world.with(|w| w.kill(follower));
    tokio::time::sleep(Duration::from_secs(30)).await;

    let (first, notes) = first_node(&rig).await;
    assert_eq!(first, format!("esdb-{}", follower + 1));
    assert!(notes.contains("may be crash-looping, so it is updated before the replica"), "{notes}");
}
