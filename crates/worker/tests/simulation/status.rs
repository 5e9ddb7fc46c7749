//! Checks the status view, which the product builds from the stream, against the simulated world.

use std::time::Duration;

use esdb_rollout_core::aggregate::History;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::World;
use esdb_rollout_views::current_node::Condition;
use esdb_rollout_views::trouble::{Account, Heard};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::invariants::{Checker, Entry, START, operation};

/// The API, which polls the current node, shows it as down within this many seconds.
const SHOWN_WITHIN: u32 = 3;

/// The same for `status`, which reads only the stream. It allows for the takeover after a worker's crash.
const RECORDED_WITHIN: u32 = 40;

/// A node update that takes this long must include a health check.
const POLLED_WITHIN: Duration = Duration::from_secs(45);

/// Checks the status of one update as it progresses.
#[derive(Debug, Default)]
pub struct StatusCheck {
    history: History,
    /// How many seconds a node has been down without being shown as down.
    unshown: u32,
    /// How many seconds the current node has been down without the stream recording it.
    unrecorded: u32,
    /// Whether every node responded at the last comparison.
    was_well: bool,
}

impl StatusCheck {
    /// The status that the API returns now.
    fn status(&mut self, update: Uuid, events: &[Entry], w: &World) -> Value {
        for e in &events[self.history.recorded().len()..] {
            self.history.push(e.decode(update));
        }
        let current = self.history.state().in_hand.as_ref();
        let current = current.and_then(|hand| w.config().names.iter().position(|name| name == hand.node.as_str()));
        let mut heard = Heard::default();
        heard.current_node_unresponsive = current.is_some_and(|n| w.reachability(n) != Reachability::Answers);
        let is_recorded = Condition::of(self.history.state(), &self.history) == Some(Condition::Down);
        self.unrecorded = if heard.current_node_unresponsive && !is_recorded { self.unrecorded + 1 } else { 0 };
        json!(Account::in_history(UpdateId(update), &self.history, &heard, START + w.now()))
    }

    /// Compares the status with the world. Must be called once per second.
    pub fn compare(&mut self, checker: &mut Checker, w: &World, update: Uuid) {
        let Some(events) = checker.histories.get(&update) else { return };
        let is_well = (0..w.node_count()).all(|n| w.reachability(n) == Reachability::Answers);
        if std::mem::replace(&mut self.was_well, is_well) && is_well && events.len() == self.history.recorded().len() {
            return;
        }
        let status = self.status(update, events, w);
        if let Some(untrue) = self.untrue(checker, w, events, &status) {
            checker.violation("status", w.now(), format!("{untrue}: {status}"));
        }
    }

    fn untrue(&mut self, checker: &Checker, w: &World, events: &[Entry], status: &Value) -> Option<String> {
        if let Some(broken) = &self.history.state().broken {
            return Some(format!("the stream does not fold: {broken:?}"));
        }
        if status["strategy"] != operation(events) {
            return Some("it names another operation".into());
        }
        let names = &w.config().names;
        let is_listed = |n: usize| status["notRunning"].as_array().is_some_and(|down| down.contains(&json!(names[n])));
        let is_down = |n: usize| w.reachability(n) != Reachability::Answers;
        let unshown = (0..names.len()).find(|n| is_down(*n) && !is_listed(*n));
        self.unshown = unshown.map_or(0, |_| self.unshown + 1);
        if let Some(n) = unshown.filter(|_| self.unshown > SHOWN_WITHIN) {
            return Some(format!("{} is down, but not shown as down", names[n]));
        }
        if self.unrecorded > RECORDED_WITHIN {
            return Some("the current node is down, and the stream does not say so".into());
        }
        let is_task =
            !operation(events).starts_with("Ec2InstanceRestart") && operation(events) != "Ec2InstanceTypeUpdate";
        let end = events.iter().find(|e| e.is_end());
        for node in status["nodes"].as_array().into_iter().flatten() {
            let n = names.iter().position(|name| node["name"] == **name)?;
            let is_current = status["inHand"] == names[n];
            let is_changed = if is_task { checker.task_succeeded(n) == Some(true) } else { checker.stops()[n] > 0 };
            let mut warnings = status["warnings"].as_array().into_iter().flatten();
            let is_unknown = warnings.any(|warning| warning["code"] == "outcomeUnknown" && warning["node"] == names[n]);
            // A scavenge has several runs, so it can stop early although its last run succeeded.
            let is_partial = operation(events) == "Scavenge" && node["phase"] == "stopped early";
            let untrue = match node["result"].as_str() {
                _ if is_listed(n) && !is_current && !is_down(n) => "serves, and is shown as down",
                _ if !is_current && node["type"] != w.instance_type(n) => "has another type",
                Some("updated") if !is_changed => "is shown as updated, and is not",
                Some("updated") if !was_polled(checker, events, &names[n]) => "was updated without a health check",
                Some("pending") if end.is_some_and(|e| e.kind == "UpdateCompleted") => "is left out",
                Some("pending" | "skipped") if !is_current && is_changed && !is_unknown && !is_partial => {
                    "was changed, and is shown as untouched"
                }
                _ => continue,
            };
            return Some(format!("{} {untrue}", names[n]));
        }
        let verdict = end.map(|e| e.kind.trim_start_matches("Update").to_lowercase());
        let is_open = ["running", "parked"].iter().any(|open| status["verdict"] == *open);
        verdict.map_or(!is_open, |verdict| status["verdict"] != verdict).then(|| "the verdict is wrong".to_owned())
    }
}

/// Whether `while_out` was polled during a node's task. Also true if there is no such hook, the task was short, or the
/// worker changed.
fn was_polled(checker: &Checker, events: &[Entry], node: &str) -> bool {
    let has_hook = events.iter().any(|e| e.data["hooks"].get("whileOut").is_some());
    let last = |kind: &str| events.iter().rfind(|e| e.kind == kind && e.text("node") == node);
    let Some((began, ended)) = last("TaskStarted").zip(last("NodeUpdated")) else { return true };
    let is_due = has_hook && began.incarnation == ended.incarnation && began.at + POLLED_WITHIN < ended.at;
    !is_due || checker.polls_between(began.at, ended.at) > 0
}
