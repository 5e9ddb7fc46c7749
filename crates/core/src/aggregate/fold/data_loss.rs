//! The data losses that no operator has reviewed. Each plan lists those of all earlier updates, so the next update
//! needs to read only the last one that was planned.

use std::collections::BTreeMap;

use super::Folded;
use crate::aggregate::{Extension, GateName, Update};
use crate::domain::catch_up::DataKept;
use crate::domain::data_loss::DataLoss;
use crate::domain::ids::{NodeName, UpdateId};
use crate::update::event::Event;
use crate::update::state::State;

#[derive(Clone, Debug, Default)]
pub(in crate::aggregate) struct DataLosses {
    /// The losses of earlier updates, until an operator retries this update at their gate.
    pub earlier: Vec<DataLoss>,
    /// The losses of this update, until an operator retries it while it is on hold.
    own: BTreeMap<NodeName, jiff::Timestamp>,
    is_on_hold: bool,
}

impl DataLosses {
    /// Folds one event. `state` must already include it. `retried` is the gate that the event overrides.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State, retried: Option<GateName>) {
        match (folded.event, folded.extension) {
            (_, Some(Extension::Planned(planned))) => self.earlier.clone_from(&planned.data_losses),
            (Some(Event::CaughtUp(e)), _) if e.data_kept.kept == DataKept::No && state.member(&e.node).is_some() => {
                self.own.insert(e.node.clone(), folded.recorded.at);
            }
            _ if retried == Some(GateName::DataLoss) => self.earlier.clear(),
            _ if self.is_on_hold && state.failure.is_none() => self.own.clear(),
            _ => {}
        }
        self.is_on_hold = state.held();
    }
}

impl Update {
    /// The losses that bind the next update, with the latest one of each node. `id` is this update's id.
    #[doc(hidden)]
    pub fn unreviewed_data_losses(&self, id: UpdateId) -> Vec<DataLoss> {
        let DataLosses { earlier, own, .. } = &self.data_losses;
        let earlier = earlier.iter().filter(|loss| !own.contains_key(&loss.node)).cloned();
        earlier.chain(own.iter().map(|(node, at)| DataLoss { node: node.clone(), update: id, at: *at })).collect()
    }
}
