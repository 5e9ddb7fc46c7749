//! The reruns and updates that follow after a node has lost its data, or may have.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::event::{ApprovalGranted, CancelRequested, CheckOutcome, Operation, PauseRequested, Spec};
use esdb_rollout_core::lifecycle::state::{End, State};
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_rig::{Rig, put_spec, quick_world};
use esdb_rollout_sim::model::{Fault, WorldConfig, Write};
use esdb_rollout_worker::RunResult;
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use super::canary::notice;
use super::{LIMIT, Process, Shell, TIMEOUT, append, assert_contains, park_code, patch, seconds, with_restart};

/// The voter that loses its data. It is the first to be updated after the read-only replica.
const LOST: usize = 0;

/// The finding of later updates after a node has lost its data.
const LOSS: &str = "earlierDataLoss";

/// The finding of later updates after a node's data could not be verified.
const DOUBT: &str = "earlierDataUnknown";

/// Starts a worker and a resize, in which [`LOST`] comes back empty.
async fn resize(options: Value) -> (Rig, Process) {
    let rig = Rig::new(WorldConfig { faults: vec![Fault::ComesBackEmpty { node: LOST }], ..quick_world(600) });
    assert_eq!(rig.world.with(|w| w.leader()), Some(1));
    let worker = Shell::new(&rig).worker(&rig, 0, &[]);
    (request(&rig, 1, &Spec::new(Operation::Resize), options).await, worker)
}

/// Appends the request of another update. A resize is to `m6i.xlarge`, unless `options` has another type.
/// The option `waive` is appended as a waiver.
async fn request(rig: &Rig, number: u128, spec: &Spec, options: Value) -> Rig {
    let rig = Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };

    let target = (spec.operation == Operation::Resize).then_some("m6i.xlarge");
    let mut data = json!({ "cluster": "prod", "targetInstanceType": target, "why": number.to_string() });
    data.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    put_spec(spec, &mut data);

    let waiver = data.as_object_mut().unwrap().remove("waive").map(|waiver| ("CheckWaived", waiver));
    let events = [("UpdateRequested", data)].into_iter().chain(waiver).map(|(kind, data)| NewEvent {
        id: Uuid::new_v5(&rig.update.0, kind.as_bytes()),
        event_type: kind.into(),
        data,
        metadata: json!({}),
    });

    rig.log.append(&rig.update.stream(), Expected::NoStream, events.collect()).await.unwrap();
    rig
}

async fn restart(rig: &Rig, number: u128, options: Value) -> Rig {
    request(rig, number, &Spec::new(Operation::Restart), options).await
}

/// Waits for the end and the release of the cluster, and returns the verdict or the code of the failure. The faults
/// cease, so that no node loses its data again.
async fn result(rig: &Rig) -> String {
    let stream = rig.until_end(LIMIT).await;
    rig.world.with(|w| w.cease_faults());
    sleep(seconds(10)).await;

    match &stream.state().end {
        Some(End::Completed(_)) => "completed".into(),
        Some(End::Failed(end)) => end.code.clone(),
        Some(End::Rejected(_)) => "rejected".into(),
        Some(End::Cancelled(_) | End::Superseded(_)) => "cancelled".into(),
        None => panic!("{stream}"),
    }
}

/// Restarts these nodes in another update, and returns its [`result`].
async fn result_of_restart(rig: &Rig, number: u128, nodes: &[&str]) -> String {
    result(&restart(rig, number, json!({ "nodes": nodes })).await).await
}

/// Waits for a park, and checks that it lasts and that no voter but [`LOST`] was selected.
async fn expect_park(rig: &Rig, code: &str) -> State {
    rig.until("UpdateParked", 1).await;
    sleep(seconds(600)).await;

    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some(code), "{stream}");
    for node in &stream.state().order {
        assert!(["esdb-1", "esdb-4"].contains(&node.as_str()), "{stream}");
    }
    stream.state().clone()
}

