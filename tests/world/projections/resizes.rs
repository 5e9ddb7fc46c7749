//! Generates resize histories by running a worker against the simulator.

use std::time::Duration;

use esdb_rollout::codec::encode_command;
use esdb_rollout::domain::ids::{InstanceId, UpdateId};
use esdb_rollout::domain::instance::{Instance, InstanceState};
use esdb_rollout::event::{
    ApprovalGranted, CancelRequested, Event, Gate, OnFailure, OnSilentNode, PauseRequested, ResumeRequested,
    RetryRequested, RollbackRequested, UpdateRequested,
};
use esdb_rollout::ports::Expected;
use esdb_rollout::sim::model::{Fault, Record};
use esdb_rollout_rig::{Rig, quick_world, request, world};
use serde_json::json;
use uuid::Uuid;

async fn current_instance(rig: &Rig) -> InstanceId {
    rig.read().await.state().current.clone().unwrap().instance
}

/// Simulates an external change of an instance's type.
fn change_type_externally(rig: &Rig, instance: &InstanceId, state: InstanceState) {
    rig.world.with(|w| {
        let n = (0..w.node_count()).find(|n| w.instance_of(*n) == instance).unwrap();
        let described = w.describe_instances(std::slice::from_ref(instance)).unwrap().remove(0);
        w.follow_instance(n, &Instance { state, instance_type: "m6i.2xlarge".into(), ..described });
    });
}

/// Appends an operator's command with a timestamp.
async fn append_command(rig: &Rig, event: impl Into<Event>, id: u128) {
    let command = encode_command(&event.into(), Uuid::from_u128(id), json!({ "at": rig.clock.wall() })).unwrap();

    // Repeat the append if the worker has appended since the read.
    loop {
        let last = rig.read().await.recorded().last().map(|recorded| recorded.revision);
        if rig.log.append(&rig.update.stream(), Expected::after(last), vec![command.clone()]).await.is_ok() {
            return;
        }
    }
}

/// A scenario with a pause, a temporarily unresponsive voter, an approval, and finally a rollback.
async fn steered(rig: &Rig, limit: Duration) {
    let ada = Some("ada".to_owned());
    let bob = Some("bob".to_owned());
    let reason = |why: &str| Some(why.to_owned());
    let request = UpdateRequested {
        gates: Some(vec![Gate::BeforeLeader]),
        dwell_seconds: Some(15.0),
        by: ada.clone(),
        why: reason("more memory for the index"),
        ..request("m6i.xlarge")
    };

    append_command(rig, request, 1).await;
    let (_worker, _stop) = rig.spawn(0);

    rig.until("InstanceStopped", 1).await;
    append_command(rig, PauseRequested { by: ada.clone(), why: reason("the month-end run is on") }, 2).await;
    rig.until("NodeUpdated", 1).await;
    tokio::time::sleep(Duration::from_secs(150)).await;
    append_command(rig, ResumeRequested { by: ada.clone(), why: None }, 3).await;
    rig.until("NodeUpdated", 2).await;

    // Freeze the voter that was updated last.
    let last_updated = rig.read().await.state().order.last().cloned().unwrap();
    let frozen =
        rig.world.with(|w| (0..w.node_count()).find(|n| w.config().names[*n] == last_updated.as_str())).unwrap();
    rig.world.with(|w| w.freeze(frozen));
    tokio::time::sleep(Duration::from_secs(100)).await;
    rig.world.with(|w| w.unfreeze(frozen));

    rig.until("ApprovalAwaited", 1).await;
    tokio::time::sleep(Duration::from_secs(200)).await;

    let answers = rig.read().await.state().awaited.clone().unwrap().revision;
    let granted = ApprovalGranted { answers, check: None, node: None, until: None, by: bob, why: reason("looks fine") };
    append_command(rig, granted, 4).await;

    rig.until("InstanceStopped", 4).await;
    append_command(rig, RollbackRequested { by: ada, why: reason("queries got slower") }, 5).await;
    rig.until_end(limit).await;
}

