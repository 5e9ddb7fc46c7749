//! The state of a world.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::capacity::Capacity;
use super::facts::Facts;
use super::log::Stored;
use super::node::Node;
use super::parts::{Connection, Election, Event, PendingWrite, WriteId};
use super::random::Random;
use crate::model::{NodeIx, Reachability, WorldConfig};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::ProcessId;

/// A generator each for what must not disturb the others.
#[derive(Debug)]
pub(super) struct Randoms {
    pub(super) ec2: Random,
    pub(super) election: Random,
    pub(super) gossip: Random,
    pub(super) ids: Random,
    pub(super) latency: Random,
    pub(super) lifecycle: Random,
}

/// What decides what a node's readers are given next: while it is as it was, there is nothing new for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Readable {
    /// Whether the node answers.
    pub reachability: Reachability,
    /// Of its process.
    pub generation: u64,
    /// As the process sees itself.
    pub state: NodeState,
    /// Records that it gives to readers.
    pub committed: usize,
}

/// A cluster, its instances and their time.
#[derive(Debug)]
pub struct World {
    pub(super) config: WorldConfig,
    /// Seconds from 1970 to its beginning.
    pub(super) epoch_seconds: i64,
    /// For how long the processes that it began with had run.
    pub(super) ran_before: Duration,
    pub(super) now: Duration,
    pub(super) queue: BTreeMap<(Duration, u64), Event>,
    pub(super) scheduled: u64,
    pub(super) version: u64,
    pub(super) random: Randoms,
    pub(super) nodes: Vec<Node>,
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) connected: u64,
    pub(super) election: Election,
    pub(super) resigning: BTreeSet<ProcessId>,
    pub(super) elections: u64,
    pub(super) writes: BTreeMap<WriteId, PendingWrite>,
    pub(super) written: u64,
    /// Records that a quorum has acknowledged, whatever becomes of the nodes.
    pub(super) truth: Vec<Arc<Stored>>,
    /// How often each fault of the configuration was played.
    pub(super) played: Vec<u32>,
    /// When each fault that lasts for a time began.
    pub(super) begun: Vec<Option<Duration>>,
    pub(super) facts: Facts,
    pub(super) capacity: Capacity,
    /// Ids of the scavenges that ran to their end.
    pub(super) scavenges_succeeded: BTreeSet<String>,
    pub(super) scavenge_work: BTreeMap<NodeIx, super::scavenge::ScavengeWork>,
    /// Availability zones whose instances EC2 cannot describe.
    pub(super) impaired: BTreeSet<String>,
    /// Nodes on machines of another region.
    pub(super) abroad: BTreeSet<NodeIx>,
    /// Continuous projections, and whether each runs.
    pub(super) projections: BTreeMap<String, bool>,
    /// Those that do not come up again at the next leader.
    pub(super) projections_stop: BTreeSet<String>,
}
