//! `rollback` goes back, however often it is given. `tests/program/keyboard/undo.rs` has its questions.

use std::time::Duration;

use crate::commands::{FollowUpOf, instruct, retry, rollback_when};
use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::{ByAndWhy, capture_output};
use esdb_rollout::domain::ids::{Revision, UPDATE_PREFIX, UpdateId};
use esdb_rollout::event::{ApprovalGranted, CancelRequested, PauseRequested};
use esdb_rollout::exit::Exit;
use esdb_rollout::lifecycle::state::End;
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::store::reads::read_history;
use esdb_rollout::views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout::worker::Stop;
use esdb_rollout_core::update::follow_up::{Instruction, Recent, RecentUpdate, Verb};
use esdb_rollout_rig::{Rig, quick_world};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(1800);
const OLD: &str = "m6i.large";
const NEW: &str = "m6i.xlarge";

fn types(rig: &Rig) -> [String; 4] {
    rig.world.with(|w| [0, 1, 2, 3].map(|n| w.instance_type(n).to_owned()))
}

/// A world whose event store is initialised, and has no worker.
async fn world(seed: u64) -> Rig {
    capture_output();
    let rig = Rig::new(quick_world(seed));
    let (worker, stop) = rig.spawn(90);
    sleep(Duration::from_secs(30)).await;
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    rig
}

/// Requests a resize of the replica and a follower, with these further fields.
async fn request(rig: &Rig, more: Value) {
    let mut data = json!({ "cluster": "prod", "targetInstanceType": NEW, "nodes": ["esdb-4", "esdb-2"] });
    data.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let event = NewEvent { id: rig.update.0, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
}

/// Waits for the end of the update, and then for the release of its cluster.
async fn ended(rig: &Rig) -> End {
    let end = rig.until_end(LIMIT).await.expect_end().clone();
    sleep(Duration::from_secs(5)).await;
    end
}

async fn roll_back(rig: &Rig) -> Result<Exit, Failure> {
    roll_back_when(rig, false).await
}

async fn roll_back_when(rig: &Rig, in_window: bool) -> Result<Exit, Failure> {
    rollback_when(FollowUpOf { id: rig.update, asked: ByAndWhy::default() }, in_window, &*rig.log, &*rig.clock).await
}

/// A script's `rollback` without an id.
async fn bare_rollback(rig: &Rig) -> Result<Exit, Failure> {
    let instruction = Instruction { verb: Verb::Rollback { of: None, in_window: false }, by: None, why: None };
    instruct(&instruction, &["prod".into()], &*rig.log, &*rig.clock).await
}

async fn bare_refusal(rig: &Rig) -> String {
    let failure = bare_rollback(rig).await.unwrap_err();
    assert_eq!(failure.exit(), Exit::Usage, "{failure}");
    failure.to_string()
}

/// Runs another update to its end.
async fn run(rig: &Rig, number: u128, more: Value) -> Rig {
    let update = Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };
    request(&update, more).await;
    ended(&update).await;
    update
}

/// Rolls back an ended resize, to the end.
async fn undo(resize: &Rig) {
    roll_back(resize).await.unwrap();
    let rollback = follow_ups(resize).await.pop().unwrap();
    assert!(matches!(ended(&rollback).await, End::Completed(_)));
}

/// Retries an update, and returns the newest request.
async fn retried(rig: &Rig) -> Rig {
    retry(FollowUpOf { id: rig.update, asked: ByAndWhy::default() }, &*rig.log, &*rig.clock).await.unwrap();
    follow_ups(rig).await.pop().unwrap()
}

/// Every update that was requested after the first, oldest first.
async fn follow_ups(rig: &Rig) -> Vec<Rig> {
    let (events, _) = rig.log.read_back(&[UPDATE_PREFIX], 10_000, 100_000).await.unwrap();
    let requests = events.iter().rev().filter(|event| event.revision == Revision(0)).skip(1);
    requests.map(|event| Rig { update: UpdateId::from_stream(&event.stream).unwrap(), ..rig.share() }).collect()
}