/// Runs the named scenario and returns the update's stream.
pub async fn generate(name: &str) -> Vec<Record> {
    let limit = Duration::from_secs(3600);
    let mut config = if name == "steered" { world(11) } else { quick_world(11) };
    match name {
        "rolled-back" | "held-and-retried" => config.faults.extend(Fault::by_name("capacity", &config, "m6i.xlarge")),
        "rebooted" => config.faults.push(Fault::StaysSilent { node: 0, for_: None }),
        "data-lost" => {
            config.initial_log_bytes = 50_000_000;
            config.faults.extend(Fault::by_name("data-lost", &config, "m6i.xlarge"));
        }
        _ => {}
    }

    let rig = Rig::new(config);
    match name {
        "paused-and-cancelled" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);

            rig.until("InstanceStopped", 1).await;
            rig.append(Event::PauseRequested(PauseRequested { by: Some("ann".into()), why: None }), 2).await;
            rig.until("UpdatePaused", 1).await;
            rig.append(ResumeRequested::default().into(), 3).await;

            rig.until("InstanceStopped", 2).await;
            let enough = CancelRequested { by: Some("ann".into()), why: Some("enough".into()), superseded_by: None };
            rig.append(Event::CancelRequested(enough), 4).await;
            rig.until_end(limit).await;
        }
        "superseded" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);

            rig.until("InstanceStopped", 2).await;
            let request = UpdateRequested { supersedes: Some(rig.update), ..request("m6i.2xlarge") };
            let next = Rig { update: UpdateId(uuid::Uuid::from_u128(0x5)), ..rig.share() };
            next.append(request.into(), 2).await;
            rig.until_end(limit).await;
        }
        "rolled-back-on-request" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);

            rig.until("InstanceStopped", 2).await;
            let slow = RollbackRequested { by: Some("ann".into()), why: Some("slow".into()) };
            rig.append(Event::RollbackRequested(slow), 2).await;
            rig.until_end(limit).await;
        }
        "changed-by-others" => {
            rig.append(request("m6i.xlarge").into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);

            rig.until("InstanceStopRequested", 1).await;
            let first = current_instance(&rig).await;
            change_type_externally(&rig, &first, InstanceState::Stopped);
            rig.until("UpdatePaused", 1).await;

            let other = rig.world.with(|w| (0..3).map(|n| w.instance_of(n).clone()).find(|i| *i != first)).unwrap();
            change_type_externally(&rig, &other, InstanceState::Running);
            rig.append(ResumeRequested::default().into(), 2).await;
            rig.until("UpdatePaused", 2).await;
            rig.append(CancelRequested::default().into(), 3).await;
            rig.until_end(limit).await;
        }
        "rebooted" => {
            let request = UpdateRequested { on_silent_node: Some(OnSilentNode::Reboot), ..request("m6i.xlarge") };
            rig.run_to_end(request, limit).await;
        }
        "held-and-retried" => {
            let request = UpdateRequested { on_failure: Some(OnFailure::Hold), ..request("m6i.xlarge") };
            rig.append(request.into(), 1).await;
            let (_worker, _stop) = rig.spawn(0);

            rig.until("UpdateParked", 1).await;
            let answers = rig.read().await.state().failure.clone().unwrap().revision;
            let retry = RetryRequested { answers, check: None, node: None, until: None, by: None, why: None };
            rig.append(Event::RetryRequested(retry), 2).await;

            rig.until("UpdateParked", 2).await;
            rig.append(CancelRequested::default().into(), 3).await;
            rig.until_end(limit).await;
        }
        "steered" => steered(&rig, limit).await,
        "rejected" => drop(rig.run_to_end(request("m5.huge"), limit).await),
        _ => drop(rig.run_to_end(request("m6i.xlarge"), limit).await),
    }

    let stream = rig.update.stream().to_string();
    rig.world.with(|w| w.committed()).into_iter().filter(|r| r.stream == stream).collect()
}
