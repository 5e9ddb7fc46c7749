//! What stands in the streams.
//!
//! **A storage contract.** Type names, field names and meanings are stored for good and scripted against by others: new fields may come,
//! nothing is renamed or reused. `tests/fixtures/events/` holds the stored JSON of each type, frozen.

/// Declares commands, and facts that answer them: they end with who asks, and why.
macro_rules! asked {
    ($( $(#[$about:meta])* struct $name:ident { $($fields:tt)* } )*) => { stored! { $(
        $(#[$about])*
        struct $name {
            $($fields)*
            /// Who asks.
            by?: String,
            /// Why.
            why?: String,
        }
    )* } };
}

mod admission;
mod commands;
mod facts;

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;

use crate::domain::ids::NodeName;

pub use admission::*;
pub use commands::*;
pub use facts::*;

/// Who may append an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Anyone.
    Command,
    /// The worker that holds the update.
    Fact,
}

#[derive(Deserialize)]
struct Stored {
    #[serde(rename = "type")]
    type_name: String,
    data: Value,
}

/// Not derived: that would read each type in two more ways, and the compiler would need a fifth more time for this crate.
impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Stored { type_name, data } = Stored::deserialize(deserializer)?;
        Event::read(&type_name, data).map_err(de::Error::custom)
    }
}

/// What the word before some events says of them. A `Turn` is a fact about one node.
macro_rules! kind {
    (Command) => {
        Kind::Command
    };
    ($fact:ident) => {
        Kind::Fact
    };
}

macro_rules! node {
    (Turn $event:ident) => {
        Some(&$event.node)
    };
    ($other:ident $event:ident) => {
        None
    };
}

macro_rules! events {
    ($( $word:ident: $($name:ident)*; )*) => {
        /// An event of an update's stream. The stored type is the variant's name.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(tag = "type", content = "data")]
        #[expect(missing_docs, reason = "what an event says stands with its data")]
        pub enum Event {
            $($( $name($name), )*)*
        }

        impl Event {
            /// The event of a stored type with this data.
            pub(crate) fn read(type_name: &str, data: Value) -> serde_json::Result<Event> {
                match type_name {
                    $($( stringify!($name) => serde_json::from_value(data).map(Event::$name), )*)*
                    _ => Err(de::Error::custom("no type of this contract")),
                }
            }

            /// Every stored type, in the order of the contract.
            pub const TYPES: &'static [&'static str] = &[$($( stringify!($name) ),*),*];

            /// The stored type.
            pub fn type_name(&self) -> &'static str {
                match self {
                    $($( Event::$name(_) => stringify!($name), )*)*
                }
            }

            /// Whether anyone may append it (a command) or only the worker that holds the update (a fact).
            pub fn kind(&self) -> Kind {
                match self {
                    $($( Event::$name(_) => kind!($word), )*)*
                }
            }

            /// The kind of a stored type, if it is one of ours.
            pub fn kind_of(type_name: &str) -> Option<Kind> {
                match type_name {
                    $($( stringify!($name) => Some(kind!($word)), )*)*
                    _ => None,
                }
            }

            /// The node that it is about, where it belongs to a node's turn.
            pub fn node_in_turn(&self) -> Option<&NodeName> {
                match self {
                    $($( Event::$name(_event) => node!($word _event), )*)*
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
    Command: UpdateRequested PauseRequested ResumeRequested CancelRequested RollbackRequested RetryRequested ApprovalGranted CheckWaived;
    Fact: WorkerAssigned UpdateAccepted UpdateRejected UpdatePlanned CommandRefused;
    Turn: NodeSelected NodeSkipped
        PriorityLoweringRequested PriorityLowered ResignationRequested LeadershipTransferred
        InstanceStopRequested InstanceStopped TypeModificationRequested TypeModified
        InstanceStartRequested InstanceStarted InstanceStartFailed InstanceRebootRequested InstanceRebooted
        TaskStarted TaskEnded CapacityRequested CapacityReleaseRequested CapacityReleased
        TagRequested Tagged Untagged
        NodeRejoined CaughtUp ForeignChangeSeen PriorityRestorationRequested PriorityRestored
        NodeUpdated NodeRolledBack NodeFailed;
    Fact: StepDelayed WritesProbed ApprovalAwaited UpdatePaused UpdateResumed UpdateParked;
    Fact: UpdateCompleted UpdateFailed UpdateCancelled UpdateSuperseded;
}
