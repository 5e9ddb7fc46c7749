//! An event as it was read from the stream.

use uuid::Uuid;

use crate::domain::ids::{Address, Revision};
use crate::domain::origin::Origin;
use crate::domain::time::Moment;
use crate::event::fields::UnusedField;
use crate::event::{Event, StoredOrder, UpdateRequested};

/// An event of the stream, as it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Recorded {
    pub revision: Revision,
    pub id: Uuid,
    /// When the event was written, according to its writer or else the event store. For display and reports.
    pub at: jiff::Timestamp,
    /// When this process first saw the event, on the monotonic clock. For decisions.
    pub seen: Moment,
    pub order: StoredOrder,
    pub body: Body,
    /// Who wrote the event, if that was recorded. For display only: no fold reads it.
    pub origin: Option<Box<Origin>>,
    /// Empty unless this is the request.
    pub request_extras: RequestExtras,
}

/// What a stored request has besides its [`UpdateRequested`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestExtras {
    /// The fields that have no effect.
    pub(crate) unused_fields: Vec<UnusedField>,
    /// The members that the requester saw. Empty if it recorded none.
    pub(crate) members: Vec<Address>,
    /// The instance types that the requester saw.
    pub(crate) types: crate::domain::ids::NodeTypes,
    /// Whether it retries a planned request.
    pub(crate) retries_planned: bool,
}

impl Recorded {
    pub fn new(revision: Revision, id: Uuid, at: jiff::Timestamp, seen: Moment, body: impl Into<Body>) -> Self {
        let order = StoredOrder { position: None, created: at };
        Self {
            revision,
            id,
            at,
            seen,
            order,
            body: body.into(),
            origin: None,
            request_extras: RequestExtras::default(),
        }
    }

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
    /// An event of a newer worker: an unknown type, or data that cannot be parsed. It parks the update.
    Newer { type_name: String },
}

impl From<Event> for Body {
    fn from(event: Event) -> Self {
        Self::Event(Box::new(event))
    }
}
