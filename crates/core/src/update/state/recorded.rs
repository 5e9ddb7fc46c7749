//! An event as it was read from the stream.

use uuid::Uuid;

use crate::domain::ids::{NodeName, Revision};
use crate::domain::time::Moment;
use crate::update::event::{ApprovalAwaited, Event, StepDelayed};

/// Event types that `aggregate` folds. They do not change the node lifecycle.
pub(crate) const ADDED_TYPES: &[&str] = &[
    "HookStarted",
    "HookEnded",
    "HookSkipped",
    "HealthChanged",
    "RestartAwaited",
    "RestartSeen",
    "RestartNotSeen",
    "ScavengeStarted",
    "TaskStopRequested",
    "CapacityReserved",
];

/// An event of the stream, as it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Recorded {
    pub revision: Revision,
    pub id: Uuid,
    /// When the writer (or else the store) says it was written. For people and reports.
    pub at: jiff::Timestamp,
    /// When this process first saw it. For decisions.
    pub seen: Moment,
    pub body: Body,
}

/// What an event says, as far as it can be understood.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// One of ours.
    Event(Box<Event>),
    /// Somebody's that cannot be read: to be answered by a refusal.
    Unreadable { type_name: String, problem: String },
    /// Of a type that [`Event`] lacks: one that was added since, which the fold passes over, or one of a newer worker.
    Newer { type_name: String },
}

/// The node a fact is about.
pub fn node_of(event: &Event) -> Option<&NodeName> {
    if let Event::StepDelayed(StepDelayed { node, .. }) | Event::ApprovalAwaited(ApprovalAwaited { node, .. }) = event {
        return node.as_ref();
    }
    event.node_in_turn()
}
