//! The histories, played by a worker on the simulated world.

use std::time::Duration;

use esdb_rollout::codec::encode_command;
use esdb_rollout::domain::ids::{InstanceId, UpdateId};
use esdb_rollout::domain::instance::{Instance, InstanceState};
use esdb_rollout::ports::Expected;
use esdb_rollout::sim::model::{Fault, Record};
use esdb_rollout::update::event::{
    ApprovalGranted, CancelRequested, Event, Gate, OnFailure, OnSilentNode, PauseRequested, ResumeRequested,
    RetryRequested, RollbackRequested, UpdateRequested,
};
use esdb_rollout::update::state::fold;

use serde_json::json;
use uuid::Uuid;

use esdb_rollout_rig::{Rig, quick_world, request, world};

/// The instance of the node in hand.
async fn instance_in_hand(rig: &Rig) -> InstanceId {
    fold(&rig.history().await).in_hand.unwrap().instance
}

/// Somebody else gives an instance a type that no one asked for.
fn retyped(rig: &Rig, instance: &InstanceId, state: InstanceState) {
    rig.world.with(|w| {
        let n = (0..w.node_count()).find(|n| w.instance_of(*n) == instance).unwrap();
        let is = w.describe_instances(std::slice::from_ref(instance)).unwrap().remove(0);
        w.follow_instance(n, &Instance { state, instance_type: "m6i.2xlarge".into(), ..is });
    });
}

/// Appends what a person says, with when they say it.
async fn say(rig: &Rig, event: impl Into<Event>, id: u128) {
    let command = encode_command(&event.into(), Uuid::from_u128(id), json!({ "at": rig.clock.wall() })).unwrap();
    let last = || async { rig.history().await.last().map(|recorded| recorded.revision) };
    while rig.log.append(&rig.update.stream(), Expected::after(last().await), vec![command.clone()]).await.is_err() {}
}

/// All that people do to an update, and what may come in between: a pause, a voter that answers nothing for a while, an approval, and in the end a rollback.
async fn steered(rig: &Rig, limit: Duration) {
    let (ada, bob) = (Some("ada".to_owned()), Some("bob".to_owned()));
    let said = |why: &str| Some(why.to_owned());
    let request = UpdateRequested {
        gates: Some(vec![Gate::BeforeLeader]),
        dwell_seconds: Some(15.0),
        by: ada.clone(),
        why: said("more memory for the index"),
        ..request("m6i.xlarge")
    };
    say(rig, request, 1).await;
    let (_worker, _stop) = rig.spawn(0);
    rig.until("InstanceStopped", 1).await;
    say(rig, PauseRequested { by: ada.clone(), why: said("the month-end run is on") }, 2).await;
    rig.until("NodeUpdated", 1).await;
    tokio::time::sleep(Duration::from_secs(150)).await;
    say(rig, ResumeRequested { by: ada.clone(), why: None }, 3).await;
    rig.until("NodeUpdated", 2).await;
    // The voter that was changed last.
    let done = fold(&rig.history().await).order.last().cloned().unwrap();
    let frozen = rig.world.with(|w| (0..w.node_count()).find(|n| w.config().names[*n] == done.as_str())).unwrap();
    rig.world.with(|w| w.freeze(frozen));
    tokio::time::sleep(Duration::from_secs(100)).await;
    rig.world.with(|w| w.unfreeze(frozen));
    rig.until("ApprovalAwaited", 1).await;
    tokio::time::sleep(Duration::from_secs(200)).await;
    let answers = fold(&rig.history().await).awaited.unwrap().revision;
    let granted = ApprovalGranted { answers, check: None, node: None, until: None, by: bob, why: said("looks fine") };
    say(rig, granted, 4).await;
    rig.until("InstanceStopped", 4).await;
    say(rig, RollbackRequested { by: ada, why: said("queries got slower") }, 5).await;
    rig.ended(limit).await;
}

