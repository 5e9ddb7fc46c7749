//! Replays a recorded stream in a new world: appends its events at their original times, and repeats its worker's
//! calls.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::{encode_admission, written_at};
use esdb_rollout_core::domain::capacity::tag_of;
use esdb_rollout_core::domain::ids::{ClusterName, InstanceId, InstanceType, NodeName, UpdateId};
use esdb_rollout_core::domain::instance::FENCE_TAG;
use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::event::{Admission, AdmissionEvent, Reason, Run};
use esdb_rollout_core::ports::{Expected, NewEvent, StoredEvent};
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
    /// Whether `upgrade` installs its version. It did not in the recordings.
    installs: bool,
    /// The node and id of each run of a command.
    pub runs: Mutex<BTreeSet<(NodeName, Uuid)>>,
    pub drained: Mutex<BTreeSet<NodeName>>,
    /// The id of the scavenge that was started last.
    scavenge: Mutex<Option<String>>,
}

impl Scripts {
    pub fn new(rig: &Rig, has_hooks: bool, installs: bool) -> Arc<Self> {
        Arc::new(Self {
            world: rig.world.clone(),
            has_hooks,
            installs,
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
            if self.installs {
                self.world.with(|w| w.install((0..3).find(|n| *w.instance_of(*n) == instance).unwrap(), "24.10.14"));
            }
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
            perform(rig, scripts, event, records_hooks);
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

fn text(event: &StoredEvent, field: &str) -> String {
    event.data[field].as_str().unwrap().to_owned()
}

/// Makes the call that the event announces.
fn perform(rig: &Rig, scripts: &Arc<Scripts>, event: &StoredEvent, records_hooks: bool) {
    rig.world.with(|w| {
        call_auto_scaling(w, event);

        let Some(n) = index_of(w, &event.data["node"]) else { return };
        let instance = w.instance_of(n).clone();
        call_ec2(w, rig.update, &instance, event);
        call_server(w, n, scripts, event);
        run_command(scripts, instance, event, records_hooks);
    });
}

fn call_auto_scaling(w: &mut World, event: &StoredEvent) {
    let processes = || serde_json::from_value::<Vec<String>>(event.data["processes"].clone()).unwrap();

    match event.event_type.as_str() {
        "GroupSuspendRequested" => w.suspend_processes(&text(event, "group"), &processes()).unwrap(),
        "GroupResumeRequested" => w.resume_processes(&text(event, "group"), &processes()).unwrap(),
        _ => {}
    }
}

fn call_ec2(w: &mut World, update: UpdateId, instance: &InstanceId, event: &StoredEvent) {
    let data = &event.data;
    let instances = std::slice::from_ref(instance);
    let instance_type = || InstanceType(text(event, "type"));

    match event.event_type.as_str() {
        "TagRequested" if data["remove"] == true => w.delete_tags(instances, &[(FENCE_TAG.into(), None)]).unwrap(),
        "TagRequested" => w.create_tags(instances, &[(FENCE_TAG.into(), text(event, "value"))]).unwrap(),
        "InstanceStopRequested" => _ = w.stop_instances(instances).unwrap(),
        "TypeModificationRequested" => w.modify_instance_type(instance, &instance_type()).unwrap(),
        "InstanceStartRequested" => _ = w.start_instances(instances).unwrap(),
        "TaskStarted" if data["task"] == "reboot" => w.reboot_instance(instance).unwrap(),
        "CapacityRequested" => {
            let zone = w.zone_of(instance).unwrap();
            let until = text(event, "until").parse().unwrap();
            let tag = tag_of(update, event.revision);
            w.reserve(&instance_type(), &zone, until, &tag, &tag).unwrap();
        }
        "CapacityReleaseRequested" => {
            for reservation in w.reservations() {
                w.cancel_reservation(&reservation.id).unwrap();
            }
        }
        _ => {}
    }
}

fn call_server(w: &mut World, n: usize, scripts: &Scripts, event: &StoredEvent) {
    let data = &event.data;
    // In `725c8da`, a scavenge was one call, and its event has no disk.
    let is_single_call_scavenge = data["task"] == "scavenge" && data.get("disk").is_none();

    match event.event_type.as_str() {
        "PriorityLoweringRequested" | "PriorityRestorationRequested" | "ElectionPriorityRequested" => {
            w.set_priority(n, data["priority"].as_i64().unwrap().try_into().unwrap());
        }
        "ResignationRequested" => w.resign(n),
        "TaskStarted" if is_single_call_scavenge => _ = w.start_scavenge(n, 25).unwrap(),
        "ScavengeRequested" => {
            let options: Scavenge = serde_json::from_value(json!({ "throttlePercent": 25 })).unwrap();
            let id = w.start_scavenge_with(n, &options, data["step"] != "createPoint").unwrap();
            *scripts.scavenge.lock().unwrap() = Some(id);
        }
        "TaskStopRequested" => assert!(w.stop_scavenge(n, "current")),
        "TaskEnded" if data["code"] == "putOff" && data["outcome"].is_null() => assert!(w.stop_scavenge(n, "current")),
        _ => {}
    }
}

/// `725c8da` ran hooks without recording events, just before a node's first and last event.
fn run_command(scripts: &Arc<Scripts>, instance: InstanceId, event: &StoredEvent, records_hooks: bool) {
    let node = NodeName(text(event, "node"));
    let is_built_in = event.data["task"] == "reboot" || event.data["task"] == "scavenge";

    let command = match event.event_type.as_str() {
        "NodeSelected" if scripts.has_hooks => {
            scripts.drained.lock().unwrap().insert(node);
            return;
        }
        "NodeUpdated" if !records_hooks => {
            scripts.drained.lock().unwrap().remove(&node);
            return;
        }
        "TaskStarted" if !is_built_in => text(event, "task"),
        "HookStarted" => text(event, "command"),
        _ => return,
    };

    // A command outlives the worker that started it.
    let scripts = scripts.clone();
    let id = text(event, "run").parse().unwrap();
    tokio::spawn(async move { scripts.execute(&command, node, instance, id).await });
}
