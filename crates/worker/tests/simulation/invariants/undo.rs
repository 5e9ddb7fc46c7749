//! The rule for the operator of `../undo.rs`, who always means the types that the instances had at first.

use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry};
use crate::undo::is_undone;

impl Checker {
    /// Checks the newest event. An update that the operator has rolled back or requested ends on those types, unless it
    /// fails or is cancelled.
    pub(super) fn check_undo(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let is_cancelled = history.iter().any(|e| e.kind == "CancelRequested");
        let has_succeeded = entry.kind == "UpdateCompleted" || entry.kind == "UpdateCancelled" && !is_cancelled;
        if has_succeeded && is_undone(history) {
            self.check_undone(w, &entry.kind);
        }
    }

    /// Compares each instance's type with the operator's intention, because of a `claim` of success.
    pub fn check_undone(&mut self, w: &World, claim: &str) {
        for n in 0..self.nodes.len() {
            let name = &self.names[n];
            // The rule `replica` checks that such a replica is down.
            let leaves_out = |e: &Entry| {
                e.text("node") == name && (e.kind == "ReplicaLeftOut" || e.text("code") == "replicaLeftOut")
                    || e.failed_check("replicaLeftOut", name)
            };
            let is_left_out = n >= self.voters && self.histories.values().flatten().any(leaves_out);
            let has = w.instance_type(n);
            if has != w.config().instance_type && !self.nodes[n].type_changed_externally && !is_left_out {
                self.violation("undo", w.now(), format!("{claim}, but {name} is {has}"));
            }
        }
    }
}
