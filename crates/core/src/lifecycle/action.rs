//! Side effects on nodes and instances, represented as data.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::domain::ids::{Address, InstanceId, InstanceType, NodeName, Revision};

/// A call that changes a node or an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Set a node's priority.
    SetPriority { address: Address, priority: i32 },
    /// Make the leader resign.
    Resign { address: Address },
    /// Stop an instance.
    StopInstance { instance: InstanceId },
    /// Change the type of a stopped instance.
    ModifyType { instance: InstanceId, to: InstanceType },
    /// Start an instance.
    StartInstance { instance: InstanceId },
    /// Reboot a running instance whose node is unresponsive.
    RebootInstance { instance: InstanceId },
    /// Write the update's fencing tag on an instance, where it is visible without the event store.
    Tag { instance: InstanceId, value: String },
    /// Remove the update's fencing tag, only if it has this value.
    Untag { instance: InstanceId, value: String },
}

/// The authorization for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Warrant {
    /// The intent at this revision.
    Intent(Revision),
    /// A recovery start, authorized by the stop intent at this revision while the event store accepts no writes.
    RecoveryStart(Revision),
}

/// A call, the node that it affects, and its authorization.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Action {
    pub node: NodeName,
    pub call: Call,
    pub warrant: Warrant,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Call::SetPriority { address, priority } => write!(f, "set the priority of {address} to {priority}"),
            Call::Resign { address } => write!(f, "make {address} resign"),
            Call::StopInstance { instance } => write!(f, "stop {instance}"),
            Call::ModifyType { instance, to } => write!(f, "change the type of {instance} to {to}"),
            Call::StartInstance { instance } => write!(f, "start {instance}"),
            Call::RebootInstance { instance } => write!(f, "reboot {instance}"),
            Call::Tag { instance, value } => write!(f, "tag {instance} with {value}"),
            Call::Untag { instance, value } => write!(f, "remove the tag {value} from {instance}"),
        }
    }
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The call was accepted.
    Accepted { request_id: Option<String> },
    /// The call was refused, and had no effect.
    Refused { code: String, message: String, again: Again },
    /// It is unknown whether the call took effect.
    Unknown { message: String },
}

/// Whether a retry of a refused call can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Again {
    /// Yes, the error is transient.
    Soon,
    /// Yes, if capacity for the instance type becomes available.
    WithCapacity,
    /// No, not with these arguments.
    Never,
    /// Only after an operator has fixed permissions or credentials.
    AfterMending,
}
