//! The rule `result`: a completed resize gives each finished node the type that it really has.

use std::time::Duration;

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::{Checker, Entry, is_follow_up, operation, planned_member};

/// A description may be 20 s old when it is used, and 10 s out of date when EC2 sends it.
const SEEN_WITHIN: Duration = Duration::from_secs(30);

impl Checker {
    pub fn has_external_type(&self, n: usize) -> bool {
        self.nodes[n].type_changed_at.is_some()
    }

    pub(super) fn check_result(&mut self, w: &World, update: Uuid, entry: &Entry) {
        if entry.kind != "UpdateCompleted" {
            return;
        }

        let Some(sent) = self.sent.get(&entry.id) else { return };
        let history = &self.histories[&update];
        if operation(history) != "Ec2InstanceTypeUpdate" || is_follow_up(history) {
            return;
        }

        let problem = entry.list("nodes").find_map(|outcome| self.unreported_type(w, history, entry, outcome, sent.at));
        if let Some(problem) = problem {
            self.violation("result", entry.at, problem);
        }
    }

    /// What is wrong with the `outcome` of a finished node, if that has another type than planned.
    fn unreported_type(
        &self,
        w: &World,
        history: &[Entry],
        end: &Entry,
        outcome: &Value,
        sent: Duration,
    ) -> Option<String> {
        let n = self.names.iter().position(|name| outcome["node"] == **name)?;
        let name = &self.names[n];
        let actual = w.instance_type(n);
        let planned = planned_member(history, name)?;
        if planned["newType"] == actual {
            return None;
        }

        // The rule `verdict` judges a replaced instance.
        let has_just_changed = self.nodes[n].type_changed_at.is_some_and(|at| at + SEEN_WITHIN > sent);
        if has_just_changed || self.replaced_at(n).is_some() {
            return None;
        }

        // The last type of a terminated instance does not matter, if the result shows that the node is down.
        if w.instance_state(n) == InstanceState::Terminated && end.list("notRunning").any(|node| node == name) {
            return None;
        }

        let is_reported = match outcome["result"].as_str()? {
            "updated" => outcome["leftIn"].as_str().is_some_and(|text| text.contains(actual)),
            "skipped" => history.iter().any(|e| e.text("node") == name && e.text("found") == actual),
            _ => return None,
        };
        (!is_reported).then(|| format!("{name} is {actual}, and the result has {outcome}"))
    }
}
