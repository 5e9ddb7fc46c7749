//! The world: a deterministic discrete-event model of a cluster and its instances.
//!
//! The model has no clock, threads or I/O; its owner advances the time. The same seed and the same calls at the same
//! times produce identical results.
//!
//! Behaviour follows the source of EventStoreDB 23.10 and, where they differ, recordings of real clusters.

mod access;
mod account;
mod auto_scaling;
mod capacity;
mod disk;
mod ec2;
mod election;
mod facts;
mod faults;
mod filter;
mod gossip;
mod handle;
mod license;
mod lifecycle;
mod log;
mod metadata;
mod node;
mod peer_calls;
mod random;
mod replication;
mod scavenge;
mod shape;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod types;
mod usage;
mod workloads;
mod write;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uuid::Uuid;

pub use access::{ADMINS, OPS, Permission, StreamAccess, User};
pub use auto_scaling::GroupSettings;
pub use facts::{Facts, InstanceFacts};
pub use filter::CompiledFilter;
pub use handle::SimWorld;
pub use license::LicenseServer;
pub use log::{AllPage, DELETED};
pub use peer_calls::{DeniedNode, GossipCounts, Metrics};
pub use random::Random;
pub use shape::{Shape, Spelling};
pub use state::{Readable, World};
pub use types::{StateChange, WriteId, WriteStart};
pub use workloads::Consumer;

use crate::model::{
    AllStart, Direction, NodeIx, NotHandled, Reachability, ReadOutcome, Record, StreamPage, StreamStart, WorldConfig,
};
use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState, ReplicaSubscription, View};
use esdb_rollout_core::domain::ids::{Address, ProcessId};
use log::Log;
use node::{Entry, Node, Phase, Process};
use state::Randoms;
use types::{Election, Event, LeaderId, Machine, Volume};

/// The default start time of a simulation, in Unix seconds: 2026-01-01T00:00:00Z.
pub const EPOCH_SECONDS: i64 = 1_767_225_600;
/// Port of the replication endpoint of the first node on each host.
pub const REPLICATION_PORT: u16 = 1112;

impl World {
    /// Creates a stable cluster at time 0. All nodes are running, one voter is the leader, the other nodes replicate
    /// from it, and all gossip views agree.
    ///
    /// # Panics
    /// If the configuration has no voter, or lacks an address or a name for a node.
    pub fn new(config: WorldConfig) -> World {
        World::shaped(config, Shape::default())
    }

    /// Creates the nodes, without processes.
    fn unsettled(config: WorldConfig, shape: Shape) -> World {
        let count = config.voters + config.replicas;
        assert!(config.voters > 0, "a simulated cluster needs at least one voter");
        assert!(
            config.addresses.len() >= count && config.names.len() >= count,
            "each node needs an address and a name"
        );

        let seed = config.seed;
        let mut world = World {
            epoch_seconds: EPOCH_SECONDS,
            ran_before: Duration::from_hours(720),
            now: Duration::ZERO,
            queue: BTreeMap::new(),
            scheduled: 0,
            version: 1,
            random: Randoms {
                ec2: Random::named(seed, "ec2"),
                election: Random::named(seed, "election"),
                gossip: Random::named(seed, "gossip"),
                ids: Random::named(seed, "ids"),
                latency: Random::named(seed, "latency"),
                lifecycle: Random::named(seed, "lifecycle"),
            },
            nodes: Vec::new(),
            shape,
            seeds: Vec::new(),
            strays: Vec::new(),
            connections: BTreeMap::new(),
            connected: 0,
            election: Election::default(),
            resigning: BTreeSet::new(),
            elections: 0,
            writes: BTreeMap::new(),
            written: 0,
            acknowledged_log: Vec::new(),
            injected: vec![0; config.faults.len()],
            capacity: capacity::Capacity::default(),
            auto_scaling: auto_scaling::AutoScaling::default(),
            scavenges_succeeded: BTreeSet::new(),
            scavenge_work: BTreeMap::new(),
            impaired: BTreeSet::new(),
            other_region: BTreeSet::new(),
            leader_load: None,
            license_server: LicenseServer::Reachable,
            workloads: Default::default(),
            fault_started: vec![None; config.faults.len()],
            facts: Facts::new(&config),
            config,
        };

        for n in 0..count {
            let address = world.config.addresses[n].clone();
            // The leader's statistics identify a node by this endpoint.
            let earlier_on_host = world.nodes.iter().filter(|node| node.address.host == address.host).count();
            let replication = Address::new(address.host.clone(), REPLICATION_PORT + 10 * earlier_on_host as u16);
            let machine = Machine::new(n, &world.config);
            world.nodes.push(Node {
                peer_address: address.clone(),
                address,
                replication,
                installed: world.config.version.clone(),
                voter: n < world.config.voters,
                log: Log::default(),
                committed: 0,
                cut_to: None,
                promised: 0,
                machine,
                phase: Phase::Off,
                started: None,
                process: None,
                generation: 0,
                frozen: false,
                licensed_vcpus: None,
                volume: Volume::default(),
                volume_hangs: false,
                replication_is_closed: false,
                will_deny_peers: false,
                will_be_denied: None,
                unwritten: Vec::new(),
                index_rebuild: None,
                deferred: Vec::new(),
            });
        }
        world
    }

