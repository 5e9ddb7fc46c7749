//! Operator commands during an update, failure policies, maintenance windows, and external changes.

use std::time::Duration;

use crate::commands::{FollowUpOf, retry, rollback, rollback_when};
use esdb_rollout::cli::{ByAndWhy, capture_output};
use esdb_rollout::domain::catch_up::DataKept;
use esdb_rollout::domain::ids::{ClusterName, Revision, UpdateId};
use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::event::*;
use esdb_rollout::exit::Exit;
use esdb_rollout::lifecycle::state::{Body, End, Recorded, State, Step};
use esdb_rollout::sim::model::Fault;
use esdb_rollout::store::reads::read_all;
use esdb_rollout::worker::Stop;
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};
use serde_json::json;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(2 * 3600);
const OLD: &str = "m6i.large";
const TARGET: &str = "m6i.xlarge";

/// A resize to [`TARGET`], with these further fields.
fn request_with(more: serde_json::Value) -> UpdateRequested {
    let mut request = serde_json::to_value(request(TARGET)).unwrap();
    request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(request).unwrap()
}

fn types(rig: &Rig) -> Vec<String> {
    rig.world.with(|w| (0..w.node_count()).map(|n| w.instance_type(n).to_owned()).collect())
}

fn all_run(rig: &Rig) -> bool {
    rig.world.with(|w| (0..w.node_count()).all(|n| w.instance_state(n) == InstanceState::Running))
}

/// The result of each node that has one.
fn results(stream: &Snapshot) -> Vec<NodeResult> {
    stream.state().results.values().map(|node| node.result).collect()
}

/// The first start of this node's instance fails.
fn first_start_fails(node: usize) -> Fault {
    Fault::FallsBackToStopped { node: Some(node), reason: "Client.InternalError".into(), times: 1 }
}

/// The arguments with which an operator retries or rolls back an update.
fn by_ann(update: UpdateId) -> FollowUpOf {
    FollowUpOf { id: update, asked: ByAndWhy { by: Some("ann".into()), why: None } }
}

fn retry_of(answers: Revision) -> RetryRequested {
    RetryRequested { answers, check: None, node: None, until: None, by: Some("ann".into()), why: None }
}

/// The revision of the last event that `find` accepts, and what it returns for that event.
fn last<T>(stream: &Snapshot, find: impl Fn(&Event) -> Option<T>) -> (Revision, T) {
    let found = stream.recorded().iter().rev().find_map(|r| match &r.body {
        Body::Event(event) => find(event).map(|found| (r.revision, found)),
        Body::Unreadable { .. } | Body::Newer { .. } => None,
    });
    found.unwrap_or_else(|| panic!("no matching event\n{stream}"))
}

