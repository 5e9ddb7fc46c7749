//! Invariants of hooks: nodes are drained one at a time before leaving service, and none stays drained unless an event
//! records it.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use serde_json::Value;
use uuid::Uuid;

use super::runs::{IntentAllows, Run};
use super::{Checker, Entry, NOTICED_WITHIN, is_rolling_back, plan_of};

/// The names of the hooks in events. Their commands have the same names.
pub const BEFORE_NODE: &str = "beforeNode";
pub const AFTER_NODE: &str = "afterNode";
pub const WHILE_OUT: &str = "whileOut";

/// This many consecutive failed health checks block the next node.
const FAILED_POLLS: usize = 3;

/// A worker processes the result of a health check within this time, unless it is paused or slow.
const PROCESSED_WITHIN: Duration = Duration::from_secs(2);

/// A finished health check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Poll {
    at: Duration,
    by: Incarnation,
    healthy: bool,
}

/// Whether an operator has overridden this gate with `retry` since the second-to-last `NodeSelected`.
pub(super) fn is_overridden(history: &[Entry], gate: &str) -> bool {
    let mut selections = history.iter().rev().filter(|e| e.kind == "NodeSelected");
    let since = selections.nth(1).map_or(0, |e| e.revision);

    let retries = history.iter().filter(|e| e.kind == "RetryRequested" && e.revision > since);
    let answered = retries.filter_map(|retry| retry.data.get("answers").and_then(Value::as_u64));
    let mut parks = answered.filter(|revision| *revision > since).filter_map(|revision| history.get(revision as usize));
    parks.any(|e| e.kind == "UpdateParked" && e.text("gate") == gate)
}

impl Checker {
    /// Whether the plan of the active update names a hook.
    fn has_hook(&self, hook: &str) -> bool {
        plan_of(self.history()).is_some_and(|plan| plan.data["hooks"].get(hook).is_some())
    }

    /// Whether an operator has overridden the hook, or has told a lease holder that lacks the hooks to continue.
    fn may_skip(&self, hook: &str) -> bool {
        let lacks_hooks = self.holder().is_some_and(|holder| self.without_hooks.contains(&holder));
        is_overridden(self.history(), hook) || (lacks_hooks && is_overridden(self.history(), "hooksMissing"))
    }

    /// Checks the start of `before_node` or `after_node`, and returns the index of the run.
    pub fn hook_begins(&mut self, now: Duration, me: Incarnation, hook: &'static str, n: usize, id: Uuid) -> usize {
        let id = id.to_string();
        let node = self.names[n].clone();
        let announces = |e: &&Entry| e.kind == "HookStarted" && e.text("hook") == hook && e.text("run") == id;
        let intent = self.last_of(n, &["HookStarted", "HookEnded"]).filter(announces).cloned();
        self.needs_intent(now, me, &format!("{hook} of {node}"), intent, IntentAllows::OneCall);

        if self.is_id_reused(n, &id) {
            let what = format!("{hook} of {node} runs as {id}, as it did in an earlier node update");
            self.violation("run id", now, what);
        }

        if hook == BEFORE_NODE {
            if let Some(m) = (0..self.names.len()).find(|m| *m != n && self.stays_drained(*m)) {
                self.violation("drain", now, format!("{node} is drained while {} still is", self.names[m]));
            }
            self.skipped.remove(&n);
        }

        self.begins(now, hook, n, id)
    }

    /// Whether an earlier run had this id, and this is not its retry. A receiver may deduplicate by id.
    fn is_id_reused(&self, n: usize, id: &str) -> bool {
        let Some(earlier) = self.runs.iter().rposition(|run| run.id == id) else { return false };
        let was_selected_since = self.last_of(n, &["NodeSelected"]).is_some_and(|e| e.at > self.runs[earlier].began);
        let has_other_run_since = self.runs[earlier..].iter().any(|run| run.node == n && run.id != id);
        was_selected_since || has_other_run_since
    }