    /// Sets up the steady state of a cluster that has been running for a while.
    fn settle(&mut self) {
        let leader = usize::try_from(self.random.election.below(self.config.voters as u64)).unwrap_or(0);
        for n in 0..self.nodes.len() {
            self.nodes[n].phase = Phase::Up;
            self.nodes[n].generation = 1;
            let process = self.new_process(n);
            self.nodes[n].process = Some(process);
        }

        self.settle_logs(leader);
        self.settle_roles(leader);
        self.settle_gossip();

        self.start_ticks(leader);
        if self.config.load_bytes_per_second > 0 {
            self.schedule(self.load_interval(), Event::Load);
        }
    }

    /// Writes the initial log on the leader, and commits it on every node.
    fn settle_logs(&mut self, leader: NodeIx) {
        self.write_epoch(leader);
        self.write_initial_log(leader);

        let log = self.nodes[leader].log.clone();
        self.acknowledged_log = log.records().to_vec();
        for (n, node) in self.nodes.iter_mut().enumerate() {
            node.committed = log.len();
            if n != leader {
                node.log = log.clone();
            }
        }
    }

    /// Gives every process its role, and subscribes the others to the leader.
    fn settle_roles(&mut self, leader: NodeIx) {
        let leader_id = self.leader_id(leader);
        for (n, node) in self.nodes.iter_mut().enumerate() {
            let Some(p) = &mut node.process else { continue };
            p.gossip_rounds = gossip::STARTUP_ROUNDS;
            p.leader = Some(leader_id);
            p.state = if n == leader {
                NodeState::Leader
            } else if n < self.config.voters {
                NodeState::Follower
            } else {
                NodeState::ReadOnlyReplica
            };
            p.live = true;
            p.accepts = n == leader;
            p.inaugurated_at = 1;
        }

        for n in (0..self.nodes.len()).filter(|n| *n != leader) {
            self.connect_live(n, leader);
        }
    }

    /// Gives every process the same view, and schedules its first gossip round.
    fn settle_gossip(&mut self) {
        let count = self.nodes.len();
        let entries: BTreeMap<NodeIx, Entry> = (0..count).filter_map(|n| Some((n, self.own_entry(n)?))).collect();
        for n in 0..count {
            if let Some(p) = &mut self.nodes[n].process {
                p.view.clone_from(&entries);
            }
            let delay = self.random.gossip.millis(0, self.gossip_interval().as_millis() as u64);
            self.schedule(delay, Event::Gossip { n, generation: 1 });
        }
    }

    /// Returns the configuration that the world was created with.
    pub fn config(&self) -> &WorldConfig {
        &self.config
    }

