//! Conversions for released functions, which have only what the released `decode` and `fold` return.

use super::{Entry, History, Spec};
use crate::domain::ids::Revision;
use crate::update::event::Event;
use crate::update::state::{Body, Recorded};

impl Entry {
    /// Wraps an event from the released `decode`. The added fields and types are lost, as is every operation other than
    /// a resize or a restart.
    pub fn from_recorded(recorded: Recorded) -> Self {
        let event = if let Body::Event(event) = &recorded.body { Some(&**event) } else { None };
        let spec = match event {
            Some(Event::UpdateRequested(request)) if recorded.revision == Revision(0) => Some(request.strategy.into()),
            _ => None,
        };
        Self { recorded, extension: None, spec, unused_fields: Vec::new(), members: Vec::new(), workloads: None }
    }
}

impl History {
    /// A history whose events are not available, and of which only the spec is known.
    pub fn of_spec(spec: Spec) -> Self {
        let mut history = Self::default();
        history.update.spec = spec;
        history
    }
}