/// Retries the update that is parked in `state`.
async fn retry(rig: &Rig, state: &State) {
    let data = json!({ "answers": state.parked_at });
    append(rig, rig.update.stream().as_str(), Expected::after(state.last_revision()), "RetryRequested", data).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_waiting_request_stops_no_other_voter_until_it_is_retried() {
    // The second update is requested before the first has found the loss.
    let (first, _worker) = resize(json!({})).await;
    first.until("InstanceStarted", 2).await;
    let options = json!({ "supersedes": first.update, "nodes": ["esdb-2", "esdb-3"] });
    let second = request(&first, 2, &Spec::new(Operation::Resize), options).await;
    assert_eq!(result(&first).await, "dataLost");

    let state = expect_park(&second, LOSS).await;
    let loss = format!("esdb-1 lost its data in update {}", first.update);
    let checks = &state.plan.as_ref().unwrap().checks;
    let check = checks.iter().find(|check| check.code == LOSS).expect("the plan has the finding");
    assert_eq!(check.outcome, Some(CheckOutcome::Failed));
    assert_eq!(check.found, loss);
    assert!(state.parked.as_ref().unwrap().found.starts_with(&loss), "{:?}", state.parked);

    // The retry also acknowledges the loss for later updates.
    retry(&second, &state).await;
    assert_eq!(result(&second).await, "completed");
    assert_eq!(result_of_restart(&first, 3, &["esdb-3"]).await, "completed");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_loss_outlasts_updates_that_no_operator_has_retried() {
    let (rig, _worker) = resize(json!({})).await;
    assert_eq!(result(&rig).await, "dataLost");

    // Updates that stop no other voter complete.
    let spared = restart(&rig, 2, json!({ "nodes": ["esdb-1", "esdb-4"] })).await;
    assert_eq!(result(&spared).await, "completed");
    let scavenge = request(&rig, 3, &Spec::new(Operation::Scavenge(Scavenge::default())), json!({})).await;
    assert_eq!(result(&scavenge).await, "completed");

    // Neither a cancelled update nor a rejected one acknowledges the loss.
    let cancelled = restart(&rig, 4, json!({})).await;
    expect_park(&cancelled, LOSS).await;
    cancelled.append(CancelRequested::default().into(), 9).await;
    assert_eq!(result(&cancelled).await, "cancelled");
    assert_eq!(result_of_restart(&rig, 5, &["esdb-9"]).await, "rejected");

    let reboot = request(&rig, 6, &Spec::new(Operation::Reboot), json!({})).await;
    expect_park(&reboot, LOSS).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_finding_and_its_review_outlast_their_histories() {
    for (code, how) in [(LOSS, Write::Tombstone), (DOUBT, Write::Delete)] {
        let (first, _worker) = after_finding(code).await;

        // An update without a plan knows no finding.
        assert_eq!(result_of_restart(&first, 2, &["esdb-9"]).await, "rejected");
        for number in [1, 2] {
            first.delete(UpdateId(Uuid::from_u128(number)).stream().as_str(), how.clone()).await;
        }

        let next = restart(&first, 3, json!({ "nodes": ["esdb-3"] })).await;
        let state = expect_park(&next, code).await;
        retry(&next, &state).await;
        assert_eq!(result(&next).await, "completed");

        first.delete(next.update.stream().as_str(), how).await;
        assert_eq!(result_of_restart(&first, 4, &["esdb-3"]).await, "completed");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_remedies_of_a_doubt_check_the_age_of_the_database() {
    // A volume that was formatted is mounted too, and has been refilled to the same size.
    let (first, _worker) = after_finding(DOUBT).await;
    let state = expect_park(&restart(&first, 2, json!({ "nodes": ["esdb-3"] })).await, DOUBT).await;

    let check = state.plan.iter().flat_map(|plan| &plan.checks).find(|check| check.code == DOUBT).unwrap();
    assert_contains(json!(check), &["findmnt", "stat -c %w"]);
    assert_contains(&state.parked.as_ref().unwrap().remedy, &["findmnt", "stat -c %w"]);
    assert_contains(notice(&first.read().await.status(), "dataUnknown"), &["findmnt", "stat -c %w"]);
}

/// Starts a command whose worker dies. [`LOST`] then restarts, and catches up before another worker starts.
async fn interrupted_command(loses_data: bool, rerun_restarts: bool) -> (Rig, Arc<Shell>) {
    let rig = Rig::new(WorldConfig { initial_log_bytes: 400_000_000, ..quick_world(600) });
    let restarts = Arc::new(AtomicBool::new(false));
    let script_restarts = restarts.clone();
    let shell = Shell::with(&rig, with_restart(TIMEOUT), move |world, n| {
        if !script_restarts.load(Ordering::SeqCst) {
            return RunResult::default().without_pending_restart();
        }
        world.with(|w| w.kill(n));
        RunResult::default()
    });

    let worker = shell.worker(&rig, 0, &[]);
    let rig = request(&rig, 1, &patch(), json!({ "nodes": ["esdb-1", "esdb-3"] })).await;
    shell.until("patch", 1).await;
    drop(worker);

    rig.world.with(|w| {
        w.kill(LOST);
        w.lose_data(LOST, if loses_data { 0 } else { 100 });
    });
    sleep(seconds(60)).await;
    restarts.store(rerun_restarts, Ordering::SeqCst);
    (rig, shell)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_rerun_is_judged_against_the_first_attempt() {
    for rerun_restarts in [false, true] {
        for (loses_data, expected, runs) in [(false, "completed", 3), (true, "dataLost", 2)] {
            let (rig, shell) = interrupted_command(loses_data, rerun_restarts).await;
            let _worker = shell.worker(&rig, 1, &[]);

            assert_eq!(result(&rig).await, expected, "the rerun restarts: {rerun_restarts}");
            assert_eq!(shell.runs("patch").len(), runs);
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_that_ends_before_its_rerun_leaves_a_doubt() {
    let (rig, shell) = interrupted_command(true, false).await;
    rig.append(PauseRequested::default().into(), 2).await;
    let _worker = shell.worker(&rig, 1, &[]);
    rig.until("TaskEnded", 1).await;
    cancel(&rig).await;

    expect_park(&restart(&rig, 2, json!({ "nodes": ["esdb-3"] })).await, DOUBT).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_of_the_update_on_hold_counts_as_the_review() {
    let (rig, _worker) = resize(json!({ "onFailure": "hold" })).await;
    let state = expect_park(&rig, "heldAfterFailure").await;

    rig.world.with(|w| w.cease_faults());
    retry(&rig, &state).await;
    assert_eq!(result(&rig).await, "completed");
    assert_eq!(result_of_restart(&rig, 2, &["esdb-3"]).await, "completed");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn only_a_rollback_that_was_requested_after_the_loss_passes() {
    for is_after_the_loss in [true, false] {
        let (rig, _worker) = resize(json!({})).await;
        rig.until("InstanceStarted", 2).await;
        if is_after_the_loss {
            result(&rig).await;
        }

        let mut spec = Spec::new(Operation::Resize);
        spec.rollback_of = Some(rig.update);
        let supersedes = if is_after_the_loss { None } else { Some(rig.update) };
        let options = json!({ "targetInstanceType": "m6i.2xlarge", "supersedes": supersedes });
        let rollback = request(&rig, 2, &spec, options).await;
        assert_eq!(result(&rig).await, "dataLost");

        if is_after_the_loss {
            assert_eq!(result(&rollback).await, "completed");
        } else {
            expect_park(&rollback, LOSS).await;
        }
    }
}

/// Starts a worker and a resize while [`LOST`] is down, so that its data cannot be verified.
async fn resize_in_doubt(options: Value) -> (Rig, Process) {
    let rig = Rig::new(quick_world(600));
    rig.world.with(|w| w.shutdown(LOST));
    sleep(seconds(30)).await;
    let worker = Shell::new(&rig).worker(&rig, 0, &[]);
    (request(&rig, 1, &Spec::new(Operation::Resize), options).await, worker)
}

/// An ended resize that has left this finding about [`LOST`].
async fn after_finding(code: &str) -> (Rig, Process) {
    let options = json!({ "nodes": ["esdb-1"] });
    let (rig, worker) = if code == LOSS { resize(options).await } else { resize_in_doubt(options).await };
    result(&rig).await;
    (rig, worker)
}

async fn cancel(rig: &Rig) {
    rig.append(CancelRequested::default().into(), 9).await;
    assert_eq!(result(rig).await, "cancelled");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_doubt_binds_later_updates_unless_it_was_approved_before_the_end() {
    for is_in_time in [false, true] {
        let (first, _worker) = resize_in_doubt(json!({})).await;
        let answers = first.read_after("ApprovalAwaited").await.state().awaited.as_ref().unwrap().revision;
        if !is_in_time {
            cancel(&first).await;
        }

        let approval = ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None };
        first.append(approval.into(), 2).await;
        result(&first).await;

        // A restart that stops no other voter completes in both cases.
        assert_eq!(result_of_restart(&first, 2, &["esdb-1", "esdb-4"]).await, "completed");

        let next = restart(&first, 3, json!({ "nodes": ["esdb-3"] })).await;
        if !is_in_time {
            let state = expect_park(&next, DOUBT).await;
            retry(&next, &state).await;
        }
        assert_eq!(result(&next).await, "completed");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_doubt_about_the_last_node_is_in_the_result() {
    let (rig, _worker) = after_finding(DOUBT).await;

    let stream = rig.read().await;
    let warning = notice(&stream.status(), "dataUnknown");
    assert_eq!(stream.verdict(), "completed", "{warning}");
    assert_contains(warning, &["esdb-1", "warning"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_canary_is_not_elected_before_its_own_loss_or_doubt_is_reviewed() {
    for code in [LOSS, DOUBT] {
        let (first, _worker) = after_finding(code).await;
        let rig = request(&first, 2, &Spec::new(Operation::Resize), json!({ "canary": { "seconds": 5 } })).await;

        let state = expect_park(&rig, code).await;
        let stream = rig.read().await;
        assert_eq!(stream.count("CanarySelected"), 1, "{stream}");
        assert_eq!(stream.count("ElectionRequested"), 0, "{stream}");

        retry(&rig, &state).await;
        assert_eq!(result(&rig).await, "completed");
    }
}

/// The options of a request for another voter, with a waiver of `check`.
fn waiving(check: &str, node: Option<&str>) -> Value {
    json!({ "nodes": ["esdb-3"], "waive": { "answers": 0, "check": check, "node": node, "why": "it is mounted" } })
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_waiver_acknowledges_only_the_finding_that_it_names() {
    for (code, other_code, waived_node) in [(LOSS, DOUBT, None), (DOUBT, LOSS, Some("esdb-1"))] {
        let (rig, _worker) = after_finding(code).await;

        // A waiver of the other finding, or for another node, has no effect.
        for (number, options) in [(2, waiving(other_code, None)), (3, waiving(code, Some("esdb-2")))] {
            let next = restart(&rig, number, options).await;
            expect_park(&next, code).await;
            cancel(&next).await;
        }

        // The matching waiver also acknowledges the finding for the next update.
        let waived = restart(&rig, 4, waiving(code, waived_node)).await;
        assert_eq!(result(&waived).await, "completed");
        assert_eq!(result_of_restart(&rig, 5, &["esdb-3"]).await, "completed");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_waiver_does_not_cover_a_loss_that_was_found_after_its_request() {
    let (first, _worker) = resize(json!({})).await;
    first.until("InstanceStarted", 2).await;

    let mut options = waiving(LOSS, None);
    options["supersedes"] = json!(first.update);
    let second = restart(&first, 2, options).await;
    expect_park(&second, LOSS).await;
}
