//! The `canary` rule: no second voter is stopped before a canary has passed, each verdict is true of the world, and
//! its elections lose no write and leave no priority changed. The `first write` rule: no node is selected for a canary
//! before the cluster has accepted a write of the probe.

use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_sim::world::World;

use super::outages::responds;
use super::{Checker, Entry, is_rolling_back};

/// A canary whose type adds this much to each write must fail. The product's limit is 50 ms.
const TOO_SLOW: Duration = Duration::from_millis(70);

const RESIGNATIONS_MAX: usize = 6;

/// Whether a failed canary is being made to resign.
pub fn is_recovery(entry: &Entry) -> bool {
    entry.kind == "ElectionRequested" && entry.text("purpose") == "recovery"
}

/// The canary of the latest `CanarySelected`.
pub fn canary_of(history: &[Entry]) -> &str {
    history.iter().rfind(|e| e.kind == "CanarySelected").map_or("", |e| e.text("node"))
}

impl Checker {
    pub(super) fn check_canary(&mut self, w: &World, entry: &Entry) {
        let history = self.history();
        let Some(seconds) = history.first().and_then(|request| request.data["canary"]["seconds"].as_f64()) else {
            return;
        };
        if history.last().is_none_or(|last| last.id != entry.id) {
            return;
        }

        let has_written = self.probe_writes.last().is_some_and(|at| *at >= history[0].at);
        if entry.kind == "NodeSelected" && !has_written && !is_rolling_back(history) {
            let what = format!("{} is selected before any probe write", entry.text("node"));
            self.violation("first write", entry.at, what);
        }

        let n = self.node_of(entry);
        let has_lost = |leader: usize| self.voters > 2 && !w.has_every_acknowledged_record(leader);
        let untrue = match (entry.kind.as_str(), n) {
            ("NodeSelected", Some(n)) if n < self.voters => self.unproven_type(w),
            ("UpdateCompleted", _) => self.unproven_type(w),
            ("CanaryPassed", Some(n)) => self.untrue_of_pass(w, n, seconds),
            ("CanaryFailed", Some(n)) => self.untrue_of_failure(w, n, entry),
            ("ElectionRequested", _) => self.needless_election(entry),
            ("ElectionEnded", _) => w.leader().is_some_and(has_lost).then(|| "an acknowledged write is lost".into()),
            ("UpdateFailed", _) if entry.text("code") == "canaryFailed" => self.not_recovered(w),
            _ => None,
        };

        if let Some(untrue) = untrue.or_else(|| self.changed_priority(w, entry)) {
            self.violation("canary", entry.at, format!("{} {}: {untrue}", entry.kind, entry.text("node")));
        }
    }

    fn was_resized_externally(&self) -> bool {
        self.nodes.iter().any(|node| node.type_changed_externally)
    }

    fn planned_type(&self, n: usize, which: &str) -> Option<&str> {
        let members = self.history().iter().filter(|e| e.kind == "UpdatePlanned").flat_map(|plan| plan.list("members"));
        members.into_iter().find(|member| member["node"] == self.names[n])?[which].as_str()
    }

    /// A new type of a voter that has not passed as the leader, although another voter has a different one.
    fn unproven_type(&self, w: &World) -> Option<String> {
        let history = self.history();
        if is_rolling_back(history) || self.was_resized_externally() {
            return None;
        }

        let has_passed = |instance_type: &str| {
            let selected = |at: usize| history[..at].iter().rfind(|e| e.kind == "CanarySelected");
            let passes = history.iter().enumerate().filter(|(_, e)| e.kind == "CanaryPassed");
            passes.filter_map(|(at, _)| selected(at)).any(|e| e.text("type") == instance_type)
        };

        let is_target = |t: &str| {
            (0..self.voters)
                .any(|m| self.planned_type(m, "newType") == Some(t) && self.planned_type(m, "oldType") != Some(t))
        };

        let unproven = (0..self.voters).find(|n| {
            let t = w.instance_type(*n);
            let is_new = self.planned_type(*n, "oldType") != Some(t) || is_target(t);
            is_new && !has_passed(t) && (0..self.voters).any(|m| w.instance_type(m) != t)
        });
        unproven.map(|n| format!("{} has not passed as the leader with {}", self.names[n], w.instance_type(n)))
    }

