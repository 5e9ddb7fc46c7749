//! An event as it was read from the stream.

use uuid::Uuid;

use crate::domain::ids::{NodeName, Revision};
use crate::domain::time::Moment;
use crate::update::event::{ApprovalAwaited, Event, StepDelayed, UpdateRequested};

/// Event types that `aggregate` folds. Only those of a canary affect the node lifecycle.
pub(crate) const ADDED_TYPES: &[&str] = &[
    "HookStarted",
    "HookEnded",
    "HookSkipped",
    "HealthChanged",
    "RestartAwaited",
    "RestartSeen",
    "RestartNotSeen",
    "ScavengeRequested",
    "ScavengeStarted",
    "ScavengeEnded",
    "TaskStopRequested",
    "CapacityReserved",
    "CanarySelected",
    "LeaderMeasured",
    "ElectionPriorityRequested",
    "ElectionPriorityRestored",
    "ElectionRequested",
    "ElectionEnded",
    "CanaryStarted",
    "CanaryPassed",
    "CanaryFailed",
    "CanaryReplaced",
    "FailoverFailed",
    "PeerCallsDenied",
    "PeerCallsAccepted",
    "GroupObserved",
    "GroupSuspendRequested",
    "GroupSuspended",
    "GroupSuspensionLifted",
    "GroupResumeRequested",
    "GroupResumed",
    "GroupLeftSuspended",
    "GroupSuspensionRestored",
    "MemberDown",
    "MemberUp",
    "ReplicaLeftOut",
    "QuorumLost",
    "QuorumRestored",
];

/// An event of the stream, as it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Recorded {
    pub revision: Revision,
    pub id: Uuid,
    /// When the event was written, according to its writer or else the event store. For display and reports.
    pub at: jiff::Timestamp,
    /// When this process first saw the event, on the monotonic clock. For decisions.
    pub seen: Moment,
    pub body: Body,
}

impl Recorded {
    /// The event, if it could be parsed.
    pub fn event(&self) -> Option<&Event> {
        match &self.body {
            Body::Event(event) => Some(event),
            Body::Unreadable { .. } | Body::Newer { .. } => None,
        }
    }

    /// The update's request, if this is it. Any later `UpdateRequested` is refused.
    pub fn request(&self) -> Option<&UpdateRequested> {
        let Some(Event::UpdateRequested(request)) = self.event() else { return None };
        (self.revision == Revision(0)).then_some(request)
    }
}

/// The content of an event, as far as it can be parsed.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// A known event.
    Event(Box<Event>),
    /// A client's event that cannot be parsed. It is refused.
    Unreadable { type_name: String, problem: String },
    /// An event type that [`Event`] lacks: either a later addition, which this fold ignores, or one from a newer
    /// worker.
    Newer { type_name: String },
}

/// The node that a fact concerns.
pub fn node_of(event: &Event) -> Option<&NodeName> {
    if let Event::StepDelayed(StepDelayed { node, .. }) | Event::ApprovalAwaited(ApprovalAwaited { node, .. }) = event {
        return node.as_ref();
    }
    event.node_in_turn()
}
