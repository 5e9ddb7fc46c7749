//! A second cluster with the same name, restored from the first one's log, and its worker. That worker finds the
//! original's update in its own event store, and can reach the original's nodes and instances.
//!
//! The `copy` rule: it changes nothing of the original. Its ports report each such call, and do not make it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::Writer;
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::capacity::RESERVED_PLACES;
use esdb_rollout_core::domain::cluster::{ReplicaSubscription, View};
use esdb_rollout_core::domain::ids::{Address, Incarnation, InstanceId, Revision, StreamName, WorkerName};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use esdb_rollout_core::lifecycle::observed::Policy;
use esdb_rollout_core::ports::wrapper::{self, Call, Kind, Response};
use esdb_rollout_core::ports::{
    CallClass, ClusterAdmin, EventLog, Expected, Fleet, FleetError, NewEvent, NodeError, SystemClock, Wanted,
};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::ports::SimPorts;
use esdb_rollout_sim::world::{Random, SimWorld, World};
use esdb_rollout_worker::{ClusterHandle, Limits, StartPoint, Stop, Worker};
use tokio::sync::watch;
use tokio::time::sleep;
use uuid::Uuid;

use crate::bugs::Bug;
use crate::invariants::START;
use crate::ports::Shared;
use crate::scenario::{Act, Command, Scenario};

const VOTERS: usize = 3;

/// How long a stopped original stays so. The copy's worker sees the lease expire meanwhile.
const STOPPED_FOR: Duration = Duration::from_secs(100);

/// Adds a copy to some later seeds, or with `ESDB_ROLLOUT_COPY` to all with three or more voters. In half of them, the
/// copy's operator also sends a request to the original's event store. In some, the original is stopped at the restore.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "restored copy");
    let is_drawn = (r.percent(8) && s.is_a_later_seed()) || std::env::var_os("ESDB_ROLLOUT_COPY").is_some();
    if !is_drawn || s.world.voters < 3 {
        return;
    }

    let restored_at = r.millis(0, 60_000);
    s.acts.push((restored_at, Act::RestoreCopy));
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
pub async fn run(shared: Arc<Shared>, seed: u64) {
    let copy = SimPorts::new(create_world(seed), seed + 2);
    restore(&shared.store, &*copy.event_log()).await;

    let original = SimPorts::new(shared.cluster.clone(), seed + 3);
    let account = Account { own: copy.fleet(), shared: shared.clone(), has_searched: AtomicBool::new(false) };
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
    worker.run(StartPoint::CheckpointOrBeginning, stopped).await.expect("the copy has no faults");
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

/// Copies the updates and their admissions.
async fn restore(original: &SimWorld, copy: &dyn EventLog) {
    let is_ours = |stream: &str| stream.starts_with("clusterUpdate-") || stream.starts_with("updatedCluster-");
    let records: Vec<_> = original.with(|w| w.committed_from(0).filter(|r| is_ours(&r.stream)).cloned().collect());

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
    has_searched: AtomicBool,
}

impl wrapper::FleetWrapper for Account {
    fn inner(&self) -> &dyn Fleet {
        &*self.own
    }

    async fn around<R: Response>(&self, call: Call<'_>, response: impl Future<Output = R> + Send) -> R {
        if call.kind == Kind::Ec2Change && self.shared.checker(|c| c.of_instance(call.target)).is_some() {
            report(&self.shared, call.name, call.target);
        }
        response.await
    }

    /// The original's faults, such as throttling, do not apply to this worker.
    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let mut instances = self.own.describe(ids).await?;
        let original = self.shared.cluster.with(|w| (0..w.node_count()).map(|n| w.described(n)).collect::<Vec<_>>());
        instances.extend(original.into_iter().filter(|instance| ids.contains(&instance.id)));
        Ok(instances)
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        // The first search belongs to the check before the takeover, which proceeds after an error.
        let is_first = !self.has_searched.swap(true, Ordering::SeqCst);
        if is_first && self.shared.bug == Some(Bug::TakesOverTheOriginal) {
            let message = "injected bug".into();
            let code = "InternalError".into();
            return Err(FleetError { call: "find".into(), class: CallClass::Unknown, code, message, request_id: None });
        }
        self.own.find(wanted).await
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
