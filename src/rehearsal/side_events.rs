//! Side events of a rehearsal, which are shown with the history but are not in the update's stream: hook runs against
//! the simulated proxy, and the start and end of a change freeze.

use std::sync::{Arc, Mutex, PoisonError};

use jiff::Timestamp;

use crate::domain::ids::NodeName;

/// A side event: something that happened during a rehearsal, outside the update's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aside {
    /// When it happened.
    pub at: Timestamp,
    /// The name of the hook, or the type of an event in another stream.
    pub name: &'static str,
    /// The affected node, if any.
    pub node: Option<NodeName>,
    /// A human-readable description.
    pub told: String,
}

/// A shared queue of side events that have not been displayed yet.
#[derive(Clone, Debug, Default)]
pub struct Asides(Arc<Mutex<Vec<Aside>>>);

impl Asides {
    pub(super) fn push(&self, at: Timestamp, name: &'static str, node: Option<NodeName>, told: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Aside { at, name, node, told });
    }

    /// Removes and returns the side events up to and including `moment`.
    pub fn take_until(&self, moment: Timestamp) -> Vec<Aside> {
        let mut asides = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (taken, left) = asides.drain(..).partition(|aside| aside.at <= moment);
        *asides = left;
        taken
    }
}
