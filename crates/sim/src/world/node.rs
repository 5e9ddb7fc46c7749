//! The state of a node: its data, its process, and that process's view of the cluster.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use uuid::Uuid;

use super::log::Log;
use super::peer_calls::{DeniedNode, GossipCounts};
use super::types::{Event, LeaderId, Machine, Volume};
use crate::model::NodeIx;
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::{Address, ProcessId};

/// The lifecycle phase of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No process is running.
    Off,
    /// The process is starting and not yet listening.
    Starting,
    /// The process accepts connections but does not respond.
    Unresponsive,
    /// The process responds.
    Up,
}

#[derive(Debug)]
pub(super) struct Node {
    /// The HTTP address for clients.
    pub address: Address,
    /// The HTTP address for the other nodes.
    pub peer_address: Address,
    pub replication: Address,
    /// Whether new connections to the replication port fail. Only a leader receives any.
    pub replication_is_closed: bool,
    /// Whether the next process will deny its peers' calls.
    pub will_deny_peers: bool,
    /// Set if the peers will deny the calls of the next process.
    pub will_be_denied: Option<DeniedNode>,
    /// The server version that the next process will run.
    pub installed: String,
    /// The most vCPUs that the license key allows, or `None` if the node has no key.
    pub licensed_vcpus: Option<u32>,
    pub voter: bool,
    pub log: Log,
    /// The number of records that this node knows to be committed. It survives a restart.
    pub committed: usize,
    /// The length to truncate the log to at the next start, because the rest has diverged from the leader's log.
    pub cut_to: Option<usize>,
    /// The latest election that the node voted in. It ignores leaders from earlier elections.
    pub promised: u64,
    pub machine: Machine,
    pub phase: Phase,
    /// When the most recent process started, or `None` if that was before the simulation.
    pub started: Option<Duration>,
    pub process: Option<Process>,
    pub generation: u64,
    pub frozen: bool,
    /// Events that arrived while the process was frozen, to be handled when it resumes.
    pub deferred: Vec<Event>,
    /// The data volume.
    pub volume: Volume,
    /// Whether the volume hangs. The node then writes nothing, but keeps responding and gossiping.
    pub volume_hangs: bool,
    /// Events that are blocked on the hanging volume.
    pub unwritten: Vec<Event>,
    /// How long the next process takes to rebuild its whole index, if it has to.
    pub index_rebuild: Option<Duration>,
}

/// The in-memory state of a process.
#[derive(Debug)]
pub(super) struct Process {
    pub id: ProcessId,
    /// The server version reported in gossip.
    pub version: String,
    pub state: NodeState,
    pub priority: i32,
    pub live: bool,
    /// The entries of the nodes, and under higher keys those that belong to no node.
    pub view: BTreeMap<NodeIx, Entry>,
    pub gossip_rounds: u32,
    pub denies_peers: bool,
    /// Set if the peers deny this process's calls.
    pub denied: Option<DeniedNode>,
    pub gossip_counts: GossipCounts,
    /// The leader known to this process.
    pub leader: Option<LeaderId>,
    /// The connection of this process's subscription to the leader's log.
    pub connection: Option<u64>,
    /// The latest scheduled connection attempt. Older attempts are ignored.
    pub attempt: u64,
    /// Increases whenever leadership is gained or lost, which invalidates the timers of earlier terms.
    pub term: u64,
    /// The latest election that this process won.
    pub won: u64,
    /// On a leader: whether replicas may subscribe yet.
    pub accepts: bool,
    /// On a leader: the number of records up to and including its epoch record.
    pub inaugurated_at: usize,
    /// On a leader: when it lost its quorum of subscribed voters.
    pub no_quorum_since: Option<Duration>,
    /// The ids of the events written in this term. They are used to deduplicate appends that expect no specific
    /// revision.
    pub ids: IdCache,
    /// The progress of the index rebuild during startup.
    pub indexing: Option<Indexing>,
    /// Whether the process exits after it rejoins.
    pub exits_once: bool,
    /// Set when the process receives SIGTERM. The value is whether its supervisor restarts it.
    pub terminating: Option<bool>,
}

