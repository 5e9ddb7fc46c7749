//! Released items that the program itself no longer uses.

use std::collections::BTreeSet;

use super::Queue;
use crate::domain::ids::UpdateId;
use crate::ports::Position;

impl Queue {
    /// The updates that are set aside.
    pub fn set_aside(&self) -> &BTreeSet<UpdateId> {
        &self.set_aside
    }

    /// The log position of an unfinished update's admission, if the store reports positions.
    pub fn admitted_at(&self, update: UpdateId) -> Option<Position> {
        let mut active = self.clusters.values().filter_map(|known| known.active);
        active.find(|(_, active)| *active == update).and_then(|(order, _)| order.position)
    }
}
