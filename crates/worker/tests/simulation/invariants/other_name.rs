//! The `name` rule: a cluster that another name has planned gets its first plan only with a waiver, and no other request
//! is rejected for its name.

use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry, has_event};
use crate::other_name::CHECK;

impl Checker {
    pub(super) fn check_other_name(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let is_rejected = entry.kind == "UpdateRejected" && entry.list("reasons").any(|reason| reason["code"] == CHECK);
        if !is_rejected && entry.kind != "UpdatePlanned" {
            return;
        }

        let is_ours = |n: usize| {
            let has_node = |(instance, host): &(String, String)| {
                self.of_instance(instance) == Some(n) && *host == w.address(n).host
            };
            self.planned_by_another_name.iter().any(has_node)
        };
        let was_planned =
            self.histories.iter().any(|(id, history)| *id != update && has_event(history, "UpdatePlanned"));
        let is_waived = self.histories[&update].iter().any(|e| e.kind == "CheckWaived" && e.text("check") == CHECK);
        let must_be_rejected = (0..w.node_count()).any(is_ours) && !was_planned && !is_waived;

        if is_rejected && !must_be_rejected {
            self.violation("name", w.now(), "a request is rejected for its name without cause".into());
        }
        // A name that cannot be read is passed over.
        if !is_rejected && must_be_rejected && !self.has_denied_reads() {
            self.violation("name", w.now(), "a cluster that has another name is planned without a waiver".into());
        }
    }
}
