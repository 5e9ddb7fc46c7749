//! Generates histories of the other operations and options. Together they contain every added event type.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::domain::auto_scaling::GroupAccess;
use esdb_rollout::domain::ids::ClusterName;
use esdb_rollout::event::{
    ApprovalGranted, CancelRequested, PauseRequested, Reason, ResumeRequested, RetryRequested, Run,
};
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::sim::model::Record;
use esdb_rollout::sim::world::{Shape, SimWorld, World};
use esdb_rollout::worker::{AroundNode, Commands, Job, RunResult, StartPoint, Stop, Terms};
use esdb_rollout_core::event::OnRestartTimeout;
use esdb_rollout_rig::{Rig, quick_world, with_group_access};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

pub const OPERATIONS: [&str; 12] = [
    "command-with-hooks",
    "scavenge-with-probe",
    "restart-with-capacity",
    "restart-in-group",
    "restart-in-lifted-group",
    "restart-with-priorities",
    "restart-with-outage",
    "resize-with-canary",
    "restart-in-doubt",
    "restart-without-failover",
    "restart-without-replica",
    "restart-denying-peers",
];

/// Fake commands. `patch` schedules a reboot of the first node only, `undrain` fails on it, and `alarm` fails once.
struct Scripts {
    world: SimWorld,
    has_hooks: bool,
    polls: AtomicU32,
}

#[async_trait]
impl Commands for Scripts {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        let terms = Terms::new(Duration::from_secs(60), false).with_restart_wait(Duration::from_secs(40));
        let terms = terms.on_restart_timeout(OnRestartTimeout::Continue);
        Ok(if run.command == "patch" { terms.restarting_the_machine() } else { terms })
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        let hook = match when {
            AroundNode::BeforeNode => "drain",
            AroundNode::AfterNode => "undrain",
            _ => "alarm",
        };
        self.has_hooks.then(|| Run::of(hook))
    }

    async fn run(&self, job: Job) -> RunResult {
        sleep(Duration::from_secs(2)).await;
        let fails = match (job.run.command.as_str(), job.node.as_str()) {
            ("patch", "esdb-4") => {
                let world = self.world.clone();
                tokio::spawn(async move {
                    sleep(Duration::from_secs(20)).await;
                    world.with(|w| w.reboot_instance(&job.instance)).unwrap();
                });
                false
            }
            ("undrain", node) => node == "esdb-4",
            ("alarm", _) => self.polls.fetch_add(1, Ordering::SeqCst) == 1,
            _ => false,
        };

        RunResult::new(fails.then(|| "exit code 3".into()), vec![]).with_exit_code(Some(if fails { 3 } else { 0 }))
    }
}

/// Runs the named scenario on one or two nodes, and returns the update's stream.
pub async fn generate(name: &str) -> Vec<Record> {
    let mut data = request_of(name);
    let mut shape = Shape::default();
    if name == "restart-with-priorities" {
        // Only the leader is restarted, and it has the highest priority.
        let leader = World::new(quick_world(11)).leader().unwrap();
        shape.priorities = (0..3).map(|n| i32::from(n == leader)).collect();
        data["nodes"] = json!([format!("esdb-{}", leader + 1)]);
    }

    // Prepare the cluster.
    let rig = Rig::shaped(quick_world(11), shape);
    let leader = rig.world.with(|w| w.leader().unwrap());
    match name {
        "restart-in-doubt" => {
            rig.world.with(|w| w.shutdown(0));
            sleep(Duration::from_secs(30)).await;
        }
        "restart-without-failover" => {
            let follower = (leader + 1) % 3;
            data["nodes"] = json!([leader, follower].map(|n| format!("esdb-{}", n + 1)));
            rig.world.with(|w| {
                w.close_followers_replication_ports();
                w.shutdown(follower);
            });
        }
        "restart-denying-peers" => rig.world.with(|w| w.deny_peers_after_restart(3)),
        "restart-in-group" | "restart-in-lifted-group" => rig.world.with(|w| _ = w.add_to_group("esdb", 0..4)),
        _ => {}
    }

    // Start the update.
    let request = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![request]).await.unwrap();
    let scripts = Scripts { world: rig.world.clone(), has_hooks: name == "command-with-hooks", polls: 0.into() };
    let (_stop, stopped) = tokio::sync::watch::channel(Stop::No);
    let worker = tokio::spawn(with_group_access(rig.worker(0), GroupAccess::Suspend).run_with(
        Arc::new(scripts),
        StartPoint::CheckpointOrBeginning,
        stopped,
    ));

    // Intervene while it runs.
    match name {
        "command-with-hooks" => retry(&rig, 1).await,
        "restart-in-lifted-group" => lift_the_suspension(&rig).await,
        "resize-with-canary" => fail_the_canary_once(&rig).await,
        "restart-without-replica" => lose_the_replica(&rig).await,
        "restart-with-outage" => freeze_two_voters_briefly(&rig).await,
        "restart-without-failover" => lose_the_leader_and_cancel(&rig, leader).await,
        "restart-denying-peers" => {
            rig.until("UpdateParked", 1).await;
            rig.world.with(|w| w.accept_peers(3));
        }
        "scavenge-with-probe" => pause_the_scavenge(&rig).await,
        _ => {}
    }

    rig.until_end(Duration::from_secs(3600)).await;
    worker.abort();
    let stream = rig.update.stream().to_string();
    rig.world.with(|w| w.committed()).into_iter().filter(|record| record.stream == stream).collect()
}

