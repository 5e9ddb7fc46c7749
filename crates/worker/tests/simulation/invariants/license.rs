//! The `license` rule: a licensed node's license is recorded accurately, and its loss blocks the next node.

use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry, is_rolling_back};

impl Checker {
    pub(super) fn check_license(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let node = entry.text("node");
        let Some(n) = self.node_of(entry) else { return };

        let problem = match entry.kind.as_str() {
            "CaughtUp" if !self.nodes[n].type_changed_externally => {
                let is_licensed = history.iter().flat_map(|e| e.list("licensed")).any(|name| name == node);
                match (entry.text("license"), w.license_covers(n)) {
                    ("", _) if is_licensed => Some(format!("the license of {node} was not checked")),
                    ("valid", false) => Some(format!("{node} has no valid license")),
                    ("invalid", true) => Some(format!("{node} has a valid license")),
                    _ => None,
                }
            }
            "NodeSelected" if !is_rolling_back(history) => {
                let since_resume = history.iter().rev().take_while(|e| e.kind != "UpdateResumed");
                let mut updated = since_resume.filter(|e| e.kind == "NodeUpdated");
                let has_lost_license = |updated: &&Entry| {
                    let caught_up = history[..updated.revision as usize].iter().rfind(|e| e.kind == "CaughtUp");
                    caught_up.is_some_and(|e| matches!(e.text("license"), "invalid" | "unknown"))
                };
                updated.find(has_lost_license).map(|e| format!("{} lost its license before {node}", e.text("node")))
            }
            _ => None,
        };

        if let Some(problem) = problem {
            self.violation("license", w.now(), problem);
        }
    }
}
