//! Configuration, request and response types of the simulator, shared by the in-process ports and the network servers.

use std::time::Duration;

use uuid::Uuid;

use esdb_rollout_core::domain::ids::Address;

/// The index of a node. Voters come first, then read-only replicas. Node `n` runs on instance `n`.
pub type NodeIx = usize;

/// The initial state and timing of a simulation. Durations already include any speed factor.
#[derive(Clone, Debug, PartialEq)]
pub struct WorldConfig {
    /// The seed for all random choices.
    pub seed: u64,
    /// The number of voting nodes.
    pub voters: usize,
    /// The number of read-only replicas.
    pub replicas: usize,
    /// HTTP and gRPC address of each node, in order.
    pub addresses: Vec<Address>,
    /// The name of each node, in order. It becomes the `Name` tag of the node's instance.
    pub names: Vec<String>,
    /// The server version, such as `23.10.5.0`. It determines whether gossip includes `esVersion`. From 24.10, a
    /// resigning leader loses ties in an election.
    pub version: String,
    /// The initial instance type.
    pub instance_type: String,
    /// Types that EC2 offers, each with its architecture.
    pub offered_types: Vec<(String, String)>,
    /// The time from `StopInstances` to `stopped`.
    pub ec2_stop: Duration,
    /// The time from `StartInstances` to `running`.
    pub ec2_start: Duration,
    /// The time from `running` to the server's first HTTP response.
    pub boot: Duration,
    /// The rate at which a lagging node catches up.
    pub catch_up_bytes_per_second: u64,
    /// The write load from other clients, simulated with filler records.
    pub load_bytes_per_second: u64,
    /// The initial size of the log.
    pub initial_log_bytes: u64,
    /// The faults to inject.
    pub faults: Vec<Fault>,
}

/// A fault that the simulator injects automatically. [`Fault::by_name`] maps command-line names to faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `StartInstances` fails for one instance type.
    StartFails {
        /// The type that cannot be started.
        instance_type: String,
        /// The EC2 error code.
        code: String,
        /// The number of calls that fail. `u32::MAX` means all of them.
        times: u32,
    },
    /// Resignation requests return 200 but have no effect.
    ResignationsIgnored {
        /// The number of requests that are ignored.
        times: u32,
    },
    /// A leader that resigns is re-elected.
    ResignedLeaderWinsAgain {
        /// The number of elections affected.
        times: u32,
    },
    /// After its first stop or reboot, a node starts without its data because its volume is not mounted. The next stop
    /// mounts it.
    ComesBackEmpty {
        /// The affected node.
        node: NodeIx,
    },
    /// A node's server is unresponsive after its instance starts.
    StaysSilent {
        /// The affected node.
        node: NodeIx,
        /// How long the server is unresponsive. `None` means indefinitely.
        for_: Option<Duration>,
    },
    /// A node's server exits once with code 0 after it rejoins, and its supervisor restarts it.
    ExitsOnceAfterRejoining {
        /// The affected node.
        node: NodeIx,
    },
    /// EC2 throttles calls at random.
    Throttled {
        /// The probability that a call is throttled.
        percent: u32,
    },
    /// `StartInstances` succeeds, but the instance then returns to `stopped` (an asynchronous failure).
    FallsBackToStopped {
        /// The affected node. `None` means any node.
        node: Option<NodeIx>,
        /// The state reason code.
        reason: String,
        /// The number of starts that fail. `u32::MAX` means all of them.
        times: u32,
    },
    /// Every `StartInstances` call fails for a period, regardless of the instance type.
    EveryStartFails {
        /// The EC2 error code.
        code: String,
        /// The length of the period, which begins with the first start.
        for_: Duration,
    },
    /// Calls to one EC2 action fail and have no effect.
    CallFails {
        /// The action, such as `StopInstances`.
        action: String,
        /// The EC2 error code.
        code: String,
        /// The number of calls that fail.
        times: u32,
    },
    /// EC2 rejects all credentials for a period.
    CredentialsExpire {
        /// The length of the period, which begins with the first stop.
        for_: Duration,
    },
    /// The first stop of a node's instance hangs.
    StopHangs {
        /// The affected node.
        node: NodeIx,
        /// How long the stop takes.
        for_: Duration,
    },
    /// An external change stops a node's instance once, after the instance was stopped and started again.
    SomebodyStops {
        /// The affected node.
        node: NodeIx,
        /// The state reason code.
        reason: String,
        /// The delay after the instance reaches `running`.
        after: Duration,
    },
    /// An external change modifies the type of the first instance that stops, as soon as it has stopped.
    SomebodyChangesType {
        /// The new instance type.
        to: String,
    },
    /// When the first voter is stopped, enough other voters freeze that the cluster loses quorum.
    OthersFreeze {
        /// How long the voters stay frozen.
        for_: Duration,
    },
    /// Like [`Fault::OthersFreeze`], but only the voters' volumes hang. Their servers keep responding.
    OthersVolumesHang {
        /// How long the volumes hang.
        for_: Duration,
    },
    /// Like [`Fault::OthersVolumesHang`], but the volumes periodically flush all pending writes.
    OthersVolumesCrawl {
        /// The interval between flushes.
        every: Duration,
        /// How long the volumes stay slow.
        for_: Duration,
    },
}

