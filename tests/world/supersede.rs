//! Superseding requests. The active update ends as it would on a cancellation, and only then does the new one start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout::cli::Client;
use esdb_rollout::cli::heard::observe;
use esdb_rollout::domain::ids::{ClusterName, Revision, UpdateId};
use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::event::*;
use esdb_rollout::lifecycle::state::{End, State};
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::sim::model::{ExpectedRevision, Fault, Write};
use esdb_rollout::store::admission::superseding_update;
use esdb_rollout::store::checkpoint::Checkpoint;
use esdb_rollout::store::reads::read_all;
use esdb_rollout::store::reads::recent_admissions;
use esdb_rollout::views::why::Why;
use esdb_rollout::worker::{StartPoint, Stop, WorkerError};
use esdb_rollout_rig::bomb::{Bomb, When, mined};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(2 * 3600);
const OLD: &str = "m6i.large";
const TARGET: &str = "m6i.xlarge";
const OTHER: &str = "m6i.2xlarge";

/// A resize to [`TARGET`], with these further fields.
fn request_with(more: serde_json::Value) -> UpdateRequested {
    let mut request = serde_json::to_value(request(TARGET)).unwrap();
    request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(request).unwrap()
}

fn superseding(old: UpdateId) -> UpdateRequested {
    request_with(json!({ "targetInstanceType": OTHER, "supersedes": old, "by": "ann", "why": "larger still" }))
}

/// No instance ever starts with this type.
fn no_capacity(instance_type: &str) -> Fault {
    let code = "InsufficientInstanceCapacity".into();
    Fault::StartFails { instance_type: instance_type.into(), code, times: u32::MAX }
}

/// A rig for another update in the same simulation.
fn another(rig: &Rig, number: u128) -> Rig {
    Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() }
}

/// Spawns a worker with the given name.
fn spawn_named(rig: &Rig, name: &str, number: u128) -> (JoinHandle<Result<(), WorkerError>>, watch::Sender<Stop>) {
    let mut worker = rig.worker(number);
    worker.writer.worker = name.into();
    let (stop, stopped) = watch::channel(Stop::No);
    (tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped)), stop)
}

fn types(rig: &Rig) -> Vec<String> {
    rig.world.with(|w| (0..w.node_count()).map(|n| w.instance_type(n).to_owned()).collect())
}

fn all_run(rig: &Rig) -> bool {
    rig.world.with(|w| (0..w.node_count()).all(|n| w.instance_state(n) == InstanceState::Running))
}

/// The superseding update of each `CancelRequested` in the history.
fn superseded_by(stream: &Snapshot) -> Vec<UpdateId> {
    let claims = stream.events().filter_map(|event| match event {
        Event::CancelRequested(cancel) => cancel.superseded_by,
        _ => None,
    });
    claims.collect()
}

/// The code of a rejected update's first reason. Also asserts that every reason has a remedy.
fn rejected(state: &State) -> &str {
    match &state.end {
        Some(End::Rejected(e)) => {
            assert!(e.reasons.iter().all(|r| !r.remedy.is_empty()), "{e:?}");
            &e.reasons[0].code
        }
        other => panic!("not rejected: {other:?}"),
    }
}

/// The admission stream, with `+` for an admission and `-` for a release.
async fn admissions(rig: &Rig) -> Vec<(char, UpdateId)> {
    let stream = ClusterName::from("prod").admission_stream();
    let events = read_all(&*rig.log, &stream, Revision(0)).await.unwrap();
    let mut admissions = Vec::new();
    for event in events {
        let sign = if event.event_type == "UpdateAdmitted" { '+' } else { '-' };
        admissions.push((sign, serde_json::from_value(event.data["update"].clone()).unwrap()));
    }
    admissions
}

/// The wait reason that `status` shows for the update.
async fn waiting(rig: &Rig) -> Option<Why> {
    observe(rig.update, Client::new(&Default::default(), &*rig.log, &*rig.clock)).await.unwrap().reader.heard.held_back
}

