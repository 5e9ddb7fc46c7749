//! Tests what `retry`, `rollback` and a superseding request do with an earlier update.

use esdb_rollout_core::update::Update;
use esdb_rollout_core::update::follow_up::{Instruction, Meaning, Recent, RecentUpdate, Refusal, Verb, resolve};

use super::case::Case;
use super::decisions::Fact;
use super::history::{cancelled, completed};
use super::steps::parked;
use super::*;

/// A description of what happens to an update, the change, and the expected meaning.
type Row = (&'static str, fn(&mut Case), &'static str);

/// Gives the updates their ids, starting with [`UPDATE`] and [`OTHER`].
fn with_ids(updates: &[Update]) -> Vec<RecentUpdate<'_>> {
    let with_id = |(update, id)| RecentUpdate { id: UpdateId(Uuid::from_u128(id)), update };
    updates.iter().zip(UPDATE.0.as_u128()..).map(with_id).collect()
}

/// The meaning of an instruction for a cluster with these updates, oldest first.
fn meaning(verb: Verb, cases: &[&Case]) -> Meaning {
    let updates: Vec<Update> = cases.iter().map(|case| case.fold()).collect();
    let instruction = Instruction { verb, by: None, why: None };
    resolve(&instruction, Recent(&with_ids(&updates)), jiff::Timestamp::UNIX_EPOCH).unwrap().meaning
}

/// A resize that was cancelled after esdb-1.
fn partial_resize() -> Case {
    let mut case = Case::planned();
    case.finish_the_node();
    case.cancel();
    case
}

/// A resize that was planned after [`partial_resize`].
fn later_resize() -> Case {
    let mut case = Case::planned();
    case.scenario.plan_mut()["members"][0]["oldType"] = json!("a.new");
    case
}

#[test]
fn a_parked_update_is_not_retried_while_it_is_being_cancelled() {
    let mut case = Case::planned();
    case.record(&[parked("voterNotReady")]);
    let retry = meaning(Verb::Retry(UPDATE), &[&case]);
    assert!(matches!(retry, Meaning::Append(Event::RetryRequested(_))), "{retry:?}");

    case.record(&[("CancelRequested", json!({}))]);
    assert_eq!(meaning(Verb::Retry(UPDATE), &[&case]), Meaning::Refuse(Refusal::BeingCancelled));
}

/// The operator would otherwise be told that the resize is under way, although it will never finish.
#[test]
fn a_retry_continues_a_later_update_only_if_that_one_still_does_the_same() {
    let rows: [Row; 4] = [
        ("is running", |_| {}, "continues it"),
        ("is being cancelled", |case| case.record(&[("CancelRequested", json!({}))]), "is a new request"),
        ("is being rolled back", |case| case.record(&[("RollbackRequested", json!({}))]), "is a new request"),
        ("reserves capacity", Case::require_capacity, "is a new request"),
    ];

    for (what, change, expected) in rows {
        let mut later = later_resize();
        change(&mut later);

        let outcome = match meaning(Verb::Retry(UPDATE), &[&partial_resize(), &later]) {
            Meaning::Continue { update: OTHER, .. } => "continues it",
            Meaning::Submit(_) => "is a new request",
            other => panic!("the later update {what}: {other:?}"),
        };
        assert_eq!(outcome, expected, "the later update {what}");
    }
}

/// The rollback would otherwise stop nodes at once, although the operator asked it to wait.
#[test]
fn a_rollback_in_the_window_is_refused_if_the_resize_has_none() {
    let rollback = Verb::Rollback { of: Some(UPDATE), in_window: true };
    let mut resize = partial_resize();
    assert_eq!(meaning(rollback, &[&resize]), Meaning::Refuse(Refusal::NoWindow));

    let window = json!({ "cron": "0 0 1 7 *", "minutes": 60, "timeZone": "UTC" });
    resize.request(json!({ "cluster": "prod", "targetInstanceType": "a.new", "window": window }));
    let in_window = meaning(rollback, &[&resize]);
    assert!(matches!(&in_window, Meaning::Submit(undo) if undo.request.window.is_some()), "{in_window:?}");
}

