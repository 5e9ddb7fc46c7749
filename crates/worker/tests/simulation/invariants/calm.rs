//! Checks the whole of an update in which nothing went wrong (L1, S8, S10).

use esdb_rollout_sim::world::World;

use super::{Checker, Entry, operation};

impl Checker {
    /// Without a fault, the update completes, with no more elections and stops than it needs.
    pub(super) fn check_calm_update(&mut self, w: &World, history: &[Entry]) {
        let now = w.now();
        match history.iter().find(|e| e.kind == "UpdateCompleted") {
            Some(end) => self.check_leader_priority(w, end),
            None => self.violation("L1", now, "nothing went wrong, and the update did not complete".into()),
        }

        let canary_elections = history.iter().filter(|e| e.kind == "ElectionRequested").count() as u64;
        if w.elections() > canary_elections.max(1) {
            self.violation("S10", now, format!("nothing went wrong, and {} elections were held", w.elections()));
        }

        let is_task = ["Ec2InstanceReboot", "Scavenge", "Command"].contains(&operation(history));
        let expected_stops = if is_task { 0 } else { 1 };
        if self.nodes.iter().any(|node| node.stops != expected_stops) {
            let what = format!("nothing went wrong, and instances were stopped {:?} times", self.stops());
            self.violation("S8", now, what);
        }
    }
}