    /// The node's latest run of `before_node` or `after_node`.
    pub(super) fn last_hook(&self, n: usize) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.node == n && [BEFORE_NODE, AFTER_NODE].contains(&run.what))
    }

    /// Whether the node is drained: `before_node` has started for it, and no later `after_node` has succeeded or been
    /// skipped.
    pub(super) fn stays_drained(&self, n: usize) -> bool {
        let planned_at = plan_of(self.history()).map(|e| e.at);
        let of_node = self.runs.iter().filter(|run| run.node == n && Some(run.began) >= planned_at);
        let last = of_node.rev().find(|run| run.what == BEFORE_NODE || (run.what == AFTER_NODE && run.succeeded()));
        self.has_hook(AFTER_NODE) && last.is_some_and(|run| run.what == BEFORE_NODE) && !self.skipped.contains(&n)
    }

    /// Checks that a node that is being taken out of service is drained.
    pub(super) fn check_drained(&mut self, now: Duration, n: usize) {
        let is_drained = self.last_hook(n).is_some_and(|run| run.what == BEFORE_NODE && run.succeeded());
        if self.has_hook(BEFORE_NODE) && !is_drained && !self.may_skip(BEFORE_NODE) {
            self.violation("drain", now, format!("{} is taken out of service, and is not drained", self.names[n]));
        }
    }

    /// Records the result of a health check.
    pub fn polled(&mut self, at: Duration, by: Incarnation, healthy: bool) {
        if self.polls.last().is_none_or(|last| last.healthy != healthy) {
            self.note(at, if healthy { "the health check succeeds" } else { "the health check fails" });
        }
        self.polls.push(Poll { at, by, healthy });
    }

    /// Checks an event against what the hooks actually did.
    pub(super) fn check_hooks(&mut self, update: Uuid, entry: &Entry) {
        match (entry.kind.as_str(), self.node_of(entry)) {
            ("HookSkipped", Some(n)) if entry.text("hook") == AFTER_NODE => {
                self.skipped.insert(n);
            }
            ("HealthChanged", _) => self.check_health_change(entry),
            ("NodeSelected", _) if self.has_hook(WHILE_OUT) => self.check_healthy_at_selection(entry),
            _ => {}
        }

        if entry.is_end() && self.active == Some(update) {
            self.check_none_stays_drained(entry);
        }
    }

    /// The health checks that the event's writer had finished when it sent the event, newest first.
    fn polls_before(&self, entry: &Entry) -> impl Iterator<Item = &Poll> {
        let sent = self.sent_at(entry);
        self.polls.iter().rev().filter(move |poll| Some(poll.by.0) == entry.incarnation && poll.at <= sent)
    }

    fn check_health_change(&mut self, entry: &Entry) {
        let is_true = self.polls_before(entry).take(FAILED_POLLS).any(|poll| entry.data["healthy"] == poll.healthy);
        if !is_true {
            self.violation("outcome", entry.at, "HealthChanged: no recent health check had that result".to_owned());
        }
    }

    /// The `health` rule. A failed check counts only once the worker must have processed it.
    fn check_healthy_at_selection(&mut self, selection: &Entry) {
        let sent = self.sent_at(selection);
        let processed_within = if self.polls_reliably() { PROCESSED_WITHIN } else { NOTICED_WITHIN };
        let counts = |poll: &&Poll| poll.healthy || poll.at + processed_within < sent;
        let is_healthy = self.polls_before(selection).filter(counts).take(FAILED_POLLS).any(|poll| poll.healthy);

        let may_select = is_healthy || is_rolling_back(self.history()) || self.may_skip(WHILE_OUT);
        if !may_select {
            let what = format!("{} is selected while the health check fails", selection.text("node"));
            self.violation("health", selection.at, what);
        }
    }

    fn check_none_stays_drained(&mut self, end: &Entry) {
        if let Some(n) = (0..self.names.len()).find(|n| self.stays_drained(*n)) {
            self.violation("drain", end.at, format!("{} is left drained, and no event says so", self.names[n]));
        }
    }

    /// The number of health checks that finished between `from` and `to`.
    pub fn polls_between(&self, from: Duration, to: Duration) -> usize {
        self.polls.iter().filter(|poll| (from..to).contains(&poll.at)).count()
    }
}
