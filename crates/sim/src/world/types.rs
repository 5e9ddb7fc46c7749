//! Data types for the world's components and scheduled events. Their behaviour is in the sibling modules.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use uuid::Uuid;

use super::log::Log;
use crate::model::{ExpectedRevision, NodeIx, Write, WriteOutcome};
use esdb_rollout_core::domain::ids::{InstanceId, ProcessId};
use esdb_rollout_core::domain::instance::InstanceState;

/// A scheduled event. An event with a `generation` is ignored once that process has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    MachineStopped { n: NodeIx, transition: u64 },
    MachineStarted { n: NodeIx, transition: u64 },
    ExternalStop { n: NodeIx, transition: u64 },
    Unfreeze { n: NodeIx },
    VolumeRecovers { n: NodeIx },
    VolumeWrites { n: NodeIx, every: Duration },
    ProcessStarts { n: NodeIx, generation: u64 },
    ProcessRecovers { n: NodeIx, generation: u64 },
    ProcessListens { n: NodeIx, generation: u64 },
    ProcessReady { n: NodeIx, generation: u64 },
    ProcessExits { n: NodeIx, generation: u64, restart: bool },
    ProcessEnds { n: NodeIx, generation: u64, restart: bool },
    DiscoveryEnds { n: NodeIx, generation: u64 },
    Gossip { n: NodeIx, generation: u64 },
    GossipFailed { n: NodeIx, generation: u64, peer: NodeIx, asked: Duration },
    PeerLost { n: NodeIx, generation: u64, peer: NodeIx, process: ProcessId },
    Connect { n: NodeIx, generation: u64, attempt: u64 },
    ConnectionLost { n: NodeIx, generation: u64, leader: LeaderId },
    HeartbeatMissed { connection: u64, frozen: NodeIx },
    Pump { connection: u64 },
    Deliver { connection: u64, len: usize },
    Acknowledge { connection: u64, len: usize },
    Announce { connection: u64, len: usize },
    Assign { connection: u64 },
    QuorumTick { n: NodeIx, generation: u64, term: u64 },
    RoleTick { n: NodeIx, generation: u64, term: u64 },
    RequestTick { n: NodeIx, generation: u64, term: u64 },
    Inaugurate { n: NodeIx, generation: u64, term: u64 },
    Inaugurated { n: NodeIx, generation: u64, term: u64 },
    ResignationAgreed { n: NodeIx, generation: u64 },
    ElectionRound { number: u64 },
    ElectionsDone { n: NodeIx, generation: u64, leader: LeaderId },
    ForwardArrives { write: WriteId },
    ForwardTimesOut { write: WriteId },
    WriteProcessed { n: NodeIx },
    ScavengeEnds { n: NodeIx, generation: u64, scavenge: Uuid },
    GroupsCheck,
    Load,
}

/// Identifies a leader. A node that has restarted is no longer the same leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderId {
    pub node: NodeIx,
    pub process: ProcessId,
}

/// A write whose outcome is not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub(super) u64);

/// The immediate result of submitting a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteStart {
    /// The write has finished.
    Now(WriteOutcome),
    /// The write is in progress. Poll [`World::write_outcome`] for the result.
    Pending(WriteId),
}

#[derive(Clone, Debug)]
pub(super) struct PendingWrite {
    /// The node that received the request.
    pub(super) client: NodeIx,
    pub(super) stage: Stage,
}

#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// The write is being forwarded to the leader, or the leader has silently dropped it.
    Forwarded {
        leader: NodeIx,
        request: Option<Request>,
    },
    /// Written to the leader's log and waiting for a quorum.
    Written {
        leader: NodeIx,
        len: usize,
        since: Duration,
        outcome: WriteOutcome,
    },
    Ended(WriteOutcome),
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) stream: String,
    pub(super) expected: ExpectedRevision,
    pub(super) write: Write,
}

/// A replica's subscription.
#[derive(Debug)]
pub(super) struct Connection {
    pub leader: NodeIx,
    pub replica: NodeIx,
    pub subscription: Uuid,
    /// Number of records sent.
    pub sent: usize,
    /// Number of records that the replica is known to have.
    pub acknowledged: usize,
    /// Bytes sent.
    pub bytes: u64,
    /// Whether the replica receives each record as it is written. If not, it is catching up at the configured rate.
    pub(super) current: bool,
    /// Unused send allowance in bytes, which accumulates until it covers the next record.
    pub(super) credit: u64,
    pub(super) pumped: Duration,
    /// The arrival time of the latest delivery, used to keep deliveries in order.
    pub(super) arrives: Duration,
}

/// The state of the current election, if any.
#[derive(Debug, Default)]
pub(super) struct Election {
    /// The number of the scheduled round. Other rounds are ignored.
    pub(super) round: u64,
    /// Number of the newest election that was decided.
    pub(super) decided: u64,
    pub(super) due: bool,
    pub(super) callers: BTreeSet<NodeIx>,
    pub(super) first_caller: Option<NodeIx>,
    /// The latest winner and the time of its election, until it is inaugurated.
    pub(super) elected: Option<(ProcessId, Duration)>,
}

/// A node's data volume.
#[derive(Debug)]
pub(super) struct Volume {
    /// The total size in bytes.
    pub(super) size: u64,
    /// The bytes that other files use.
    pub(super) used_by_others: u64,
    /// Whether the node reports its disk in `/stats`.
    pub(super) reported: bool,
    /// The mount point, if it is not the server's default database directory.
    pub(super) mount: Option<String>,
    /// Whether the node runs with `MemDb`, and so does not use the volume.
    pub(super) in_memory: bool,
    /// While the volume is unmounted: its log and the number of committed records.
    pub(super) unmounted: Option<(Log, usize)>,
}

/// An instance id with its previous and current state, as returned by `StopInstances` and `StartInstances`.
pub type StateChange = (InstanceId, InstanceState, InstanceState);

/// An EC2 instance.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub id: InstanceId,
    pub instance_type: String,
    pub state: InstanceState,
    pub reason: Option<String>,
    /// EC2's description of the last state transition.
    pub transition_reason: Option<String>,
    pub ip: Option<IpAddr>,
    pub zone: String,
    pub name: String,
    pub architecture: String,
    /// Increases with each transition, which invalidates the events scheduled for earlier ones.
    pub transition: u64,
    /// The number of times the instance has been stopped.
    pub stops: u32,
    /// The number of times the machine has been rebooted.
    pub reboots: u32,
    /// The idempotency token with which the instance was launched.
    pub client_token: Option<String>,
}

/// Returns the initial instance id of a node.
pub(super) fn instance_id(n: NodeIx) -> InstanceId {
    InstanceId(format!("i-{:017x}", 10 + n))
}