    /// Time since the world began.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Sets the start time in Unix seconds. A world served over the network needs the same wall clock as its clients.
    pub fn begin_at(&mut self, epoch_seconds: i64) {
        self.epoch_seconds = epoch_seconds;
    }

    /// Sets the cluster's uptime at the start of the simulation. The default is 30 days.
    pub fn has_run_for(&mut self, age: Duration) {
        self.ran_before = age;
    }

    /// Returns the simulated wall-clock time in .NET ticks (100 ns) since 1970-01-01.
    pub fn ticks(&self) -> i64 {
        self.epoch_seconds * 10_000_000 + i64::try_from(self.now.as_nanos() / 100).unwrap_or(i64::MAX / 2)
    }

    /// Returns the simulated wall-clock time.
    pub(crate) fn wall(&self) -> jiff::Timestamp {
        wall_clock(self.epoch_seconds, self.now)
    }

    /// Processes all events that are due up to `t`, in order.
    pub fn advance_to(&mut self, t: Duration) {
        while let Some((&(due, number), _)) = self.queue.first_key_value() {
            if due > t {
                break;
            }
            let Some(event) = self.queue.remove(&(due, number)) else { break };
            self.now = self.now.max(due);
            self.dispatch(event);
        }
        self.now = self.now.max(t);
    }

    /// Returns when the next event is due.
    pub fn next_due(&self) -> Duration {
        self.queue.first_key_value().map_or(Duration::MAX, |(&(due, _), _)| due)
    }

    /// Returns a counter that increases with every change to logs, roles, reachability or write outcomes.
    pub fn version(&self) -> u64 {
        self.version
    }

    fn touch(&mut self) {
        self.version += 1;
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.schedule_at(self.now + after, event);
    }

    fn schedule_at(&mut self, at: Duration, event: Event) {
        self.scheduled += 1;
        self.queue.insert((at, self.scheduled), event);
    }

    /// Returns the node whose process handles an event, and the process generation that the event is for.
    fn target_of(&self, event: &Event) -> Option<(NodeIx, Option<u64>)> {
        match *event {
            Event::ProcessReady { n, generation }
            | Event::ProcessExits { n, generation, .. }
            | Event::DiscoveryEnds { n, generation }
            | Event::Gossip { n, generation }
            | Event::GossipFailed { n, generation, .. }
            | Event::PeerLost { n, generation, .. }
            | Event::Connect { n, generation, .. }
            | Event::ConnectionLost { n, generation, .. }
            | Event::QuorumTick { n, generation, .. }
            | Event::RoleTick { n, generation, .. }
            | Event::RequestTick { n, generation, .. }
            | Event::Inaugurate { n, generation, .. }
            | Event::Inaugurated { n, generation, .. }
            | Event::ResignationAgreed { n, generation }
            | Event::ElectionsDone { n, generation, .. }
            | Event::ScavengeEnds { n, generation, .. } => Some((n, Some(generation))),
            Event::Deliver { connection, .. } | Event::Announce { connection, .. } | Event::Assign { connection } => {
                self.connections.get(&connection).map(|c| (c.replica, None))
            }
            Event::Acknowledge { connection, .. } | Event::Pump { connection } => {
                self.connections.get(&connection).map(|c| (c.leader, None))
            }
            Event::ForwardArrives { write } => self.forwarded_to(write).map(|n| (n, None)),
            Event::MachineStopped { .. }
            | Event::MachineStarted { .. }
            | Event::ExternalStop { .. }
            | Event::Unfreeze { .. }
            | Event::VolumeRecovers { .. }
            | Event::VolumeWrites { .. }
            | Event::ProcessStarts { .. }
            | Event::ProcessRecovers { .. }
            | Event::ProcessListens { .. }
            | Event::ProcessEnds { .. }
            | Event::HeartbeatMissed { .. }
            | Event::ElectionRound { .. }
            | Event::ForwardTimesOut { .. }
            | Event::WriteProcessed { .. }
            | Event::GroupsCheck
            | Event::Load => None,
        }
    }

