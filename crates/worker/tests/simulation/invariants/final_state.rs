//! Checks what a run leaves behind.

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry};

impl Checker {
    /// Checks the final state, after all faults are repaired and the update has ended.
    pub fn check_final_state(&mut self, w: &World, update: Uuid, calm: bool) {
        // Only the start of a stopped node needs no recorded intent.
        let may_clean_up = !self.is_quorum_terminated(w);
        for n in 0..self.nodes.len() {
            self.check_is_running(w, n);
            if may_clean_up {
                self.check_priority_restored(w, n);
            }
        }

        if may_clean_up {
            self.check_nothing_is_left(w);
        }

        let history = self.histories.get(&update).cloned().unwrap_or_default();
        self.check_final_types(w, update, &history);
        if calm && !self.access.is_open() {
            self.check_calm_update(w, &history);
        }
    }

    /// S6: the node runs, unless it was stopped externally or cannot start.
    fn check_is_running(&mut self, w: &World, n: usize) {
        // Only an instance's first stop hangs.
        let hang_ends = self.stop_hangs.get(&n).zip(self.nodes[n].off_since).map(|(lasts, since)| since + *lasts);
        let still_hangs =
            hang_ends > Some(w.now()) && w.instance_state(n) == InstanceState::Stopping && self.stops()[n] == 1;
        if w.instance_state(n) != InstanceState::Running
            && !still_hangs
            && !self.nodes[n].stopped_externally
            && !self.cannot_start(w, n)
        {
            self.violation("S6", w.now(), format!("{} is not running", self.names[n]));
        }
    }

    /// S7: the node has the priority that it had before.
    fn check_priority_restored(&mut self, w: &World, n: usize) {
        if self.is_stuck_at(n) || self.nodes[n].priority_disputed {
            return;
        }

        let priority = w.priority(n);
        let before = self.nodes[n].priority;
        if priority != before {
            let what = format!("{} is left with priority {priority}, it had {before}", self.names[n]);
            self.violation("S7", w.now(), what);
        }
    }

    /// No fencing tag, suspension or capacity reservation is left.
    fn check_nothing_is_left(&mut self, w: &World) {
        self.check_no_tags_left(w);

        if !self.is_stuck_after("Group") {
            self.check_groups_restored(w);
        }

        if !self.is_stuck_after("CapacityRequested") {
            for reservation in w.reservations() {
                let what = format!("{} is left, for {}", reservation.id, reservation.instance_type);
                self.violation("reserved", w.now(), what);
            }
        }
    }

    /// S8: each node has the type of its last result. An updated node may have been rolled back since.
    fn check_final_types(&mut self, w: &World, update: Uuid, history: &[Entry]) {
        let results = crate::policy::results(history);
        for result in results.values().filter(|e| e.kind == "NodeUpdated" || e.kind == "NodeRolledBack") {
            let Some(n) = self.node_of(result) else { continue };
            let actual = w.instance_type(n);
            if actual == result.text("type") || self.nodes[n].type_changed_externally {
                continue;
            }

            if !self.was_resized_by_another(update, result.text("node"), actual) {
                let what = format!("{} is {actual}, its {} says {}", self.names[n], result.kind, result.text("type"));
                self.violation("S8", w.now(), what);
            }
        }
    }

    /// Whether another update than this one may have given the node its type.
    fn was_resized_by_another(&self, update: Uuid, node: &str, actual: &str) -> bool {
        let others = self.histories.iter().filter(|(other, _)| **other != update).flat_map(|(_, history)| history);
        // A type change during a recovery start has no `TypeModified` event, so the node's results count too.
        others.filter(|e| e.text("node") == node).any(|e| match e.kind.as_str() {
            "TypeModified" => true,
            "NodeUpdated" | "NodeRolledBack" => e.text("type") == actual,
            _ => false,
        })
    }
}
