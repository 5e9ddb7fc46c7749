//! Cancelling, rolling back and superseding an update, mostly while a node is unresponsive with its new type. The
//! worker carries out the operator's command, and keeps manual changes.

use std::time::Duration;

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::instance::{HOLD_TAG, InstanceState};
use esdb_rollout_core::update::event::*;
use esdb_rollout_core::update::state::{Body, End, State, fold};
use esdb_rollout_rig::{Rig, lines, outline, quick_world, request};
use esdb_rollout_sim::model::Fault;
use esdb_rollout_views::why::held_by_a_person;
use esdb_rollout_worker::Stop;
use serde_json::json;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(3 * 3600);
const OLD: &str = "m6i.large";
const TARGET: &str = "m6i.xlarge";

/// Creates a world in which `node` is unresponsive after every start, until it no longer has the target type.
fn unresponsive_with_new_type(seed: u64, node: usize) -> Rig {
    let mut config = quick_world(seed);
    config.offered_types.push(("r6i.large".into(), "x86_64".into()));
    config.faults.push(Fault::StaysSilent { node, for_: None });
    let rig = Rig::new(config);
    let world = rig.world.clone();
    tokio::spawn(async move {
        let mut was_changed = false;
        loop {
            let ceased = world.with(|w| {
                was_changed |= w.instance_type(node) == TARGET;
                let is_back = was_changed && w.instance_type(node) != TARGET;
                if is_back {
                    w.cease_faults();
                }
                is_back
            });
            if ceased {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    rig
}

fn types(rig: &Rig) -> Vec<String> {
    rig.world.with(|w| (0..w.node_count()).map(|n| w.instance_type(n).to_owned()).collect())
}

async fn until_parked(rig: &Rig) -> UpdateParked {
    for _ in 0..20_000 {
        if let Some(parked) = fold(&rig.history().await).parked {
            return parked;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    panic!("the update did not park\n{}", lines(&rig.history().await));
}

fn result_of(state: &State, node: &str) -> Option<NodeResult> {
    state.results.get(&node.into()).map(|outcome| outcome.result)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn cancel_and_rollback_restore_the_old_type_of_an_unresponsive_node() {
    // The replica, which is updated first, and a voter.
    for (node, rolls_back) in [(3, false), (1, false), (1, true)] {
        let rig = unresponsive_with_new_type(80, node);
        let truth = rig.watch_truth();
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        let parked = until_parked(&rig).await;
        let names_it = parked.remedy.contains(&format!("esdb-rollout rollback {}", rig.update));
        assert!(parked.code == "nodeSilent" && names_it, "{parked:?}");
        let asked: Event =
            if rolls_back { RollbackRequested::default().into() } else { CancelRequested::default().into() };
        rig.append(asked, 2).await;
        let (history, state) = rig.ended(LIMIT).await;
        let shown = lines(&history);
        let Some(End::Cancelled(end)) = &state.end else { panic!("{shown}") };
        assert_eq!((end.not_running.len(), state.broken.as_deref()), (0, None), "{shown}");
        assert_eq!(types(&rig)[node], OLD, "{shown}");
        assert_eq!(result_of(&state, &format!("esdb-{}", node + 1)), Some(NodeResult::RolledBack), "{shown}");
        assert!(!rolls_back || types(&rig) == [OLD; 4], "{shown}");
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

/// A restart keeps the type, so the only possible recovery is another start, on another host.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn cancelling_a_restart_stops_and_starts_an_unresponsive_node_once_more() {
    let mut config = quick_world(81);
    config.faults.push(Fault::StaysSilent { node: 3, for_: None });
    let rig = Rig::new(config);
    let truth = rig.watch_truth();
    let restart = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart" });
    rig.append(Event::UpdateRequested(serde_json::from_value(restart).unwrap()), 1).await;
    let (worker, stop) = rig.spawn(0);
    until_parked(&rig).await;
    rig.append(CancelRequested::default().into(), 2).await;
    // That start does not help, and the worker does not repeat it. After a manual stop, it starts the instance again.
    rig.until("InstanceStopped", 2).await;
    let parked = until_parked(&rig).await;
    assert!(parked.remedy.contains("aws ec2 stop-instances --region eu-west-1 --instance-ids"), "{parked:?}");
    rig.world.with(|w| {
        w.cease_faults();
        let id = w.instance_of(3).clone();
        w.stop_instances(&[id]).unwrap();
    });
    let (history, state) = rig.ended(LIMIT).await;
    let shown = lines(&history);
    assert!(matches!(&state.end, Some(End::Cancelled(end)) if end.not_running.is_empty()), "{shown}");
    assert_eq!(outline(&history).matches("InstanceStopRequested").count(), 2, "{shown}");
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

/// Stops the instance and changes its type a minute later, as an operator would. The hold tag keeps it stopped
/// meanwhile.
async fn resize_manually(rig: &Rig, node: usize, to: &str) {
    rig.world.with(|w| {
        let id = w.instance_of(node).clone();
        w.facts_mut().instances[node].details.tags.insert(HOLD_TAG.into(), "1".into());
        w.stop_instances(&[id]).unwrap();
    });
    while rig.world.with(|w| w.instance_state(node)) != InstanceState::Stopped {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::time::sleep(Duration::from_secs(60)).await;
    rig.world.with(|w| {
        let id = w.instance_of(node).clone();
        w.modify_instance_type(&id, &to.into()).unwrap();
        w.facts_mut().instances[node].details.tags.remove(HOLD_TAG);
    });
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_type_that_an_operator_sets_on_an_unresponsive_node_is_kept_even_if_it_is_the_old_one() {
    for (to, cancelled) in [(OLD, false), ("r6i.large", false), ("r6i.large", true)] {
        let rig = unresponsive_with_new_type(82, 3);
        let truth = rig.watch_truth();
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        until_parked(&rig).await;
        resize_manually(&rig, 3, to).await;
        if cancelled {
            tokio::time::sleep(Duration::from_secs(5)).await;
            rig.append(CancelRequested::default().into(), 2).await;
            rig.ended(LIMIT).await;
        } else {
            rig.until("UpdatePaused", 1).await;
        }
        let history = rig.history().await;
        let (state, shown) = (fold(&history), lines(&history));
        assert_eq!(
            (types(&rig)[3].as_str(), rig.world.with(|w| w.instance_state(3))),
            (to, InstanceState::Running),
            "{shown}"
        );
        assert_eq!(result_of(&state, "esdb-4"), Some(NodeResult::RolledBack), "{shown}");
        let stopped = |f: &ForeignChangeSeen| to == OLD && f.what == "instanceStopped";
        let changed = |f: &ForeignChangeSeen| f.what == "instanceType" && f.found == to;
        let is_expected = |e: &Event| matches!(e, Event::ForeignChangeSeen(f) if stopped(f) || changed(f));
        let reported = history.iter().any(|r| matches!(&r.body, Body::Event(event) if is_expected(event)));
        assert!(reported, "{shown}");
        if !cancelled {
            rig.append(CancelRequested::default().into(), 2).await;
            rig.ended(LIMIT).await;
        }
        assert_eq!(types(&rig)[3], to, "{shown}");
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

/// Returns a rig for another update in the same world.
fn another(rig: &Rig, number: u128) -> Rig {
    Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() }
}

fn request_with(more: serde_json::Value) -> UpdateRequested {
    let mut request = serde_json::to_value(request("m6i.2xlarge")).unwrap();
    request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(request).unwrap()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_update_with_an_unresponsive_node_can_be_superseded() {
    let rig = unresponsive_with_new_type(83, 1);
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    until_parked(&rig).await;
    let next = another(&rig, 77);
    next.append(request_with(json!({ "supersedes": rig.update })).into(), 2).await;
    let (history, state) = next.ended(LIMIT).await;
    let shown = format!("{}\n{}", lines(&rig.history().await), lines(&history));
    assert!(matches!(state.end, Some(End::Completed(_))), "{shown}");
    assert_eq!(types(&rig), ["m6i.2xlarge"; 4], "{shown}");
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_is_superseded_only_by_a_request_that_covers_its_nodes() {
    for (nodes, rejected) in [(json!(["esdb-1"]), true), (json!(null), false)] {
        let rig = Rig::new(quick_world(84));
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        rig.until("NodeUpdated", 2).await;
        rig.append(RollbackRequested::default().into(), 2).await;
        let next = another(&rig, 78);
        next.append(request_with(json!({ "supersedes": rig.update, "nodes": nodes })).into(), 3).await;
        let (_, state) = next.ended(LIMIT).await;
        let (history, _) = rig.ended(LIMIT).await;
        let shown = lines(&history);
        if rejected {
            let Some(End::Rejected(end)) = &state.end else { panic!("{:?}\n{shown}", state.end) };
            assert_eq!(end.reasons[0].code, "supersedesRollback", "{end:?}");
            assert!(end.reasons[0].remedy.contains(&format!("esdb-rollout cancel {}", rig.update)), "{end:?}");
            assert_eq!(types(&rig), [OLD; 4], "{shown}");
        } else {
            assert!(matches!(state.end, Some(End::Completed(_))), "{:?}\n{shown}", state.end);
            assert_eq!(types(&rig), ["m6i.2xlarge"; 4], "{shown}");
        }
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}

/// The latest command wins: a rollback clears an earlier pause, and a later pause suspends the rollback.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_rollback_of_a_paused_update_starts_immediately_and_can_itself_be_paused() {
    let rig = Rig::new(quick_world(85));
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    rig.until("NodeUpdated", 2).await;
    rig.append(PauseRequested::default().into(), 2).await;
    rig.until("UpdatePaused", 1).await;
    rig.append(RollbackRequested::default().into(), 3).await;
    rig.until("NodeRolledBack", 1).await;
    rig.append(PauseRequested::default().into(), 4).await;
    rig.until("UpdatePaused", 2).await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let held = rig.history().await;
    assert!(fold(&held).end.is_none(), "{}", lines(&held));
    let reported = held_by_a_person(rig.update, &fold(&held)).and_then(|why| why.remedy);
    assert_eq!(reported, Some(format!("to continue: `esdb-rollout resume {}`", rig.update)));
    rig.append(ResumeRequested::default().into(), 5).await;
    let (history, state) = rig.ended(LIMIT).await;
    assert!(matches!(state.end, Some(End::Cancelled(_))), "{}", lines(&history));
    assert_eq!(types(&rig), [OLD; 4], "{}", lines(&history));
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}