    fn dispatch(&mut self, event: Event) {
        if let Some((n, generation)) = self.target_of(&event) {
            let node = &mut self.nodes[n];
            if generation.is_some_and(|g| g != node.generation) {
                return;
            }
            if node.frozen {
                node.deferred.push(event);
                return;
            }
            if node.volume_hangs && matches!(event, Event::Deliver { .. } | Event::Inaugurate { .. }) {
                node.unwritten.push(event);
                return;
            }
        }

        match event {
            Event::MachineStopped { n, transition } => self.machine_stopped(n, transition),
            Event::MachineStarted { n, transition } => self.machine_started(n, transition),
            Event::ExternalStop { n, transition } => self.stop_externally(n, transition),
            Event::Unfreeze { n } => self.unfreeze(n),
            Event::VolumeRecovers { n } => self.free_volume(n),
            Event::VolumeWrites { n, every } => self.volume_writes(n, every),
            Event::ProcessStarts { n, generation } => self.supervise(n, generation),
            Event::ProcessRecovers { n, generation } => self.process_recovers(n, generation),
            Event::ProcessListens { n, generation } => self.process_listens(n, generation),
            Event::ProcessReady { n, .. } => self.process_ready(n),
            Event::ProcessExits { n, restart, .. } => self.terminate_process(n, restart),
            Event::ProcessEnds { n, generation, restart } => self.process_ends(n, generation, restart),
            Event::DiscoveryEnds { n, .. } => self.discovery_ends(n),
            Event::Gossip { n, generation } => self.gossip(n, generation),
            Event::GossipFailed { n, peer, asked, .. } => self.gossip_failed(n, peer, asked),
            Event::PeerLost { n, peer, process, .. } => self.peer_lost(n, peer, process),
            Event::Connect { n, attempt, .. } => self.connect(n, attempt),
            Event::ConnectionLost { n, leader, .. } => self.connection_lost(n, leader),
            Event::HeartbeatMissed { connection, frozen } => self.heartbeat_missed(connection, frozen),
            Event::Pump { connection } => self.pump(connection),
            Event::Deliver { connection, len } => self.deliver(connection, len),
            Event::Acknowledge { connection, len } => self.acknowledge(connection, len),
            Event::Announce { connection, len } => self.announced(connection, len),
            Event::Assign { connection } => self.assigned(connection),
            Event::QuorumTick { n, term, .. } => self.quorum_tick(n, term),
            Event::RoleTick { n, term, .. } => self.role_tick(n, term),
            Event::RequestTick { n, term, .. } => self.request_tick(n, term),
            Event::Inaugurate { n, term, .. } => self.inaugurate(n, term),
            Event::Inaugurated { n, term, .. } => self.inaugurated(n, term),
            Event::ResignationAgreed { n, .. } => self.resignation_agreed(n),
            Event::ElectionRound { number } => self.election_round(number),
            Event::ElectionsDone { n, leader, .. } => self.elections_done(n, leader),
            Event::ForwardArrives { write } => self.forward_arrives(write),
            Event::ForwardTimesOut { write } => self.forward_times_out(write),
            Event::ScavengeEnds { n, scavenge, .. } => self.scavenge_ends(n, scavenge),
            Event::WriteProcessed { n } => self.complete_writes(n),
            Event::GroupsCheck => self.check_groups(),
            Event::Load => self.load(),
        }
    }

    // Observable state.

    /// Number of nodes, replicas included.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The HTTP and gRPC address that a node gives to clients.
    pub fn address(&self, n: NodeIx) -> &Address {
        &self.nodes[n].address
    }

    /// Returns whether a node currently accepts connections and responds.
    pub fn reachability(&self, n: NodeIx) -> Reachability {
        let node = &self.nodes[n];
        match node.phase {
            Phase::Off | Phase::Starting => Reachability::Refused,
            Phase::Unresponsive => Reachability::Silent,
            Phase::Up if node.frozen => Reachability::Silent,
            Phase::Up => Reachability::Answers,
        }
    }

