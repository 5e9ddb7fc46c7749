//! Invariants of hooks: nodes are drained one at a time before leaving service, and none stays drained unless an event
//! records it.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use serde_json::Value;
use uuid::Uuid;

use super::{Checker, Entry, is_rolling_back};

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
    let selections = history.iter().rev().skip_while(|e| e.kind != "NodeSelected").skip(1);
    let since = selections.into_iter().find(|e| e.kind == "NodeSelected").map_or(0, |e| e.revision);
    history.iter().filter(|e| e.kind == "RetryRequested" && e.revision > since).any(|retry| {
        let answered = retry.data.get("answers").and_then(Value::as_u64).filter(|revision| *revision > since);
        let parked = answered.and_then(|revision| history.get(revision as usize));
        parked.is_some_and(|e| e.kind == "UpdateParked" && e.text("gate") == gate)
    })
}

impl Checker {
    /// Whether the plan of the active update names a hook.
    fn has_hook(&self, hook: &str) -> bool {
        let plan = self.history().iter().find(|e| e.kind == "UpdatePlanned");
        plan.is_some_and(|plan| plan.data["hooks"].get(hook).is_some())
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
        self.needs_intent(now, me, &format!("{hook} of {node}"), intent, true);

        // A receiver may deduplicate by id, so an id may be reused only to retry the same run.
        if let Some(at) = self.runs.iter().rposition(|run| run.id == id) {
            let selected = self.last_of(n, &["NodeSelected"]).is_some_and(|e| e.at > self.runs[at].began);
            if selected || self.runs[at..].iter().any(|run| run.node == n && run.id != id) {
                let what = format!("{hook} of {node} runs as {id}, as it did in an earlier node update");
                self.violation("run id", now, what);
            }
        }

        if hook == BEFORE_NODE {
            if let Some(m) = (0..self.names.len()).find(|m| *m != n && self.stays_drained(*m)) {
                self.violation("drain", now, format!("{node} is drained while {} still is", self.names[m]));
            }
            self.skipped.remove(&n);
        }

        self.begins(now, hook, n, id)
    }

    /// Whether the node is drained: `before_node` has started for it, and no later `after_node` has succeeded or been
    /// skipped.
    pub(super) fn stays_drained(&self, n: usize) -> bool {
        let planned = self.history().iter().find(|e| e.kind == "UpdatePlanned").map(|e| e.at);
        let of_node = self.runs.iter().filter(|run| run.node == n && Some(run.began) >= planned);
        let last = of_node.rev().find(|run| run.what == BEFORE_NODE || (run.what == AFTER_NODE && run.succeeded()));
        self.has_hook(AFTER_NODE) && last.is_some_and(|run| run.what == BEFORE_NODE) && !self.skipped.contains(&n)
    }

    /// Checks that a node that is being taken out of service is drained.
    pub(super) fn check_drained(&mut self, now: Duration, n: usize) {
        let last = self.runs.iter().rfind(|run| run.node == n && [BEFORE_NODE, AFTER_NODE].contains(&run.what));
        let is_drained = last.is_some_and(|run| run.what == BEFORE_NODE && run.succeeded());
        if self.has_hook(BEFORE_NODE) && !is_drained && !self.may_skip(BEFORE_NODE) {
            self.violation("drain", now, format!("{} is taken out of service, and is not drained", self.names[n]));
        }
    }

    pub fn polled(&mut self, at: Duration, by: Incarnation, healthy: bool) {
        if self.polls.last().is_none_or(|last| last.healthy != healthy) {
            self.note(at, if healthy { "the health check succeeds" } else { "the health check fails" });
        }
        self.polls.push(Poll { at, by, healthy });
    }

    /// Checks an event against what the hooks actually did.
    pub(super) fn check_hooks(&mut self, update: Uuid, entry: &Entry) {
        let sent = self.sent_at(entry);
        let polls = || self.polls.iter().filter(|poll| Some(poll.by.0) == entry.incarnation && poll.at <= sent);
        let n = self.node_of(entry);
        let broken = match (entry.kind.as_str(), n) {
            ("HookSkipped", Some(n)) if entry.text("hook") == AFTER_NODE => {
                self.skipped.insert(n);
                None
            }
            ("HealthChanged", _) => {
                let mut recent = polls().rev().take(FAILED_POLLS);
                let was_answered = recent.any(|poll| entry.data["healthy"] == poll.healthy);
                (!was_answered).then(|| ("outcome", "HealthChanged: no recent health check had that result".to_owned()))
            }
            ("NodeSelected", _) if self.has_hook(WHILE_OUT) => {
                let processed_within =
                    if self.noticed_within == super::NOTICED_WITHIN { super::NOTICED_WITHIN } else { PROCESSED_WITHIN };
                let is_processed = |poll: &&Poll| poll.healthy || poll.at + processed_within < sent;
                let is_healthy = polls().filter(is_processed).rev().take(FAILED_POLLS).any(|poll| poll.healthy);
                let may_select = is_healthy || is_rolling_back(self.history()) || self.may_skip(WHILE_OUT);
                (!may_select)
                    .then(|| ("health", format!("{} is selected while the health check fails", entry.text("node"))))
            }
            _ if entry.is_end() && self.active == Some(update) => {
                let drained = (0..self.names.len()).find(|n| self.stays_drained(*n));
                drained.map(|n| ("drain", format!("{} is left drained, and no event says so", self.names[n])))
            }
            _ => None,
        };

        if let Some((rule, what)) = broken {
            self.violation(rule, entry.at, what);
        }
    }

    /// The number of health checks that finished between `from` and `to`.
    pub fn polls_between(&self, from: Duration, to: Duration) -> usize {
        self.polls.iter().filter(|poll| (from..to).contains(&poll.at)).count()
    }
}
