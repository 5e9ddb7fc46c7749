//! Replays a recorded stream in a new world: appends its events at their original times, and repeats its worker's
//! calls.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::{encode_admission, written_at};
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::capacity::tag_of;
use esdb_rollout_core::domain::ids::{ClusterName, InstanceId, InstanceType, NodeName};
use esdb_rollout_core::domain::instance::FENCE_TAG;
use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::ports::{Expected, NewEvent, StoredEvent};
use esdb_rollout_core::update::event::{Admission, AdmissionEvent, Reason};
use esdb_rollout_core::update::task::Run;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_sim::world::{SimWorld, World};
use esdb_rollout_worker::{AroundNode, Commands, Job, RunResult, Terms};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

/// The world in which the streams were recorded.
pub fn recorded_world() -> Rig {
    let mut config = quick_world(46);
    config.version = "23.10.5.0".into();
    config.replicas = 0;
    config.addresses.truncate(3);
    config.names.truncate(3);
    Rig::new(config)
}

/// The commands and hooks with which the streams were recorded, and their effects so far.
pub struct Scripts {
    world: SimWorld,
    has_hooks: bool,
    /// The node and id of each run of a command.
    pub runs: Mutex<BTreeSet<(NodeName, Uuid)>>,
    pub drained: Mutex<BTreeSet<NodeName>>,
    /// The id of the scavenge that was started last.
    scavenge: Mutex<Option<String>>,
}

impl Scripts {
    pub fn new(rig: &Rig, has_hooks: bool) -> Arc<Self> {
        Arc::new(Self {
            world: rig.world.clone(),
            has_hooks,
            runs: Mutex::default(),
            drained: Mutex::default(),
            scavenge: Mutex::default(),
        })
    }

    /// Returns whether the command succeeded.
    async fn execute(&self, command: &str, node: NodeName, instance: InstanceId, id: Uuid) -> bool {
        sleep(Duration::from_secs(5)).await;
        match command {
            "drain" => _ = self.drained.lock().unwrap().insert(node),
            "undrain" => _ = self.drained.lock().unwrap().remove(&node),
            "alarm" => {}
            _ => _ = self.runs.lock().unwrap().insert((node, id)),
        }
        if command == "upgrade" {
            self.world.with(|w| w.reboot_instance(&instance)).unwrap();
        }
        command != "fails"
    }
}

#[async_trait]
impl Commands for Scripts {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_secs(60), run.command == "upgrade"))
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        let hook = match when {
            AroundNode::BeforeNode => "drain",
            AroundNode::AfterNode => "undrain",
            _ => "alarm",
        };
        self.has_hooks.then(|| Run::of(hook))
    }

    fn group_access(&self, _: &ClusterName) -> GroupAccess {
        if self.world.with(|w| w.groups().is_empty()) { GroupAccess::Refuse } else { GroupAccess::Suspend }
    }

    async fn run(&self, job: Job) -> RunResult {
        let succeeded = self.execute(&job.run.command, job.node, job.instance, job.id).await;
        let failure = if succeeded { None } else { Some("exit code 3".to_owned()) };
        RunResult::new(failure, vec![])
    }
}

/// Recreates the state of the event store and the world after the worker had written `events` and made their calls.
pub async fn replay(rig: &Rig, scripts: &Arc<Scripts>, events: &[StoredEvent]) {
    let records_hooks = events.iter().any(|event| event.event_type == "HookStarted");
    let mut last_revision = None;

    // Events with the same timestamp are appended together.
    for batch in events.chunk_by(|a, b| written_at(a) == written_at(b)) {
        sleep(written_at(&batch[0]).duration_since(rig.clock.wall()).try_into().unwrap_or_default()).await;
        if batch[0].event_type == "WorkerAssigned" && batch[0].data["reason"] == "admitted" {
            admit(rig).await;
        }

        let mut new_events = Vec::new();
        for event in batch {
            let mut data = in_this_world(rig, event).await;
            if let Some(id) = data.get_mut("scavengeId") {
                *id = json!(*scripts.scavenge.lock().unwrap());
            }
            new_events.push(NewEvent {
                id: event.id,
                event_type: event.event_type.clone(),
                data,
                metadata: event.metadata.clone(),
            });
        }

        let stream = rig.update.stream();
        eventually("an append", async || {
            rig.log.append(&stream, Expected::after(last_revision), new_events.clone()).await.ok()
        })
        .await;
        last_revision = batch.last().map(|event| event.revision);

        for event in batch {
            perform(rig, scripts, event, records_hooks).await;
        }
    }
}

async fn admit(rig: &Rig) {
    let cluster = ClusterName::from("prod");
    let admitted = AdmissionEvent::UpdateAdmitted(Admission { update: rig.update });
    let event = encode_admission(&cluster, &admitted, None, &rig.worker(0).writer, rig.clock.wall()).unwrap();
    rig.log.append(&cluster.admission_stream(), Expected::NoStream, vec![event]).await.unwrap();
}

/// Latencies are random, so the replayed world may lag the recorded one by a moment.
async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..250 {
        if let Some(done) = attempt().await {
            return done;
        }
        sleep(Duration::from_millis(20)).await;
    }
    panic!("the replayed world is not as recorded: {what} does not succeed");
}

fn index_of(world: &World, node: &Value) -> Option<usize> {
    world.config().names.iter().position(|name| node == name)
}