    /// Returns a counter that increases whenever a node's process starts or exits, which closes all its connections.
    pub fn process_generation(&self, n: NodeIx) -> u64 {
        self.nodes[n].generation
    }

    /// Id of the process, the zero id if there is none.
    pub fn process_id(&self, n: NodeIx) -> ProcessId {
        self.nodes[n].process.as_ref().map_or(ProcessId(Uuid::nil()), |p| p.id)
    }

    /// Identifies the current process of a node as a leader.
    fn leader_id(&self, n: NodeIx) -> LeaderId {
        LeaderId { node: n, process: self.process_id(n) }
    }

    /// Returns a node's `/gossip` response with its placeholders, in descending order of the addresses that peers use.
    /// It is empty if no process runs.
    pub fn view(&self, n: NodeIx) -> View {
        let node = &self.nodes[n];
        let mut entries: Vec<(&NodeIx, &Entry)> = node.up().into_iter().flat_map(|p| &p.view).collect();
        entries.sort_by_key(|(key, _)| {
            let Address { host, port } = self.peer_address(**key);
            Reverse((host, port))
        });
        let members = entries.into_iter().map(|(key, entry)| self.member(*key, entry)).collect();
        View { server: node.address.clone(), members }
    }

    fn peer_address(&self, key: NodeIx) -> &Address {
        match self.stray(key) {
            Some(stray) => &stray.peer_address,
            None => &self.nodes[key].peer_address,
        }
    }

    /// Returns the writer position in a node's own gossip entry, without building the whole view.
    pub fn own_writer(&self, n: NodeIx) -> Option<i64> {
        self.nodes[n].up().and_then(|p| p.view.get(&n)).map(|entry| entry.writer)
    }

    fn member(&self, key: NodeIx, entry: &Entry) -> MemberEntry {
        let peer = self.peer_address(key);
        let node = self.nodes.get(key);
        let version = if node.is_some() { self.server_version(key) } else { self.config.version.as_str() };

        let is_placeholder = entry.process.0.is_nil();
        let (address, replication, is_read_only_replica, reported_version) = match (self.stray(key), node) {
            (Some(former), _) if !is_placeholder => {
                let replication = Address::new(peer.host.clone(), REPLICATION_PORT);
                (&former.address, replication, former.is_replica, version)
            }
            (_, Some(node)) if !is_placeholder => (&node.address, node.replication.clone(), !node.voter, version),
            _ => (peer, peer.clone(), false, "unknown_version"),
        };

        MemberEntry {
            process: entry.process,
            time_stamp: time_stamp(self.epoch_seconds, entry.at),
            state: entry.state,
            is_alive: entry.alive,
            address: address.clone(),
            replication,
            last_commit: entry.last_commit,
            writer: entry.writer,
            chaser: entry.chaser,
            epoch_position: entry.epoch_position,
            epoch: entry.epoch,
            epoch_id: entry.epoch_id,
            priority: entry.priority,
            is_read_only_replica,
            version: (!version.starts_with("22.")).then(|| reported_version.to_owned()),
        }
    }

    /// Returns the state that a node's `/info` reports, or `Shutdown` if no process runs.
    pub fn own_state(&self, n: NodeIx) -> NodeState {
        self.nodes[n].up().map_or(NodeState::Shutdown, |p| p.state)
    }

    /// Returns the time since a node's most recent process started.
    pub fn process_age(&self, n: NodeIx) -> Duration {
        match self.nodes[n].started {
            Some(started) => self.now.saturating_sub(started),
            None => self.now + self.ran_before,
        }
    }

    /// Returns the wall-clock time at which a node's most recent process started.
    pub fn process_start(&self, n: NodeIx) -> jiff::Timestamp {
        self.wall() - self.process_age(n)
    }

    /// Returns a node's election priority, or its configured one if the node is down.
    pub fn priority(&self, n: NodeIx) -> i32 {
        self.nodes[n].up().map_or(self.configured_priority(n), |p| p.priority)
    }