/// A second update would supersede the resize, or follow it and stop its nodes again.
#[test]
fn the_rollback_of_a_running_resize_is_a_command_to_that_resize() {
    let mut resize = Case::planned();
    resize.finish_the_node();

    let rollback = meaning(Verb::Rollback { of: None, in_window: false }, &[&resize]);
    assert!(matches!(rollback, Meaning::Append(Event::RollbackRequested(_))), "{rollback:?}");
}

#[test]
fn a_repeated_rollback_continues_its_undo_unless_that_is_ending_or_has_completed() {
    let rollback = |undo: &Case| meaning(Verb::Rollback { of: None, in_window: false }, &[&partial_resize(), undo]);
    let undo_after = |facts: &[Fact]| {
        let mut undo = later_resize();
        undo.request(json!({ "cluster": "prod", "targetInstanceType": "a.old", "rollbackOf": UPDATE }));
        undo.record(facts);
        undo
    };
    assert_eq!(rollback(&undo_after(&[])), Meaning::Continue { update: OTHER, resume: None });

    let being_cancelled = undo_after(&[("CancelRequested", json!({}))]);
    assert_eq!(rollback(&being_cancelled), Meaning::Refuse(Refusal::UndoIsEnding(OTHER)));

    let mut done = undo_after(&[completed()]);
    done.scenario.plan_mut()["order"] = json!([]);
    assert_eq!(rollback(&done), Meaning::Refuse(Refusal::AlreadyRolledBack));
}

/// The advice to resize those nodes back would undo the later resize.
#[test]
fn the_nodes_that_a_rollback_kept_are_no_longer_reported_after_a_later_resize() {
    let mut rolled_back = later_resize();
    rolled_back.record(&[("RollbackRequested", json!({})), cancelled()]);
    let updates = [partial_resize().fold(), rolled_back.fold(), later_resize().fold()];
    let recent = with_ids(&updates);

    // The nodes that the rollback kept, if only the first `known` updates exist.
    let kept = |known: usize| Recent(&recent[..known]).kept_after(recent[1]).map(|kept| kept.types);
    assert_eq!(kept(2), Some(vec![(name(0), "a.new".into())]));
    assert_eq!(kept(3), None, "esdb-1 is reported, although a later resize wants its type");
}

#[test]
fn a_stopped_node_is_not_started_with_a_superseding_type_that_the_cluster_forbids() {
    let mut case = Case::planned();
    case.stop_the_node();

    for (requested, is_used) in [("a.spare", true), ("b.huge", false)] {
        let mut successor = Case::planned();
        successor.request(json!({ "cluster": "prod", "targetInstanceType": requested, "supersedes": UPDATE }));
        successor.scenario.events.truncate(1);

        let fallback = case.fold().superseding_type(&successor.fold(), &["a.*".to_owned()]);
        assert_eq!(fallback.is_some(), is_used, "{requested} is requested, and only a.* is allowed");
    }
}

#[test]
fn a_rollback_without_an_id_undoes_the_last_resize_despite_a_later_reboot() {
    let mut reboot = later_resize();
    reboot.request(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" }));
    reboot.cancel();

    let rollback = meaning(Verb::Rollback { of: None, in_window: false }, &[&partial_resize(), &reboot]);
    assert!(
        matches!(&rollback, Meaning::Submit(undo) if undo.request.spec.rollback_of == Some(UPDATE)),
        "{rollback:?}"
    );
}

/// `--yes` would otherwise cancel that update, although the operator may mean an earlier resize.
#[test]
fn a_rollback_without_an_id_reports_that_it_only_cancels_a_reboot_or_a_resize_that_has_not_started() {
    let only_cancels = |running: &Case| {
        let updates = [running.fold()];
        let instruction = Instruction { verb: Verb::Rollback { of: None, in_window: false }, by: None, why: None };
        resolve(&instruction, Recent(&with_ids(&updates)), jiff::Timestamp::UNIX_EPOCH).unwrap().only_cancels
    };

    let mut queued = Case::planned();
    queued.scenario.events.truncate(1);
    assert!(only_cancels(&queued), "a queued resize has nothing to roll back");

    let mut running = Case::planned();
    assert!(only_cancels(&running), "a resize that has selected no node has nothing to roll back");

    running.stop_the_node();
    assert!(!only_cancels(&running), "a running resize is rolled back");

    running.request(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" }));
    assert!(only_cancels(&running), "a running reboot has nothing to roll back");
}
