//! The rules `replica` and `starting`: a failed replica stops the update until an operator decides, and a voter that
//! is starting is left to start.

use std::time::Duration;

use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::World;

use super::{Checker, EC2_NOTICED_WITHIN, Entry, NOTICED_WITHIN, NOTICED_WITHIN_RELIABLY, is_rolling_back, operation};

/// The product's five minutes also include the time for which the instance is pending.
const LEFT_TO_START: Duration = Duration::from_secs(200);

const REPORTED_DEAD_WITHIN: Duration = Duration::from_secs(60);

impl Checker {
    pub(super) fn check_down_members(&mut self, entry: &Entry) {
        let history = self.history();
        let Some(plan) = history.iter().find(|e| e.kind == "UpdatePlanned") else { return };

        let is_rollback = is_rolling_back(history) || history[0].data.get("rollbackOf").is_some();
        let is_park = |e: &Entry| e.kind == "UpdateParked" && e.text("gate") == "replicaFailed";
        let answers_park =
            |e: &Entry| e.data["answers"].as_u64().and_then(|at| history.get(at as usize)).is_some_and(is_park);
        let may_continue = is_rollback || history.iter().any(|e| e.kind == "RetryRequested" && answers_park(e));

        let sent = self.sent_at(entry);
        let is_selected = |n: &usize| plan.list("order").any(|node| *node == self.names[*n]);
        let has_failed = |n: &usize| {
            let was_planned_down =
                plan.list("checks").any(|c| c["code"] == "memberDown" && c["node"] == self.names[*n]);
            let since = self.nodes[*n].unresponsive_since;
            !was_planned_down && since.is_some_and(|since| plan.at < since && since + NOTICED_WITHIN < sent)
        };
        let mut failed = (self.voters..self.nodes.len()).filter(is_selected).filter(has_failed);

        let is_down = |n| {
            self.noticed_within != NOTICED_WITHIN_RELIABLY
                || self.was_silent_since(n, sent.saturating_sub(NOTICED_WITHIN))
                || self.was_unreachable(n, sent)
                || self.replaced_at(n).is_some()
        };
        let is_unscavenged = |n: usize| self.task_succeeded(n) != Some(true);

        let (rule, what) = match (entry.kind.as_str(), self.node_of(entry)) {
            ("NodeSelected", _) if !may_continue && failed.next().is_some() => ("replica", "a replica has failed"),
            ("NodeSelected", Some(n)) if !is_rollback && self.is_starting(n, sent) => ("starting", "it is starting"),
            ("ReplicaLeftOut", Some(n)) if n < self.voters || !is_down(n) => ("replica", "it is no dead replica"),
            ("ReplicaLeftOut", _) if !may_continue => ("replica", "no operator has decided that"),
            ("UpdateCompleted", _)
                if operation(history) == "Scavenge"
                    && (self.voters..self.nodes.len())
                        .filter(is_selected)
                        .any(|n| is_unscavenged(n) && self.last_of(n, &["NodeUpdated"]).is_none()) =>
            {
                ("erased", "a selected replica was not scavenged")
            }
            _ => return,
        };
        self.violation(rule, entry.at, format!("{} {}: {what}", entry.kind, entry.text("node")));
    }

    /// Whether the server of node `n` has been gone for so long that a peer and the worker must both know it.
    pub(super) fn dead_for_long(&self, w: &World, n: usize) -> bool {
        let is_old = |since: Option<Duration>| since.is_some_and(|since| since + REPORTED_DEAD_WITHIN < w.now());
        let mut peers = self.nodes.iter().filter(|peer| !is_old(peer.unresponsive_since)).peekable();
        self.noticed_within == NOTICED_WITHIN_RELIABLY
            && w.reachability(n) == Reachability::Refused
            && is_old(self.nodes[n].unresponsive_since)
            && peers.peek().is_some()
            && peers.all(|peer| is_old(peer.responsive_since))
    }

    /// Whether voter `n` has not served since its instance was started a moment ago, after its only stop, which the
    /// worker knew of.
    fn is_starting(&self, n: usize, at: Duration) -> bool {
        let node = &self.nodes[n];
        let was_seen_stopped =
            self.last_of(n, &["MemberDown", "MemberUp"]).is_some_and(|e| e.text("instanceState") == "stopped");
        let is_recent = |since| (since + EC2_NOTICED_WITHIN..since + LEFT_TO_START).contains(&at);
        let is_booting =
            node.runs_since.is_some_and(is_recent) && node.lost_since.is_some() && node.lost_since < node.runs_since;
        n < self.voters && was_seen_stopped && is_booting && node.stops == 1 && self.clock_offset.len() == 1
    }
}