fn request_of(name: &str) -> Value {
    let mut data = match name {
        "command-with-hooks" => json!({ "strategy": "Command", "run": { "command": "patch" } }),
        "scavenge-with-probe" => json!({ "strategy": "ScavengeWithProbe", "scavenge": { "throttlePercent": 25 } }),
        "restart-with-capacity" => json!({ "strategy": "Ec2InstanceRestartWithCapacity", "dwellSeconds": 30 }),
        "resize-with-canary" => {
            json!({ "targetInstanceType": "m6i.xlarge", "onFailure": "hold", "canary": { "seconds": 5 } })
        }
        _ => json!({ "strategy": "Ec2InstanceRestartWithCapacity" }),
    };

    data["cluster"] = json!("prod");
    data["nodes"] = json!(["esdb-4", "esdb-1"]);
    if name == "restart-without-replica" {
        data["dwellSeconds"] = json!(30);
    }
    data
}

/// Somebody resumes the group's processes during an outage, and a member becomes unhealthy.
async fn lift_the_suspension(rig: &Rig) {
    rig.until("InstanceStopRequested", 1).await;
    rig.world.with(|w| [1, 2].map(|n| w.freeze(n)));
    sleep(Duration::from_secs(2)).await;
    rig.world.with(|w| {
        w.resume_processes("esdb", &[]).unwrap();
        w.set_member_health(0, false);
    });
    sleep(Duration::from_secs(23)).await;
    rig.world.with(|w| [1, 2].map(|n| w.unfreeze(n)));
    sleep(Duration::from_secs(120)).await;

    // The first retry acknowledges the lift, and the second leaves the group suspended.
    retry(rig, 1).await;
    sleep(Duration::from_secs(900)).await;
    retry(rig, 2).await;
}

/// The canary fails under a load that arrives when it leads, and passes after the retry.
async fn fail_the_canary_once(rig: &Rig) {
    while !rig.world.with(|w| w.leader().is_some_and(|leader| w.instance_type(leader) == "m6i.xlarge")) {
        sleep(Duration::from_secs(1)).await;
    }
    rig.world.with(|w| w.set_leader_load(20.0));
    rig.until("UpdateParked", 1).await;

    rig.world.with(|w| w.set_leader_load(1.0));
    retry(rig, 1).await;
}

async fn lose_the_replica(rig: &Rig) {
    rig.until("NodeUpdated", 1).await;
    rig.world.with(|w| w.shutdown(3));
    retry(rig, 1).await;
}

async fn freeze_two_voters_briefly(rig: &Rig) {
    rig.until("InstanceStopRequested", 1).await;
    rig.world.with(|w| [1, 2].map(|n| w.freeze(n)));
    sleep(Duration::from_secs(25)).await;
    rig.world.with(|w| [1, 2].map(|n| w.unfreeze(n)));
}

/// The doubt about the follower is answered, and the leader dies with its lowered priority.
async fn lose_the_leader_and_cancel(rig: &Rig, leader: usize) {
    rig.until("ApprovalAwaited", 1).await;
    let answers = rig.read().await.state().awaited.clone().unwrap().revision;
    rig.append(ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None }.into(), 2).await;

    rig.until("ResignationRequested", 1).await;
    sleep(Duration::from_secs(120)).await;
    rig.world.with(|w| {
        w.cease_faults();
        w.shutdown(leader);
    });
    rig.append(CancelRequested::default().into(), 3).await;
}

async fn pause_the_scavenge(rig: &Rig) {
    rig.until("TaskStarted", 1).await;
    sleep(Duration::from_secs(25)).await;
    rig.append(PauseRequested::default().into(), 2).await;

    rig.until("TaskEnded", 1).await;
    rig.append(ResumeRequested::default().into(), 3).await;
}

/// Waits until the update has parked `times` times, and retries it.
async fn retry(rig: &Rig, times: usize) {
    rig.until("UpdateParked", times).await;
    let answers = rig.read().await.state().parked_at.unwrap();
    let retry = RetryRequested { answers, check: None, node: None, until: None, by: None, why: None };
    rig.append(retry.into(), 1 + times as u128).await;
}
