//! Checks what a run leaves behind.

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, operation};

impl Checker {
    /// Checks the final state, after all faults are repaired and the update has ended.
    pub fn check_final_state(&mut self, w: &World, update: Uuid, calm: bool) {
        let now = w.now();
        // Only the start of a stopped node needs no recorded intent.
        let may_clean_up = !self.is_quorum_terminated(w);
        for n in 0..self.nodes.len() {
            if w.instance_state(n) != InstanceState::Running
                && !self.nodes[n].stopped_externally
                && !self.cannot_start(w, n)
            {
                let what = format!("{} is not running", self.names[n]);
                self.violation("S6", now, what);
            }
            let (priority, before) = (w.priority(n), self.nodes[n].priority);
            if may_clean_up && !self.is_stuck_at(n) && !self.nodes[n].priority_disputed && priority != before {
                let what = format!("{} is left with priority {priority}, it had {before}", self.names[n]);
                self.violation("S7", now, what);
            }
        }
        if may_clean_up {
            self.check_no_tags_left(w);
        }
        if may_clean_up && !self.is_stuck_after("Group") {
            self.check_groups_restored(w);
        }
        if may_clean_up && !self.is_stuck_after("CapacityRequested") {
            for reservation in w.reservations() {
                let what = format!("{} is left, for {}", reservation.id, reservation.instance_type);
                self.violation("reserved", now, what);
            }
        }
        let history = self.histories.get(&update).cloned().unwrap_or_default();
        let results = crate::policy::results(&history);
        // Use each node's last result, because an updated node may have been rolled back since.
        for e in results.values().filter(|e| e.kind == "NodeUpdated" || e.kind == "NodeRolledBack") {
            let Some(n) = self.names.iter().position(|name| name == e.text("node")) else { continue };
            let is = w.instance_type(n).to_owned();
            // A later update may have changed the type again.
            let again = self.histories.iter().filter(|(other, _)| **other != update).flat_map(|(_, h)| h);
            let mut again = again.filter(|f| f.text("node") == e.text("node"));
            // A type change during a recovery start has no `TypeModified` event, so also check the later update's node
            // results.
            let again = again.any(|f| match f.kind.as_str() {
                "TypeModified" => true,
                "NodeUpdated" | "NodeRolledBack" => f.text("type") == is,
                _ => false,
            });
            if is != e.text("type") && !self.nodes[n].type_changed_externally && !again {
                let what = format!("{} is {is}, its {} says {}", self.names[n], e.kind, e.text("type"));
                self.violation("S8", now, what);
            }
        }
        if calm {
            match history.iter().find(|e| e.kind == "UpdateCompleted") {
                Some(end) => self.check_leader_priority(w, end),
                None => self.violation("L1", now, "nothing went wrong, and the update did not complete".into()),
            }
            let for_canary = history.iter().filter(|e| e.kind == "ElectionRequested").count() as u64;
            if w.elections() > for_canary.max(1) {
                self.violation("S10", now, format!("nothing went wrong, and {} elections were held", w.elections()));
            }
            let stops = u32::from(!["Ec2InstanceReboot", "Scavenge", "Command"].contains(&operation(&history)));
            if self.nodes.iter().any(|n| n.stops != stops) {
                let what = format!("nothing went wrong, and instances were stopped {:?} times", self.stops());
                self.violation("S8", now, what);
            }
        }
    }
}
