//! The `canary` rule: no second voter is stopped before a canary has passed, each verdict is true of the world, and
//! its elections lose no write and leave no priority changed. The `first write` rule: no node is selected for a canary
//! before the cluster has accepted a write of the probe.

use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_sim::world::World;

use super::outages::responds;
use super::{Checker, Entry, has_event, is_rolling_back};

/// A canary whose type adds this much to each write must fail. The product's limit is 50 ms.
const TOO_SLOW: Duration = Duration::from_millis(70);

/// A canary that is too slow must fail only if the previous leader's median write took less than this.
const QUICK_BASELINE_SECONDS: f64 = 0.03;

/// The most consecutive resignations for one purpose: to elect the canary, or to replace it.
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

        self.check_first_write(entry);

        let untrue = match (entry.kind.as_str(), self.node_of(entry)) {
            ("NodeSelected", Some(n)) if n < self.voters => self.unproven_type(w),
            ("UpdateCompleted", _) => self.unproven_type(w),
            ("CanaryPassed", Some(n)) => self.untrue_of_pass(w, n, seconds),
            ("CanaryFailed", Some(n)) => self.untrue_of_failure(w, n, entry),
            ("ElectionRequested", _) => self.needless_election(entry),
            ("ElectionEnded", _) => self.lost_write(w),
            ("UpdateFailed", _) if entry.text("code") == "canaryFailed" => self.not_recovered(w),
            _ => None,
        };

        if let Some(untrue) = untrue.or_else(|| self.changed_priority(w, entry)) {
            self.violation("canary", entry.at, format!("{} {}: {untrue}", entry.kind, entry.text("node")));
        }
    }

    /// The `first write` rule.
    fn check_first_write(&mut self, entry: &Entry) {
        let history = self.history();
        let requested_at = history[0].at;
        let has_written = self.probe_writes.last().is_some_and(|at| *at >= requested_at);
        if entry.kind == "NodeSelected" && !has_written && !is_rolling_back(history) {
            let what = format!("{} is selected before any probe write", entry.text("node"));
            self.violation("first write", entry.at, what);
        }
    }

    fn lost_write(&self, w: &World) -> Option<String> {
        let leader = w.leader()?;
        if self.voters > 2 && !w.has_every_acknowledged_record(leader) {
            return Some("an acknowledged write is lost".into());
        }
        None
    }

    fn was_resized_externally(&self) -> bool {
        self.nodes.iter().any(|node| node.type_changed_externally)
    }

    /// The plan's `oldType` or `newType` of node `n`.
    fn planned_type(&self, n: usize, field: &str) -> Option<&str> {
        let plans = self.history().iter().filter(|e| e.kind == "UpdatePlanned");
        let member = plans.flat_map(|plan| plan.list("members")).find(|member| member["node"] == self.names[n])?;
        member[field].as_str()
    }

    /// Whether the plan changes some voter to this type.
    fn is_target_type(&self, instance_type: &str) -> bool {
        (0..self.voters).any(|n| {
            self.planned_type(n, "newType") == Some(instance_type)
                && self.planned_type(n, "oldType") != Some(instance_type)
        })
    }

    /// Whether a canary of this type has passed.
    fn has_type_passed(&self, instance_type: &str) -> bool {
        let history = self.history();
        let selection_before = |at: usize| history[..at].iter().rfind(|e| e.kind == "CanarySelected");
        let passes = history.iter().enumerate().filter(|(_, e)| e.kind == "CanaryPassed");
        passes.filter_map(|(at, _)| selection_before(at)).any(|selection| selection.text("type") == instance_type)
    }

    /// A new type of a voter that has not passed as the leader, although another voter has a different one.
    fn unproven_type(&self, w: &World) -> Option<String> {
        if is_rolling_back(self.history()) || self.was_resized_externally() {
            return None;
        }

        for n in 0..self.voters {
            let actual = w.instance_type(n);
            let is_new = self.planned_type(n, "oldType") != Some(actual) || self.is_target_type(actual);
            let another_voter_differs = (0..self.voters).any(|other| w.instance_type(other) != actual);
            if is_new && another_voter_differs && !self.has_type_passed(actual) {
                return Some(format!("{} has not passed as the leader with {actual}", self.names[n]));
            }
        }
        None
    }

    /// When the canary's latest leadership was first sent to the event store. After a pause, the same leadership is
    /// recorded again.
    fn canary_started_at(&self, n: usize) -> Option<Duration> {
        let latest = self.last_of(n, &["CanaryStarted"])?;
        let of_canary = self.history().iter().rev().take_while(|e| e.kind != "CanarySelected");
        let starts = of_canary.filter(|e| e.kind == latest.kind && e.data == latest.data);
        starts.map(|e| self.sent[&e.id].at).min()
    }

    fn untrue_of_pass(&self, w: &World, n: usize, seconds: f64) -> Option<String> {
        let started = self.canary_started_at(n).unwrap_or(w.now());
        let led = w.now().saturating_sub(started).min(self.nodes[n].led_for).as_secs_f64();
        if led < seconds {
            return Some(format!("it has led for {led:.1} s of {seconds} s"));
        }

        let baseline = self.history().iter().rfind(|e| e.kind == "LeaderMeasured" && e.text("node") != self.names[n]);
        let was_quick = baseline.is_none_or(|e| e.data["medianSeconds"].as_f64() < Some(QUICK_BASELINE_SECONDS));
        if w.write_delay(n) >= TOO_SLOW && was_quick && !self.was_resized_externally() {
            return Some("it is too small".into());
        }
        None
    }

    fn untrue_of_failure(&self, w: &World, n: usize, entry: &Entry) -> Option<String> {
        let started = self.last_of(n, &["CanaryStarted"])?;
        let led_before_start = |since| since + self.noticed_within < self.sent[&started.id].at;
        let has_kept_leading = self.nodes[n].leads_since.is_some_and(led_before_start) || self.is_undisturbed;

        let is_untrue = match entry.text("fault") {
            "restarted" => w.process_id(n).0.to_string() == started.text("process"),
            "lostLeadership" => has_kept_leading && w.own_state(n) == NodeState::Leader,
            "slowWrites" => w.write_delay(n).is_zero() && self.is_undisturbed,
            _ => false,
        };
        is_untrue.then(|| format!("{} is not true", entry.text("found")))
    }

    fn needless_election(&self, entry: &Entry) -> Option<String> {
        let history = self.history();
        if has_event(history, "CancelRequested") {
            return Some("the update is cancelled".into());
        }

        let begins_a_round = ["CanarySelected", "CanaryStarted", "CanaryFailed", "RetryRequested"];
        let round = history.iter().rev().take_while(|e| !e.is_one_of(&begins_a_round));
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
        let since_failure: Vec<&Entry> = history.iter().rev().take_while(|e| e.kind != "CanaryFailed").collect();
        let followed = |kind: &str| since_failure.iter().any(|e| e.kind == kind);
        if followed("CancelRequested") {
            return None;
        }

        let was_tried = since_failure.iter().filter(|e| is_recovery(e)).count() >= RESIGNATIONS_MAX;
        if !followed("CanaryReplaced") && !was_tried {
            return Some("the canary was not made to resign".into());
        }

        let stopped: Vec<&str> =
            since_failure.iter().filter(|e| e.kind == "NodeSelected").map(|e| e.text("node")).collect();
        let rolls_back_all = history[0].data["onFailure"] == "rollBackAll" || followed("RollbackRequested");
        if !rolls_back_all && stopped.iter().any(|node| *node != self.names[n]) {
            return Some(format!("{stopped:?} were rolled back, and not only the canary"));
        }

        let has_new_type =
            self.planned_type(n, "oldType") != Some(w.instance_type(n)) && !self.was_resized_externally();
        let has_result = followed("NodeFailed") || followed("NodeRolledBack");
        if has_new_type && !has_result && !self.is_quorum_terminated(w) {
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
