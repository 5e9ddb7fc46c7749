//! The rule `result`: a completed resize gives each finished node the type that it really has.

use std::time::Duration;

use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::{Checker, Entry, operation};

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

        let Some(&(sent, _)) = self.sent.get(&entry.id) else { return };
        let events = &self.histories[&update];
        if operation(events) != "Ec2InstanceTypeUpdate" || events[0].data.get("rollbackOf").is_some() {
            return;
        }

        let untrue = |outcome: &Value| {
            let n = self.names.iter().position(|name| outcome["node"] == **name)?;
            let name = &self.names[n];
            let actual = w.instance_type(n);
            let planned = events.iter().flat_map(|e| e.list("members")).find(|member| member["node"] == **name)?;
            let is_named = match outcome["result"].as_str()? {
                "updated" => outcome["leftIn"].as_str().is_some_and(|text| text.contains(actual)),
                "skipped" => events.iter().any(|e| e.text("node") == name && e.text("found") == actual),
                _ => return None,
            };

            let is_recent = self.nodes[n].type_changed_at.is_some_and(|at| at + SEEN_WITHIN > sent);
            // The rule `verdict` judges a replaced instance.
            let is_true = planned["newType"] == actual || is_named || is_recent || self.replaced_at(n).is_some();
            (!is_true).then(|| format!("{name} is {actual}, and the result has {outcome}"))
        };

        if let Some(problem) = entry.list("nodes").find_map(untrue) {
            self.violation("result", entry.at, problem);
        }
    }
}