/// Waits until the world matches the event, and returns the event's data. Process ids are random, so they are replaced
/// by this world's.
async fn in_this_world(rig: &Rig, event: &StoredEvent) -> Value {
    let mut data = event.data.clone();
    let Some(n) = rig.world.with(|w| index_of(w, &data["node"])) else { return data };

    // An election's winner is random, so elections are held until the recorded canary leads.
    while event.event_type == "CanaryStarted" && rig.world.with(|w| w.leader()) != Some(n) {
        rig.world.with(|w| w.leader().into_iter().for_each(|leader| w.resign(leader)));
        sleep(Duration::from_secs(5)).await;
    }

    let matches_the_event = |w: &mut World| match event.event_type.as_str() {
        "InstanceStopped" | "InstanceStarted" => json!(w.instance_state(n)) == event.data["ec2"]["state"],
        "LeadershipTransferred" => w.leader().is_some_and(|leader| leader != n),
        "RestartSeen" | "NodeRejoined" | "CaughtUp" => w.own_writer(n).is_some(),
        "ScavengeEnded" => w.facts().scavenges.is_empty(),
        _ => true,
    };
    eventually(&event.event_type, async || rig.world.with(matches_the_event).then_some(())).await;

    for field in ["process", "instanceIdOfProcess", "from"] {
        if let Some(process) = data.get_mut(field) {
            *process = json!(rig.world.with(|w| w.process_id(n)));
        }
    }
    data
}

/// Makes the call that the event announces. `725c8da` ran hooks without recording events, just before a node's first
/// and last event, and a scavenge was one call.
async fn perform(rig: &Rig, scripts: &Arc<Scripts>, event: &StoredEvent, records_hooks: bool) {
    let data = &event.data;
    let text = |field: &str| data[field].as_str().unwrap().to_owned();
    let processes = || serde_json::from_value::<Vec<String>>(data["processes"].clone()).unwrap();
    rig.world.with(|w| match event.event_type.as_str() {
        "GroupSuspendRequested" => w.suspend_processes(&text("group"), &processes()).unwrap(),
        "GroupResumeRequested" => w.resume_processes(&text("group"), &processes()).unwrap(),
        _ => {}
    });

    let Some(n) = rig.world.with(|w| index_of(w, &data["node"])) else { return };
    // The release whose scavenge was one call recorded no disk.
    let is_single_run = data.get("disk").is_none();
    let node = NodeName(text("node"));
    let instance = rig.world.with(|w| w.instance_of(n).clone());
    let instances = std::slice::from_ref(&instance);

    rig.world.with(|w| match event.event_type.as_str() {
        "NodeSelected" if scripts.has_hooks => _ = scripts.drained.lock().unwrap().insert(node),
        "NodeUpdated" if !records_hooks => _ = scripts.drained.lock().unwrap().remove(&node),
        "TagRequested" if data["remove"] == true => w.delete_tags(instances, &[(FENCE_TAG.into(), None)]).unwrap(),
        "TagRequested" => w.create_tags(instances, &[(FENCE_TAG.into(), text("value"))]).unwrap(),
        "PriorityLoweringRequested" | "PriorityRestorationRequested" | "ElectionPriorityRequested" => {
            w.set_priority(n, data["priority"].as_i64().unwrap().try_into().unwrap());
        }
        "ResignationRequested" => w.resign(n),
        "InstanceStopRequested" => _ = w.stop_instances(instances).unwrap(),
        "TypeModificationRequested" => w.modify_instance_type(&instance, &InstanceType(text("type"))).unwrap(),
        "InstanceStartRequested" => _ = w.start_instances(instances).unwrap(),
        "CapacityRequested" => {
            let zone = w.zone_of(&instance).unwrap();
            let tag = tag_of(rig.update, event.revision);
            w.reserve(&InstanceType(text("type")), &zone, text("until").parse().unwrap(), &tag, &tag).unwrap();
        }
        "CapacityReleaseRequested" => w.reservations().iter().for_each(|r| w.cancel_reservation(&r.id).unwrap()),
        "TaskStarted" if data["task"] == "reboot" => w.reboot_instance(&instance).unwrap(),
        "TaskStarted" if data["task"] == "scavenge" && is_single_run => _ = w.start_scavenge(n, 25).unwrap(),
        "TaskStarted" if data["task"] == "scavenge" => {}
        "ScavengeRequested" => {
            let options: Scavenge = serde_json::from_value(json!({ "throttlePercent": 25 })).unwrap();
            let id = w.start_scavenge_with(n, &options, data["step"] != "createPoint").unwrap();
            *scripts.scavenge.lock().unwrap() = Some(id);
        }
        "TaskStopRequested" => assert!(w.stop_scavenge(n, "current")),
        "TaskEnded" if data["code"] == "putOff" && data["outcome"].is_null() => assert!(w.stop_scavenge(n, "current")),
        "TaskStarted" | "HookStarted" => {
            // A command outlives the worker that started it.
            let command = text(if event.event_type == "TaskStarted" { "task" } else { "command" });
            let scripts = scripts.clone();
            let instance = instance.clone();
            let id = text("run");
            tokio::spawn(async move { scripts.execute(&command, node, instance, id.parse().unwrap()).await });
        }
        _ => {}
    });
}