    /// Returns whether a node's `/health/live` responds with 204. As on a server with projections enabled, it starts to
    /// do so when the process first becomes Follower, ReadOnlyReplica or Leader, and stops when the process shuts down.
    pub fn live(&self, n: NodeIx) -> bool {
        self.nodes[n].up().is_some_and(|p| p.live)
    }

    /// Returns a node's `/stats/replication` response, which is empty unless the node is the leader.
    pub fn replication(&self, n: NodeIx) -> Vec<ReplicaSubscription> {
        if self.own_state(n) != NodeState::Leader {
            return Vec::new();
        }
        self.connections
            .values()
            .filter(|c| c.leader == n)
            .map(|c| ReplicaSubscription {
                subscription: c.subscription,
                endpoint: self.nodes[c.replica].replication.clone(),
                total_bytes_sent: c.bytes,
            })
            .collect()
    }

    /// Counts the leaders inaugurated so far. Re-election after a resignation counts; a new epoch within a term does
    /// not.
    pub fn elections(&self) -> u64 {
        self.elections
    }

    /// Returns the leader. If several nodes claim the role, returns the one with the newest epoch.
    pub fn leader(&self) -> Option<NodeIx> {
        (0..self.config.voters)
            .filter(|&n| self.own_state(n) == NodeState::Leader)
            .max_by_key(|&n| self.nodes[n].log.epoch().map(|e| e.number))
    }

    /// All records that a quorum has acknowledged, in the order of the log.
    pub fn committed(&self) -> Vec<Record> {
        self.acknowledged_log.iter().map(|s| s.record.clone()).collect()
    }

    /// How many records a quorum has acknowledged.
    pub fn committed_len(&self) -> usize {
        self.acknowledged_log.len()
    }

    /// Whether a node's log has every record that a quorum has acknowledged.
    pub fn has_every_acknowledged_record(&self, n: NodeIx) -> bool {
        let log = &self.nodes[n].log;
        self.acknowledged_log
            .iter()
            .enumerate()
            .all(|(at, record)| log.get(at).is_some_and(|own| std::sync::Arc::ptr_eq(own, record)))
    }

    /// Returns the acknowledged records, starting at index `at`.
    pub fn committed_from(&self, at: usize) -> impl Iterator<Item = &Record> {
        self.acknowledged_log.iter().skip(at).map(|s| &s.record)
    }

    /// Stops injecting the configured faults. Their effects so far are not undone.
    pub fn cease_faults(&mut self) {
        self.capacity.sold_out.clear();
        for node in &mut self.nodes {
            node.replication_is_closed = false;
        }
        self.config.faults.clear();
        self.injected.clear();
        self.fault_started.clear();
    }

    /// Injects a fault from now on, unless the world already has it.
    pub fn add_fault(&mut self, fault: crate::model::Fault) {
        if !self.config.faults.contains(&fault) {
            self.config.faults.push(fault);
            self.injected.push(0);
            self.fault_started.push(None);
        }
    }

    /// Truncates a stopped node's log to `percent` of its records (100 keeps all). This has no effect while a process
    /// runs, or if acknowledged data could be lost: see [`World::may_lose_data`].
    pub fn lose_data(&mut self, n: NodeIx, percent: u32) {
        if self.nodes[n].phase == Phase::Off && self.may_lose_data(n) {
            let node = &mut self.nodes[n];
            let keep = node.log.len() * percent.min(100) as usize / 100;
            node.log.truncate(keep);
            node.committed = node.committed.min(keep);
        }
    }

    /// Returns the state that determines what a node's readers receive.
    pub fn readable(&self, n: NodeIx) -> Readable {
        Readable {
            reachability: self.reachability(n),
            generation: self.process_generation(n),
            state: self.own_state(n),
            committed: self.nodes[n].committed,
        }
    }