    fn untrue_of_pass(&self, w: &World, n: usize, seconds: f64) -> Option<String> {
        // After a pause, the same leadership is recorded again.
        let last = self.last_of(n, &["CanaryStarted"]);
        let of_canary = self.history().iter().rev().take_while(|e| e.kind != "CanarySelected");
        let starts = of_canary.filter(|e| last.is_some_and(|last| e.kind == last.kind && e.data == last.data));
        let started = starts.map(|e| self.sent[&e.id].0).min().unwrap_or(w.now());
        let led = w.now().saturating_sub(started).min(self.nodes[n].led_for).as_secs_f64();
        if led < seconds {
            return Some(format!("it has led for {led:.1} s of {seconds} s"));
        }

        let baseline = self.history().iter().rfind(|e| e.kind == "LeaderMeasured" && e.text("node") != self.names[n]);
        let was_quick = baseline.is_none_or(|e| e.data["medianSeconds"].as_f64() < Some(0.03));
        if w.write_delay(n) >= TOO_SLOW && was_quick && !self.was_resized_externally() {
            return Some("it is too small".into());
        }
        None
    }

    fn untrue_of_failure(&self, w: &World, n: usize, entry: &Entry) -> Option<String> {
        let started = self.last_of(n, &["CanaryStarted"])?;
        let has_led =
            self.nodes[n].leads_since.is_some_and(|since| since + self.noticed_within < self.sent[&started.id].0)
                || self.is_undisturbed;

        let is_untrue = match entry.text("fault") {
            "restarted" => w.process_id(n).0.to_string() == started.text("process"),
            "lostLeadership" => has_led && w.own_state(n) == NodeState::Leader,
            "slowWrites" => w.write_delay(n).is_zero() && self.is_undisturbed,
            _ => false,
        };
        is_untrue.then(|| format!("{} is not true", entry.text("found")))
    }

    fn needless_election(&self, entry: &Entry) -> Option<String> {
        let history = self.history();
        if history.iter().any(|e| e.kind == "CancelRequested") {
            return Some("the update is cancelled".into());
        }

        let restarts = ["CanarySelected", "CanaryStarted", "CanaryFailed", "RetryRequested"];
        let round = history.iter().rev().take_while(|e| !restarts.contains(&e.kind.as_str()));
        let same_purpose =
            round.take_while(|e| e.kind != "ElectionRequested" || e.text("purpose") == entry.text("purpose"));
        let resignations =
            same_purpose.filter(|e| e.kind == "ElectionRequested" && self.called.contains(&e.id)).count();
        (resignations >= RESIGNATIONS_MAX).then(|| format!("{resignations} resignations were made already"))
    }

    /// What is wrong at the end of an update whose canary has failed.
    fn not_recovered(&self, w: &World) -> Option<String> {
        let history = self.history();
        let n = self.names.iter().position(|name| name == canary_of(history))?;
        let since: Vec<&Entry> = history.iter().rev().take_while(|e| e.kind != "CanaryFailed").collect();
        let has = |kind: &str| since.iter().any(|e| e.kind == kind);
        if has("CancelRequested") {
            return None;
        }

        let was_tried = since.iter().filter(|e| is_recovery(e)).count() >= RESIGNATIONS_MAX;
        if !has("CanaryReplaced") && !was_tried {
            return Some("the canary was not made to resign".into());
        }

        let stopped: Vec<&str> = since.iter().filter(|e| e.kind == "NodeSelected").map(|e| e.text("node")).collect();
        let rolls_back_all = history[0].data["onFailure"] == "rollBackAll" || has("RollbackRequested");
        if !rolls_back_all && stopped.iter().any(|node| *node != self.names[n]) {
            return Some(format!("{stopped:?} were rolled back, and not only the canary"));
        }

        let has_new_type =
            self.planned_type(n, "oldType") != Some(w.instance_type(n)) && !self.was_resized_externally();
        if has_new_type && !has("NodeFailed") && !has("NodeRolledBack") && !self.is_quorum_terminated(w) {
            return Some("the canary was not rolled back".into());
        }
        None
    }

    /// A priority that is still changed at a park, a pause or the end, without an alert about that.
    fn changed_priority(&self, w: &World, entry: &Entry) -> Option<String> {
        let halts = entry.is_end() || ["UpdateParked", "UpdatePaused", "NodeSelected"].contains(&entry.kind.as_str());
        if !halts {
            return None;
        }

        let history = self.history();
        let change = history.iter().rfind(|e| e.kind == "ElectionPriorityRequested")?;
        let is_alerted = !entry.is_end() && history.iter().any(|e| e.text("code") == "priorityNotRestored");
        // From the next selection on, the node lifecycle may change it.
        let is_over = history[change.revision as usize..].iter().any(|e| e.kind == "NodeSelected" && e.id != entry.id);
        if is_alerted || is_over {
            return None;
        }

        let n = self.node_of(change)?;
        let node = &self.nodes[n];
        let is_changed = responds(w, n) && !node.priority_disputed && w.priority(n) != node.priority;
        is_changed.then(|| format!("{} has priority {}", self.names[n], w.priority(n)))
    }
}
