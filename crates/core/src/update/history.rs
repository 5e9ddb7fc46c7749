//! An update's events together with their fold, for readers that show both.

use super::Update;
use crate::domain::ids::{NodeName, Revision};
use crate::event::old_streams::refusal_by_text;
use crate::event::{Event, ForeignChangeSeen, Refusal};
use crate::lifecycle::state::{Body, Recorded, State, side_effect};
use crate::lifecycle::steps::describe_change;

/// The events of an update that were read so far, and their fold.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Boxed, because it takes kilobytes, and futures hold several histories.
    pub(super) update: Box<Update>,
    recorded: Vec<Recorded>,
}

impl History {
    /// Adds the next event. A duplicate is ignored.
    pub fn push(&mut self, recorded: Recorded) {
        if recorded.revision < self.next_revision() {
            return;
        }

        self.update.evolve(&recorded);
        self.recorded.push(recorded);
    }

    /// The revision from which to continue reading.
    pub fn next_revision(&self) -> Revision {
        self.state().last_revision().map_or(Revision(0), Revision::next)
    }

    pub fn update(&self) -> &Update {
        &self.update
    }

    /// The node lifecycle.
    pub fn state(&self) -> &State {
        self.update.state()
    }

    pub fn recorded(&self) -> &[Recorded] {
        &self.recorded
    }

    /// Describes each side effect of the node's latest restart, such as a new server version.
    pub fn side_effects(&self, node: &NodeName) -> Vec<String> {
        let mut effects = Vec::new();
        for recorded in &self.recorded {
            let Body::Event(event) = &recorded.body else { continue };
            match &**event {
                Event::NodeSelected(selected) if selected.node == *node => effects.clear(),
                Event::ForeignChangeSeen(change) if change.node == *node => {
                    effects.extend(side_effect::describe(change))
                }
                _ => {}
            }
        }
        effects
    }
}

/// Describes a `ForeignChangeSeen` event.
pub fn describe_foreign_change(change: &ForeignChangeSeen) -> String {
    let refused = match &change.refusal {
        Some(refusal) => refusal.describe(&change.what),
        None if Refusal::is_reported_as(&change.what) => refusal_by_text(&change.found).describe(&change.what),
        None => None,
    };
    refused.unwrap_or_else(|| describe_change(&change.what, &change.found))
}

impl Extend<Recorded> for History {
    fn extend<I: IntoIterator<Item = Recorded>>(&mut self, events: I) {
        for recorded in events {
            self.push(recorded);
        }
    }
}

impl FromIterator<Recorded> for History {
    fn from_iter<I: IntoIterator<Item = Recorded>>(events: I) -> Self {
        let mut history = Self::default();
        history.extend(events);
        history
    }
}
