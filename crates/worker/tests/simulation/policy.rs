//! Checks that the request's options and the operator's commands are honoured. It reads raw JSON, and shares no code
//! with the product.

use std::collections::BTreeMap;
use std::time::Duration;

use esdb_rollout_sim::world::World;
use serde_json::Value;

use crate::invariants::{Entry, canary_of, has_retry_of, is_recovery, is_rolling_back};
use crate::operator::APPROVER;

/// Tolerance in seconds: a worker reads the clock shortly before it sends a decision, and the checker sees the event
/// shortly after.
const TOLERANCE: f64 = 1.0;

fn answers(e: &Entry) -> Option<u64> {
    e.data.get("answers").and_then(Value::as_u64)
}

/// The revision of the rollback command that took effect. A rollback is refused before the plan and after a
/// cancellation.
fn rollback_revision(history: &[Entry]) -> Option<u64> {
    let planned = history.iter().position(|e| e.kind == "UpdatePlanned")?;
    let rollback = history[planned..].iter().find(|e| e.kind == "RollbackRequested")?;
    if history.iter().any(|e| e.kind == "CancelRequested" && e.revision < rollback.revision) {
        return None;
    }
    Some(rollback.revision)
}

/// Whether the update is paused: from the pause command until a resume or a rollback. Approvals and retries are also
/// acknowledged with `UpdateResumed`, but do not end a pause.
pub fn paused(history: &[Entry]) -> bool {
    let rollback = rollback_revision(history);
    let is_paused = history.iter().rev().find_map(|e| match e.kind.as_str() {
        "RollbackRequested" if rollback == Some(e.revision) => Some(false),
        "PauseRequested" if e.data.is_object() => Some(true),
        "UpdatePaused" => Some(true),
        "UpdateResumed" if e.text("by") != APPROVER => Some(false),
        _ => None,
    });
    is_paused == Some(true)
}

/// Whether an operator has paused the update, and no operator has resumed it or rolled it back since. It does not matter
/// how a worker responded, or what `apply` requested.
fn paused_by_an_operator(history: &[Entry]) -> bool {
    let rollback = rollback_revision(history);
    let mut newest_first = history.iter().rev().filter(|e| e.text("by") != "apply");
    let is_paused = newest_first.find_map(|e| match e.kind.as_str() {
        "RollbackRequested" if rollback == Some(e.revision) => Some(false),
        "PauseRequested" if e.data.is_object() => Some(true),
        "ResumeRequested" => Some(false),
        _ => None,
    });
    is_paused == Some(true)
}

/// Whether the update is on hold after a failure, with no operator decision since.
fn is_on_hold(history: &[Entry]) -> bool {
    if history.first().is_none_or(|request| request.text("onFailure") != "hold") {
        return false;
    }

    // A rollback or cancellation is final, regardless of later failures.
    if is_rolling_back(history) || history.iter().any(|e| e.kind == "CancelRequested") {
        return false;
    }

    // The retry that leaves out an unreachable replica precedes that replica's result.
    let is_left_out = has_retry_of(history, |e| e.kind == "UpdateParked" && e.text("gate") == "replicaFailed");
    let is_undecided = |e: &Entry| fails(e) && !(is_left_out && e.text("code") == "replicaLeftOut");
    let Some(failure) = history.iter().rposition(is_undecided) else { return false };
    !history[failure..].iter().any(|e| decides_failure(history, e, failure as u64))
}

/// Whether `e` is an operator's decision about the failure at revision `failure`.
pub fn decides_failure(history: &[Entry], e: &Entry, failure: u64) -> bool {
    let is_retryable = |revision: u64| {
        history.get(revision as usize).is_some_and(|answered| answered.kind == "UpdateParked" || fails(answered))
    };

    match e.kind.as_str() {
        "RollbackRequested" | "CancelRequested" => true,
        "RetryRequested" => {
            answers(e).is_some_and(|answered| (failure..e.revision).contains(&answered) && is_retryable(answered))
        }
        _ => false,
    }
}

/// Whether the event records a failed node update.
fn fails(e: &Entry) -> bool {
    let harmless = ["cancelled", "rolledBack", "foreignChange"];
    ["NodeFailed", "CanaryFailed"].contains(&e.kind.as_str())
        || (e.kind == "NodeRolledBack" && !harmless.contains(&e.text("code")))
}

