//! The state of a world.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::auto_scaling::AutoScaling;
use super::capacity::Capacity;
use super::facts::Facts;
use super::log::Stored;
use super::node::Node;
use super::random::Random;
use super::shape::{Shape, Stray};
use super::types::{Connection, Election, Event, PendingWrite, WriteId};
use crate::model::{NodeIx, Reachability, WorldConfig};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::ProcessId;

/// One random generator per subsystem, so that subsystems do not affect each other's sequences.
#[derive(Debug)]
pub(super) struct Randoms {
    pub(super) ec2: Random,
    pub(super) election: Random,
    pub(super) gossip: Random,
    pub(super) ids: Random,
    pub(super) latency: Random,
    pub(super) lifecycle: Random,
}

/// The state that determines what a node's readers receive. While it is unchanged, they have nothing new to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Readable {
    /// Whether the node responds.
    pub reachability: Reachability,
    /// The generation of the node's process.
    pub generation: u64,
    /// The state that the process reports for itself.
    pub state: NodeState,
    /// The number of records visible to readers.
    pub committed: usize,
}

/// A simulated cluster with its instances and clock.
#[derive(Debug)]
pub struct World {
    pub(super) config: WorldConfig,
    /// The start time of the simulation, in Unix seconds.
    pub(super) epoch_seconds: i64,
    /// The uptime of the initial processes at the start of the simulation.
    pub(super) ran_before: Duration,
    pub(super) now: Duration,
    pub(super) queue: BTreeMap<(Duration, u64), Event>,
    pub(super) scheduled: u64,
    pub(super) version: u64,
    pub(super) random: Randoms,
    pub(super) nodes: Vec<Node>,
    pub(super) shape: Shape,
    /// The keys of the entries that a starting process adds to its view.
    pub(super) seeds: Vec<NodeIx>,
    pub(super) strays: Vec<Stray>,
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) connected: u64,
    pub(super) election: Election,
    pub(super) resigning: BTreeSet<ProcessId>,
    pub(super) elections: u64,
    pub(super) writes: BTreeMap<WriteId, PendingWrite>,
    pub(super) written: u64,
    /// All records that a quorum has acknowledged, kept independently of the nodes.
    pub(super) acknowledged_log: Vec<Arc<Stored>>,
    /// The number of times each configured fault has been injected.
    pub(super) injected: Vec<u32>,
    /// The start time of each fault that has a duration.
    pub(super) fault_started: Vec<Option<Duration>>,
    pub(super) facts: Facts,
    /// The vCPUs that the leader needs.
    pub(super) leader_load: Option<f64>,
    pub(super) license_server: super::LicenseServer,
    pub(super) capacity: Capacity,
    pub(super) auto_scaling: AutoScaling,
    /// The ids of completed scavenges.
    pub(super) scavenges_succeeded: BTreeSet<String>,
    pub(super) scavenge_work: BTreeMap<NodeIx, super::scavenge::ScavengeWork>,
    /// Availability zones whose instances EC2 cannot describe.
    pub(super) impaired: BTreeSet<String>,
    /// Nodes whose instances are in another region.
    pub(super) other_region: BTreeSet<NodeIx>,
    pub(super) workloads: super::workloads::Workloads,
}
