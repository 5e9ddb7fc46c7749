//! What happens beside a rehearsed update, and is no event of it: what the hooks do to the simulated proxy, and a freeze.

use std::sync::{Arc, Mutex, PoisonError};

use jiff::Timestamp;

use crate::domain::ids::NodeName;

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Aside {
    /// When.
    pub at: Timestamp,
    /// What it is called: a hook, or the type of an event in another stream.
    pub name: &'static str,
    /// The node that it is about.
    pub node: Option<NodeName>,
    /// For people.
    pub told: String,
}

/// All of them that nobody has taken yet.
#[derive(Clone, Debug, Default)]
pub struct Asides(Arc<Mutex<Vec<Aside>>>);

impl Asides {
    pub(super) fn tell(&self, at: Timestamp, name: &'static str, node: Option<NodeName>, told: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Aside { at, name, node, told });
    }

    /// Takes those up to a moment.
    pub fn take_until(&self, moment: Timestamp) -> Vec<Aside> {
        let mut asides = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (taken, left) = asides.drain(..).partition(|aside| aside.at <= moment);
        *asides = left;
        taken
    }
}