    /// Bytes of a node's log, whether or not a process runs.
    pub fn held(&self, n: NodeIx) -> u64 {
        self.nodes[n].log.end()
    }

    /// Returns whether the simulator may destroy this node's data. For a voter, all other voters must be serving, so
    /// that they have or will soon have all acknowledged data. If a real cluster loses a volume while another voter is
    /// lagging or down, acknowledged data is lost. No orchestrator can prevent that, so it is not simulated.
    pub(super) fn may_lose_data(&self, n: NodeIx) -> bool {
        if n >= self.config.voters {
            return true;
        }

        let is_serving = |voter| {
            self.reachability(voter) == Reachability::Answers
                && matches!(self.own_state(voter), NodeState::Leader | NodeState::Follower)
        };
        (0..self.config.voters).filter(|voter| *voter != n).all(is_serving)
    }

    // Reads.

    /// Returns the node if it can serve a read now, and otherwise the reason why it cannot.
    fn reads(&self, n: NodeIx, requires_leader: bool) -> Result<&Node, NotHandled> {
        let node = &self.nodes[n];
        let p = node.up().ok_or(NotHandled::NotReady)?;
        match p.state {
            NodeState::Initializing
            | NodeState::ShuttingDown
            | NodeState::Shutdown
            | NodeState::Manager
            | NodeState::Unrecognized => Err(NotHandled::NotReady),
            NodeState::PreLeader | NodeState::Leader | NodeState::ResigningLeader => Ok(node),
            _ if !requires_leader => Ok(node),
            NodeState::DiscoverLeader | NodeState::Unknown | NodeState::ReadOnlyLeaderless => Err(NotHandled::NotReady),
            NodeState::PreReplica
            | NodeState::CatchingUp
            | NodeState::Clone
            | NodeState::Follower
            | NodeState::PreReadOnlyReplica
            | NodeState::ReadOnlyReplica => Err(self.not_leader(p)),
        }
    }

    fn not_leader(&self, p: &Process) -> NotHandled {
        match p.leader {
            Some(leader) => NotHandled::NotLeader(self.nodes[leader.node].address.clone()),
            None => NotHandled::NoLeaderInfo,
        }
    }

    /// Reads a stream from the records that node `n` knows to be committed.
    pub fn read_stream(
        &self,
        n: NodeIx,
        requires_leader: bool,
        stream: &str,
        from: StreamStart,
        direction: Direction,
        max: usize,
    ) -> ReadOutcome<StreamPage> {
        match self.reads(n, requires_leader) {
            Ok(node) => node.log.read_stream(node.committed, self.ticks(), stream, from, direction, max),
            Err(why) => ReadOutcome::NotHandled(why),
        }
    }

    /// Reads `$all` from the records that node `n` knows to be committed, scanning at most `max_search` of them.
    #[expect(clippy::too_many_arguments, reason = "one argument per request field")]
    pub fn read_all(
        &self,
        n: NodeIx,
        requires_leader: bool,
        from: AllStart,
        direction: Direction,
        filter: Option<&CompiledFilter>,
        max: usize,
        max_search: Option<usize>,
    ) -> ReadOutcome<AllPage> {
        match self.reads(n, requires_leader) {
            Ok(node) => ReadOutcome::Found(node.log.read_all(node.committed, from, direction, filter, max, max_search)),
            Err(why) => ReadOutcome::NotHandled(why),
        }
    }
}

/// Formats a simulation time as gossip does: RFC 3339 in UTC, with seven fractional digits.
fn time_stamp(epoch_seconds: i64, at: Duration) -> String {
    format!("{:.7}", wall_clock(epoch_seconds, at))
}

fn wall_clock(epoch_seconds: i64, at: Duration) -> jiff::Timestamp {
    let seconds = epoch_seconds + i64::try_from(at.as_secs()).unwrap_or(0);
    let nanos = i32::try_from(at.subsec_nanos()).unwrap_or(0);
    jiff::Timestamp::new(seconds, nanos).unwrap_or(jiff::Timestamp::MAX)
}
