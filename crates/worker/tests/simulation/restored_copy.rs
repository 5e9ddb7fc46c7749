//! A second cluster with the same name, restored from the first one's log, and its worker. That worker finds the
//! original's update in its own event store, and can reach the original's nodes and instances.
//!
//! The `copy` rule: it changes nothing of the original. Its ports report each such call, and do not make it. If EC2 does
//! not list the copy's own instances, it may bring back a node that it has seen stopped, and remove a cancelled update's
//! tag.
//!
//! The sweep's crashes hit only the original's workers, so this one has a crash of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::Writer;
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::capacity::RESERVED_PLACES;
use esdb_rollout_core::domain::cluster::{ReplicaSubscription, View};
use esdb_rollout_core::domain::ids::{Address, Incarnation, InstanceId, Revision, StreamName, UpdateId, WorkerName};
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use esdb_rollout_core::lifecycle::observed::Policy;
use esdb_rollout_core::ports::wrapper::{self, Call, Kind, Response};
use esdb_rollout_core::ports::{
    AppendError, Appended, ClusterAdmin, EventLog, Expected, Fleet, FleetError, NewEvent, NodeError, StoredEvent,
    SystemClock, Wanted,
};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::ports::SimPorts;
use esdb_rollout_sim::world::{Random, SimWorld, World};
use esdb_rollout_worker::{ClusterHandle, Limits, StartPoint, Stop, Worker};
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use uuid::Uuid;

use crate::bugs::Bug;
use crate::invariants::START;
use crate::ports::Shared;
use crate::scenario::{Act, Command, Scenario};

const VOTERS: usize = 3;

/// How long a stopped original stays so. The copy's worker sees the lease expire meanwhile.
const STOPPED_FOR: Duration = Duration::from_secs(100);

/// When the copy's operator cancels the update of a stopped original, and how soon it must then end.
const CANCELLED_AFTER: Duration = Duration::from_secs(45);
const ENDS_WITHIN: Duration = Duration::from_secs(45);

const ENDS: [&str; 4] = ["UpdateCompleted", "UpdateFailed", "UpdateCancelled", "UpdateSuperseded"];

/// Adds a copy to some seeds, or with `ESDB_ROLLOUT_COPY` to all with three or more voters. In half of them, the
/// copy's operator also sends a request to the original's event store. In some, the original is stopped at the restore,
/// or EC2 does not list the copy.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "restored copy");
    let is_drawn = r.percent(8) || std::env::var_os("ESDB_ROLLOUT_COPY").is_some();
    if !is_drawn || s.world.voters < 3 {
        return;
    }

    let restored_at = r.millis(0, 60_000);
    let is_unlisted = Random::named(s.seed, "unlisted copy").percent(40);
    s.acts.push((restored_at, if is_unlisted { Act::RestoreUnlistedCopy } else { Act::RestoreCopy }));
    if r.percent(50) && s.applies == 0 && s.on_call_after.is_none() && s.undo.is_none() {
        s.acts.push((r.millis(0, 60_000), Act::Command(Command::SupersedeForTheCopy)));
    }
    if r.percent(30) {
        let outage = stop_of_the_original(s);
        s.acts.extend(outage.map(|(after, act)| (restored_at + after, act)));
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// An operator stops every instance of the original, and starts them again later. Each act has its delay.
pub fn stop_of_the_original(s: &Scenario) -> impl Iterator<Item = (Duration, Act)> + use<> {
    let nodes = 0..s.world.voters + s.world.replicas;
    nodes.flat_map(|n| [(Duration::ZERO, Act::OperatorStops(n)), (STOPPED_FOR, Act::OperatorStarts(n))])
}

pub fn addresses() -> Vec<Address> {
    (1..=VOTERS).map(|n| Address::new(format!("10.0.2.{n}"), 2113)).collect()
}

/// Restores the copy, and runs its worker.
pub async fn run(shared: Arc<Shared>, seed: u64, update: UpdateId, is_listed: bool) {
    let copy = SimPorts::new(create_world(seed), seed + 2);
    let is_cancelled = shared.store.with(|w| w.committed_from(0).any(|r| r.event_type == "CancelRequested"));
    let restored_events = restore(&shared.store, &*copy.event_log()).await;

    let original = SimPorts::new(shared.cluster.clone(), seed + 3);
    let account =
        Account { own: copy.fleet(), shared: shared.clone(), is_listed, is_cancelled, seen_stopped: Mutex::default() };
    let handle = ClusterHandle {
        seeds: addresses(),
        voters: Some(Voters(VOTERS as u32)),
        nodes: BTreeMap::new(),
        policy: Policy {
            allowed_types: vec![],
            max_replication_delay: Duration::from_secs(5),
            first_answer_timeout: FIRST_ANSWER_TIMEOUT,
            fence: true,
            group_access: GroupAccess::Refuse,
            max_reserved_places: RESERVED_PLACES,
        },
        admin: Arc::new(Network {
            own: copy.cluster_admin(),
            original: original.cluster_admin(),
            shared: shared.clone(),
        }),
        fleet: Arc::new(account),
        allows_open_store: false,
    };
    let worker = Worker {
        random_id: esdb_rollout_rig::seeded_ids(Default::default()),
        writer: Writer { worker: WorkerName::from("copy"), incarnation: Incarnation(Uuid::from_u128(0xc0b1)) },
        clusters: Arc::new(BTreeMap::from([("prod".into(), handle)])),
        log: copy.event_log(),
        clock: Arc::new(SystemClock::start_at(START + shared.cluster.with(|w| w.now()))),
        limits: Limits::default(),
    };

    let (_stop, stopped) = watch::channel(Stop::No);
    let cancellation = async {
        if is_listed {
            cancel_if_the_original_is_stopped(&shared, update, &*copy.event_log()).await;
        }
    };
    let working = async {
        // The sweep has a single seed, but restores the copy after each event.
        if restored_events.is_multiple_of(2) {
            crash_after_recording_the_cause(&shared, &worker).await;
        }
        worker.run(StartPoint::CheckpointOrBeginning, stopped).await.expect("the copy has no faults");
    };
    tokio::join!(working, cancellation);
}

/// Runs an earlier process of `worker`, until it has recorded that a cancelled update belongs to another cluster.
async fn crash_after_recording_the_cause(shared: &Shared, worker: &Worker) {
    let log = Arc::new(HangsAfterCause { log: worker.log.clone(), recorded: Notify::new() });
    let writer = Writer { incarnation: Incarnation(Uuid::from_u128(0xc0b0)), ..worker.writer.clone() };
    let first = Worker { log: log.clone(), writer, ..worker.clone() };

    let (_stop, stopped) = watch::channel(Stop::No);
    tokio::select! {
        ended = first.run(StartPoint::CheckpointOrBeginning, stopped) => panic!("the copy has no faults: {ended:?}"),
        () = log.recorded.notified() => shared.note("the copy's worker crashes after StepDelayed clusterDiffers"),
    }
}

/// An event store that stores a cancelled update's `StepDelayed clusterDiffers`, but never acknowledges it.
struct HangsAfterCause {
    log: Arc<dyn EventLog>,
    recorded: Notify,
}

impl wrapper::LogWrapper for HangsAfterCause {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let has_cause = events.iter().any(|e| e.event_type == "StepDelayed" && e.data["reason"] == "clusterDiffers");
        let appended = self.log.append(stream, expected, events).await?;
        if !has_cause {
            return Ok(appended);
        }

        let history = self.log.read(stream, Revision(0), 10_000).await.unwrap_or_default();
        if history.iter().any(|e| e.event_type == "CancelRequested") {
            self.recorded.notify_one();
            std::future::pending::<()>().await;
        }
        Ok(appended)
    }
}

