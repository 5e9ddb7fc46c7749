//! This process's polls of the update's capacity reservations.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::capacity::Reservation;
use crate::domain::ids::InstanceType;
use crate::domain::time::Moment;

/// The update's capacity reservations, as EC2 lists them.
#[derive(Debug, Default)]
pub struct ReservationWatch {
    /// The latest list, and when it was requested.
    pub(in crate::update) listed: Option<(Moment, Vec<Reservation>)>,
    /// When the latest poll returned, and its error.
    pub(in crate::update) polled: Option<(Moment, Option<String>)>,
    pub(super) free_since: BTreeMap<InstanceType, Moment>,
    /// When each reservation was last listed, by tag.
    pub(in crate::update) last_listed: BTreeMap<String, Moment>,
    /// Tags of the reservations whose cancellation EC2 accepted.
    pub(in crate::update) cancelled: BTreeSet<String>,
}

impl ReservationWatch {
    /// Records the result of a poll that was sent at `asked`.
    pub fn observe(&mut self, asked: Moment, returned: Moment, answer: Result<Vec<Reservation>, String>) {
        self.polled = Some((returned, answer.as_ref().err().cloned()));
        let Ok(listed) = answer else { return };

        let free_types = || listed.iter().filter(|reservation| reservation.is_free).map(|free| &free.instance_type);
        self.free_since.retain(|known, _| free_types().any(|free| free == known));
        for instance_type in free_types() {
            self.free_since.entry(instance_type.clone()).or_insert(asked);
        }

        self.last_listed.extend(listed.iter().map(|reservation| (reservation.tag.clone(), asked)));
        self.listed = Some((asked, listed));
    }

    /// Notes that EC2 accepted a cancellation, which makes earlier lists outdated.
    pub fn note_cancelled(&mut self, reservation: &Reservation) {
        self.listed = None;
        self.polled = None;
        self.cancelled.insert(reservation.tag.clone());
    }
}
