//! The events that are stored in the streams.
//!
//! **This is a storage contract.** Type names, field names and their meanings are stored permanently, and users'
//! scripts depend on them. Fields may be added, but nothing is renamed or reused. `tests/fixtures/events/` holds the
//! frozen JSON of each type.

// Adding an event or a state must force a review of every match.
#![deny(clippy::wildcard_enum_match_arm)]

/// Declares commands and the events that acknowledge them, adding the `by` and `why` fields.
macro_rules! with_requester {
    ($( $(#[$about:meta])* struct $name:ident { $($fields:tt)* } )*) => { stored! { $(
        $(#[$about])*
        struct $name {
            $($fields)*
            /// The user who made the request.
            by?: String,
            /// The reason given for the request.
            why?: String,
        }
    )* } };
}

mod admission;
mod canary;
mod commands;
mod details;
mod facts;
mod features;
pub mod fields;
mod flags;
pub(crate) mod old_streams;
pub mod operation;
mod refusal;
mod run;
mod spec;
#[cfg(feature = "schema")]
pub mod spec_fields;
mod strategy;
pub mod window;

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;

use crate::domain::ids::NodeName;

pub use admission::*;
pub use canary::CanarySpec;
pub use commands::*;
pub use details::*;
pub use facts::*;
pub use features::*;
pub use operation::Operation;
pub use refusal::Refusal;
pub use run::Run;
pub use spec::{ProbeSpec, Spec};
pub(crate) use strategy::{WITH_OPTIONS, forbids_unknown_fields};

pub use crate::domain::survey_details::ManagedNode;

/// Who may append an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any client may append a command.
    Command,
    /// Only the lease holder may append a fact.
    Fact,
    /// A fact of a feature, which is legal in any state of the lifecycle. It counts only if a worker has written it.
    Feature,
}

#[derive(Deserialize)]
struct Stored {
    #[serde(rename = "type")]
    type_name: String,
    data: Value,
}

/// Implemented manually: the derived version would generate two more deserializers per type, and add 20% to this
/// crate's compile time.
impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Stored { type_name, data } = Stored::deserialize(deserializer)?;
        Event::read(&type_name, data).map_err(de::Error::custom)
    }
}

/// Maps a label in `events!` to a [`Kind`].
macro_rules! kind {
    (Command) => {
        Kind::Command
    };
    (Fact) => {
        Kind::Fact
    };
    (Node) => {
        Kind::Fact
    };
    ($feature:ident) => {
        Kind::Feature
    };
}

macro_rules! node {
    (Node $event:ident) => {
        Some(&$event.node)
    };
    (NodeFeature $event:ident) => {
        Some(&$event.node)
    };
    ($other:ident $event:ident) => {
        None
    };
}

macro_rules! group {
    (GroupFeature $event:ident) => {
        Some($event.group.as_str())
    };
    ($other:ident $event:ident) => {
        None
    };
}

macro_rules! events {
    ($( $word:ident: $($name:ident)*; )*) => {
        /// An event in an update's stream. The stored event type is the name of the variant.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(tag = "type", content = "data")]
        pub enum Event {
            $($( $name($name), )*)*
        }

        impl Event {
            /// Parses the data of a stored event type.
            pub(crate) fn read(type_name: &str, data: Value) -> serde_json::Result<Event> {
                match type_name {
                    $($( stringify!($name) => serde_json::from_value(data).map(Event::$name), )*)*
                    _ => Err(de::Error::custom("unknown event type")),
                }
            }

            /// All stored event types, in declaration order.
            pub const TYPES: &'static [&'static str] = &[$($( stringify!($name) ),*),*];

            /// The stored event type.
            pub fn type_name(&self) -> &'static str {
                match self {
                    $($( Event::$name(_) => stringify!($name), )*)*
                }
            }

            /// Whether the event is a command, which any client may append, or a fact, which only the lease holder may.
            pub fn kind(&self) -> Kind {
                match self {
                    $($( Event::$name(_) => kind!($word), )*)*
                }
            }

            /// The kind of a stored event type, or `None` if the type is unknown.
            pub fn kind_of(type_name: &str) -> Option<Kind> {
                match type_name {
                    $($( stringify!($name) => Some(kind!($word)), )*)*
                    _ => None,
                }
            }

            /// The node of an event whose type always has one.
            fn required_node(&self) -> Option<&NodeName> {
                match self {
                    $($( Event::$name(_event) => node!($word _event), )*)*
                }
            }

            /// The Auto Scaling group that the event concerns.
            pub fn group(&self) -> Option<&str> {
                match self {
                    $($( Event::$name(_event) => group!($word _event), )*)*
                }
            }
        }

        $($( impl From<$name> for Event {
            fn from(data: $name) -> Event {
                Event::$name(data)
            }
        } )*)*
    };
}

events! {
    Command: UpdateRequested PauseRequested ResumeRequested CancelRequested RollbackRequested
        RetryRequested ApprovalGranted CheckWaived;
    Fact: WorkerAssigned UpdateAccepted UpdateRejected UpdatePlanned CommandRefused;
    Node: NodeSelected NodeSkipped
        PriorityLoweringRequested PriorityLowered ResignationRequested LeadershipTransferred
        InstanceStopRequested InstanceStopped TypeModificationRequested TypeModified
        InstanceStartRequested InstanceStarted InstanceStartFailed InstanceRebootRequested InstanceRebooted
        TaskStarted TaskEnded CapacityRequested CapacityReleaseRequested CapacityReleased
        TagRequested Tagged Untagged
        NodeRejoined CaughtUp ForeignChangeSeen PriorityRestorationRequested PriorityRestored
        NodeUpdated NodeRolledBack NodeFailed;
    Fact: StepDelayed WritesProbed ApprovalAwaited UpdatePaused UpdateResumed UpdateParked;
    Fact: UpdateCompleted UpdateFailed UpdateCancelled UpdateSuperseded;
    NodeFeature: HookStarted HookEnded HookSkipped HealthChanged RestartAwaited RestartSeen RestartNotSeen
        ScavengeRequested ScavengeStarted ScavengeEnded TaskStopRequested CapacityReserved
        CanarySelected LeaderMeasured ElectionPriorityRequested ElectionPriorityRestored ElectionRequested
        ElectionEnded CanaryStarted CanaryPassed CanaryFailed CanaryReplaced FailoverFailed
        PeerCallsDenied PeerCallsAccepted;
    GroupFeature: GroupObserved GroupSuspendRequested GroupSuspended GroupSuspensionLifted GroupResumeRequested
        GroupResumed GroupLeftSuspended GroupSuspensionRestored;
    NodeFeature: MemberDown MemberUp ReplicaLeftOut;
    Feature: QuorumLost QuorumRestored;
}

impl Event {
    /// The node that the event concerns.
    pub fn node(&self) -> Option<&NodeName> {
        if let Event::StepDelayed(StepDelayed { node, .. }) | Event::ApprovalAwaited(ApprovalAwaited { node, .. }) =
            self
        {
            return node.as_ref();
        }
        self.required_node()
    }

    /// The node, if the event is a step of the lifecycle for it.
    pub fn node_in_turn(&self) -> Option<&NodeName> {
        if self.kind() == Kind::Fact { self.required_node() } else { None }
    }
}