/// Whether that gate is approved for that node. An approval counts only if it refers to the latest `ApprovalAwaited`
/// before it.
fn approved(history: &[Entry], gate: &str, node: &str) -> bool {
    history.iter().enumerate().filter(|(_, e)| e.kind == "ApprovalGranted").any(|(at, approval)| {
        let Some(awaited) = history[..at].iter().rfind(|e| e.kind == "ApprovalAwaited") else { return false };
        answers(approval) == Some(awaited.revision) && awaited.text("gate") == gate && awaited.text("node") == node
    })
}

/// The last result of each node.
pub fn results(history: &[Entry]) -> BTreeMap<&str, &Entry> {
    let kinds = ["NodeUpdated", "NodeRolledBack", "NodeFailed", "NodeSkipped"];
    history.iter().filter(|e| kinds.contains(&e.kind.as_str())).map(|e| (e.text("node"), e)).collect()
}

/// Checks a fact against the request and the commands. `wall` is the wall clock when the fact was sent. Returns each
/// broken rule, with the reason.
pub fn check(
    history: &[Entry],
    entry: &Entry,
    sent: Duration,
    wall: Option<jiff::Timestamp>,
    w: &World,
) -> Vec<(&'static str, String)> {
    let request = history.first().map(|e| &e.data).unwrap_or(&Value::Null);
    let mut fact = Fact { history, entry, request, broken: Vec::new() };

    fact.check_pause_and_hold();
    if let Some(wall) = wall {
        fact.check_start_time(wall);
        fact.check_window(wall);
    }
    fact.check_leader_gate();

    match entry.kind.as_str() {
        "UpdatePaused" => fact.check_cause_of_pause(),
        "ApprovalAwaited" => fact.check_gate_is_requested(),
        "NodeSelected" => fact.check_selection(sent),
        "InstanceRebootRequested" => fact.check_reboot(),
        "CommandRefused" => fact.check_refusal(),
        "UpdateFailed" | "UpdateCancelled" => fact.check_rollback(w),
        _ => {}
    }
    fact.broken
}

/// The event that is being checked.
struct Fact<'a> {
    history: &'a [Entry],
    entry: &'a Entry,
    request: &'a Value,
    broken: Vec<(&'static str, String)>,
}

impl<'a> Fact<'a> {
    fn violation(&mut self, rule: &'static str, why: impl Into<String>) {
        self.broken.push((rule, why.into()));
    }