/// The copy's operator cancels the update of a stopped original, which must then end.
async fn cancel_if_the_original_is_stopped(shared: &Shared, update: UpdateId, log: &dyn EventLog) {
    let is_stopped =
        || shared.cluster.with(|w| (0..w.node_count()).all(|n| w.instance_state(n) == InstanceState::Stopped));
    let stream = update.stream();
    let read = async || log.read(&stream, Revision(0), 10_000).await.unwrap_or_default();
    let has_ended = |events: &[StoredEvent]| events.iter().any(|e| ENDS.contains(&e.event_type.as_str()));

    sleep(CANCELLED_AFTER).await;
    let events = read().await;
    let is_planned = events.iter().any(|e| e.event_type == "UpdatePlanned");
    if !is_stopped() || !is_planned || has_ended(&events) {
        return;
    }
    let cancel = NewEvent {
        id: Uuid::from_u128(0xc0b2),
        event_type: "CancelRequested".into(),
        data: json!({}),
        metadata: json!({}),
    };
    if log.append(&stream, Expected::after(events.last().map(|e| e.revision)), vec![cancel]).await.is_err() {
        return;
    }

    for _ in 0..ENDS_WITHIN.as_secs() {
        sleep(Duration::from_secs(1)).await;
        let history = read().await;
        if has_ended(&history) {
            let types: Vec<&str> = history[events.len()..].iter().map(|e| e.event_type.as_str()).collect();
            shared.note(format!("the copy's update ends: {}", types.join(", ")));
            return;
        }
        if !is_stopped() {
            return;
        }
    }
    shared.observe(|checker, w| checker.violation("copy", w.now(), "a cancel does not end the copy's update".into()));
}

fn create_world(seed: u64) -> SimWorld {
    let mut config = WorldConfig { voters: VOTERS, replicas: 0, addresses: addresses(), ..Scenario::calm(seed).world };
    config.names.truncate(VOTERS);

    let mut world = World::new(config);
    for n in 0..VOTERS {
        let instance = Instance { id: InstanceId(format!("i-c0b1{n:013x}")), ..world.described(n) };
        world.follow_instance(n, &instance);
    }
    SimWorld::new(world)
}

