//! A test harness that runs a worker against the simulator, in process and in virtual time.
//!
//! A test fails if its worker stops or reboots the leader or a second voter. A failing test prints the timeline.

pub mod bomb;
pub mod logs;
mod monitor;
mod reading;
pub mod seeded;
mod snapshot;
pub mod tap;
mod truth;
pub mod users;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use esdb_rollout_core::codec::{Writer, encode_command};
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::capacity::RESERVED_PLACES;
use esdb_rollout_core::domain::ids::{Address, ClusterName, Incarnation, UpdateId, WorkerName};
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::event::{Event, Kind, Spec, UpdateRequested};
use esdb_rollout_core::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use esdb_rollout_core::lifecycle::observed::Policy;
use esdb_rollout_core::lifecycle::state::{Body, Recorded};
use esdb_rollout_core::plan::Waiver;
use esdb_rollout_core::ports::{Clock, ClusterAdmin, EventLog, Expected, Fleet, SystemClock};
use esdb_rollout_sim::model::{ExpectedRevision, Fault, WorldConfig, Write, WriteOutcome};
use esdb_rollout_sim::ports::SimPorts;
use esdb_rollout_sim::world::{Shape, SimWorld, World};
use esdb_rollout_worker::{
    ClusterHandle, Commands, Limits, Neighbours, Preview, RandomId, StartPoint, Stop, Worker, WorkerError, preview,
};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

pub use monitor::Monitor;
pub use snapshot::Snapshot;
pub use truth::Truth;

/// Small allocations take much of a test's time. The allocator is declared here, because test binaries are unoptimised.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Returns a configuration with realistic EC2 timing.
pub fn world(seed: u64) -> WorldConfig {
    WorldConfig {
        seed,
        voters: 3,
        replicas: 1,
        addresses: (1..=4).map(|n| Address::new(format!("10.0.1.{n}"), 2113)).collect(),
        names: (1..=4).map(|n| format!("esdb-{n}")).collect(),
        version: "26.0.3".into(),
        instance_type: "m6i.large".into(),
        offered_types: ["m6i.large", "m6i.xlarge", "m6i.2xlarge"].map(|t| (t.to_owned(), "x86_64".to_owned())).to_vec(),
        ec2_stop: Duration::from_secs(45),
        ec2_start: Duration::from_secs(25),
        boot: Duration::from_secs(3),
        catch_up_bytes_per_second: 50_000_000,
        load_bytes_per_second: 1_000_000,
        initial_log_bytes: 200_000_000,
        faults: Vec::<Fault>::new(),
    }
}

/// Returns a small, fast configuration, for tests that run many simulations.
pub fn quick_world(seed: u64) -> WorldConfig {
    WorldConfig {
        ec2_stop: Duration::from_secs(4),
        ec2_start: Duration::from_secs(3),
        boot: Duration::from_secs(1),
        load_bytes_per_second: 50_000,
        initial_log_bytes: 10_000_000,
        ..world(seed)
    }
}

/// Like [`quick_world`], in the network `10.0.NETWORK`. Every world has the same instance IDs, so the clusters of one
/// event store need different addresses.
pub fn quick_world_in(network: u64, seed: u64) -> WorldConfig {
    let addresses = (1..=4).map(|n| Address::new(format!("10.0.{network}.{n}"), 2113)).collect();
    WorldConfig { addresses, ..quick_world(seed) }
}

pub fn request(target: &str) -> UpdateRequested {
    serde_json::from_value(json!({ "cluster": "prod", "targetInstanceType": target, "by": "test" })).unwrap()
}

/// The event types of features.
pub fn feature_types() -> impl Iterator<Item = &'static str> {
    Event::TYPES.iter().copied().filter(|name| Event::kind_of(name) == Some(Kind::Feature))
}

/// The commands, and the facts of the lifecycle.
pub fn lifecycle_types() -> impl Iterator<Item = &'static str> {
    Event::TYPES.iter().copied().filter(|name| Event::kind_of(name) != Some(Kind::Feature))
}

