//! Hooks, and the gates that `retry` overrides.

use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::event::{
    CancelRequested, GateName, Operation, PauseRequested, ResumeRequested, RollbackRequested, Spec,
};
use esdb_rollout_core::ports::Expected;
use esdb_rollout_rig::{Rig, quick_world, world};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_worker::RunResult;
use serde_json::json;
use tokio::time::sleep;

use super::{Configuration, LIMIT, Shell, TIMEOUT, append, park_code, patch, phase, seconds, start, with_restart};
use crate::write_probe::retry;

/// The hooks that take a node out of a proxy before its update, and put it back afterwards.
const PROXY: &[&str] = &["drain", "refill"];

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn retry_overrides_a_failing_hook_for_one_node_and_resume_does_not() {
    let rig = Rig::new(quick_world(511));
    let truth = rig.watch_truth();
    let shell = Shell::new(&rig);
    shell.fail(&["drain"]);
    start(&rig, &Spec::default()).await;
    let _worker = shell.worker(&rig, 0, PROXY);

    // A resume stops no node.
    rig.until("UpdateParked", 1).await;
    rig.append(PauseRequested::default().into(), 2).await;
    rig.until("UpdatePaused", 1).await;
    rig.append(ResumeRequested::default().into(), 3).await;
    sleep(seconds(300)).await;
    assert_eq!(truth.stops(), [0; 4], "{}", rig.read().await);

    // A retry updates the replica, and the hook then blocks the next node.
    retry(&rig, 4).await;
    sleep(seconds(300)).await;
    let stream = rig.read().await;
    assert_eq!(truth.check(), vec![0, 0, 0, 1], "{stream}");
    assert_eq!(stream.verdict(), "parked", "{stream}");
    assert_eq!(stream.warnings(), ["hookSkipped"], "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_task_that_runs_after_a_park_needs_no_attention() {
    let rig = Rig::new(quick_world(511));
    let shell = Shell::new(&rig);
    shell.fail(&["drain"]);
    start(&rig, &patch()).await;
    let _worker = shell.worker(&rig, 0, PROXY);

    rig.until("UpdateParked", 1).await;
    shell.fail(&[]);
    shell.until("patch", 1).await;
    let status = rig.read().await.status();
    assert_eq!(status["verdict"], json!("running"), "{status}");
    assert_eq!(status.get("trouble"), None, "{status}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_of_the_health_check_does_not_skip_the_drain() {
    let rig = Rig::new(quick_world(512));
    let shell = Shell::new(&rig);
    shell.fail(&["alarm"]);
    start(&rig, &Spec::default()).await;
    let _worker = shell.worker(&rig, 0, &["drain", "refill", "alarm"]);

    rig.until("UpdateParked", 1).await;
    let stream = rig.read().await;
    assert_eq!(stream.update().parked_gate(), Some(GateName::WhileOut));
    assert_eq!(stream.count("HealthChanged"), 1);

    retry(&rig, 2).await;
    rig.until("InstanceStopRequested", 1).await;
    assert_eq!(shell.drained(), ["esdb-4"], "{}", rig.read().await);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_drain_is_undone_when_its_node_is_not_selected_after_all() {
    for (how, crashes) in
        [("cancel", false), ("cancel", true), ("pause", false), ("pause", true), ("freeze", false), ("freeze", true)]
    {
        let rig = Rig::new(quick_world(513));
        let truth = rig.watch_truth();
        let shell = Shell::new(&rig);
        start(&rig, &Spec::default()).await;
        let mut _worker = shell.worker(&rig, 0, PROXY);

        shell.until("drain", 1).await;
        if crashes {
            _worker = shell.worker(&rig, 1, PROXY);
        }

        match how {
            "cancel" => rig.append(CancelRequested::default().into(), 2).await,
            "pause" => rig.append(PauseRequested::default().into(), 2).await,
            _ => {
                let freeze = json!({ "until": "2030-01-01T00:00:00Z" });
                append(&rig, "frozenCluster-prod", Expected::NoStream, "ClusterFrozen", freeze).await;
            }
        }

        sleep(TIMEOUT + seconds(90)).await;
        let stream = rig.read().await;
        assert!(shell.drained().is_empty(), "{how}\n{stream}");
        assert_eq!(shell.runs("refill").len(), 1, "{how}\n{stream}");
        assert_eq!(truth.check(), vec![0; 4], "{how}\n{stream}");
        assert_eq!(stream.count("HookEnded"), 2, "{how}\n{stream}");
        assert_eq!(phase(&stream), "before_node undone", "{how}");
        assert_eq!(stream.state().end.is_some(), how == "cancel", "{how}\n{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn no_second_node_is_drained_while_the_hook_after_the_first_fails() {
    for then in ["fix", "retry", "cancel"] {
        let rig = Rig::new(quick_world(514));
        let shell = Shell::new(&rig);
        shell.fail(&["refill"]);
        start(&rig, &Spec::default()).await;
        let _worker = shell.worker(&rig, 0, PROXY);

        rig.until("UpdateParked", 1).await;
        sleep(seconds(300)).await;
        let stream = rig.read().await;
        assert_eq!(shell.drained(), vec!["esdb-4".to_owned()], "{stream}");
        assert_eq!(stream.count("UpdateParked"), 1, "{stream}");
        assert_eq!(stream.update().parked_gate(), Some(GateName::AfterNode));

        // The hook is retried under one id.
        let runs = shell.runs("refill");
        assert!(runs.len() > 4, "{stream}");
        assert!(runs.iter().all(|job| job.id == runs[0].id), "{stream}");

        match then {
            "fix" => shell.fail(&[]),
            "cancel" => rig.append(CancelRequested::default().into(), 2).await,
            _ => {
                retry(&rig, 2).await;
                rig.until("NodeSelected", 2).await;
                shell.fail(&[]);
            }
        }

        let stream = rig.until_end(LIMIT).await;
        let left_drained = if then == "fix" { 0 } else { 1 };
        assert_eq!(shell.drained().len(), left_drained, "{then}\n{stream}");
        assert_eq!(stream.warnings().len(), left_drained, "{then}\n{stream}");
        assert_eq!(stream.verdict(), if then == "cancel" { "cancelled" } else { "completed" }, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failing_after_node_hook_is_a_warning_if_there_is_no_before_node_hook() {
    let rig = Rig::new(quick_world(515));
    let shell = Shell::new(&rig);
    shell.fail(&["refill"]);
    start(&rig, &Spec::default()).await;
    let _worker = shell.worker(&rig, 0, &["refill"]);

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.warnings(), vec!["hookSkipped"; 4], "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_worker_without_the_hooks_only_brings_the_current_node_back() {
    let rig = Rig::new(quick_world(516));
    let truth = rig.watch_truth();
    let shell = Shell::new(&rig);
    start(&rig, &Spec::default()).await;
    let first = shell.worker(&rig, 0, PROXY);

    rig.until("InstanceStopped", 1).await;
    drop(first);
    let second = shell.worker(&rig, 1, &[]);
    sleep(seconds(900)).await;

    let stream = rig.read().await;
    assert_eq!(truth.stops(), vec![0, 0, 0, 1], "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 1, "{stream}");
    assert_eq!(park_code(&stream), Some("hooksMissing"), "{stream}");

    second.terminate().await;
    let _third = shell.worker(&rig, 2, PROXY);
    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.verdict(), "completed", "{stream}");
    assert!(shell.drained().is_empty(), "{stream}");
    assert_eq!(shell.runs("drain").len(), 4, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn no_node_is_drained_by_a_worker_that_cannot_run_a_configured_hook() {
    for (refused, cancels) in [("refill", false), ("refill", true), ("drain", true), ("alarm", true)] {
        let rig = Rig::new(quick_world(516));
        let truth = rig.watch_truth();
        let shell = Shell::new(&rig);
        start(&rig, &Spec::default()).await;
        let hooks = &["drain", "refill", "alarm"];
        let first = Configuration { shell: shell.clone(), hooks, refused: Some(refused) }.worker(&rig, 0);

        sleep(seconds(200)).await;
        let stream = rig.read().await;
        assert!(shell.runs("drain").is_empty(), "{refused}\n{stream}");
        assert_eq!(truth.stops(), [0; 4], "{refused}\n{stream}");
        assert_eq!(park_code(&stream), Some("hooksMissing"), "{refused}\n{stream}");
        assert!(stream.status().to_string().contains("the variable TOKEN"), "{refused}\n{stream}");

        if cancels {
            rig.append(CancelRequested::default().into(), 2).await;
            assert_eq!(rig.until_end(seconds(20)).await.verdict(), "cancelled");
        } else {
            first.terminate().await;
            let _second = shell.worker(&rig, 1, hooks);
            rig.until_end(LIMIT).await.assert_completed();
            assert_eq!(shell.runs("refill").len(), 4);
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_paused_update_alerts_if_no_worker_can_undo_the_drain() {
    let rig = Rig::new(quick_world(516));
    let shell = Shell::new(&rig);
    start(&rig, &Spec::default()).await;
    let first = shell.worker(&rig, 0, PROXY);

    rig.until("InstanceStopped", 1).await;
    drop(first);
    rig.append(PauseRequested::default().into(), 2).await;
    let second = shell.worker(&rig, 1, &[]);
    sleep(seconds(900)).await;
    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some("hooksMissing"), "{stream}");

    // A worker with the hooks undoes the drain, although the update stays paused.
    second.terminate().await;
    let _third = shell.worker(&rig, 2, PROXY);
    sleep(seconds(120)).await;
    let stream = rig.read().await;
    assert!(shell.drained().is_empty(), "{stream}");
    assert_eq!(stream.count("NodeSelected"), 1, "{stream}");

    rig.append(ResumeRequested::default().into(), 3).await;
    rig.until_end(LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_hooks_of_a_rollback_have_ids_of_their_own() {
    let rig = Rig::new(quick_world(517));
    let shell = Shell::new(&rig);
    start(&rig, &Spec::default()).await;
    let _worker = shell.worker(&rig, 0, PROXY);

    rig.until("NodeUpdated", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    let stream = rig.until_end(LIMIT).await;

    for hook in PROXY {
        let runs = shell.runs(hook);
        let ids: Vec<_> = runs.iter().filter(|job| job.node.as_str() == "esdb-4").map(|job| job.id).collect();
        assert!(matches!(ids[..], [forward, back] if forward != back), "{hook}: {ids:?}\n{stream}");
        assert_eq!(runs.len(), 2, "{hook} runs for no other node\n{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_is_terminated_records_the_outcome_of_its_hook_first() {
    let rig = Rig::new(quick_world(518));
    let shell = Shell::new(&rig);
    start(&rig, &Spec::default()).await;
    let first = shell.worker(&rig, 0, PROXY);

    shell.until("drain", 1).await;
    first.terminate().await;
    assert_eq!(rig.read().await.count("HookEnded"), 1);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn capacity_is_released_while_the_hook_before_a_node_fails() {
    let rig = Rig::new(quick_world(519));
    let shell = Shell::new(&rig);
    shell.fail(&["drain"]);
    let spec = Spec { hold_capacity: true, ..Spec::default() };
    start(&rig, &spec).await;
    let _worker = shell.worker(&rig, 0, PROXY);

    rig.until("UpdateParked", 1).await;
    for _ in 0..60 {
        assert_eq!(rig.world.with(|w| w.reservations()), [], "{}", rig.read().await);
        sleep(seconds(5)).await;
    }

    // The capacity is reserved again before the stop.
    shell.fail(&[]);
    rig.until("InstanceStopRequested", 1).await;
    assert!(rig.world.with(|w| w.reservations().len()) >= 2);

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.count("UpdateParked"), 1, "{stream}");
    assert_eq!(stream.count("CapacityReserved"), stream.count("CapacityRequested"), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_health_check_is_polled_during_every_task() {
    let throttled = Scavenge { throttle_percent: Some(5), ..Scavenge::default() };

    for spec in [Spec::new(Operation::Scavenge(throttled)), Spec::new(Operation::Reboot), patch()] {
        // Each task keeps its node out of service for long enough to fail three polls.
        let rig = Rig::new(WorldConfig { boot: seconds(90), ..world(520) });
        let shell = Shell::with(&rig, with_restart(TIMEOUT), |world, n| {
            world.with(|w| w.restart_from_inside(n, seconds(90)));
            RunResult::default()
        });
        start(&rig, &spec).await;
        let _worker = shell.worker(&rig, 0, &["alarm"]);

        rig.until("TaskStarted", 1).await;
        shell.fail(&["alarm"]);
        rig.until("UpdateParked", 1).await;

        let stream = rig.read().await;
        assert_eq!(stream.count("TaskStarted"), 1, "{spec:?}\n{stream}");
        assert_eq!(stream.count("HealthChanged"), 2, "{spec:?}\n{stream}");
        assert_eq!(stream.update().parked_gate(), Some(GateName::WhileOut), "{spec:?}\n{stream}");
    }
}