async fn until_superseded(rig: &Rig, new: UpdateId) {
    for _ in 0..600 {
        if superseded_by(&rig.read().await).contains(&new) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the update was not superseded\n{}", rig.read().await);
}

/// Asserts that `next` cancelled the update of `rig` exactly once, was admitted after its release, and completed.
async fn assert_handover(rig: &Rig, next: &Rig) {
    let old = rig.read().await;
    let new = next.read().await;
    let shown = format!("{}\n{}", old.lines(), new.lines());
    assert_eq!(superseded_by(&old), [next.update], "{shown}");
    assert_eq!(new.verdict(), "completed", "{shown}");

    // Nothing but the request is recorded before the old update has ended.
    let old_end = old.recorded().last().unwrap();
    let new_start = new.recorded().iter().find(|recorded| recorded.revision > Revision(0)).unwrap();
    assert!(old_end.at <= new_start.at, "{shown}");

    // The release of the new update follows its end, so wait for it.
    let expected = [('+', rig.update), ('-', rig.update), ('+', next.update), ('-', next.update)];
    let mut actual = admissions(rig).await;
    for _ in 0..100 {
        if actual.len() == expected.len() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        actual = admissions(rig).await;
    }
    assert_eq!(actual, expected, "{shown}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_running_update_finishes_its_current_node_before_the_new_one_starts() {
    for (seed, at) in [(21, "InstanceStopped"), (22, "InstanceStarted"), (23, "NodeUpdated"), (24, "TagRequested")] {
        let rig = Rig::new(quick_world(seed));
        let truth = rig.watch_truth();
        rig.append(request(TARGET).into(), 1).await;
        let (_worker, _stop) = rig.spawn(0);

        rig.until(at, 1).await;
        let next = another(&rig, 77);
        next.append(superseding(rig.update).into(), 2).await;
        until_superseded(&rig, next.update).await;
        let why = waiting(&next).await;

        // If the old update was between two nodes, it has already ended, and the new one has another wait reason.
        if rig.read().await.state().end.is_none() {
            let why = why.expect("the new update is waiting");
            assert_eq!(why.code, "waitsForSuperseded", "{at}");
            assert!(
                why.detail.contains(&format!("update {} must end first and is being cancelled", rig.update)),
                "{why:?}"
            );
        }

        let old = rig.until_end(LIMIT).await;
        let Some(End::Superseded(end)) = &old.state().end else { panic!("{at}\n{old}") };
        assert_eq!(end.superseded_by, next.update, "{at}\n{old}");
        assert_eq!(end.not_running.len(), 0, "{at}\n{old}");
        assert!(old.state().unanswered.is_empty(), "{old}");

        let outline = old.outline();
        let stopped = outline.matches("InstanceStopped ").count();
        assert_eq!(outline.matches("CaughtUp").count(), stopped, "{at}: every stopped node caught up\n{old}");
        let after_the_cancellation = outline.split("CancelRequested").nth(1).unwrap();
        assert!(!after_the_cancellation.contains("NodeSelected"), "{at}: no other node was selected\n{old}");

        next.until_end(LIMIT).await;
        assert_handover(&rig, &next).await;
        assert_eq!(types(&rig), [OTHER; 4]);
        truth.check();
    }
}

/// An update that has not ended and is waiting for something.
struct Waiting {
    name: &'static str,
    request: serde_json::Value,
    fault: Option<Fault>,
    /// The event that shows that the update has reached its wait.
    at: &'static str,
    /// How it ends when it is superseded.
    end: &'static str,
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_waiting_update_ends_immediately() {
    let fails = Fault::FallsBackToStopped { node: Some(1), reason: "Client.InternalError".into(), times: 1 };
    let table = [
        Waiting {
            name: "gate",
            request: json!({ "gates": ["afterFirst"] }),
            fault: None,
            at: "ApprovalAwaited",
            end: "superseded",
        },
        Waiting {
            name: "held",
            request: json!({ "onFailure": "hold" }),
            fault: Some(fails),
            at: "UpdateParked",
            end: "failed",
        },
        Waiting {
            name: "window",
            request: json!({ "window": { "cron": "0 2 * * *", "minutes": 60, "timeZone": "Europe/Madrid" } }),
            fault: None,
            at: "StepDelayed",
            end: "superseded",
        },
        Waiting { name: "paused", request: json!({}), fault: None, at: "NodeSelected", end: "superseded" },
    ];

    for case in table {
        let mut config = quick_world(25);
        config.faults.extend(case.fault);
        let rig = Rig::new(config);
        let truth = rig.watch_truth();
        rig.append(request_with(case.request).into(), 1).await;
        let (_worker, _stop) = rig.spawn(0);

        rig.until(case.at, 1).await;
        if case.name == "paused" {
            rig.append(PauseRequested::default().into(), 2).await;
            rig.until("UpdatePaused", 1).await;
        }

        tokio::time::sleep(Duration::from_secs(120)).await;
        let next = another(&rig, 77);
        next.append(superseding(rig.update).into(), 3).await;
        let requested_at = rig.clock.now();

        let old = rig.until_end(LIMIT).await;
        let took = rig.clock.now().since(requested_at);
        let shown = format!("{}\n{}", case.name, old.lines());
        let end = match &old.state().end {
            Some(End::Superseded(_)) => "superseded".to_owned(),
            Some(End::Failed(_)) => "failed".to_owned(),
            Some(End::Rejected(_)) => format!("rejected {}", rejected(old.state())),
            other => panic!("{other:?}\n{shown}"),
        };
        assert_eq!(end, case.end, "{shown}");
        assert!(took < Duration::from_secs(30), "{took:?}: {shown}");

        next.until_end(LIMIT).await;
        assert_handover(&rig, &next).await;
        assert_eq!(types(&rig), [OTHER; 4], "{shown}");
        truth.check();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn cancelling_a_waiting_superseding_request_leaves_the_old_update_cancelled() {
    let mut config = quick_world(26);
    config.faults.extend([TARGET, OLD, OTHER].map(no_capacity));
    let rig = Rig::new(config);
    rig.append(request(TARGET).into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);

    // The old update cannot end, because its node does not start.
    rig.until("InstanceStartFailed", 1).await;
    let next = another(&rig, 77);
    next.append(superseding(rig.update).into(), 2).await;
    rig.until("UpdateParked", 1).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(next.read().await.recorded().len(), 1, "the new update is waiting");

    let parked = rig.read().await.state().parked.clone().expect("parked while its node is down");
    let why = waiting(&next).await.unwrap();
    assert!(why.detail.contains(&parked.code), "{why:?}");
    assert_eq!(why.remedy.as_deref(), Some(&*parked.remedy), "{why:?}");
    assert_eq!(
        superseding_update(&*rig.log, &*rig.clock, rig.update, &"prod".into()).await,
        Ok(Some(next.update)),
        "`list` shows it"
    );

    // Cancel the waiting request.
    next.append(Event::CancelRequested(CancelRequested { by: Some("ann".into()), ..Default::default() }), 3).await;
    let next_stream = next.until_end(Duration::from_secs(30)).await;
    assert!(matches!(next_stream.state().end, Some(End::Cancelled(_))), "{:?}", next_stream.state().end);
    assert_eq!(superseding_update(&*rig.log, &*rig.clock, rig.update, &"prod".into()).await, Ok(None));
    let stream = rig.read().await;
    assert!(stream.state().end.is_none(), "the old update stays cancelled");
    assert!(stream.state().cancelled.is_some(), "the old update stays cancelled");

    // Another request can now supersede the update.
    let third = another(&rig, 78);
    third.append(superseding(rig.update).into(), 4).await;
    until_superseded(&rig, third.update).await;
    rig.world.with(|w| w.cease_faults());

    let old = rig.until_end(LIMIT).await;
    assert!(matches!(&old.state().end, Some(End::Failed(e)) if e.not_running.is_empty()), "{old}");
    assert_eq!(superseded_by(&old), [next.update, third.update], "{old}");

    // The waiting request accepted its cancellation, and refuses a second one.
    let cancelled = next.read().await;
    assert!(!cancelled.outline().contains("CommandRefused"), "the cancellation is accepted\n{cancelled}");
    next.append(CancelRequested::default().into(), 5).await;
    next.until("CommandRefused", 1).await;

    third.until_end(LIMIT).await.assert_completed();
    assert!(all_run(&rig));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_node_without_capacity_starts_with_the_superseding_updates_type() {
    for has_capacity in [true, false] {
        let mut config = quick_world(29);
        let lacking: &[&str] = if has_capacity { &[TARGET, OLD] } else { &[TARGET, OLD, OTHER] };
        config.faults.extend(lacking.iter().copied().map(no_capacity));
        let rig = Rig::new(config);
        rig.append(request(TARGET).into(), 1).await;
        let (_worker, _stop) = rig.spawn(0);

        rig.until("UpdateParked", 1).await;
        let next = another(&rig, 77);
        next.append(superseding(rig.update).into(), 2).await;
        if !has_capacity {
            // The update keeps retrying with the node's original type.
            tokio::time::sleep(Duration::from_secs(3600)).await;
            let tried = rig.read().await.lines();
            assert!(tried.contains(OTHER), "{tried}");
            assert!(rig.read().await.state().end.is_none(), "{tried}");
            rig.world.with(|w| w.cease_faults());
        }

        let old = rig.until_end(LIMIT).await;
        let new = next.until_end(LIMIT).await;
        let shown = old.lines() + &new.lines();
        assert_eq!(new.verdict(), "completed", "{shown}");
        assert!(all_run(&rig), "{shown}");
        assert_eq!(types(&rig), [OTHER; 4], "{shown}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_handover_survives_event_store_outages() {
    // The event store is a separate cluster, so that its outages leave the updated one alone.
    let cluster = Rig::new(quick_world(27));
    let store = Rig::new(quick_world(28));
    let rig = Rig { log: store.log.clone(), clock: store.clock.clone(), ..cluster.share() };
    let truth = cluster.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);

    rig.until("InstanceStopped", 1).await;
    let next = another(&rig, 77);
    next.append(superseding(rig.update).into(), 2).await;

    // All outages end before the new update stops a node. An outage while a node is down would cause a rollback.
    for pause in [0, 100, 2_000] {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        store.world.with(|w| (0..2).for_each(|n| w.freeze(n)));
        tokio::time::sleep(Duration::from_secs(40)).await;
        store.world.with(|w| (0..2).for_each(|n| w.unfreeze(n)));
    }

    rig.until_end(LIMIT).await;
    next.until_end(LIMIT).await;
    assert_handover(&rig, &next).await;
    assert_eq!(types(&cluster), [OTHER; 4]);
    truth.check();
}

/// Asserts that no event is recorded twice, except intents, delays and assignments, which may repeat after a crash.
fn assert_no_duplicates(stream: &Snapshot) {
    let outline = stream.outline();
    let may_repeat = |line: &str| {
        line.contains("Requested") || line.starts_with("StepDelayed") || line.starts_with("WorkerAssigned")
    };
    let events: Vec<&str> = outline.lines().filter(|line| !may_repeat(line)).collect();
    let distinct = BTreeSet::from_iter(&events);
    assert_eq!(distinct.len(), events.len(), "{stream}");
}

/// Crashes the worker at append or call number `at` of the handover and restarts it. Returns whether it crashed.
async fn crashes_at(at: usize, when: When) -> bool {
    let rig = Rig::new(quick_world(29));
    rig.append(request_with(json!({ "gates": ["afterFirst"] })).into(), 1).await;
    let (first, _stop) = rig.spawn(0);

    rig.until("ApprovalAwaited", 1).await;
    first.abort();
    let next = another(&rig, 77);
    let superseding = json!({ "targetInstanceType": OTHER, "nodes": ["esdb-4"], "supersedes": rig.update });
    next.append(request_with(superseding).into(), 2).await;

    // The second worker starts the handover, and crashes.
    let bomb = Bomb::new(at, when);
    let (worker, _stop) = mined(&rig, &bomb).spawn(1);
    let died = tokio::select! {
        () = bomb.gone.notified() => true,
        _ = next.until_end(LIMIT) => false,
    };
    worker.abort();
    let _ = worker.await;
    if died {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    // The third worker finishes it.
    let (successor, _stop) = rig.spawn(2);
    next.until_end(LIMIT).await;
    assert_handover(&rig, &next).await;

    successor.abort();
    assert_no_duplicates(&rig.read().await);
    assert_no_duplicates(&next.read().await);
    assert!(matches!(rig.read().await.state().end, Some(End::Superseded(_))), "{}", rig.read().await);
    died
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_crash_at_any_append_of_the_handover_loses_and_duplicates_nothing() {
    for when in [When::Before, When::After] {
        // Covers the takeover of the old update up to the plan of the new one. The rest is an ordinary update.
        for at in 0..8 {
            assert!(crashes_at(at, when).await, "the handover has more than {at} appends");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_first_superseding_request_in_the_log_wins() {
    for seed in 30..36 {
        let rig = Rig::new(quick_world(seed));
        let truth = rig.watch_truth();
        let workers = [0, 1, 2].map(|n| spawn_named(&rig, &format!("w{n}"), n));
        rig.append(request(TARGET).into(), 1).await;
        rig.until("InstanceStopRequested", 1).await;

        let next = another(&rig, 77);
        let late = another(&rig, 78);
        next.append(superseding(rig.update).into(), 2).await;
        late.append(superseding(rig.update).into(), 3).await;

        // On odd seeds, the old update's lease holder crashes before that update ends.
        if seed % 2 == 1 {
            let stream = rig.read().await;
            let holder = stream.state().holder.clone().unwrap().worker;
            let index = (0..workers.len()).find(|n| holder.as_str() == format!("w{n}")).unwrap();
            let (task, _) = &workers[index];
            task.abort();
        }

        let late_stream = late.until_end(LIMIT).await;
        assert_eq!(rejected(late_stream.state()), "clusterBusy", "seed {seed}\n{late_stream}");

        rig.until_end(LIMIT).await;
        next.until_end(LIMIT).await;
        assert_handover(&rig, &next).await;
        assert_eq!(types(&rig), [OTHER; 4], "seed {seed}");
        truth.check();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_waiting_request_survives_its_workers_and_cannot_be_superseded() {
    let rig = Rig::new(quick_world(37));
    rig.append(request(TARGET).into(), 1).await;
    let workers = [spawn_named(&rig, "w0", 0), spawn_named(&rig, "w1", 1)];

    rig.until("InstanceStopRequested", 1).await;
    let second = another(&rig, 77);
    let third = another(&rig, 78);
    second.append(superseding(rig.update).into(), 2).await;
    until_superseded(&rig, second.update).await;
    assert_eq!(waiting(&second).await.unwrap().code, "waitsForSuperseded");

    third.append(superseding(second.update).into(), 3).await;
    let third_stream = third.until_end(LIMIT).await;
    assert_eq!(rejected(third_stream.state()), "clusterBusy");
    let end = third_stream.expect_rejected();
    assert!(end.reasons[0].remedy.contains(&format!("cancel {}", second.update)), "{end:?}");

    // A new worker can reconstruct the wait from the streams.
    workers.iter().for_each(|(task, _)| task.abort());
    let _next = spawn_named(&rig, "w2", 2);
    second.until_end(LIMIT).await;
    assert_handover(&rig, &second).await;
    assert_eq!(types(&rig), [OTHER; 4]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_invalid_superseding_request_is_rejected_and_cancels_nothing() {
    let rig = Rig::new(quick_world(38));
    rig.append(request_with(json!({ "gates": ["afterFirst"] })).into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);
    rig.until("ApprovalAwaited", 1).await;

    // Besides the active update, there is one of another cluster, and one that has ended.
    let elsewhere = another(&rig, 0xe15e);
    elsewhere.append(request_with(json!({ "cluster": "elsewhere" })).into(), 2).await;
    let ended = another(&rig, 0xdead);
    ended.append(request(OTHER).into(), 3).await;
    let ended_stream = ended.until_end(LIMIT).await;
    assert_eq!(rejected(ended_stream.state()), "clusterBusy");

    let active = rig.update;
    let unknown = UpdateId(Uuid::from_u128(0x404));
    let itself = UpdateId(Uuid::from_u128(0x5e1f));

    // The number of the new update, its further fields, and the code of its rejection.
    let table = [
        (0x900, json!({ "supersedes": unknown }), "supersedesUnknown"),
        (0x901, json!({ "supersedes": elsewhere.update }), "supersedesOtherCluster"),
        (0x5e1f, json!({ "supersedes": itself }), "supersedesItself"),
        (0x902, json!({ "supersedes": ended.update }), "clusterBusy"),
        // An invalid request cancels nothing.
        (0x903, json!({ "supersedes": active, "dwellSeconds": -1 }), "badNumber"),
        (0x904, json!({ "supersedes": active, "targetInstanceType": null }), "targetTypeMissing"),
    ];

    for (number, more, code) in table {
        let new = another(&rig, number);
        new.append(request_with(more.clone()).into(), number).await;
        let new_stream = new.until_end(LIMIT).await;
        assert_eq!(rejected(new_stream.state()), code, "{more}: {new_stream}");
        assert_eq!(superseded_by(&rig.read().await), [], "{more}");
        if code == "clusterBusy" {
            let rejection = new_stream.expect_rejected();
            assert!(
                rejection.reasons[0].found.contains(&active.to_string()),
                "the reason names the active update: {rejection:?}"
            );
        }
    }

    // If the named update has ended and none is active, the request runs normally.
    rig.append(CancelRequested::default().into(), 4).await;
    rig.until_end(LIMIT).await;
    tokio::time::sleep(Duration::from_secs(5)).await;

    let new = another(&rig, 77);
    new.append(superseding(rig.update).into(), 5).await;

    new.until_end(LIMIT).await.assert_completed();
    assert_eq!(superseded_by(&rig.read().await), []);
}

/// Previews a request as `plan` does. Returns the refusal codes and the outcomes of the fencing tag checks.
async fn previewed(rig: &Rig, request: &UpdateRequested) -> (Vec<String>, Vec<CheckOutcome>) {
    let handle = rig.worker(99).clusters[&ClusterName::from("prod")].clone();
    let previewed = rig.preview(&handle, request, &[]).await;
    let fences = previewed.assessment.checks.iter().filter(|c| c.code == "fence").filter_map(|c| c.outcome);
    (previewed.refused.into_iter().map(|r| r.code).collect(), fences.collect())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn plan_predicts_admission_while_another_update_is_active() {
    let rig = Rig::new(quick_world(49));
    let nothing: &[&str] = &[];
    assert_eq!(previewed(&rig, &request_with(json!({}))).await.0, nothing, "before any request");

    rig.append(request(TARGET).into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);
    rig.until("Tagged", 1).await;
    let (codes, fences) = previewed(&rig, &request_with(json!({}))).await;
    assert_eq!(codes, ["clusterBusy"]);
    assert!(!fences.contains(&CheckOutcome::Failed), "its remedy would be to delete the active update's tag");

    rig.until("Tagged", 2).await;
    let (codes, fences) = previewed(&rig, &superseding(rig.update)).await;
    assert_eq!(codes, nothing);
    assert!(!fences.is_empty());
    assert!(
        fences.iter().all(|outcome| *outcome == CheckOutcome::Passed),
        "the tag belongs to the superseded update: {fences:?}"
    );

    let unknown = previewed(&rig, &superseding(UpdateId(Uuid::from_u128(0x404)))).await.0;
    assert_eq!(unknown, ["supersedesUnknown"]);

    // Only one superseding request can wait at a time.
    let next = another(&rig, 77);
    next.append(superseding(rig.update).into(), 2).await;
    until_superseded(&rig, next.update).await;
    assert_eq!(previewed(&rig, &superseding(rig.update)).await.0, ["clusterBusy"]);
    assert_eq!(previewed(&rig, &superseding(next.update)).await.0, ["clusterBusy"]);
    assert_eq!(superseded_by(&rig.read().await), [next.update], "a preview cancels nothing");
    assert_eq!(superseded_by(&next.read().await), []);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_new_requests_conditions_do_not_delay_the_end_of_the_old_update() {
    let rig = Rig::new(quick_world(39));
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);

    rig.until("InstanceStopped", 1).await;
    let next = another(&rig, 77);
    next.append(request_with(json!({ "supersedes": rig.update, "notBefore": "2026-01-01T01:00:00Z" })).into(), 2).await;

    // The booking claims nothing, so the old update is only cancelled, and the cluster is free.
    rig.until_end(Duration::from_secs(600)).await.assert_verdict("cancelled");
    tokio::time::sleep(Duration::from_secs(1200)).await;
    assert_eq!(next.read().await.recorded().len(), 1, "the booking waits: {}", next.read().await);
    assert_eq!(recent_admissions(&*rig.log, &"prod".into()).await.unwrap().active, None);

    // The second update is superseded too, by a request whose plan digest does not match and which is then rejected.
    let third = another(&rig, 78);
    third.append(request_with(json!({ "supersedes": next.update, "planDigest": "0000000000000000" })).into(), 3).await;

    let next_stream = next.until_end(Duration::from_secs(60)).await;
    assert!(matches!(next_stream.state().end, Some(End::Superseded(_))), "{:?}", next_stream.state().end);
    let third_stream = third.until_end(Duration::from_secs(600)).await;
    assert_eq!(rejected(third_stream.state()), "planDigestDiffers", "{:?}", third_stream.state().end);
    assert_eq!(truth.check().iter().sum::<u32>(), 1, "only the first update's current node was stopped");
}

async fn held_by_the_checkpoint(rig: &Rig) -> Vec<UpdateId> {
    Checkpoint::read(&*rig.log).await.unwrap().record.expect("a checkpoint").waiting
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_checkpoint_holds_a_request_that_waits() {
    let mut config = quick_world(40);
    // Keep the log growing.
    config.load_bytes_per_second = 2_000_000;
    config.faults.extend([TARGET, OLD, OTHER].map(no_capacity));
    let rig = Rig::new(config);
    rig.append(request(TARGET).into(), 1).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("InstanceStartFailed", 1).await;
    let next = another(&rig, 77);
    next.append(superseding(rig.update).into(), 2).await;
    until_superseded(&rig, next.update).await;

    // Other requests arrive and are rejected over the next minute.
    for n in 0..10 {
        let other = another(&rig, 0x1000 + n);
        other.append(request(OTHER).into(), 0x1000 + n).await;
        let other_stream = other.until_end(LIMIT).await;
        assert_eq!(rejected(other_stream.state()), "clusterBusy");
        tokio::time::sleep(Duration::from_secs(6)).await;
    }

    assert_eq!(held_by_the_checkpoint(&rig).await, [next.update]);

    worker.abort();
    rig.world.with(|w| w.cease_faults());

    // A new worker process finds both updates.
    let (_successor, _stop) = rig.spawn(1);
    next.until_end(LIMIT).await;
    assert_handover(&rig, &next).await;

    assert_eq!(held_by_the_checkpoint(&rig).await, []);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_that_waits_for_a_slot_can_be_superseded() {
    let rig = Rig::new(quick_world(41));

    // One worker serves two clusters.
    let far = Rig::new(esdb_rollout_rig::quick_world_in(2, 42));
    let far = Rig { log: rig.log.clone(), clock: rig.clock.clone(), ..far };
    let mut worker = rig.worker(0);
    let handle = |rig: &Rig| rig.worker(0).clusters.values().next().unwrap().clone();
    worker.clusters = Arc::new([("prod".into(), handle(&rig)), ("far".into(), handle(&far))].into());
    let (_stop, stopped) = watch::channel(Stop::No);
    let _worker = tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));

    // An update of the other cluster takes the only worker slot.
    let far = Rig { update: UpdateId(Uuid::from_u128(0xfa4)), ..far };
    far.append(request_with(json!({ "cluster": "far", "gates": ["afterFirst"] })).into(), 1).await;
    far.until("ApprovalAwaited", 1).await;

    rig.append(request(TARGET).into(), 2).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(rig.read().await.recorded().len(), 1, "the update waits for a slot");

    let next = another(&rig, 77);
    next.append(superseding(rig.update).into(), 3).await;

    let stream = rig.until_end(Duration::from_secs(60)).await;
    assert!(matches!(stream.state().end, Some(End::Superseded(_))), "{:?}", stream.state().end);
    assert_eq!(superseded_by(&stream), [next.update]);

    far.append(CancelRequested::default().into(), 4).await;
    next.until_end(LIMIT).await;
    assert_handover(&rig, &next).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_waiting_request_describes_the_operation_of_its_predecessor() {
    let old = Rig::new(quick_world(77));
    let id = Uuid::from_u128(1);
    let data = json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" });
    let reboot = NewEvent { id, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    old.log.append(&old.update.stream(), Expected::NoStream, vec![reboot]).await.unwrap();
    let (worker, _stop) = old.spawn(0);

    old.until("TaskStarted", 1).await;
    worker.abort();
    let new = another(&old, 2);
    new.append(superseding(old.update).into(), 2).await;
    let why = waiting(&new).await.unwrap();
    assert!(why.detail.contains("taskRuns: esdb-4 is rebooting"), "{}", why.detail);

    // The predecessor's stream is deleted.
    let leader = old.world.with(|w| w.leader().unwrap());
    old.world.write(leader, true, old.update.stream().as_str(), ExpectedRevision::Any, Write::Delete).await;
    let why = waiting(&new).await.unwrap();
    assert!(why.detail.contains("will be rejected with supersedesUnknown"), "{}", why.detail);
}