impl Fault {
    /// Returns how long the fault lasts once triggered, or `None` if it is permanent or limited by a count.
    pub fn passes_after(&self) -> Option<Duration> {
        match self {
            Fault::EveryStartFails { for_, .. }
            | Fault::CredentialsExpire { for_ }
            | Fault::StopHangs { for_, .. }
            | Fault::OthersFreeze { for_ }
            | Fault::OthersVolumesHang { for_ }
            | Fault::OthersVolumesCrawl { for_, .. } => Some(*for_),
            Fault::StaysSilent { for_, .. } => *for_,
            Fault::StartFails { .. }
            | Fault::ResignationsIgnored { .. }
            | Fault::ResignedLeaderWinsAgain { .. }
            | Fault::ComesBackEmpty { .. }
            | Fault::ExitsOnceAfterRejoining { .. }
            | Fault::Throttled { .. }
            | Fault::FallsBackToStopped { .. }
            | Fault::CallFails { .. }
            | Fault::SomebodyStops { .. }
            | Fault::SomebodyChangesType { .. } => None,
        }
    }
}

/// Whether a node's server accepts connections and responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    /// Connections are refused.
    Refused,
    /// Connections are accepted but get no response, because the process or the network is frozen.
    Silent,
    /// The server responds.
    Answers,
}

/// A stored record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The byte offset in the log, used as both the commit and the prepare position.
    pub position: u64,
    /// The size of the record in the log, in bytes.
    pub size: u64,
    /// The stream name.
    pub stream: String,
    /// The revision in the stream, or `u64::MAX >> 1` (9223372036854775807) for a tombstone.
    pub revision: u64,
    /// Event id.
    pub id: Uuid,
    /// Event type.
    pub event_type: String,
    /// Whether it was appended with content type `application/json`.
    pub is_json: bool,
    /// The event payload.
    pub data: Vec<u8>,
    /// Custom metadata.
    pub metadata: Vec<u8>,
    /// The creation time, in .NET ticks (100 ns) since 1970-01-01.
    pub created_ticks: i64,
}

/// One event of an append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposedEvent {
    /// Event id.
    pub id: Uuid,
    /// Event type.
    pub event_type: String,
    /// Whether its content type is `application/json`.
    pub is_json: bool,
    /// The event payload.
    pub data: Vec<u8>,
    /// Custom metadata.
    pub metadata: Vec<u8>,
}

/// The optimistic concurrency check of an append, delete or tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedRevision {
    /// The stream may be in any state.
    Any,
    /// The stream does not exist.
    NoStream,
    /// The stream exists.
    StreamExists,
    /// The stream's last event has this revision.
    Exact(u64),
}

/// A write operation on a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Append these events.
    Append(Vec<ProposedEvent>),
    /// Soft-delete the stream by setting `$tb`.
    Delete,
    /// Delete the stream permanently.
    Tombstone,
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write was acknowledged.
    Done {
        /// The revision of the last event, or `None` after an empty append to a stream that does not exist.
        last_revision: Option<u64>,
        /// The log position of the last record.
        position: u64,
    },
    /// The stream is not at the expected revision.
    WrongExpectedVersion {
        /// The revision of the stream's last event, or `None` if it has no events.
        current: Option<u64>,
    },
    /// The stream is tombstoned.
    StreamDeleted,
    /// The total size exceeds the limit of 1,048,576 bytes.
    TooLarge,
    /// See [`NotHandled`].
    NotHandled(NotHandled),
    /// gRPC status ABORTED, with the text that follows `Operation timed out: `. The write may still have succeeded.
    TimedOut(&'static str),
}

/// The reason why a node cannot handle a request at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotHandled {
    /// UNAVAILABLE `Server Is Not Ready`.
    NotReady,
    /// NOT_FOUND `Leader info available`, with the last leader known to the node. That leader may be down.
    NotLeader(Address),
    /// UNKNOWN `No leader info available in response`.
    NoLeaderInfo,
}

/// Direction of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Towards the end.
    Forwards,
    /// Towards the beginning.
    Backwards,
}

/// The starting point of a stream read (inclusive).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamStart {
    /// The first event.
    Start,
    /// The last event.
    End,
    /// The event with this revision.
    Revision(u64),
}

/// The starting point of a read of `$all`: inclusive for forward reads, exclusive for backward reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllStart {
    /// The start of the log.
    Start,
    /// The end of the log.
    End,
    /// This commit position.
    Position(u64),
}

/// Filter of a read of `$all`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// Streams whose name begins with one of these.
    StreamPrefix(Vec<String>),
    /// Streams whose name matches this regular expression.
    StreamRegex(String),
    /// Events whose type begins with one of these.
    TypePrefix(Vec<String>),
    /// Events whose type matches this regular expression.
    TypeRegex(String),
}

/// One page of a stream read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamPage {
    /// The requested events.
    pub records: Vec<Record>,
    /// The revision of the first visible event. `$maxCount`, `$maxAge` and `$tb` hide older events.
    pub first: u64,
    /// The revision of the stream's last event.
    pub last: u64,
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOutcome<T> {
    /// The read succeeded.
    Found(T),
    /// The stream was never written or is soft-deleted.
    NoStream,
    /// The stream is tombstoned.
    StreamDeleted,
    /// See [`NotHandled`].
    NotHandled(NotHandled),
}

/// An error response from EC2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ec2Fault {
    /// The error code, such as `IncorrectInstanceState`.
    pub code: String,
    /// The error message, in EC2's wording.
    pub message: String,
}

/// Creates an EC2 error response.
pub fn fault(code: &str, message: impl Into<String>) -> Ec2Fault {
    Ec2Fault { code: code.to_owned(), message: message.into() }
}