/// The worker with this `auto_scaling_groups` for each of its clusters.
pub fn with_group_access(worker: Worker, access: GroupAccess) -> Worker {
    let mut clusters = (*worker.clusters).clone();
    clusters.values_mut().for_each(|cluster| cluster.policy.group_access = access);
    Worker { clusters: Arc::new(clusters), ..worker }
}

/// A sequence of IDs that depends only on `seed`.
pub fn seeded_ids(seed: Uuid) -> RandomId {
    let count = AtomicU64::new(0);
    Arc::new(move || Uuid::new_v5(&seed, &count.fetch_add(1, Ordering::Relaxed).to_be_bytes()))
}

/// Adds the fields of `spec` to a request's JSON.
pub fn put_spec(spec: &Spec, request: &mut serde_json::Value) {
    request.as_object_mut().expect("a request is an object").extend(spec.request_fields());
}

/// A worker's task, and the sender that asks it to stop.
pub type Spawned = (JoinHandle<Result<(), WorkerError>>, watch::Sender<Stop>);

/// A simulated cluster, the ports to it, and one update.
pub struct Rig {
    pub world: SimWorld,
    pub log: Arc<dyn EventLog>,
    pub admin: Arc<dyn ClusterAdmin>,
    pub fleet: Arc<dyn Fleet>,
    pub clock: Arc<dyn Clock>,
    pub update: UpdateId,
    pub monitor: Monitor,
}

impl Rig {
    pub fn new(config: WorldConfig) -> Self {
        Self::shaped(config, Shape::default())
    }

    pub fn shaped(config: WorldConfig, shape: Shape) -> Self {
        let seed = config.seed;
        let world = SimWorld::new(World::shaped(config, shape));
        let ports = SimPorts::new(world.clone(), seed);
        let start: jiff::Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start_at(start));
        logs::print_if_requested(&clock);