impl Process {
    /// Returns the state of this process's leader in its view, or `None` if that leader is dead or has restarted.
    pub(super) fn leader_state(&self) -> Option<NodeState> {
        let leader = self.leader?;
        let entry = self.view.get(&leader.node)?;
        (entry.process == leader.process && entry.alive).then_some(entry.state)
    }

    /// Whether this process's leader still leads, according to its view.
    pub(super) fn sees_its_leader_leading(&self) -> bool {
        self.leader_state().is_some_and(is_leading)
    }

    /// Whether this process's view has a live leader other than node `n`.
    pub(super) fn sees_leader_other_than(&self, n: NodeIx) -> bool {
        self.view.iter().any(|(key, entry)| *key != n && entry.is_live_leader())
    }
}

/// Whether a process in this state has won an election and has not stepped down.
pub(super) fn is_leading(state: NodeState) -> bool {
    matches!(state, NodeState::PreLeader | NodeState::Leader | NodeState::ResigningLeader)
}

/// The index rebuild of a starting process. During the rebuild, the reported commit position climbs from the end of the
/// last index table. The reported writer position is correct from the first response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Indexing {
    /// The number of records covered by the last index table.
    pub from: usize,
    /// When the rebuild started.
    pub began: Duration,
    pub ends: Duration,
}

impl Indexing {
    /// Returns how many of `all` records are indexed at `now`.
    pub fn counted(&self, now: Duration, all: usize) -> usize {
        let share = now.saturating_sub(self.began).as_secs_f64() / self.ends.saturating_sub(self.began).as_secs_f64();
        let from = self.from.min(all);
        from + ((all - from) as f64 * share.clamp(0.0, 1.0)) as usize
    }
}

/// A member's entry in a process's gossip view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub process: ProcessId,
    pub at: Duration,
    pub state: NodeState,
    pub alive: bool,
    pub last_commit: i64,
    pub writer: i64,
    pub chaser: i64,
    pub epoch_position: i64,
    pub epoch: i32,
    pub epoch_id: Uuid,
    pub priority: i32,
}

impl Entry {
    /// Creates the entry of a gossip seed that has not been contacted yet.
    pub fn seed(at: Duration) -> Entry {
        Entry {
            process: ProcessId(Uuid::nil()),
            at,
            state: NodeState::Manager,
            alive: true,
            last_commit: -1,
            writer: -1,
            chaser: -1,
            epoch_position: -1,
            epoch: -1,
            epoch_id: Uuid::nil(),
            priority: 0,
        }
    }

    pub(super) fn is_live_leader(&self) -> bool {
        self.alive && self.state == NodeState::Leader
    }
}

/// A leader's bounded in-memory cache of recently written event ids.
#[derive(Debug, Default)]
pub(super) struct IdCache {
    events: BTreeMap<Uuid, (String, u64)>,
    order: VecDeque<Uuid>,
}

impl IdCache {
    const CAPACITY: usize = 10_000;

    pub fn insert(&mut self, id: Uuid, stream: &str, revision: u64) {
        if self.events.insert(id, (stream.to_owned(), revision)).is_none() {
            self.order.push_back(id);
        }
        if self.order.len() > Self::CAPACITY
            && let Some(oldest) = self.order.pop_front()
        {
            self.events.remove(&oldest);
        }
    }

    /// Returns whether one of the events is in this stream.
    pub fn has_stream(&self, stream: &str) -> bool {
        self.events.values().any(|(written_to, _)| written_to == stream)
    }

    /// Returns the revision of the event with this id in this stream.
    pub fn revision(&self, id: &Uuid, stream: &str) -> Option<u64> {
        let (written_to, revision) = self.events.get(id)?;
        (written_to == stream).then_some(*revision)
    }
}

impl Node {
    /// Returns the process if it has finished starting.
    pub fn up(&self) -> Option<&Process> {
        if self.phase == Phase::Up { self.process.as_ref() } else { None }
    }
}
