//! The `copy` rule for requests: one that was made for another cluster is neither accepted, nor does it cancel an update.

use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry};
use crate::play::REQUEST_FOR_THE_COPY;

impl Checker {
    pub(super) fn check_foreign_request(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let is_accepted = update == REQUEST_FOR_THE_COPY && entry.kind == "UpdateAccepted";
        let has_cancelled = entry.text("supersededBy") == REQUEST_FOR_THE_COPY.to_string();
        if is_accepted || (has_cancelled && self.polls_reliably()) {
            self.violation("copy", w.now(), format!("a request for another cluster has caused {}", entry.kind));
        }
    }
}
