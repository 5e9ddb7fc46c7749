//! A test harness that runs a worker against the simulator, in process and in virtual time.

#![expect(missing_docs, reason = "this crate is used only by tests")]

pub mod access;
pub mod bomb;
pub mod logs;
pub mod seeded;
pub mod tap;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::codec::{Writer, encode_command};
use esdb_rollout_core::domain::ids::{Address, ClusterName, Incarnation, Revision, UpdateId, WorkerName};
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::ports::{Clock, ClusterAdmin, EventLog, Expected, Fleet, SystemClock};
use esdb_rollout_core::update::event::{Event, UpdateRequested};
use esdb_rollout_core::update::limits::FIRST_ANSWER_TIMEOUT;
use esdb_rollout_core::update::observed::Policy;
use esdb_rollout_core::update::state::{Body, Recorded, State, fold};
use esdb_rollout_sim::model::{ExpectedRevision, Fault, WorldConfig, Write, WriteOutcome};
use esdb_rollout_sim::ports::SimPorts;
use esdb_rollout_sim::world::{Shape, SimWorld, World};
use esdb_rollout_worker::{ClusterHandle, Limits, StartPoint, Stop, Worker, WorkerError, read_update};
use serde_json::json;
use tokio::sync::watch;
use uuid::Uuid;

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

pub fn request(target: &str) -> UpdateRequested {
    serde_json::from_value(json!({ "cluster": "prod", "targetInstanceType": target, "by": "test" })).unwrap()
}

pub struct Rig {
    pub world: SimWorld,
    pub log: Arc<dyn EventLog>,
    pub admin: Arc<dyn ClusterAdmin>,
    pub fleet: Arc<dyn Fleet>,
    pub clock: Arc<dyn Clock>,
    pub update: UpdateId,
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
        Rig {
            world,
            log: ports.event_log(),
            admin: ports.cluster_admin(),
            fleet: ports.fleet(),
            clock: Arc::new(SystemClock::start_at(start)),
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
            },
            admin: self.admin.clone(),
            fleet: self.fleet.clone(),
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
        }
    }

    pub async fn append(&self, event: Event, id: u128) {
        let command = encode_command(&event, Uuid::from_u128(id), json!({})).unwrap();
        for _ in 0..50 {
            let history = self.history().await;
            let last = history.last().map(|r| r.revision);
            if self.log.append(&self.update.stream(), Expected::after(last), vec![command.clone()]).await.is_ok() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("cannot append the command");
    }

    pub async fn history(&self) -> Vec<Recorded> {
        let mut history = Vec::new();
        self.read_on(&mut history).await;
        history
    }

    /// Appends the update's new events to `history`, and returns whether there were any.
    pub async fn read_on(&self, history: &mut Vec<Recorded>) -> bool {
        let from = history.last().map_or(Revision(0), |last| last.revision.next());
        for _ in 0..200 {
            if let Ok(new) = read_update(&*self.log, self.update, from, Moment::default()).await {
                let any = !new.is_empty();
                history.extend(new);
                return any;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("the history cannot be read");
    }

    pub fn spawn(&self, number: u128) -> (tokio::task::JoinHandle<Result<(), WorkerError>>, watch::Sender<Stop>) {
        let (stop, stopped) = watch::channel(Stop::No);
        (tokio::spawn(self.worker(number).run(StartPoint::CheckpointOrBeginning, stopped)), stop)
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

    /// Waits until the history contains `times` events of this type.
    pub async fn until(&self, fact: &str, times: usize) {
        let mut history = Vec::new();
        for _ in 0..20_000 {
            if self.read_on(&mut history).await
                && outline(&history).lines().filter(|l| l.split(' ').next() == Some(fact)).count() >= times
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("timed out waiting for {fact}\n{}", lines(&self.history().await));
    }

    /// Waits until the update has ended; panics with its history after `limit`.
    pub async fn ended(&self, limit: Duration) -> (Vec<Recorded>, State) {
        let (started, mut history, mut state) = (self.clock.now(), Vec::new(), State::default());
        loop {
            if self.read_on(&mut history).await {
                state = fold(&history);
            }
            if state.end.is_some() {
                return (history, state);
            }
            if self.clock.now().since(started) > limit {
                panic!("the update did not finish within {limit:?}; broken: {:?}\n{}", state.broken, lines(&history));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Runs one update with one worker to its end.
    pub async fn run(&self, request: UpdateRequested, limit: Duration) -> (Vec<Recorded>, State) {
        self.run_as(0, request, limit).await
    }

    /// Like [`Self::run`], with a worker number that determines the worker's incarnation.
    pub async fn run_as(&self, number: u128, request: UpdateRequested, limit: Duration) -> (Vec<Recorded>, State) {
        self.append(request.into(), 1 + 100 * number).await;
        let (worker, stop) = self.spawn(number);
        let ended = self.ended(limit).await;
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        ended
    }
}

/// Formats a history with one line per event.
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

/// Formats the type and node of each event, without timing.
pub fn outline(history: &[Recorded]) -> String {
    let mut text = String::new();
    for r in history {
        if let Body::Event(event) = &r.body {
            let node = esdb_rollout_core::update::state::node_of(event).map(|n| format!(" {n}")).unwrap_or_default();
            text.push_str(&format!("{}{node}\n", event.type_name()));
        }
    }
    text
}

/// A monitor that polls the simulator's actual state and records safety violations.
pub struct Truth {
    found: Arc<std::sync::Mutex<Vec<String>>>,
    stops: Arc<std::sync::Mutex<Vec<u32>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Truth {
    /// Returns the number of times each node's instance has been stopped.
    pub fn stops(&self) -> Vec<u32> {
        self.stops.lock().unwrap().clone()
    }

    /// Panics if there were violations. Otherwise returns the number of times each node's instance was stopped.
    pub fn check(self) -> Vec<u32> {
        self.task.abort();
        let found = self.found.lock().unwrap();
        assert!(found.is_empty(), "safety invariants were violated:\n{}", found.join("\n"));
        self.stops.lock().unwrap().clone()
    }
}

impl Rig {
    /// Starts monitoring two invariants:
    ///
    /// - S1: at most one voter's instance is not running.
    /// - S2: the leader's instance is never stopped.
    pub fn watch_truth(&self) -> Truth {
        use esdb_rollout_core::domain::instance::InstanceState;
        let found = Arc::new(std::sync::Mutex::new(Vec::new()));
        let stops = Arc::new(std::sync::Mutex::new(vec![0; self.world.with(|w| w.node_count())]));
        let (world, sink, counts) = (self.world.clone(), found.clone(), stops.clone());
        let task = tokio::spawn(async move {
            let mut led = None;
            let mut was_running = [true; 16];
            loop {
                world.with(|w| {
                    let voters = w.config().voters;
                    let now = w.now().as_secs_f64();
                    let states: Vec<InstanceState> = (0..w.node_count()).map(|n| w.instance_state(n)).collect();
                    let down = states[..voters].iter().filter(|s| **s != InstanceState::Running).count();
                    let mut sink = sink.lock().unwrap();
                    if down > 1 {
                        sink.push(format!("S1 at {now:.1}: {down} voters are not running"));
                    }
                    for (n, state) in states.iter().enumerate() {
                        let running = *state == InstanceState::Running;
                        if was_running[n] && !running && led == Some(n) {
                            sink.push(format!("S2 at {now:.1}: node {n} was stopped while it was the leader"));
                        }
                        if was_running[n] && !running {
                            counts.lock().unwrap()[n] += 1;
                        }
                        was_running[n] = running;
                    }
                    led = w.leader();
                });
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        Truth { found, stops, task }
    }
}