    fn node(&self) -> &'a str {
        self.entry.text("node")
    }

    /// The events since the current node was selected, newest first.
    fn since_selection(&self) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.history.iter().rev().take_while(|e| e.kind != "NodeSelected")
    }

    fn requested_gates(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.request["gates"].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    /// Whether it starts a disruption, instead of finishing one or recovering from it.
    fn starts_a_disruption(&self) -> bool {
        match self.entry.kind.as_str() {
            "NodeSelected" | "PriorityLoweringRequested" | "ResignationRequested" | "TaskStarted" => true,
            "ElectionRequested" => !is_recovery(self.entry),
            "HookStarted" => self.entry.text("hook") == "beforeNode",
            "InstanceStopRequested" => {
                !self.since_selection().any(|e| matches!(e.kind.as_str(), "InstanceStopped" | "TaskStarted"))
            }
            _ => false,
        }
    }

    fn check_pause_and_hold(&mut self) {
        let disrupts = self.starts_a_disruption();
        if disrupts && paused(self.history) {
            self.violation("L3", "while paused");
        }

        if disrupts && paused_by_an_operator(self.history) {
            self.violation("pause", "an operator has paused the update, and none has resumed it");
        }

        if (disrupts || self.entry.kind == "UpdateFailed") && is_on_hold(self.history) {
            self.violation("hold", "no operator has decided about the failure");
        }
    }

    fn check_start_time(&mut self, wall: jiff::Timestamp) {
        if self.entry.kind != "UpdateAccepted" {
            return;
        }

        let not_before = self.request["notBefore"].as_str().and_then(|time| time.parse::<jiff::Timestamp>().ok());
        if let Some(not_before) = not_before
            && not_before.duration_since(wall).as_secs_f64() > TOLERANCE
        {
            self.violation("window", format!("before {not_before}"));
        }
    }

    fn check_window(&mut self, wall: jiff::Timestamp) {
        let Some(window) = self.request.get("window") else { return };
        // An operator's rollback starts immediately. An automatic rollback after a failure respects the window.
        if !self.starts_a_disruption() || rollback_revision(self.history).is_some() {
            return;
        }

        let decided_at = wall - jiff::SignedDuration::from_secs_f64(TOLERANCE);
        if !is_open(window, wall) && !is_open(window, decided_at) {
            self.violation("window", format!("at {wall} the window is closed"));
        }
    }

    fn check_leader_gate(&mut self) {
        if !self.requested_gates().any(|gate| gate == "beforeLeader") || is_rolling_back(self.history) {
            return;
        }

        // The approval of a canary's election names the canary.
        let gated_node = match self.entry.kind.as_str() {
            "ElectionRequested" if !is_recovery(self.entry) => canary_of(self.history),
            "PriorityLoweringRequested" | "ResignationRequested" => self.node(),
            _ => return,
        };
        if !approved(self.history, "beforeLeader", gated_node) {
            self.violation("gate", format!("{} is the leader, and its gate was not approved", self.node()));
        }
    }

    fn check_cause_of_pause(&mut self) {
        let is_external_change = |e: &Entry| e.kind == "ForeignChangeSeen" || e.text("code") == "foreignChange";
        let causes = self.history.iter().filter(|e| e.kind == "PauseRequested" || is_external_change(e)).count();
        let earlier_pauses = self.history.iter().filter(|e| e.kind == "UpdatePaused").count();

        if earlier_pauses >= causes {
            self.violation("L1", "no pause was requested, and there was no external change");
        }
    }

    fn check_gate_is_requested(&mut self) {
        let awaited = self.entry.text("gate");
        if awaited != "dataUnknown" && !self.requested_gates().any(|gate| gate == awaited) {
            self.violation("L1", "that gate was not requested");
        }
    }

    fn check_reboot(&mut self) {
        let node = self.node();
        if self.request["onSilentNode"] != "reboot" {
            self.violation("reboot", "the request does not allow a reboot");
        }

        let is_recorded = |kind: &str| self.since_selection().any(|e| e.kind == kind);
        let was_started = self.since_selection().any(|e| e.kind == "InstanceStarted" && e.text("node") == node);
        // A task counts as the node's one reboot, but a retry allows another.
        let is_retried_task = is_recorded("TaskEnded") && is_recorded("RetryRequested");
        let is_down_by_the_update = (was_started || is_retried_task) && !is_recorded("CaughtUp");
        if !is_down_by_the_update {
            self.violation("reboot", format!("{node} is not down because of the update"));
        }

        let mut since_retry = self.since_selection().take_while(|e| e.kind != "RetryRequested");
        if since_retry.any(|e| e.kind == "InstanceRebooted") {
            self.violation("reboot", format!("{node} was rebooted already"));
        }
    }

    fn check_refusal(&mut self) {
        let refused_revision = |e: &Entry| e.data.pointer("/command/revision").and_then(Value::as_u64);
        let revision = refused_revision(self.entry);
        let is_repeated = self.history.iter().any(|e| e.kind == "CommandRefused" && refused_revision(e) == revision);
        let refused = revision.and_then(|revision| self.history.get(revision as usize));

        if is_repeated || !refused.is_some_and(Entry::is_command) {
            self.violation("S8", format!("refuses {revision:?}, which is not a command or was already refused"));
        }
    }

    fn check_selection(&mut self, sent: Duration) {
        if let Some(listed) = self.request["nodes"].as_array()
            && !listed.iter().any(|name| *name == self.node())
        {
            self.violation("S5", "the request does not list this node");
        }

        self.check_unknown_data();
        self.check_lost_data();
        if !is_rolling_back(self.history) {
            self.check_dwell(sent);
            self.check_gates();
        }
    }

    /// If it is unknown whether a node kept its data, the next voter needs an approval that was requested afterwards.
    fn check_unknown_data(&mut self) {
        let history = self.history;
        let last_doubt = history.iter().rposition(|e| e.kind == "CaughtUp" && e.data["dataKept"]["kept"] == "unknown");

        let is_granted = |awaited: &Entry| {
            let mut later = history.iter().filter(|e| e.revision > awaited.revision);
            later.any(|e| e.kind == "ApprovalGranted" && answers(e) == Some(awaited.revision))
        };
        let awaited = history.iter().filter(|e| e.kind == "ApprovalAwaited" && e.text("gate") == "dataUnknown");
        let last_granted = awaited.filter(|e| is_granted(e)).map(|e| e.revision as usize).max();

        // `None` is less than any position, so this also covers a doubt with no approval at all.
        if self.entry.text("role") != "ReadOnlyReplica" && last_doubt > last_granted {
            self.violation("gate", "it is unknown whether a node kept its data");
        }
    }

    /// After a node has lost its data, no node is stopped until an operator decides how to continue.
    fn check_lost_data(&mut self) {
        let is_decision = |e: &Entry| matches!(e.kind.as_str(), "RetryRequested" | "RollbackRequested");
        let last_loss = self.history.iter().rposition(|e| e.data["dataKept"]["kept"] == "no");
        let last_decision = self.history.iter().rposition(is_decision);

        // `None` is less than any position, so this also covers a loss with no decision at all.
        if last_loss > last_decision {
            self.violation("data", "a node lost its data, and no operator has decided how to continue");
        }
    }

    fn check_dwell(&mut self, sent: Duration) {
        let Some(dwell) = self.request["dwellSeconds"].as_f64() else { return };
        // A skipped node does not start a dwell time.
        let starts_dwell = |e: &&Entry| matches!(e.kind.as_str(), "NodeUpdated" | "NodeRolledBack" | "NodeFailed");
        let Some(started) = self.history.iter().filter(starts_dwell).map(|e| e.at).max() else { return };

        let waited = sent.saturating_sub(started).as_secs_f64();
        if waited + TOLERANCE < dwell {
            self.violation("dwell", format!("{waited:.1} s after the previous node"));
        }
    }

    fn check_gates(&mut self) {
        let node = self.node();
        let updated = results(self.history).values().filter(|e| e.kind == "NodeUpdated").count();

        for gate in self.requested_gates() {
            let applies = match gate {
                "beforeLeader" => self.entry.text("role") == "Leader",
                "afterFirst" => updated == 1,
                _ => updated > 0,
            };
            if applies && !approved(self.history, gate, node) {
                self.violation("gate", format!("{gate} of {node} was not approved"));
            }
        }
    }

    /// After a rollback, every updated node has its previous type, unless an event records a failure.
    fn check_rollback(&mut self, w: &World) {
        let history = self.history;
        let Some(plan) = history.iter().find(|e| e.kind == "UpdatePlanned") else { return };
        let is_requested = history.iter().any(|e| e.kind == "RollbackRequested" && e.revision > plan.revision);
        let is_automatic = self.request["onFailure"] == "rollBackAll" && is_rolling_back(history);
        if !is_requested && !is_automatic {
            return;
        }

        // A cancellation ends the rollback, and so does a node that could not be rolled back.
        let is_cut_short = history.iter().any(|e| e.kind == "CancelRequested" || e.kind == "NodeFailed");
        if is_cut_short || self.entry.text("code") == "unexpectedMember" {
            return;
        }

        // A restart or a reboot changes no type, so a different type is an external change.
        if history[0].text("strategy").starts_with("Ec2InstanceRe") {
            return;
        }

        let old_types: BTreeMap<&str, &str> =
            plan.list("members").filter_map(|m| Some((m["node"].as_str()?, m["oldType"].as_str()?))).collect();
        for (node, result) in results(history) {
            // The rule `replica` checks that such a node is a replica that is down.
            let mut of_node = history.iter().filter(|e| e.text("node") == node);
            let is_left_out = of_node.any(|e| e.kind == "ReplicaLeftOut" && e.data["skipped"] == true);

            // A node that was set back from outside needs no rollback, and so has no later result.
            let old_type = old_types.get(node).copied();
            let actual_type = w.config().names.iter().position(|name| name == node).map(|n| w.instance_type(n));
            let is_restored = old_type == Some(result.text("type")) || old_type == actual_type;

            if result.kind == "NodeUpdated" && !is_left_out && !is_restored {
                self.violation("rollback", format!("{node} was left as {}", result.text("type")));
            }
        }
    }
}

/// Whether a window is open. Supports only `*/n * * * *`, in a time zone with a whole-hour offset.
fn is_open(window: &Value, at: jiff::Timestamp) -> bool {
    let period = window["cron"].as_str().and_then(|cron| cron.split(['/', ' ']).nth(1)?.parse::<i64>().ok());
    let Some(period) = period else { return false };
    let Some(open_minutes) = window["minutes"].as_i64() else { return false };

    let minute_of_hour = at.as_second().div_euclid(60).rem_euclid(60);
    minute_of_hour % period < open_minutes
}
