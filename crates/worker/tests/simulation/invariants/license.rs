//! The `license` rule: a licensed node's license is recorded accurately, and its loss blocks the next node.

use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry, is_rolling_back};

/// What is wrong with the license in a `CaughtUp` event of node `n`.
fn untrue_license(w: &World, history: &[Entry], n: usize, caught_up: &Entry) -> Option<String> {
    let node = caught_up.text("node");
    let was_licensed = history.iter().flat_map(|e| e.list("licensed")).any(|name| name == node);
    match caught_up.text("license") {
        "" if was_licensed => Some(format!("the license of {node} was not checked")),
        "valid" if !w.license_covers(n) => Some(format!("{node} has no valid license")),
        "invalid" if w.license_covers(n) => Some(format!("{node} has a valid license")),
        _ => None,
    }
}

/// A node that was updated since the last resume, and had caught up with an invalid or unknown license.
fn node_that_lost_its_license(history: &[Entry]) -> Option<&str> {
    let has_lost_license = |updated: &&Entry| {
        let caught_up = history[..updated.revision as usize].iter().rfind(|e| e.kind == "CaughtUp");
        caught_up.is_some_and(|e| matches!(e.text("license"), "invalid" | "unknown"))
    };

    let since_resume = history.iter().rev().take_while(|e| e.kind != "UpdateResumed");
    since_resume.filter(|e| e.kind == "NodeUpdated").find(has_lost_license).map(|e| e.text("node"))
}

impl Checker {
    pub(super) fn check_license(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let node = entry.text("node");
        let Some(n) = self.node_of(entry) else { return };

        let problem = match entry.kind.as_str() {
            "CaughtUp" if !self.nodes[n].type_changed_externally => untrue_license(w, history, n, entry),
            "NodeSelected" if !is_rolling_back(history) => {
                node_that_lost_its_license(history).map(|earlier| format!("{earlier} lost its license before {node}"))
            }
            _ => None,
        };

        if let Some(problem) = problem {
            self.violation("license", w.now(), problem);
        }
    }
}
