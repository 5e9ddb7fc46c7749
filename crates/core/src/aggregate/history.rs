//! An update's events together with their fold, for readers that show both.

use std::collections::BTreeMap;

use super::{Entry, Extension, Refusal, Update, Workloads};
use crate::domain::ids::{NodeName, Revision};
use crate::update::event::{Event, ForeignChangeSeen};
use crate::update::lifecycle::describe_change;
use crate::update::old_streams::refusal_by_text;
use crate::update::state::{Body, Recorded, State, side_effect};

/// The events of an update that were read so far, and their fold.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Boxed, because it takes kilobytes, and futures hold several histories.
    pub(super) update: Box<Update>,
    recorded: Vec<Recorded>,
    extensions: BTreeMap<Revision, Extension>,
    workloads: BTreeMap<Revision, Workloads>,
}

impl History {
    /// Adds the next event. A duplicate is ignored.
    pub fn push(&mut self, entry: Entry) {
        if entry.recorded.revision < self.next_revision() {
            return;
        }

        self.update.evolve(&entry);
        if let Some(extension) = entry.extension {
            self.extensions.insert(entry.recorded.revision, extension);
        }
        if let Some(workloads) = entry.workloads {
            self.workloads.insert(entry.recorded.revision, workloads);
        }
        self.recorded.push(entry.recorded);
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

    /// The events, as the released `decode` reads them.
    pub fn recorded(&self) -> &[Recorded] {
        &self.recorded
    }

    /// The extension of the event at this revision.
    pub fn extension(&self, revision: Revision) -> Option<&Extension> {
        self.extensions.get(&revision)
    }

    /// The field `workloads` of the event at this revision.
    pub fn workloads(&self, revision: Revision) -> Option<&Workloads> {
        self.workloads.get(&revision)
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

/// Describes a `ForeignChangeSeen` event that has this extension.
pub fn describe_foreign_change(change: &ForeignChangeSeen, extension: Option<&Extension>) -> String {
    let refused = match extension {
        Some(Extension::Refused(refusal)) => refusal.describe(&change.what),
        _ if Refusal::is_reported_as(&change.what) => refusal_by_text(&change.found).describe(&change.what),
        _ => None,
    };
    refused.unwrap_or_else(|| describe_change(&change.what, &change.found))
}

impl Extend<Entry> for History {
    fn extend<I: IntoIterator<Item = Entry>>(&mut self, entries: I) {
        for entry in entries {
            self.push(entry);
        }
    }
}

impl FromIterator<Entry> for History {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let mut history = Self::default();
        history.extend(entries);
        history
    }
}
