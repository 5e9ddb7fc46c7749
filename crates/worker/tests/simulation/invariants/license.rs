//! The `license` rule: a licensed node's license is recorded accurately, and its loss blocks the next node.

use esdb_rollout_sim::world::{LicenseServer, World};
use uuid::Uuid;

use super::entry::planned_member;
use super::{Checker, Entry, is_follow_up, is_rolling_back};

/// Whether the update has given node `n` a type of another size, and is no rollback. The types all differ in size.
fn is_a_new_machine(w: &World, history: &[Entry], n: usize) -> bool {
    let planned = planned_member(history, &w.config().names[n]);
    !is_follow_up(history) && planned.is_some_and(|member| member["oldType"] != w.instance_type(n))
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
    /// What is wrong with the license in a `CaughtUp` event of node `n`.
    fn untrue_license(&self, w: &World, history: &[Entry], n: usize, caught_up: &Entry) -> Option<String> {
        let node = caught_up.text("node");
        let was_licensed = history.iter().flat_map(|e| e.list("licensed")).any(|name| name == node);
        let is_temporary = w.has_temporary_license(n);
        let has_license = is_temporary || w.license_covers(n);

        // If only some licenses were temporary at the plan, a worker's verdict depends on which ones it could read.
        let is_unvalidated = is_temporary && is_a_new_machine(w, history, n);
        let must_not_count = is_unvalidated && self.nodes.iter().all(|node| !node.had_temporary_license);
        let need_not_count = is_unvalidated && w.license_server() != LicenseServer::NeverReached;

        match caught_up.text("license") {
            "" if was_licensed => Some(format!("the license of {node} was not checked")),
            "valid" if !has_license => Some(format!("{node} has no valid license")),
            "valid" if must_not_count => Some(format!("{node} is a new machine with only a temporary license")),
            "invalid" if has_license && !need_not_count => Some(format!("{node} has a valid license")),
            _ => None,
        }
    }

    pub(super) fn check_license(&mut self, w: &World, update: Uuid, entry: &Entry) {
        if entry.kind == "UpdatePlanned" {
            for (n, node) in self.nodes.iter_mut().enumerate() {
                node.had_temporary_license = w.has_temporary_license(n);
            }
        }

        let history = &self.histories[&update];
        let node = entry.text("node");
        let Some(n) = self.node_of(entry) else { return };

        let problem = match entry.kind.as_str() {
            "CaughtUp" if !self.nodes[n].type_changed_externally => self.untrue_license(w, history, n, entry),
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