        Rig {
            monitor: Monitor::new(world.clone()),
            world,
            log: ports.event_log(),
            admin: ports.cluster_admin(),
            fleet: ports.fleet(),
            clock,
            update: UpdateId(Uuid::from_u128(0xabc0_0000 + u128::from(seed))),
        }
    }

    pub fn worker(&self, number: u128) -> Worker {
        let seeds = self.world.with(|w| (0..w.node_count()).map(|n| w.address(n).clone()).collect());
        let voters = self.world.with(|w| w.config().voters as u32);
        let handle = ClusterHandle {
            seeds,
            voters: Some(Voters(voters)),
            nodes: BTreeMap::new(),
            policy: Policy {
                allowed_types: vec![],
                max_replication_delay: Duration::from_secs(5),
                first_answer_timeout: FIRST_ANSWER_TIMEOUT,
                fence: true,
                group_access: GroupAccess::Refuse,
                max_reserved_places: RESERVED_PLACES,
            },
            admin: self.admin.clone(),
            fleet: self.monitor.check_stops(self.fleet.clone()),
            allows_open_store: false,
        };
        Worker {
            writer: Writer {
                worker: WorkerName::from("w1"),
                incarnation: Incarnation(Uuid::from_u128(0xf00 + number)),
            },
            clusters: Arc::new(BTreeMap::from([(ClusterName::from("prod"), handle)])),
            log: self.log.clone(),
            clock: self.clock.clone(),
            limits: Limits::default(),
            random_id: seeded_ids(Uuid::from_u128(0xf00 + number)),
        }
    }

    /// Previews a request for a cluster that has no neighbours.
    pub async fn preview(&self, cluster: &ClusterHandle, request: &UpdateRequested, waivers: &[Waiver]) -> Preview {
        let spec = request.spec.clone().into();
        preview(cluster, &Neighbours::new(), &*self.log, &self.clock, &spec, request, waivers).await
    }

    pub async fn append(&self, event: Event, id: u128) {
        let command = encode_command(&event, Uuid::from_u128(id), json!({})).unwrap();
        for _ in 0..50 {
            let stream = self.read().await;
            let last = stream.recorded().last().map(|r| r.revision);
            if self.log.append(&self.update.stream(), Expected::after(last), vec![command.clone()]).await.is_ok() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("cannot append the command");
    }

    /// Starts a worker that has no commands or hooks.
    pub fn spawn(&self, number: u128) -> Spawned {
        self.spawn_worker(self.worker(number))
    }

    /// Starts a worker that the test has configured.
    pub fn spawn_worker(&self, worker: Worker) -> Spawned {
        let (stop, stopped) = watch::channel(Stop::No);
        let running = worker.run(StartPoint::CheckpointOrBeginning, stopped);
        (tokio::spawn(self.monitor.record_error(running)), stop)
    }

    /// Starts a worker with these commands and hooks.
    pub fn spawn_with(&self, worker: Worker, commands: Arc<dyn Commands>) -> Spawned {
        let (stop, stopped) = watch::channel(Stop::No);
        let running = worker.run_with(commands, StartPoint::CheckpointOrBeginning, stopped);
        (tokio::spawn(self.monitor.record_error(running)), stop)
    }

    /// Allows the workers of this world to stop or reboot the leader, or a voter while another is out of service.
    pub fn accept_downtime(&self) {
        self.monitor.accept_downtime();
    }

    /// Returns another handle to the same world and ports.
    pub fn share(&self) -> Rig {
        Rig {
            world: self.world.clone(),
            log: self.log.clone(),
            admin: self.admin.clone(),
            fleet: self.fleet.clone(),
            clock: self.clock.clone(),
            update: self.update,
            monitor: self.monitor.clone(),
        }
    }

    /// Deletes a stream permanently.
    pub async fn tombstone(&self, stream: &str) {
        self.delete(stream, Write::Tombstone).await;
    }

    /// Soft-deletes or tombstones a stream.
    pub async fn delete(&self, stream: &str, how: Write) {
        for _ in 0..200 {
            if let Some(leader) = self.world.with(|w| w.leader()) {
                let deleted = self.world.write(leader, true, stream, ExpectedRevision::Any, how.clone()).await;
                if matches!(deleted, WriteOutcome::Done { .. }) {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("{stream} could not be deleted");
    }

    /// Runs one update with one worker to its end.
    pub async fn run_to_end(&self, request: UpdateRequested, limit: Duration) -> Snapshot {
        self.run_to_end_as(0, request, limit).await
    }

    /// Like [`Self::run_to_end`], with a worker number that determines the worker's incarnation.
    pub async fn run_to_end_as(&self, number: u128, request: UpdateRequested, limit: Duration) -> Snapshot {
        self.append(request.into(), 1 + 100 * number).await;
        let (worker, stop) = self.spawn(number);
        let ended = self.until_end(limit).await;

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        ended
    }
}

/// Formats some fields of each event, for a test to search.
pub fn lines(history: &[Recorded]) -> String {
    let zero = history.first().map(|r| r.at).unwrap_or_default();
    let mut text = String::new();
    for r in history {
        let seconds = r.at.duration_since(zero).as_secs_f64();
        let what = match &r.body {
            Body::Event(event) => {
                let data = esdb_rollout_core::codec::event_data(event).unwrap();
                let mut picked = String::new();
                for key in [
                    "node",
                    "role",
                    "type",
                    "priority",
                    "newLeader",
                    "code",
                    "reason",
                    "gate",
                    "because",
                    "detail",
                    "found",
                    "command",
                    "reasons",
                    "dataKept",
                    "remedy",
                ] {
                    if let Some(v) = data.get(key).filter(|v| !v.is_null()) {
                        picked.push_str(&format!(" {key}={v}"));
                    }
                }
                format!("{}{picked}", event.type_name())
            }
            other => format!("{other:?}"),
        };
        text.push_str(&format!("{:>4} {seconds:>8.1} {what}\n", r.revision.0));
    }
    text
}