/// The last request for an approval, and its revision.
fn last_approval_awaited(stream: &Snapshot) -> (Revision, ApprovalAwaited) {
    last(stream, |event| match event {
        Event::ApprovalAwaited(awaited) => Some(awaited.clone()),
        _ => None,
    })
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_reverts_updated_nodes_and_ends_as_cancelled() {
    let rig = Rig::new(quick_world(11));
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("NodeUpdated", 2).await;
    rig.until("InstanceStopped", 3).await;
    rig.append(Event::RollbackRequested(RollbackRequested { by: Some("ann".into()), why: Some("slower".into()) }), 2)
        .await;
    rig.append(RollbackRequested::default().into(), 3).await;

    let stream = rig.until_end(LIMIT).await;
    let end = stream.expect_cancelled();
    assert_eq!(end.why.as_deref(), Some("slower"), "{stream}");
    assert_eq!(end.not_running.len(), 0, "{stream}");
    assert_eq!(types(&rig), [OLD; 4], "{stream}");

    let rolled_back = results(&stream).into_iter().filter(|result| *result == NodeResult::RolledBack).count();
    assert_eq!(rolled_back, 3, "{stream}");
    assert_eq!(stream.state().unanswered.len(), 0, "{stream}");
    assert!(stream.outline().contains("CommandRefused"), "a second rollback is refused\n{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();

    // Two nodes were updated and rolled back. The third was rolled back either during its update or just after it.
    let stops = truth.check().iter().sum::<u32>();
    assert_eq!(stops as usize, stream.count("InstanceStopped"), "{stream}");
    assert!(matches!(stops, 5 | 6), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn rollback_reports_whether_it_was_accepted() {
    capture_output();
    for cancelled in [false, true] {
        let rig = Rig::new(quick_world(18));
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        rig.until("InstanceStopped", 2).await;
        if cancelled {
            rig.append(CancelRequested::default().into(), 2).await;
        }

        let outcome = rollback(by_ann(rig.update), &*rig.log, &*rig.clock).await;

        let so_far = rig.read().await;
        let shown = so_far.lines();
        if cancelled {
            let refused = outcome.expect_err(&shown);
            assert_eq!(refused.exit(), Exit::Refused, "{refused}");
            assert!(refused.to_string().contains("nothingToRollBack"), "{refused}");
        } else {
            assert_eq!(outcome.unwrap_or_else(|e| panic!("{e}\n{shown}")), Exit::Completed);
            assert!(so_far.state().end.is_none(), "the command returns before the update ends\n{shown}");
        }

        rig.until_end(LIMIT).await;
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn roll_back_all_reverts_every_node_after_a_failure() {
    let mut config = quick_world(12);
    // The first two nodes start with the new type, and the third fails to.
    config.faults.push(first_start_fails(1));
    let rig = Rig::new(config);
    let truth = rig.watch_truth();

    let stream = rig.run_to_end(request_with(json!({ "onFailure": "rollBackAll" })), LIMIT).await;
    truth.check();

    let end = stream.expect_failed();
    assert_eq!(end.code, "Client.InternalError", "{stream}");
    assert_eq!(end.not_running.len(), 0, "{stream}");
    assert_eq!(types(&rig), [OLD; 4], "{stream}");
    assert!(results(&stream).iter().all(|result| *result == NodeResult::RolledBack), "{stream}");
    assert!(all_run(&rig));
}

/// After one voter has lost its data, no other voter may be stopped until an operator has investigated.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn data_loss_prevents_an_automatic_rollback() {
    let mut config = quick_world(19);
    config.faults.push(Fault::ComesBackEmpty { node: 1 });
    let rig = Rig::new(config);

    let stream = rig.run_to_end(request_with(json!({ "onFailure": "rollBackAll" })), LIMIT).await;
    let end = stream.expect_failed();
    assert_eq!(end.code, "dataLost", "{stream}");
    assert_eq!(end.not_running.len(), 0, "{stream}");

    assert!(results(&stream).contains(&NodeResult::Updated), "{stream}");
    assert!(!results(&stream).contains(&NodeResult::RolledBack), "{stream}");

    let after_the_failure: String = stream.outline().split("NodeFailed").skip(1).collect();
    assert!(!after_the_failure.is_empty(), "{stream}");
    assert!(!after_the_failure.contains("InstanceStopRequested"), "{stream}");
}

/// The operator who requested the rollback did not know about the data loss.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn data_loss_aborts_a_rollback_requested_earlier() {
    let mut config = quick_world(24);
    config.faults.push(Fault::ComesBackEmpty { node: 1 });
    let rig = Rig::new(config);
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    // Request the rollback once the node has started, before its data loss is known.
    let has_started = |state: &State| {
        state.current.as_ref().is_some_and(|current| current.node == "esdb-2".into() && current.step == Step::Started)
    };
    while !has_started(rig.read().await.state()) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    rig.append(RollbackRequested::default().into(), 2).await;

    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.expect_failed().code, "dataLost", "{stream}");
    assert!(!results(&stream).contains(&NodeResult::RolledBack), "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn cancelling_an_automatic_rollback_leaves_updated_nodes_updated() {
    capture_output();
    let mut config = quick_world(12);
    config.faults.push(first_start_fails(1));
    let rig = Rig::new(config);
    rig.append(request_with(json!({ "onFailure": "rollBackAll" })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    // Cancel once the rollback has selected its next node.
    rig.until("NodeRolledBack", 1).await;
    let selected = rig.read().await.count("NodeSelected");
    rig.until("NodeSelected", selected + 1).await;
    rig.append(Event::CancelRequested(CancelRequested { superseded_by: None, by: None, why: None }), 2).await;

    let stream = rig.until_end(LIMIT).await;
    let end = stream.expect_failed();
    assert_eq!(end.code, "Client.InternalError", "{stream}");
    assert_eq!(end.not_running.len(), 0, "{stream}");
    assert!(!results(&stream).contains(&NodeResult::Failed), "{stream}");

    // The updated nodes can still be rolled back.
    let asked = FollowUpOf { id: rig.update, asked: ByAndWhy { by: None, why: None } };
    rollback(asked, &*rig.log, &*rig.clock).await.unwrap_or_else(|e| panic!("{e}\n{stream}"));

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn on_failure_hold_waits_for_a_retry() {
    let mut config = quick_world(13);
    config.faults.push(first_start_fails(1));
    let rig = Rig::new(config);
    let truth = rig.watch_truth();
    rig.append(request_with(json!({ "onFailure": "hold" })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("UpdateParked", 1).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let held = rig.read().await;
    let (parked, code) = last(&held, |e| if let Event::UpdateParked(p) = e { Some(p.code.clone()) } else { None });
    assert_eq!(code, "heldAfterFailure", "{held}");
    assert!(all_run(&rig), "held with every node running");

    rig.append(retry_of(Revision(0)).into(), 2).await;
    rig.append(retry_of(parked).into(), 3).await;

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig), [TARGET; 4], "{stream}");
    assert_eq!(stream.count("CommandRefused"), 1, "the retry with the wrong revision is refused\n{stream}");
    assert_eq!(stream.state().unanswered.len(), 0, "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_unresponsive_node_is_rebooted_once_if_allowed_and_otherwise_alerts() {
    for (policy, reboots) in [("hold", 0), ("reboot", 1)] {
        let mut config = quick_world(14);
        config.faults.push(Fault::StaysSilent { node: 3, for_: None });
        let rig = Rig::new(config);
        let truth = rig.watch_truth();
        rig.append(request_with(json!({ "onSilentNode": policy })).into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        if policy == "hold" {
            rig.until("UpdateParked", 1).await;
            // The operator reboots the instance.
            rig.world.with(|w| {
                let id = w.instance_of(3).clone();
                w.reboot_instance(&id).unwrap();
            });
        }

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(stream.verdict(), "completed", "{policy}\n{stream}");
        assert_eq!(stream.count("InstanceRebooted"), reboots, "{policy}\n{stream}");

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

/// Waits until the update has stopped an instance, changes its type externally, and returns the node's index.
async fn change_type_externally(rig: &Rig) -> usize {
    loop {
        let changed = rig.world.with(|w| {
            let down = (0..w.node_count()).find(|n| w.instance_state(*n) == InstanceState::Stopped)?;
            let id = w.instance_of(down).clone();
            w.modify_instance_type(&id, &"r6i.large".into()).ok().map(|()| down)
        });
        if let Some(n) = changed {
            return n;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_external_type_change_pauses_the_update() {
    let mut config = quick_world(15);
    config.offered_types.push(("r6i.large".into(), "x86_64".into()));
    let rig = Rig::new(config);
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    let changed = change_type_externally(&rig).await;

    rig.until("UpdatePaused", 1).await;
    tokio::time::sleep(Duration::from_secs(600)).await;

    let paused = rig.read().await;
    assert!(all_run(&rig), "paused once the current node is running again\n{paused}");
    assert_eq!(types(&rig)[changed], "r6i.large", "the external change is kept");

    let (_, seen) = last(&paused, |e| if let Event::ForeignChangeSeen(f) = e { Some(f.clone()) } else { None });
    assert_eq!(seen.what, "instanceType");
    assert_eq!(seen.found.as_str(), "r6i.large");
    assert_ne!(seen.expected, seen.found);

    rig.append(Event::ResumeRequested(ResumeRequested { by: Some("ann".into()), why: None }), 2).await;
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig), [TARGET; 4], "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_restart_keeps_an_accepted_external_type_change() {
    let mut config = quick_world(20);
    config.offered_types.push(("r6i.large".into(), "x86_64".into()));
    let rig = Rig::new(config);
    let request = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" });
    rig.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 1).await;
    let (worker, stop) = rig.spawn(0);

    let changed = change_type_externally(&rig).await;
    rig.until("UpdatePaused", 1).await;
    rig.append(ResumeRequested::default().into(), 2).await;

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.state().left_changed().count(), 0, "a restart changes no type\n{stream}");
    let kept: Vec<&str> = (0..4).map(|n| if n == changed { "r6i.large" } else { OLD }).collect();
    assert_eq!(types(&rig), kept, "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// The first resume only lifts the operator's own pause, because the external change has not been reported yet.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_resume_does_not_accept_an_unreported_external_change() {
    let mut config = quick_world(17);
    config.offered_types.push(("r6i.large".into(), "x86_64".into()));
    let rig = Rig::new(config);
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("InstanceStopRequested", 1).await;
    rig.append(PauseRequested::default().into(), 2).await;
    let changed = change_type_externally(&rig).await;

    rig.until("ForeignChangeSeen", 1).await;
    rig.append(ResumeRequested::default().into(), 3).await;
    rig.until("NodeRolledBack", 1).await;
    tokio::time::sleep(Duration::from_secs(600)).await;

    let stream = rig.read().await;
    let shown = stream.lines();
    // The worker has paused the update itself.
    assert!(stream.state().paused.as_ref().is_some_and(|pause| pause.by.is_none()), "{shown}");
    assert_eq!(types(&rig)[changed], "r6i.large", "{shown}");

    rig.append(ResumeRequested::default().into(), 4).await;
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig), [TARGET; 4], "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn cancelling_a_rollback_is_not_a_failure() {
    let rig = Rig::new(quick_world(18));
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("NodeUpdated", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    rig.until("InstanceStopped", 2).await;
    rig.append(Event::CancelRequested(CancelRequested { superseded_by: None, by: None, why: None }), 3).await;

    let stream = rig.until_end(LIMIT).await;
    stream.expect_cancelled();
    assert!(all_run(&rig), "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn no_node_is_selected_outside_the_window() {
    let rig = Rig::new(quick_world(16));
    // The simulation starts at midnight.
    let window = json!({ "window": { "cron": "5 1 * * *", "minutes": 60, "timeZone": "UTC" } });
    rig.append(request_with(window).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("StepDelayed", 1).await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let waiting = rig.read().await;
    assert!(!waiting.outline().contains("NodeSelected"), "{waiting}");

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert!(stream.times_of("NodeSelected")[0] >= "2026-01-01T01:05:00Z".parse().unwrap(), "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_starts_at_not_before() {
    let rig = Rig::new(quick_world(17));
    let stream =
        rig.run_to_end(request_with(json!({ "notBefore": "2026-01-01T01:00:00Z" })), LIMIT).await.assert_completed();
    let late = stream.times_of("UpdateAccepted")[0].duration_since("2026-01-01T01:00:00Z".parse().unwrap());
    assert!((0..60).contains(&late.as_secs()), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn retry_and_rollback_of_an_ended_update_request_a_new_one() {
    capture_output();
    let mut config = quick_world(17);
    config.faults.push(first_start_fails(1));
    let rig = Rig::new(config);
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    rig.until_end(LIMIT).await.assert_verdict("failed");

    // The retry completes the resize.
    retry(by_ann(rig.update), &*rig.log, &*rig.clock).await.unwrap();
    let retried = Rig { update: admitted(&rig, 2).await, ..rig.share() };
    let stream = retried.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig), [TARGET; 4], "{stream}");
    assert_eq!(stream.state().request.as_ref().unwrap().why, Some(format!("retry of {}", rig.update)));
    assert!(
        retry(by_ann(retried.update), &*rig.log, &*rig.clock).await.is_err(),
        "a completed update cannot be retried"
    );

    // Only the nodes that the second update changed are rolled back.
    let changed = stream.state().results.values().filter(|r| r.result == NodeResult::Updated).count();
    rollback(by_ann(retried.update), &*rig.log, &*rig.clock).await.unwrap();
    let back = Rig { update: admitted(&rig, 3).await, ..rig.share() };
    let stream = back.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig).iter().filter(|t| *t == OLD).count(), changed, "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

/// A node's state does not show whether it was restarted, so the retry must use the history.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn retrying_a_restart_restarts_only_the_remaining_nodes() {
    capture_output();
    let rig = Rig::new(quick_world(21));
    let truth = rig.watch_truth();
    let request = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" });
    rig.append(Event::UpdateRequested(serde_json::from_value(request).unwrap()), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("NodeUpdated", 2).await;
    rig.append(CancelRequested::default().into(), 2).await;
    rig.until_end(LIMIT).await;

    retry(by_ann(rig.update), &*rig.log, &*rig.clock).await.unwrap();
    let retried = Rig { update: admitted(&rig, 2).await, ..rig.share() };

    let stream = retried.until_end(LIMIT).await.assert_completed();
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    assert_eq!(truth.check(), [1; 4], "{stream}");
}

/// The node already has its original type, so the rollback has nothing to do for it.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_skips_a_manually_reverted_node_once() {
    let mut config = quick_world(23);
    config.faults.push(first_start_fails(1));
    let rig = Rig::new(config);
    rig.append(request_with(json!({ "onFailure": "hold" })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("UpdateParked", 1).await;

    // An operator changes the replica back to its original type.
    rig.world.with(|w| {
        let id = w.instance_of(3).clone();
        w.stop_instances(&[id]).unwrap();
    });
    tokio::time::sleep(Duration::from_secs(10)).await;
    rig.world.with(|w| {
        let id = w.instance_of(3).clone();
        w.modify_instance_type(&id, &OLD.into()).unwrap();
        w.start_instances(&[id]).unwrap();
    });
    tokio::time::sleep(Duration::from_secs(15)).await;

    rig.append(RollbackRequested::default().into(), 2).await;
    let stream = rig.until_end(LIMIT).await;
    assert_eq!(types(&rig), [OLD; 4], "{stream}");

    let skipped = stream.events().filter_map(|event| match event {
        Event::NodeSkipped(skipped) => Some(skipped.node.as_str()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(skipped), ["esdb-4"], "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// The original type has no capacity during the first rollback, but does during the second.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_second_rollback_reverts_nodes_that_the_first_could_not() {
    capture_output();
    let mut config = quick_world(22);
    config.faults.push(Fault::StartFails {
        instance_type: OLD.to_owned(),
        code: "InsufficientInstanceCapacity".to_owned(),
        times: u32::MAX,
    });
    let rig = Rig::new(config);
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("NodeUpdated", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;

    let stream = rig.until_end(LIMIT).await;
    assert!(types(&rig).iter().any(|instance_type| instance_type == TARGET), "{stream}");
    assert!(results(&stream).contains(&NodeResult::Failed), "{stream}");

    rig.world.with(|w| w.cease_faults());
    rollback(by_ann(rig.update), &*rig.log, &*rig.clock).await.unwrap_or_else(|e| panic!("{e}\n{stream}"));
    let back = Rig { update: admitted(&rig, 2).await, ..rig.share() };
    let back_stream = back.until_end(LIMIT).await;
    assert_eq!(types(&rig), [OLD; 4], "{back_stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// Waits for the `n`th admitted update, counting from 1, and returns its id.
async fn admitted(rig: &Rig, n: usize) -> UpdateId {
    for _ in 0..10_000 {
        let stream = ClusterName::from("prod").admission_stream();
        let events = read_all(&*rig.log, &stream, Revision(0)).await.unwrap_or_default();
        let admission = events.iter().filter(|e| e.event_type == "UpdateAdmitted").nth(n - 1);
        if let Some(id) = admission.and_then(|e| e.data.get("update")?.as_str()?.parse().ok()) {
            return UpdateId(id);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("no update is admitted");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_pause_suspends_resignation_requests_and_the_node_timeout() {
    let mut config = quick_world(17);
    config.faults.push(Fault::ResignationsIgnored { times: u32::MAX });
    let rig = Rig::new(config);
    let truth = rig.watch_truth();
    rig.append(request_with(json!({ "nodeTimeoutSeconds": 120 })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("ResignationRequested", 1).await;
    rig.append(PauseRequested::default().into(), 2).await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let paused = rig.read().await.outline();
    assert_eq!(paused.matches("ResignationRequested").count(), 1, "{paused}");

    rig.append(ResumeRequested::default().into(), 3).await;
    let stream = rig.until_end(LIMIT).await;
    let end = stream.expect_failed();
    assert_eq!(end.code, "leaderDoesNotResign", "the timeout was suspended during the pause\n{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_data_unknown_approval_does_not_cover_later_nodes() {
    let rig = Rig::new(quick_world(19));
    let stream = rig.run_to_end(request_with(json!({})), LIMIT).await;

    // Replay the update as if no node's data could be verified, and approve only the first node.
    let mut replayed = State::default();
    let apply = |state: &mut State, like: &Recorded, event: Event| {
        let revision = state.last_revision().map_or(Revision(0), Revision::next);
        state.evolve(&Recorded { revision, body: Body::Event(Box::new(event)), ..like.clone() });
        revision
    };

    let mut unverified_counts = Vec::new();
    for recorded in stream.recorded() {
        let Body::Event(event) = &recorded.body else { panic!("{recorded:?}") };
        let mut event = (**event).clone();
        if let Event::CaughtUp(e) = &mut event {
            e.data_kept.kept = DataKept::Unknown;
        }

        let is_node_updated = matches!(event, Event::NodeUpdated(_));
        apply(&mut replayed, recorded, event);
        if is_node_updated {
            unverified_counts.push(replayed.data_unknown.len());
        }

        if is_node_updated && unverified_counts.len() == 1 {
            let node = Some("esdb-2".into());
            let asked = ApprovalAwaited { gate: Gate::DataUnknown, node, detail: String::new() };
            let answers = apply(&mut replayed, recorded, asked.into());
            let granted = ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None };
            apply(&mut replayed, recorded, granted.into());
            apply(&mut replayed, recorded, UpdateResumed::default().into());
            assert_eq!(replayed.data_unknown, [], "the approval covers the node");
        }
    }

    assert_eq!(replayed.broken, None);
    assert_eq!(unverified_counts, [1, 1, 2, 3], "later nodes are not covered");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_ignores_the_requests_approval_gates() {
    let rig = Rig::new(quick_world(18));
    let truth = rig.watch_truth();
    rig.append(request_with(json!({ "gates": ["afterFirst"] })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("ApprovalAwaited", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;

    let stream = rig.until_end(LIMIT).await;
    stream.expect_cancelled();
    assert_eq!(types(&rig), [OLD; 4], "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_dwell_time_also_applies_before_a_retry() {
    let mut config = quick_world(20);
    // Node 3 is the read-only replica, which is updated first.
    config.faults.push(first_start_fails(3));
    let rig = Rig::new(config);
    let truth = rig.watch_truth();
    rig.append(request_with(json!({ "onFailure": "hold", "dwellSeconds": 60 })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("UpdateParked", 1).await;
    let held = rig.read().await;
    let parked = held.of_type("UpdateParked").last().unwrap().revision;
    rig.append(retry_of(parked).into(), 2).await;

    let stream = rig.until_end(LIMIT).await;
    let dwell = stream.times_of("NodeSelected")[1].duration_since(stream.times_of("NodeRolledBack")[0]).as_secs_f64();
    assert!(dwell >= 60.0, "{dwell} s\n{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

/// The time of each stop request, in seconds past the hour.
fn stop_times(stream: &Snapshot) -> Vec<i64> {
    stream.times_of("InstanceStopRequested").iter().map(|at| at.as_second() % 3600).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_rollback_starts_immediately_or_in_the_window_as_requested() {
    capture_output();
    for in_window in [false, true] {
        let rig = Rig::new(quick_world(24));
        let truth = rig.watch_truth();

        // The window closes after one node.
        let window = json!({ "cron": "0 * * * *", "minutes": 10, "timeZone": "UTC" });
        rig.append(request_with(json!({ "window": window, "dwellSeconds": 1200 })).into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        rig.until("NodeUpdated", 1).await;
        tokio::time::sleep(Duration::from_secs(1800)).await;

        rollback_when(by_ann(rig.update), in_window, &*rig.log, &*rig.clock).await.unwrap();

        let stream = rig.until_end(LIMIT).await;
        let shown = stream.lines();
        if in_window {
            assert!(matches!(stream.state().end, Some(End::Superseded(_))), "{shown}");
            assert!(all_run(&rig), "{shown}");

            // A new update stops its nodes in the first ten minutes of an hour.
            let back = Rig { update: admitted(&rig, 2).await, ..rig.share() };
            let stream = back.until_end(LIMIT).await.assert_completed();
            assert!(stop_times(&stream).iter().all(|at| *at <= 601), "{stream}");
        } else {
            // The same update stops its node half an hour after the window opened.
            assert!(matches!(stream.state().end, Some(End::Cancelled(_))), "{shown}");
            assert!(stop_times(&stream).last().is_some_and(|at| (1800..2400).contains(at)), "{shown}");
        }
        assert_eq!(types(&rig), [OLD; 4], "{shown}");

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_automatic_rollback_respects_the_window() {
    let mut config = quick_world(12);
    config.faults.push(first_start_fails(1));
    let rig = Rig::new(config);
    let truth = rig.watch_truth();
    let window = json!({ "cron": "0 * * * *", "minutes": 1, "timeZone": "UTC" });
    let stream =
        rig.run_to_end(request_with(json!({ "onFailure": "rollBackAll", "window": window })), 12 * LIMIT).await;
    truth.check();

    assert_eq!(stream.verdict(), "failed", "{stream}");
    assert_eq!(types(&rig), [OLD; 4], "{stream}");
    assert!(stop_times(&stream).iter().all(|at| *at <= 61), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_closed_window_suspends_the_current_node_and_its_timeout() {
    let mut config = quick_world(22);
    config.faults.push(Fault::ResignationsIgnored { times: 2 });
    let rig = Rig::new(config);
    let truth = rig.watch_truth();

    // The simulation starts at midnight. The window closes after the leader has been asked to resign.
    let window = json!({ "cron": "0 * * * *", "minutes": 1, "timeZone": "UTC" });
    rig.append(request_with(json!({ "window": window, "nodeTimeoutSeconds": 120 })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("ResignationRequested", 1).await;
    rig.until("StepDelayed", 1).await;
    tokio::time::sleep(Duration::from_secs(1800)).await;
    let held = rig.read().await.outline();
    assert!(held.trim_end().ends_with("StepDelayed esdb-1"), "{held}");

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig), [TARGET; 4], "{stream}");

    // Nothing disruptive happens after the first minute of an hour.
    for recorded in stream.recorded() {
        let Body::Event(event) = &recorded.body else { panic!("{recorded:?}") };
        if matches!(**event, Event::ResignationRequested(_) | Event::InstanceStopRequested(_)) {
            assert!(recorded.at.as_second() % 3600 <= 60, "at {}\n{stream}", recorded.at);
        }
    }

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_current_node_that_becomes_leader_waits_at_the_leader_gate() {
    let rig = Rig::new(quick_world(23));
    let truth = rig.watch_truth();
    rig.append(request_with(json!({ "gates": ["beforeLeader"], "nodeTimeoutSeconds": 120 })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("NodeSelected", 2).await;
    let (_, node) = last(&rig.read().await, |event| match event {
        Event::NodeSelected(selected) => Some(selected.node.clone()),
        _ => None,
    });

    // Force elections until the node is the leader. It cannot be stopped while the nodes disagree on the leader.
    let current = rig.world.with(|w| w.config().names.iter().position(|n| *n == node.as_str()).unwrap());
    rig.world.with(|w| w.set_priority(current, 5));
    for _ in 0..100 {
        match rig.world.with(|w| w.leader()) {
            Some(leader) if leader == current => break,
            Some(leader) => rig.world.with(|w| w.resign(leader)),
            None => {}
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    rig.until("ApprovalAwaited", 1).await;
    tokio::time::sleep(Duration::from_secs(3600)).await;

    let stream = rig.read().await;
    let (answers, awaited) = last_approval_awaited(&stream);
    assert_eq!(awaited.gate, Gate::BeforeLeader, "{stream}");
    assert_eq!(awaited.node, Some(node.clone()), "{stream}");
    assert_eq!(stream.recorded().last().unwrap().revision, answers, "{stream}");

    let approval = |answers| ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None };
    rig.append(approval(answers).into(), 2).await;

    // The next leader needs an approval too.
    rig.until("ApprovalAwaited", 2).await;
    let (answers, second) = last_approval_awaited(&rig.read().await);
    assert_ne!(second.node, Some(node));
    rig.append(approval(answers).into(), 3).await;

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig), [TARGET; 4], "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_restores_per_node_instance_types() {
    capture_output();
    let rig = Rig::new(quick_world(27));
    let truth = rig.watch_truth();

    let mixed = ["m6i.xlarge", "m6i.xlarge", "m6i.xlarge", "m6i.2xlarge"];
    let stream =
        rig.run_to_end(request_with(json!({ "targetInstanceType": "m6i.xlarge, esdb-4=M6i.2xlarge" })), LIMIT).await;
    assert_eq!(types(&rig), mixed, "{stream}");

    // A second update gives every node the same type.
    let all = Rig { update: UpdateId(Uuid::from_u128(2)), ..rig.share() };
    let all_stream = all.run_to_end_as(1, request_with(json!({ "targetInstanceType": OLD })), LIMIT).await;
    assert_eq!(types(&rig), [OLD; 4], "{all_stream}");

    // Its rollback restores the mixed types.
    let (worker, stop) = all.spawn(3);
    rollback_when(by_ann(all.update), false, &*rig.log, &*rig.clock).await.unwrap();
    let back = Rig { update: admitted(&rig, 3).await, ..rig.share() };

    back.until_end(LIMIT).await.assert_completed();
    assert_eq!(types(&rig), mixed);
    assert_eq!(truth.check(), vec![3; 4]);

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}
