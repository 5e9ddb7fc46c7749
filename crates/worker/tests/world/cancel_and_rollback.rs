//! Cancelling, rolling back and superseding an update, mostly while a node is unresponsive with its new type. The
//! worker carries out the operator's command, and keeps manual changes.

use std::time::Duration;

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::instance::{HOLD_TAG, InstanceState};
use esdb_rollout_core::event::*;
use esdb_rollout_core::lifecycle::state::State;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::Fault;
use esdb_rollout_views::why::held_by_a_person;
use esdb_rollout_worker::Stop;
use serde_json::json;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(3 * 3600);
const OLD: &str = "m6i.large";
const TARGET: &str = "m6i.xlarge";
const REPLICA: usize = 3;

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
            let has_ceased = world.with(|w| {
                was_changed |= w.instance_type(node) == TARGET;
                let is_reverted = was_changed && w.instance_type(node) != TARGET;
                if is_reverted {
                    w.cease_faults();
                }
                is_reverted
            });
            if has_ceased {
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
        if let Some(parked) = &rig.read().await.state().parked {
            return parked.clone();
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    panic!("the update did not park\n{}", rig.read().await);
}

fn result_of(state: &State, node: &str) -> Option<NodeResult> {
    state.results.get(&node.into()).map(|outcome| outcome.result)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn cancel_and_rollback_restore_the_old_type_of_an_unresponsive_node() {
    // The replica, which is updated first, and a voter.
    for (node, rolls_back) in [(REPLICA, false), (1, false), (1, true)] {
        let rig = unresponsive_with_new_type(80, node);
        let truth = rig.watch_truth();
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        let parked = until_parked(&rig).await;
        assert_eq!(parked.code, "nodeSilent");
        assert!(parked.remedy.contains(&format!("esdb-rollout rollback {}", rig.update)), "{parked:?}");

        let command: Event =
            if rolls_back { RollbackRequested::default().into() } else { CancelRequested::default().into() };
        rig.append(command, 2).await;

        let stream = rig.until_end(LIMIT).await;
        let end = stream.expect_cancelled();
        assert_eq!(end.not_running.len(), 0, "{stream}");
        assert_eq!(stream.state().broken.as_deref(), None, "{stream}");
        assert_eq!(types(&rig)[node], OLD, "{stream}");
        assert_eq!(result_of(stream.state(), &format!("esdb-{}", node + 1)), Some(NodeResult::RolledBack), "{stream}");
        if rolls_back {
            assert_eq!(types(&rig), [OLD; 4], "{stream}");
        }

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
    config.faults.push(Fault::StaysSilent { node: REPLICA, for_: None });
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
        let id = w.instance_of(REPLICA).clone();
        w.stop_instances(&[id]).unwrap();
    });

    let stream = rig.until_end(LIMIT).await;
    assert!(stream.expect_cancelled().not_running.is_empty(), "{stream}");
    assert_eq!(stream.count("InstanceStopRequested"), 2, "{stream}");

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
    for (manual_type, cancels_at_once) in [(OLD, false), ("r6i.large", false), ("r6i.large", true)] {
        let rig = unresponsive_with_new_type(82, REPLICA);
        let truth = rig.watch_truth();
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        until_parked(&rig).await;
        resize_manually(&rig, REPLICA, manual_type).await;
        if cancels_at_once {
            tokio::time::sleep(Duration::from_secs(5)).await;
            rig.append(CancelRequested::default().into(), 2).await;
            rig.until_end(LIMIT).await;
        } else {
            rig.until("UpdatePaused", 1).await;
        }

        let stream = rig.read().await;
        assert_eq!(types(&rig)[REPLICA], manual_type, "{stream}");
        assert_eq!(rig.world.with(|w| w.instance_state(REPLICA)), InstanceState::Running, "{stream}");
        assert_eq!(result_of(stream.state(), "esdb-4"), Some(NodeResult::RolledBack), "{stream}");

        // A return to the old type is reported as a stop, and any other type as a change of type.
        let is_reported = stream.events().any(|event| match event {
            Event::ForeignChangeSeen(change) if change.what == "instanceStopped" => manual_type == OLD,
            Event::ForeignChangeSeen(change) if change.what == "instanceType" => change.found == manual_type,
            _ => false,
        });
        assert!(is_reported, "{stream}");

        // The cancellation of the paused update keeps the type too.
        if !cancels_at_once {
            rig.append(CancelRequested::default().into(), 2).await;
            rig.until_end(LIMIT).await;
        }
        assert_eq!(types(&rig)[REPLICA], manual_type, "{stream}");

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

    let next_stream = next.until_end(LIMIT).await;
    let shown = format!("{}\n{}", rig.read().await.lines(), next_stream.lines());
    assert_eq!(next_stream.verdict(), "completed", "{shown}");
    assert_eq!(types(&rig), ["m6i.2xlarge"; 4], "{shown}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_is_superseded_only_by_a_request_that_covers_its_nodes() {
    for (nodes, is_rejected) in [(json!(["esdb-1"]), true), (json!(null), false)] {
        let rig = Rig::new(quick_world(84));
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        rig.until("NodeUpdated", 2).await;
        rig.append(RollbackRequested::default().into(), 2).await;
        let next = another(&rig, 78);
        next.append(request_with(json!({ "supersedes": rig.update, "nodes": nodes })).into(), 3).await;

        let next_stream = next.until_end(LIMIT).await;
        let stream = rig.until_end(LIMIT).await;
        if is_rejected {
            let end = next_stream.expect_rejected();
            assert_eq!(end.reasons[0].code, "supersedesRollback", "{end:?}");
            assert!(end.reasons[0].remedy.contains(&format!("esdb-rollout cancel {}", rig.update)), "{end:?}");
            assert_eq!(types(&rig), [OLD; 4], "{stream}");
        } else {
            assert_eq!(next_stream.verdict(), "completed", "{:?}\n{stream}", next_stream.state().end);
            assert_eq!(types(&rig), ["m6i.2xlarge"; 4], "{stream}");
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

    let paused = rig.read().await;
    assert!(paused.state().end.is_none(), "{paused}");
    let remedy = held_by_a_person(rig.update, paused.state(), paused.recorded()).and_then(|why| why.remedy);
    assert_eq!(remedy.unwrap(), format!("to continue: `esdb-rollout resume {}`", rig.update));

    rig.append(ResumeRequested::default().into(), 5).await;
    let stream = rig.until_end(LIMIT).await;
    stream.expect_cancelled();
    assert_eq!(types(&rig), [OLD; 4], "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}
