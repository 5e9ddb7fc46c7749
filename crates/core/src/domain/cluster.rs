//! Gossip and replication data, as the nodes of a cluster report it.

mod version;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::version::ServerVersion;
use super::ids::{Address, ProcessId};
use super::stored::shown_as_stored;

/// The state of a server process in gossip (`VNodeState`, unchanged from 22.10 to 26.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum NodeState {
    /// Storage services are starting.
    Initializing,
    /// The node is looking for an existing leader.
    DiscoverLeader,
    /// The node knows no leader, and an election is in progress. Also reported for a member whose state is not known
    /// yet.
    Unknown,
    /// The node is connecting to the leader.
    PreReplica,
    /// The node is replicating the log from the leader.
    CatchingUp,
    /// The node has nearly caught up and is waiting for its role.
    Clone,
    /// The node follows the leader and counts towards the quorum.
    Follower,
    /// The node won an election and is about to become the leader.
    PreLeader,
    /// The node is the leader.
    Leader,
    /// A placeholder for a gossip seed. An election changes its state to `Unknown`.
    Manager,
    /// The node is shutting down.
    ShuttingDown,
    /// The node has shut down.
    Shutdown,
    /// A read-only replica without a leader.
    ReadOnlyLeaderless,
    /// A read-only replica that is connecting to the leader.
    PreReadOnlyReplica,
    /// A read-only replica that is subscribed to the leader. It may still lag far behind.
    ReadOnlyReplica,
    /// The leader is resigning.
    ResigningLeader,
    /// A state that this version does not know. It is never treated as healthy.
    #[serde(other)]
    Unrecognized,
}

shown_as_stored!(NodeState);

/// One entry of a gossip view: the responding node's information about one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEntry {
    /// The ID of the member's process. Nil in the placeholder for a gossip seed.
    pub process: ProcessId,
    /// When the entry was last refreshed, by the member's own clock. Compared for inequality only.
    pub time_stamp: String,
    pub state: NodeState,
    /// Whether the responding node considers the member alive. A dead member keeps its last state.
    pub is_alive: bool,
    /// The HTTP and gRPC address, as advertised to clients.
    pub address: Address,
    /// The replication endpoint (`internalTcpIp`), which identifies the node in the leader's replication statistics.
    pub replication: Address,
    /// Position of the last *indexed* record (`lastCommitPosition`), bytes; −1 if unknown.
    pub last_commit: i64,
    /// Tail of the log (`writerCheckpoint`), bytes; −1 if unknown.
    pub writer: i64,
    /// `chaserCheckpoint`, bytes; −1 if unknown.
    pub chaser: i64,
    /// Position of the last epoch record, bytes; −1 if unknown.
    pub epoch_position: i64,
    /// Number of the epoch; −1 on a node without data.
    pub epoch: i32,
    pub epoch_id: Uuid,
    /// The process's current election priority.
    pub priority: i32,
    pub is_read_only_replica: bool,
    /// Server version, such as `23.10.5.0`; absent before 23.10.
    pub version: Option<String>,
}

/// One node's response to `GET /gossip`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The responding node's advertised address, which identifies its own entry.
    pub server: Address,
    /// All members that the node knows, including dead ones.
    pub members: Vec<MemberEntry>,
}

impl View {
    /// The responding node's own entry.
    pub fn own(&self) -> Option<&MemberEntry> {
        self.members.iter().find(|m| m.address == self.server)
    }

    /// The entry of the member with this address.
    pub fn member(&self, address: &Address) -> Option<&MemberEntry> {
        self.members.iter().find(|m| &m.address == address)
    }

    /// Whether both views are of one cluster. Addresses alone do not prove that: two networks can use the same ones.
    pub fn shares_a_process_with(&self, other: &View) -> bool {
        let mut known = self.members.iter().filter(|m| !m.process.0.is_nil());
        known.any(|m| other.member(&m.address).is_some_and(|same| same.process == m.process))
    }
}

/// One replica's subscription, as the leader's `/stats/replication` lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSubscription {
    /// The subscription ID, which changes when the replica reconnects.
    pub subscription: Uuid,
    /// The replica's replication endpoint (`Unspecified/` removed).
    pub endpoint: Address,
    /// Bytes sent over this connection so far.
    pub total_bytes_sent: u64,
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The entry of process `n`, which listens on 10.0.0.1:`n`. All its positions equal `writer`.
    pub fn entry(n: u16, state: NodeState, epoch: i32, writer: i64, stamp: u64) -> MemberEntry {
        MemberEntry {
            process: ProcessId(Uuid::from_u128(u128::from(n))),
            time_stamp: stamp.to_string(),
            state,
            is_alive: true,
            address: Address::new("10.0.0.1", n),
            replication: Address::new("10.0.0.1", n + 1000),
            last_commit: writer,
            writer,
            chaser: writer,
            epoch_position: 0,
            epoch,
            epoch_id: Uuid::nil(),
            priority: 0,
            is_read_only_replica: false,
            version: None,
        }
    }
}
