//! Worker slots: the updates that this worker holds, and those it offers for handover. Heartbeats publish both.

use std::collections::BTreeSet;

use tokio::sync::watch;

use crate::codec::HandedOver;
use crate::domain::ids::{Incarnation, UpdateId};

/// The maximum number of handover offers inherited from previous incarnations. The limit bounds the heartbeat's size.
/// No worker makes this many offers.
const MAX_INHERITED_OFFERS: usize = 100;

/// The slot state that a heartbeat publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SlotState {
    /// The updates that occupy a slot.
    pub held: BTreeSet<UpdateId>,
    /// Those of them that do not count towards the limit.
    exempt: BTreeSet<UpdateId>,
    pub handed_over: Vec<HandedOver>,
}

/// The updates whose lease this process holds or is about to acquire.
#[derive(Debug)]
pub(super) struct WorkerSlots {
    limit: usize,
    state: watch::Sender<SlotState>,
}

impl WorkerSlots {
    pub fn new(limit: usize) -> Self {
        WorkerSlots { limit, state: watch::Sender::new(SlotState::default()) }
    }

    /// Subscribes to changes of the slot state.
    pub fn subscribe(&self) -> watch::Receiver<SlotState> {
        self.state.subscribe()
    }

    /// Whether the update occupies a slot.
    pub fn contains(&self, update: UpdateId) -> bool {
        self.state.borrow().held.contains(&update)
    }

    /// Reserves a slot for the update. Returns `false` if none is free.
    pub fn reserve(&self, update: UpdateId) -> bool {
        let mut has_slot = false;
        self.state.send_if_modified(|state| {
            has_slot = state.held.contains(&update) || state.held.len() - state.exempt.len() < self.limit;
            if !has_slot {
                return false;
            }
            state.held.insert(update)
        });
        has_slot
    }

    /// Occupies a slot regardless of the limit, because an update that has already started is never refused.
    pub fn hold(&self, update: UpdateId, is_exempt: bool) {
        self.state.send_if_modified(|state| {
            if is_exempt {
                state.exempt.insert(update);
            }
            state.held.insert(update)
        });
    }

    /// Frees the update's slot.
    pub fn free(&self, update: UpdateId) {
        self.state.send_if_modified(|state| {
            state.exempt.remove(&update);
            state.held.remove(&update)
        });
    }

    /// Offers an update for handover, so that another worker can take over immediately, or withdraws the offer.
    pub fn offer(&self, update: UpdateId, incarnation: Incarnation, is_offered: bool) {
        let offer = HandedOver { update, incarnation };
        self.state.send_if_modified(|state| {
            let was_offered = state.handed_over.contains(&offer);
            if is_offered && !was_offered {
                state.handed_over.push(offer);
            } else if !is_offered {
                state.handed_over.retain(|other| *other != offer);
            }
            is_offered != was_offered
        });
    }

    /// Keeps publishing the offers of a previous incarnation, because this process's first heartbeat replaces the
    /// heartbeat that contained those offers.
    pub fn inherit(&self, offers: Vec<HandedOver>) {
        self.state.send_modify(|state| state.handed_over.extend(offers.into_iter().rev().take(MAX_INHERITED_OFFERS)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn new_update_needs_a_free_slot_but_a_started_one_does_not() {
        let slots = WorkerSlots::new(1);
        let update = |n| UpdateId(Uuid::from_u128(n));
        assert!(slots.reserve(update(1)) && slots.reserve(update(1)), "reserving is idempotent");
        assert!(!slots.reserve(update(2)));
        slots.hold(update(3), false);
        slots.free(update(1));
        assert!(!slots.reserve(update(2)), "a resumed update also occupies a slot");
        slots.free(update(3));
        assert!(slots.reserve(update(2)));
    }
}
