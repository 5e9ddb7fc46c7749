//! Worker slots: the updates that this worker holds, and those it offers for handover. Heartbeats publish both.

use std::collections::BTreeSet;

use tokio::sync::watch;

use crate::codec::HandedOver;
use crate::domain::ids::{Incarnation, UpdateId};

/// The maximum number of handover offers inherited from previous incarnations. No worker makes this many.
const INHERITED_MAX: usize = 100;

/// The slot state that a heartbeat publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct InHands {
    pub in_hand: BTreeSet<UpdateId>,
    pub handed_over: Vec<HandedOver>,
}

/// The updates whose lease this process holds or is about to acquire.
#[derive(Debug)]
pub(super) struct Hands {
    limit: usize,
    told: watch::Sender<InHands>,
}

impl Hands {
    pub fn new(limit: usize) -> Self {
        Hands { limit, told: watch::Sender::new(InHands::default()) }
    }

    /// Subscribes to changes of the slot state.
    pub fn told(&self) -> watch::Receiver<InHands> {
        self.told.subscribe()
    }

    /// Whether the update occupies a slot.
    pub fn hold_it(&self, update: UpdateId) -> bool {
        self.told.borrow().in_hand.contains(&update)
    }

    /// Reserves a slot for the update. Returns `false` if none is free.
    pub fn reserve(&self, update: UpdateId) -> bool {
        let mut taken = false;
        self.told.send_if_modified(|told| {
            taken = told.in_hand.contains(&update) || told.in_hand.len() < self.limit;
            taken && told.in_hand.insert(update)
        });
        taken
    }

    /// Occupies a slot regardless of the limit, because an update that has already started is never refused.
    pub fn hold(&self, update: UpdateId) {
        self.told.send_if_modified(|told| told.in_hand.insert(update));
    }

    /// Frees the update's slot.
    pub fn let_go(&self, update: UpdateId) {
        self.told.send_if_modified(|told| told.in_hand.remove(&update));
    }

    /// Offers an update for handover, so that another worker can take over immediately, or withdraws the offer.
    pub fn offer(&self, update: UpdateId, incarnation: Incarnation, is_offered: bool) {
        let offer = HandedOver { update, incarnation };
        self.told.send_if_modified(|told| {
            let was_offered = told.handed_over.contains(&offer);
            if is_offered && !was_offered {
                told.handed_over.push(offer);
            } else if !is_offered {
                told.handed_over.retain(|other| *other != offer);
            }
            is_offered != was_offered
        });
    }

    /// Keeps publishing the offers of a previous incarnation, because this process's heartbeats replace its last one.
    pub fn inherit(&self, offers: Vec<HandedOver>) {
        self.told.send_modify(|told| told.handed_over.extend(offers.into_iter().rev().take(INHERITED_MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_new_update_needs_a_free_hand_and_one_that_was_begun_does_not() {
        let hands = Hands::new(1);
        let update = |n| UpdateId(Uuid::from_u128(n));
        assert!(hands.reserve(update(1)) && hands.reserve(update(1)), "reserving is idempotent");
        assert!(!hands.reserve(update(2)));
        hands.hold(update(3));
        hands.let_go(update(1));
        assert!(!hands.reserve(update(2)), "a resumed update also occupies a slot");
        hands.let_go(update(3));
        assert!(hands.reserve(update(2)));
    }
}