/// Plays the history of this name, and gives what then stands in its stream.
pub async fn play(name: &str) -> Vec<Record> {
    let limit = Duration::from_secs(3600);
    let mut config = if name == "steered" { world(11) } else { quick_world(11) };
    if matches!(name, "rolled-back" | "held-and-retried") {
        config.faults.extend(Fault::by_name("capacity", &config, "m6i.xlarge"));
    }
    if name == "rebooted" {
        config.faults.push(Fault::StaysSilent { node: 0, for_: None });
    }
    if name == "data-lost" {
        config.initial_log_bytes = 50_000_000;
        config.faults.extend(Fault::by_name("data-lost", &config, "m6i.xlarge"));
    }
    let rig = Rig::new(config);
    match name {
        "paused-and-cancelled" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);
            rig.until("InstanceStopped", 1).await;
            rig.append(Event::PauseRequested(PauseRequested { by: Some("ann".into()), why: None }), 2).await;
            rig.until("UpdatePaused", 1).await;
            rig.append(Event::ResumeRequested(ResumeRequested::default()), 3).await;
            rig.until("InstanceStopped", 2).await;
            let enough = CancelRequested { by: Some("ann".into()), why: Some("enough".into()), superseded_by: None };
            rig.append(Event::CancelRequested(enough), 4).await;
            rig.ended(limit).await;
        }
        "superseded" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);
            rig.until("InstanceStopped", 2).await;
            let request = UpdateRequested { supersedes: Some(rig.update), ..request("m6i.2xlarge") };
            let next = Rig { update: UpdateId(uuid::Uuid::from_u128(0x5)), ..rig.share() };
            next.append(request.into(), 2).await;
            rig.ended(limit).await;
        }
        "rolled-back-on-request" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);
            rig.until("InstanceStopped", 2).await;
            let slow = RollbackRequested { by: Some("ann".into()), why: Some("slow".into()) };
            rig.append(Event::RollbackRequested(slow), 2).await;
            rig.ended(limit).await;
        }
        "changed-by-others" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);
            rig.until("InstanceStopRequested", 1).await;
            let first = instance_in_hand(&rig).await;
            retyped(&rig, &first, InstanceState::Stopped);
            rig.until("UpdatePaused", 1).await;
            let other = rig.world.with(|w| (0..3).map(|n| w.instance_of(n).clone()).find(|i| *i != first)).unwrap();
            retyped(&rig, &other, InstanceState::Running);
            rig.append(Event::ResumeRequested(ResumeRequested::default()), 2).await;
            rig.until("UpdatePaused", 2).await;
            rig.append(Event::CancelRequested(CancelRequested::default()), 3).await;
            rig.ended(limit).await;
        }
        "rebooted" => {
            let request = UpdateRequested { on_silent_node: Some(OnSilentNode::Reboot), ..request("m6i.xlarge") };
            rig.run(request, limit).await;
        }
        "held-and-retried" => {
            let request = UpdateRequested { on_failure: Some(OnFailure::Hold), ..request("m6i.xlarge") };
            rig.append(request.into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);
            rig.until("UpdateParked", 1).await;
            let answers = fold(&rig.history().await).failure.unwrap().revision;
            let retry = RetryRequested { answers, check: None, node: None, until: None, by: None, why: None };
            rig.append(Event::RetryRequested(retry), 2).await;
            rig.until("UpdateParked", 2).await;
            rig.append(Event::CancelRequested(CancelRequested::default()), 3).await;
            rig.ended(limit).await;
        }
        "steered" => steered(&rig, limit).await,
        "rejected" => drop(rig.run(request("m5.huge"), limit).await),
        _ => drop(rig.run(request("m6i.xlarge"), limit).await),
    }
    let stream = rig.update.stream().to_string();
    rig.world.with(|w| w.committed()).into_iter().filter(|r| r.stream == stream).collect()
}