/// Copies the updates and their admissions. It omits the intruder's, because this copy lacks the users and the index
/// that would make a real one ignore it. Returns the number of events.
async fn restore(original: &SimWorld, copy: &dyn EventLog) -> usize {
    let intruders = UpdateId(crate::restriction::INTRUDERS_UPDATE).stream();
    let is_ours = |stream: &str| {
        stream != intruders.as_str() && (stream.starts_with("clusterUpdate-") || stream.starts_with("updatedCluster-"))
    };
    let records: Vec<_> = original.with(|w| w.committed_from(0).filter(|r| is_ours(&r.stream)).cloned().collect());

    let count = records.len();
    for record in records {
        let event = NewEvent {
            id: record.id,
            event_type: record.event_type,
            data: serde_json::from_slice(&record.data).unwrap_or_default(),
            metadata: serde_json::from_slice(&record.metadata).unwrap_or_default(),
        };
        let stream = StreamName(record.stream);
        let expected = Expected::after(record.revision.checked_sub(1).map(Revision));
        while copy.append(&stream, expected, vec![event.clone()]).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    }
    count
}

/// Reports a call that would change the original. Once all its instances are terminated, a copy is its replacement.
fn report(shared: &Shared, call: &str, target: &str) {
    shared.observe(|checker, world| {
        if (0..world.node_count()).any(|n| !world.instance_state(n).is_gone()) {
            checker.violation("copy", world.now(), format!("the copy's worker calls {call} on {target}"));
        }
    });
}

/// An AWS account that has the instances of both clusters.
struct Account {
    own: Arc<dyn Fleet>,
    shared: Arc<Shared>,
    /// Whether a search finds the copy's instances.
    is_listed: bool,
    /// Whether the backup has a `cancel`.
    is_cancelled: bool,
    /// The original's instances that this worker has seen stopped.
    seen_stopped: Mutex<BTreeSet<String>>,
}

impl Account {
    /// Whether the call belongs to the start of a stopped node, which may be this worker's own for all that it knows.
    fn may_start(&self, call: &Call<'_>) -> bool {
        let starts = matches!(call.name, "start" | "modify_type");
        !self.is_listed && starts && self.seen_stopped.lock().unwrap().contains(call.target)
    }

    fn may_untag(&self, call: &Call<'_>) -> bool {
        !self.is_listed && self.is_cancelled && call.name == "untag"
    }
}

impl wrapper::FleetWrapper for Account {
    fn inner(&self) -> &dyn Fleet {
        &*self.own
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        let is_of_the_original = self.shared.checker(|c| c.of_instance(call.target)).is_some();
        if call.kind == Kind::Ec2Change && is_of_the_original && !self.may_start(&call) && !self.may_untag(&call) {
            report(&self.shared, call.name, call.target);
        }
        response.await
    }

    /// The original's faults, such as throttling, do not apply to this worker.
    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let mut instances = self.own.describe(ids).await?;
        let original = self.shared.cluster.with(|w| (0..w.node_count()).map(|n| w.described(n)).collect::<Vec<_>>());
        instances.extend(original.into_iter().filter(|instance| ids.contains(&instance.id)));

        let stopped = instances.iter().filter(|instance| instance.state == InstanceState::Stopped);
        self.seen_stopped.lock().unwrap().extend(stopped.map(|instance| instance.id.to_string()));
        Ok(instances)
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        if !self.is_listed {
            return Ok(Vec::new());
        }

        let mut found = self.own.find(wanted).await?;
        if self.shared.bug == Some(Bug::TakesOverTheOriginal) {
            for (n, instance) in found.iter_mut().enumerate() {
                instance.id = self.shared.cluster.with(|w| w.described(n).id);
            }
        }
        Ok(found)
    }
}

/// A network that has the nodes of both clusters.
struct Network {
    own: Arc<dyn ClusterAdmin>,
    original: Arc<dyn ClusterAdmin>,
    shared: Arc<Shared>,
}

impl Network {
    fn to(&self, node: &Address) -> &dyn ClusterAdmin {
        if addresses().contains(node) { &*self.own } else { &*self.original }
    }

    /// The copy's nodes, for a call that changes one.
    fn changing(&self, call: &str, node: &Address) -> &dyn ClusterAdmin {
        if !addresses().contains(node) {
            report(&self.shared, call, &node.to_string());
        }
        &*self.own
    }
}

#[async_trait]
impl ClusterAdmin for Network {
    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        self.to(node).gossip(node).await
    }

    async fn live(&self, node: &Address) -> Result<bool, NodeError> {
        self.to(node).live(node).await
    }

    async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError> {
        self.to(node).cluster_size(node).await
    }

    async fn replication(&self, node: &Address) -> Result<Vec<ReplicaSubscription>, NodeError> {
        self.to(node).replication(node).await
    }

    async fn scavenge(&self, node: &Address) -> Result<Option<String>, NodeError> {
        self.to(node).scavenge(node).await
    }

    async fn set_priority(&self, node: &Address, priority: i32) -> Result<(), NodeError> {
        self.changing("set_priority", node).set_priority(node, priority).await
    }

    async fn resign(&self, node: &Address) -> Result<(), NodeError> {
        self.changing("resign", node).resign(node).await
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, NodeError> {
        self.own.resolve(host).await
    }
}
