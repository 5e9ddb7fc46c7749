//! Complete updates, from request to result: the normal path, steering commands, and invalid or concurrent requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::encode_command;
use esdb_rollout_core::domain::ids::{Revision, StreamName, UpdateId};
use esdb_rollout_core::event::{
    CancelRequested, Event, PauseRequested, ResumeRequested, RetryRequested, Spec, UpdateRequested,
};
use esdb_rollout_core::lifecycle::state::End;
use esdb_rollout_core::ports::{Clock, Expected, NewEvent};
use esdb_rollout_sim::model::Fault;
use esdb_rollout_views::article;
use esdb_rollout_worker::Stop;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::golden::golden;
use esdb_rollout_rig::logs::LoggedErrors;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, quick_world, request, world};

const LIMIT: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_complete_update_matches_the_golden_history() {
    let rig = Rig::new(world(1));
    let truth = rig.watch_truth();

    let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await.assert_completed();
    truth.check();
    assert_eq!(stream.state().elections, 1);
    assert_eq!(rig.world.with(|w| w.elections()), 1, "the world's own count");
    golden("update-3-voters-1-replica.txt", &stream.outline());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_leader_that_is_reelected_after_resigning_costs_two_elections() {
    let mut config = quick_world(7);
    config.faults.extend(Fault::by_name("leader-reelected", &config, "m6i.xlarge"));
    let rig = Rig::new(config);
    let truth = rig.watch_truth();

    let stream = rig.run_to_end(request("m6i.xlarge"), LIMIT).await.assert_completed();
    truth.check();
    assert_eq!(u64::from(stream.state().elections), 2, "{stream}");
    assert_eq!(rig.world.with(|w| w.elections()), 2, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn pause_takes_effect_before_the_next_stop_and_cancel_ends_with_every_node_running() {
    let rig = Rig::new(quick_world(3));
    let truth = rig.watch_truth();
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("InstanceStopped", 1).await;
    rig.append(Event::PauseRequested(PauseRequested { by: Some("ann".into()), why: None }), 2).await;
    rig.until("NodeUpdated", 1).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    let paused = rig.read().await.outline();
    assert!(paused.contains("UpdatePaused"), "{paused}");
    assert!(!paused.contains("NodeSelected esdb-1"), "{paused}");

    rig.append(ResumeRequested::default().into(), 3).await;
    rig.until("InstanceStopped", 2).await;

    let cancel = CancelRequested { superseded_by: None, by: Some("ann".into()), why: Some("enough".into()) };
    rig.append(cancel.into(), 4).await;
    let retry = RetryRequested { answers: Revision(0), check: None, node: None, until: None, by: None, why: None };
    rig.append(retry.into(), 5).await;

    let stream = rig.until_end(LIMIT).await;
    let end = stream.expect_cancelled();
    assert_eq!(end.by.as_deref(), Some("ann"), "{stream}");
    assert_eq!(end.not_running.len(), 0, "{stream}");
    assert!(stream.outline().contains("CommandRefused"), "an unsupported command is refused\n{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    assert_eq!(truth.check().iter().sum::<u32>(), 2, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn nodes_with_the_target_type_are_skipped_and_a_restart_stops_each_node_once() {
    let rig = Rig::new(quick_world(4));
    let truth = rig.watch_truth();
    let stream = rig.run_to_end(request("m6i.large"), LIMIT).await.assert_completed();
    assert_eq!(stream.count("NodeSkipped"), 4);
    assert_eq!(truth.check(), [0, 0, 0, 0]);

    let rig = Rig::new(quick_world(5));
    let truth = rig.watch_truth();
    let restart = serde_json::from_value(json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" })).unwrap();

    let stream = rig.run_to_end(restart, LIMIT).await.assert_completed();
    assert!(!stream.outline().contains("TypeModif"));
    assert_eq!(truth.check(), [1, 1, 1, 1]);
}

/// Builds a request from a status document, as `start --from` does.
fn resumed(document: &Value) -> UpdateRequested {
    let spec = Spec::take(json!({ "strategy": document["UpdateStrategy"] }).as_object_mut().unwrap()).unwrap();
    let input: article::Input = serde_json::from_value(document.clone()).unwrap();
    UpdateRequested { spec, ..input.into_request("prod".into()) }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_in_a_stream_without_a_lowercase_uuid_is_logged_once() {
    let rig = Rig::new(quick_world(9));
    let log = LoggedErrors::capture();
    let stream = StreamName(rig.update.stream().0.to_uppercase().replace("CLUSTERUPDATE", "clusterUpdate"));
    assert_ne!(stream, rig.update.stream());

    let misplaced_request = encode_command(&request("m6i.xlarge").into(), Uuid::from_u128(5), json!({})).unwrap();
    while rig.log.append(&stream, Expected::NoStream, vec![misplaced_request.clone()]).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    rig.run_to_end(request("m6i.xlarge"), LIMIT).await.assert_completed();
    let logged = log.text();
    let errors: Vec<&str> = logged.lines().filter(|l| l.contains(stream.as_str())).collect();
    assert_eq!(errors.len(), 1, "{logged}");
    assert!(errors[0].contains("lowercase, hyphenated UUID"), "{errors:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_continues_from_a_status_document_and_verifies_its_claims() {
    let rig = Rig::new(quick_world(8));
    let truth = rig.watch_truth();

    // A restart is cancelled after its first node.
    let restart = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart", "gates": ["afterFirst"] });
    rig.append(Event::UpdateRequested(serde_json::from_value(restart).unwrap()), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("ApprovalAwaited", 1).await;
    rig.append(CancelRequested::default().into(), 2).await;

    let stream = rig.until_end(LIMIT).await;
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();

    let status = article::status_document(&stream, rig.clock.wall());
    let mut document = serde_json::to_value(status).unwrap();
    let statuses = |document: &Value| {
        let nodes = document["EventStoreNodeUpdates"].as_array().unwrap();
        nodes.iter().map(|n| n["NodeUpdateStatus"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(statuses(&document), ["Success", "Pending", "Pending", "Pending"]);

    // A past restart cannot be verified, so the document is trusted once the node is running and caught up.
    let next = Rig { update: UpdateId(Uuid::from_u128(77)), ..rig.share() };
    let stream = next.run_to_end_as(1, resumed(&document), LIMIT).await.assert_completed();
    assert!(stream.outline().contains("NodeSkipped esdb-4"), "{stream}");
    assert_eq!(truth.check(), [1, 1, 1, 1]);

    // The worker can verify a type. If the document wrongly lists a node as resized, the worker resizes it. Nodes that
    // the document omits are not changed.
    document["UpdateStrategy"] = "Ec2InstanceTypeUpdate".into();
    document["TargetInstanceType"] = "m6i.xlarge".into();
    document["EventStoreNodeUpdates"].as_array_mut().unwrap().truncate(1);
    let truth = rig.watch_truth();
    let next = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };

    let stream = next.run_to_end_as(2, resumed(&document), LIMIT).await.assert_completed();
    assert!(stream.outline().contains("NodeUpdated esdb-4"), "{stream}");
    assert_eq!(truth.check(), [0, 0, 0, 1], "{stream}");

    // Time already spent counts towards the node timeout.
    document["EventStoreNodeUpdates"][0]["NodeUpdateStatus"] = "InProgress".into();
    document["EventStoreNodeUpdates"][0]["UpdateIterations"] = 21.into();
    document["MaxNumberOfIterationsPerNodeUpdate"] = 20.into();
    document["TargetInstanceType"] = "m6i.large".into();
    let next = Rig { update: UpdateId(Uuid::from_u128(79)), ..rig.share() };

    let next_stream = next.run_to_end_as(3, resumed(&document), LIMIT).await;
    let failed = next_stream.expect_failed();
    assert_eq!(failed.code, "nodeTimedOut");
    assert!(!next_stream.outline().contains("InstanceStopRequested"), "{next_stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn bad_requests_are_rejected_with_a_code_and_a_remedy_and_nothing_is_stopped() {
    let table = [
        (json!({ "cluster": "prod", "targetInstanceType": "x9.huge" }), "unknownInstanceType"),
        (json!({ "cluster": "prod" }), "targetTypeMissing"),
        (json!({ "targetInstanceType": "m6i.xlarge" }), "badRequest"),
        (json!({ "cluster": "prod", "targetInstanceType": 7 }), "badRequest"),
        (json!("text"), "badRequest"),
        (json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "nodes": ["esdb-9"] }), "unknownNode"),
        (json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "dwellSeconds": -1 }), "badNumber"),
        (
            json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge",
                "resumes": [{ "node": "esdb-2", "done": true, "originalPriority": 3 }] }),
            "priorityLeftLowered",
        ),
        (
            json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "resumes": [{ "node": "esdb-9" }] }),
            "unknownNode",
        ),
    ];

    for (data, code) in table {
        let rig = Rig::new(quick_world(6));
        let truth = rig.watch_truth();
        let event = NewEvent {
            id: Uuid::from_u128(9),
            event_type: "UpdateRequested".into(),
            data: data.clone(),
            metadata: Value::Null,
        };

        rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
        let (worker, stop) = rig.spawn(0);

        let stream = rig.until_end(LIMIT).await;
        let end = stream.expect_rejected();
        assert_eq!(end.reasons[0].code, code, "{data}: {:?}", end.reasons);
        assert!(!end.reasons[0].remedy.is_empty());

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        assert_eq!(truth.check(), [0, 0, 0, 0]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_second_update_of_a_busy_cluster_is_rejected() {
    let rig = Rig::new(quick_world(8));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("NodeSelected", 1).await;
    let second = Rig { update: UpdateId(Uuid::from_u128(77)), ..rig.share() };
    second.append(request("m6i.2xlarge").into(), 2).await;

    let second_stream = second.until_end(LIMIT).await;
    assert_eq!(second_stream.expect_rejected().reasons[0].code, "clusterBusy");

    rig.until_end(LIMIT).await.assert_completed();
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_for_an_unknown_cluster_is_left_to_a_worker_that_knows_it() {
    let rig = Rig::new(quick_world(9));
    let truth = rig.watch_truth();
    rig.append(request("m6i.xlarge").into(), 1).await;

    // The only running worker knows another cluster.
    let mut other_worker = rig.worker(5);
    other_worker.writer.worker = "w2".into();
    let handle = other_worker.clusters.values().next().unwrap().clone();
    other_worker.clusters = Arc::new([("other".into(), handle)].into());
    let (other_worker, stop_other) = rig.spawn_worker(other_worker);

    // Meanwhile the worker that knows the cluster is restarting. It then resumes from the checkpoint.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(rig.read().await.recorded().len(), 1, "the other worker ignores the request");

    let (worker, stop) = rig.spawn(0);
    rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(truth.check(), [1, 1, 1, 1]);

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();

    // No running worker knows the cluster. The request stays pending, and the other worker still handles later events.
    let next = Rig { update: UpdateId(Uuid::from_u128(99)), ..rig.share() };
    next.append(request("m6i.large").into(), 2).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(next.read().await.recorded().len(), 1, "{}", next.read().await);

    next.append(CancelRequested::default().into(), 3).await;
    let next_stream = next.until_end(Duration::from_secs(30)).await;
    next_stream.expect_cancelled();

    stop_other.send(Stop::AtSafePoint).unwrap();
    other_worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_deleted_stream_does_not_block_other_updates() {
    let rig = Rig::new(quick_world(10));
    let gone = Rig { update: UpdateId(Uuid::from_u128(78)), ..rig.share() };
    gone.append(request("m6i.xlarge").into(), 1).await;
    rig.tombstone(gone.update.stream().as_str()).await;
    rig.run_to_end(request("m6i.xlarge"), LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scheduled_update_is_planned_from_the_state_at_its_start_time() {
    let rig = Rig::new(quick_world(12));
    let truth = rig.watch_truth();
    let later = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "notBefore": "2026-01-01T00:20:00Z" });
    rig.append(Event::UpdateRequested(serde_json::from_value(later).unwrap()), 1).await;
    let (worker, stop) = rig.spawn(0);

    tokio::time::sleep(Duration::from_secs(300)).await;

    // Meanwhile an operator changes the replica's type.
    let replica = rig.world.with(|w| w.instance_of(3).clone());
    rig.world.with(|w| w.stop_instances(std::slice::from_ref(&replica))).unwrap();
    tokio::time::sleep(Duration::from_secs(30)).await;
    rig.world.with(|w| w.modify_instance_type(&replica, &"m6i.xlarge".into())).unwrap();
    rig.world.with(|w| w.start_instances(&[replica])).unwrap();
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(rig.read().await.recorded().len(), 1, "neither accepted nor planned before its time");

    let stream = rig.until_end(LIMIT).await.assert_completed();
    let due: jiff::Timestamp = "2026-01-01T00:20:00Z".parse().unwrap();
    let waited = stream.state().accepted_at.unwrap().duration_since(due).as_secs_f64();
    assert!((0.0..30.0).contains(&waited), "{waited}\n{stream}");
    let planned = stream.state().member(&"esdb-4".into()).unwrap();
    assert_eq!(planned.old_type.as_str(), "m6i.xlarge", "{stream}");
    assert!(stream.outline().contains("NodeSkipped esdb-4"), "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    assert_eq!(truth.check(), [1, 1, 1, 1], "the operator stopped the replica, the update the others\n{stream}");
}

/// A lagging node: the first reads of update streams return nothing.
struct Behind {
    empty_reads_left: AtomicUsize,
}

#[async_trait]
impl Tap for Behind {
    fn hides(&self, stream: &str) -> bool {
        if !stream.starts_with("clusterUpdate-") {
            return false;
        }
        self.empty_reads_left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_that_a_lagging_read_misses_is_not_skipped() {
    let rig = Rig::new(quick_world(13));
    let behind = tapped(&rig, Arc::new(Behind { empty_reads_left: 20.into() }));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, stop) = behind.spawn(0);

    rig.until_end(LIMIT).await.assert_completed();
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// Denies the listed calls while `on` is set, until the time `until`.
pub struct Denies {
    pub on: AtomicBool,
    /// The kind of each denied call, and the prefix of its stream.
    pub calls: &'static [(Kind, &'static str)],
    pub clock: Arc<dyn Clock>,
    pub until: Duration,
}

#[async_trait]
impl Tap for Denies {
    fn denies(&self, kind: Kind, stream: &str) -> bool {
        let on = self.on.load(Ordering::SeqCst) && self.clock.now().0 < self.until;
        on && self.calls.iter().any(|(k, prefix)| *k == kind && stream.starts_with(prefix))
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_briefly_denied_request_is_retried_and_a_permanently_denied_one_is_rejected_if_possible() {
    use Kind::{Append, Read};

    // The denied calls, and whether the worker can still reject the request without them.
    let rows: [(&[(Kind, &str)], bool); 4] = [
        (&[(Read, "clusterUpdate-")], false),
        (&[(Append, "clusterUpdate-")], false),
        (&[(Read, "updatedCluster-")], true),
        (&[(Append, "updatedCluster-")], true),
    ];

    for (calls, can_reject) in rows {
        for is_brief in [true, false] {
            let rig = Rig::new(quick_world(14));
            rig.append(request("m6i.xlarge").into(), 1).await;
            let until = if is_brief { Duration::from_secs(20) } else { Duration::MAX };
            let denies = Denies { on: true.into(), calls, clock: rig.clock.clone(), until };
            let (worker, stop) = tapped(&rig, Arc::new(denies)).spawn(0);

            if is_brief {
                let stream = rig.until_end(LIMIT).await;
                assert!(matches!(stream.state().end, Some(End::Completed(_))), "{calls:?}\n{stream}");
            } else if can_reject {
                let stream = rig.until_end(LIMIT).await;
                let Some(End::Rejected(end)) = &stream.state().end else { panic!("{calls:?}\n{stream}") };
                assert_eq!(end.reasons[0].code, "admissionRefused");
                assert_eq!(stream.recorded().len(), 2, "{stream}");
            } else {
                tokio::time::sleep(Duration::from_secs(600)).await;
                assert_eq!(rig.read().await.recorded().len(), 1);
            }

            stop.send(Stop::AtSafePoint).unwrap();
            worker.await.unwrap().unwrap();
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_waits_for_the_event_store_exits_when_asked_to_stop() {
    let rig = Rig::new(quick_world(15));
    rig.world.with(|w| (0..4).for_each(|n| w.freeze(n)));
    let (worker, stop) = rig.spawn(0);
    tokio::time::sleep(Duration::from_secs(20)).await;

    stop.send(Stop::AtSafePoint).unwrap();
    tokio::time::timeout(Duration::from_secs(1), worker).await.expect("the worker exits immediately").unwrap().unwrap();
}