async fn only_follow_up(rig: &Rig) -> Rig {
    let mut all = follow_ups(rig).await;
    assert_eq!(all.len(), 1);
    all.remove(0)
}

async fn account(rig: &Rig) -> UpdateStatus {
    let history = read_history(&*rig.log, rig.update, rig.clock.now()).await.unwrap();
    UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), rig.clock.wall())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_repeated_rollback_continues_its_undo_and_never_approves() {
    let rig = world(501).await;
    request(&rig, json!({ "gates": ["afterFirst"] })).await;
    let approve = async |rig: &Rig| {
        let answers = rig.read().await.state().awaited.clone().unwrap().revision;
        rig.append(ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None }.into(), 7)
            .await;
    };

    // The resize completes, and its worker stops.
    let (worker, stop) = rig.spawn(0);
    rig.until("ApprovalAwaited", 1).await;
    approve(&rig).await;
    ended(&rig).await;
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();

    // Without a worker, two rollbacks queue one undo.
    roll_back(&rig).await.unwrap();
    roll_back(&rig).await.unwrap();
    let undo = only_follow_up(&rig).await;
    let shown = account(&undo).await;
    assert!(shown.to_string().contains("Queued: rollback of prod to m6i.large"), "{shown}");
    assert_eq!(shown.progress.what(), "rollback to m6i.large");

    // A rollback while the undo runs changes nothing, and one during a pause resumes it.
    let _worker = rig.spawn(1);
    undo.until("InstanceStopped", 1).await;
    roll_back(&rig).await.unwrap();
    undo.append(PauseRequested::default().into(), 2).await;
    undo.until("NodeUpdated", 1).await;
    roll_back(&rig).await.unwrap();
    undo.until("ApprovalAwaited", 1).await;

    // At the approval gate, a rollback appends nothing.
    let at_the_gate = undo.read().await.recorded().len();
    roll_back(&rig).await.unwrap();
    assert_eq!(undo.read().await.recorded().len(), at_the_gate);

    approve(&undo).await;
    assert!(matches!(ended(&only_follow_up(&rig).await).await, End::Completed(_)));
    assert_eq!(types(&rig), [OLD; 4]);

    // Only its own id reverses it.
    roll_back(&undo).await.unwrap();
    assert_eq!(account(&follow_ups(&rig).await[1]).await.progress.what(), "rollback to m6i.xlarge");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_cancels_a_request_without_a_plan() {
    let rig = world(502).await;
    request(&rig, json!({})).await;
    roll_back(&rig).await.unwrap();
    let _worker = rig.spawn(0);

    assert!(matches!(ended(&rig).await, End::Cancelled(_)));
    assert_eq!(types(&rig), [OLD; 4]);

    // Without an id, it leaves a scheduled update alone.
    let scheduled = Rig { update: UpdateId(Uuid::from_u128(1)), ..rig.share() };
    request(&scheduled, json!({ "window": { "cron": "0 0 1 6 *", "minutes": 60, "timeZone": "UTC" } })).await;
    scheduled.until("WorkerAssigned", 1).await;
    let refusal = bare_refusal(&rig).await;
    assert!(refusal.contains(&format!("esdb-rollout cancel {}", scheduled.update)), "{refusal}");
    assert_eq!(scheduled.read().await.count("CancelRequested"), 0);
    roll_back(&scheduled).await.unwrap();
    ended(&scheduled).await;

    // Without an id, it does stop an update that has selected a node, even if that cannot be undone.
    let reboot = Rig { update: UpdateId(Uuid::from_u128(2)), ..rig.share() };
    request(&reboot, json!({ "strategy": "Ec2InstanceReboot", "targetInstanceType": null })).await;
    reboot.until("NodeSelected", 1).await;
    bare_rollback(&rig).await.unwrap();
    assert!(matches!(ended(&reboot).await, End::Cancelled(_)));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_of_a_running_resize_is_stored_once_and_resumed() {
    let rig = world(503).await;
    request(&rig, json!({})).await;
    let _worker = rig.spawn(0);

    rig.until("InstanceStarted", 2).await;
    roll_back(&rig).await.unwrap();
    rig.append(PauseRequested::default().into(), 2).await;
    sleep(Duration::from_secs(120)).await;
    roll_back(&rig).await.unwrap();
    ended(&rig).await;

    assert_eq!(rig.read().await.count("RollbackRequested"), 1);
    assert_eq!(types(&rig), [OLD; 4]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancelled_undo_is_replaced_once_it_has_ended_and_retried_once() {
    let rig = world(504).await;
    request(&rig, json!({})).await;
    let _worker = rig.spawn(0);
    ended(&rig).await;

    roll_back(&rig).await.unwrap();
    let undo = only_follow_up(&rig).await;
    undo.until("InstanceStopped", 1).await;
    undo.append(CancelRequested::default().into(), 2).await;

    // The cancelled undo has not ended yet.
    assert_eq!(roll_back(&rig).await.unwrap_err().exit(), Exit::Refused);
    ended(&only_follow_up(&rig).await).await;

    // Afterwards, a rollback and a retry together request one new undo.
    roll_back(&rig).await.unwrap();
    retried(&undo).await;
    let all = follow_ups(&rig).await;
    assert_eq!(all.len(), 2);
    ended(&all[1]).await;
    assert_eq!(types(&rig), [OLD; 4]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_resize_whose_undo_was_reversed_is_not_rolled_back() {
    let rig = world(508).await;

    // A node that the resize does not select has another type.
    rig.world.with(|world| {
        let mut instance = world.describe_instances(&[world.instance_of(0).clone()]).unwrap().remove(0);
        instance.instance_type = "m6i.2xlarge".into();
        world.follow_instance(0, &instance);
    });

    request(&rig, json!({})).await;
    let _worker = rig.spawn(0);
    ended(&rig).await;
    assert_eq!(rig.read().await.state().rollback_target(), " to m6i.large", "esdb-1 was not selected");

    let mut updates = vec![rig.share()];

    // Each rollback reverses the one before it.
    for is_rolled_back in [true, false, true] {
        roll_back(updates.last().unwrap()).await.unwrap();
        updates.push(follow_ups(&rig).await.pop().unwrap());
        ended(updates.last().unwrap()).await;

        let mut histories = Vec::new();
        for Rig { update, .. } in &updates {
            histories.push((*update, read_history(&*rig.log, *update, rig.clock.now()).await.unwrap()));
        }
        let recent = Vec::from_iter(histories.iter().map(|(id, read)| RecentUpdate { id: *id, update: read.update() }));

        assert_eq!(Recent(&recent).is_rolled_back(recent[0]), is_rolled_back);
        assert_eq!(types(&rig)[3] == OLD, is_rolled_back);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_immediate_rollback_replaces_one_that_waits_for_its_window() {
    // Whether the resize has ended when its window closes, and whether a worker runs during the rollbacks.
    for (has_ended, has_a_worker) in [(true, true), (true, false), (false, true), (false, false)] {
        let rig = world(505).await;
        let window = json!({ "cron": "0 0 * * *", "minutes": 10, "timeZone": "UTC" });
        request(&rig, json!({ "window": window, "dwellSeconds": if has_ended { 0 } else { 900 } })).await;
        let (worker, stop) = rig.spawn(0);
        sleep(Duration::from_secs(1200)).await;
        if !has_a_worker {
            stop.send(Stop::AtSafePoint).unwrap();
            worker.await.unwrap().unwrap();
        }

        // Each kind of rollback is requested twice, and stored once.
        for in_window in [true, true, false, false] {
            roll_back_when(&rig, in_window).await.unwrap();
        }

        let _second = rig.spawn(1);
        let all = follow_ups(&rig).await;
        assert_eq!(all.len(), 2, "{has_ended} {has_a_worker}");

        // Without the resize's delay between nodes, it would end sooner.
        let stream = all[1].until_end(2 * LIMIT).await;
        assert_eq!(stream.verdict(), "completed", "{has_ended} {has_a_worker}\n{stream}");
        assert!(matches!(ended(&all[0]).await, End::Superseded(_) | End::Cancelled(_)));
        assert_eq!(types(&rig), [OLD; 4]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stored_rollback_is_rejected_if_it_would_overwrite_a_later_resize() {
    let rig = world(506).await;
    request(&rig, json!({})).await;
    let _worker = rig.spawn(0);
    ended(&rig).await;

    let update = |number| Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };
    request(&update(2), json!({ "targetInstanceType": "m6i.2xlarge" })).await;
    ended(&update(2)).await;

    request(&update(3), json!({ "targetInstanceType": OLD, "rollbackOf": rig.update, "dwellSeconds": 60 })).await;
    let End::Rejected(rejected) = ended(&update(3)).await else { panic!("the nodes are {:?}", types(&rig)) };
    let [reason] = rejected.reasons.as_slice() else { panic!("{rejected:?}") };
    assert_eq!(reason.code, "overwritesLaterResize");
    let apply = "`esdb-rollout apply --cluster prod --target-type m6i.large --nodes esdb-4,esdb-2 --dwell 1m`";
    assert!(reason.remedy.contains(apply), "{reason}");

    // Without that resize's history, the nodes' types show it.
    rig.tombstone(update(2).update.stream().as_str()).await;
    request(&update(4), json!({ "targetInstanceType": OLD, "rollbackOf": rig.update })).await;
    let End::Rejected(rejected) = ended(&update(4)).await else { panic!("the nodes are {:?}", types(&rig)) };
    assert_eq!(rejected.reasons[0].code, "overwritesLaterResize");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_command_that_restores_a_reverted_node_keeps_the_safeguards() {
    let rig = world(507).await;
    let window = json!({ "cron": "0 0 * * *", "minutes": 180, "timeZone": "UTC" });
    request(&rig, json!({ "window": window, "dwellSeconds": 300, "onFailure": "hold", "probe": {} })).await;
    let _worker = rig.spawn(0);

    rig.until("NodeUpdated", 1).await;

    // Somebody changes the updated replica back to its original type.
    let replica = rig.world.with(|w| w.instance_of(3).clone());
    rig.world.with(|w| w.stop_instances(std::slice::from_ref(&replica)).unwrap());
    sleep(Duration::from_secs(10)).await;
    rig.world.with(|w| w.modify_instance_type(&replica, &OLD.into()).unwrap());
    rig.world.with(|w| w.start_instances(&[replica]).unwrap());
    rig.until("UpdatePaused", 1).await;

    let shown = account(&rig).await.to_string();
    let options = "--window '0 0 * * */3h/UTC' --dwell 5m --on-failure hold --probe --supersede";
    assert!(shown.contains(options), "{shown}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_bare_rollback_finds_the_latest_resize_behind_other_updates_and_a_stale_undo() {
    let rig = world(509).await;
    let _worker = rig.spawn(0);
    let first = run(&rig, 1, json!({})).await;
    let second = run(&rig, 2, json!({ "targetInstanceType": "m6i.2xlarge" })).await;

    // Ten rejected requests follow, and an undo of the first resize.
    for number in 3..13 {
        run(&rig, number, json!({ "targetInstanceType": "m6i.typo" })).await;
    }
    run(&rig, 13, json!({ "targetInstanceType": OLD, "rollbackOf": first.update })).await;

    let refusal = bare_refusal(&rig).await;
    assert!(refusal.ends_with(&format!("to {NEW}: esdb-rollout rollback {}", second.update)), "{refusal}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_nodes_of_a_resize_in_stages_are_named_after_each_rollback() {
    let rig = world(510).await;
    let _worker = rig.spawn(0);
    run(&rig, 1, json!({ "nodes": ["esdb-4"], "targetInstanceType": "m6i.2xlarge" })).await;
    run(&rig, 2, json!({ "nodes": ["esdb-4"] })).await;
    run(&rig, 3, json!({ "nodes": ["esdb-1"] })).await;

    let expected = "esdb-1, esdb-4 still have m6i.xlarge. To change them:\nesdb-rollout apply --cluster prod \
                    --target-type esdb-1=m6i.large,esdb-4=m6i.2xlarge --nodes esdb-1,esdb-4 --dwell 5s";
    for (number, nodes) in [(4, json!(["esdb-2"])), (5, Value::Null)] {
        undo(&run(&rig, number, json!({ "nodes": nodes, "dwellSeconds": 5 })).await).await;
        assert_eq!(types(&rig), [NEW, OLD, OLD, NEW]);
        let refusal = bare_refusal(&rig).await;
        assert!(refusal.ends_with(expected), "{refusal}");
    }

    // After a resize to another type, the earlier ones are no stages of the next.
    run(&rig, 6, json!({ "nodes": ["esdb-2"], "targetInstanceType": "m6i.2xlarge" })).await;
    undo(&run(&rig, 7, json!({ "nodes": ["esdb-2"] })).await).await;
    let refusal = bare_refusal(&rig).await;
    assert!(refusal.ends_with("already rolled back to m6i.2xlarge"), "{refusal}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_rollback_of_a_retry_that_changed_nothing_names_the_node_of_the_first_attempt() {
    let rig = world(511).await;
    request(&rig, json!({})).await;
    let _worker = rig.spawn(0);

    rig.until("NodeUpdated", 1).await;
    rig.world.with(|world| world.sell_out(NEW, true));
    ended(&rig).await;

    let again = retried(&rig).await;
    assert!(matches!(ended(&again).await, End::Failed(_)));
    let changed = types(&rig).iter().position(|instance_type| instance_type == NEW).unwrap() + 1;

    let refused_by_id = roll_back(&again).await.unwrap_err();
    assert_eq!(refused_by_id.exit(), Exit::Refused);
    for refusal in [refused_by_id.to_string(), bare_refusal(&rig).await] {
        assert!(refusal.ends_with(&format!("--target-type {OLD} --nodes esdb-{changed}")), "{refusal}");
        assert!(!refusal.contains("nothing to roll back"), "{refusal}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_keeps_a_start_time_that_has_not_passed() {
    let rig = world(512).await;
    let start = rig.clock.wall() + Duration::from_secs(600);
    request(&rig, json!({ "notBefore": start })).await;
    let _worker = rig.spawn(0);
    run(&rig, 2, json!({ "targetInstanceType": OLD, "supersedes": rig.update })).await;

    let again = retried(&rig).await;
    assert_eq!(retried(&rig).await.update, again.update);

    again.until("InstanceStopRequested", 1).await;
    assert!(rig.clock.wall() >= start, "a node was stopped at {}", rig.clock.wall());
    assert_eq!(retried(&rig).await.update, again.update, "it is the same request after its start time");
    ended(&again).await;

    // Only another client can schedule an undo.
    let undo = Rig { update: UpdateId(Uuid::from_u128(3)), ..rig.share() };
    request(&undo, json!({ "targetInstanceType": OLD, "rollbackOf": again.update, "notBefore": start + LIMIT })).await;
    undo.append(CancelRequested::default().into(), 2).await;
    ended(&undo).await;
    let retry = retried(&undo).await.read().await;
    assert_eq!(retry.state().request.as_ref().unwrap().not_before, None);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_keeps_the_first_reason_and_names_only_the_update_that_it_repeats() {
    for reason in [Some("OPS-4711"), None] {
        let rig = world(513).await;
        let window = json!({ "cron": "0 0 1 6 *", "minutes": 60, "timeZone": "UTC" });
        request(&rig, json!({ "why": reason, "window": window })).await;
        let _worker = rig.spawn(0);

        let mut earlier = rig.share();
        for _ in 0..3 {
            earlier.until("WorkerAssigned", 1).await;
            earlier.append(CancelRequested::default().into(), 2).await;
            ended(&earlier).await;

            let again = retried(&earlier).await;
            let expected = match reason {
                Some(reason) => format!("{reason} (retry of {})", earlier.update),
                None => format!("retry of {}", earlier.update),
            };
            assert_eq!(again.read().await.state().request.as_ref().unwrap().why, Some(expected));
            earlier = again;
        }
    }
}
