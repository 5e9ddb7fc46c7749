//! The rules `replica` and `starting`: a failed replica stops the update until an operator decides, and a voter that
//! is starting is left to start.

use std::time::Duration;

use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::World;

use super::{
    Checker, EC2_NOTICED_WITHIN, Entry, NOTICED_WITHIN, has_retry_of, is_follow_up, is_rolling_back, operation, plan_of,
};

/// The product's five minutes also include the time for which the instance is pending.
const LEFT_TO_START: Duration = Duration::from_secs(200);

/// By then a responding peer lists a dead node as dead, and the worker has read that.
const REPORTED_DEAD_WITHIN: Duration = Duration::from_secs(60);

impl Checker {
    pub(super) fn check_down_members(&mut self, entry: &Entry) {
        let history = self.history();
        let Some(plan) = plan_of(history) else { return };

        let is_rollback = is_rolling_back(history) || is_follow_up(history);
        let is_park_for_replica = |e: &Entry| e.kind == "UpdateParked" && e.text("gate") == "replicaFailed";
        let may_continue = is_rollback || has_retry_of(history, is_park_for_replica);
        let sent = self.sent_at(entry);

        let (rule, what) = match (entry.kind.as_str(), self.node_of(entry)) {
            ("NodeSelected", _) if !may_continue && self.has_failed_replica(plan, sent) => {
                ("replica", "a replica has failed")
            }
            ("NodeSelected", Some(n)) if !is_rollback && self.is_starting(n, sent) => ("starting", "it is starting"),
            ("ReplicaLeftOut", Some(n)) if !self.may_be_dead_replica(n, sent) => ("replica", "it is no dead replica"),
            ("ReplicaLeftOut", _) if !may_continue => ("replica", "no operator has decided that"),
            ("UpdateCompleted", _) if self.has_unscavenged_replica(plan) => {
                ("erased", "a selected replica was not scavenged")
            }
            _ => return,
        };
        self.violation(rule, entry.at, format!("{} {}: {what}", entry.kind, entry.text("node")));
    }

    /// The replicas that the plan is to update.
    fn selected_replicas(&self, plan: &Entry) -> impl Iterator<Item = usize> {
        (self.voters..self.nodes.len()).filter(|n| plan.list("order").any(|node| *node == self.names[*n]))
    }

    /// Whether a selected replica has failed since the plan, and a worker must have noticed that `at` this time.
    fn has_failed_replica(&self, plan: &Entry, at: Duration) -> bool {
        self.selected_replicas(plan).any(|n| {
            let Some(since) = self.nodes[n].unresponsive_since else { return false };
            let was_planned_down =
                plan.list("checks").any(|check| check["code"] == "memberDown" && check["node"] == self.names[n]);
            !was_planned_down && plan.at < since && since + NOTICED_WITHIN < at
        })
    }

    /// Whether node `n` is a replica that a worker has reason to consider dead.
    fn may_be_dead_replica(&self, n: usize, at: Duration) -> bool {
        if n < self.voters {
            return false;
        }

        !self.polls_reliably()
            || self.was_silent_since(n, at.saturating_sub(NOTICED_WITHIN))
            || self.was_unreachable(n, at)
            || self.replaced_at(n).is_some()
    }

    fn has_unscavenged_replica(&self, plan: &Entry) -> bool {
        if operation(self.history()) != "Scavenge" {
            return false;
        }

        self.selected_replicas(plan)
            .any(|n| self.task_succeeded(n) != Some(true) && self.last_of(n, &["NodeUpdated"]).is_none())
    }

    /// Whether the server of node `n` has been gone for so long that a peer and the worker must both know it.
    pub(super) fn dead_for_long(&self, w: &World, n: usize) -> bool {
        let is_old = |since: Option<Duration>| since.is_some_and(|since| since + REPORTED_DEAD_WITHIN < w.now());
        let is_long_dead = w.reachability(n) == Reachability::Refused && is_old(self.nodes[n].unresponsive_since);
        if !self.polls_reliably() || !is_long_dead {
            return false;
        }

        // A peer that has just failed or returned may not have reported it.
        let peers: Vec<_> = self.nodes.iter().filter(|peer| !is_old(peer.unresponsive_since)).collect();
        !peers.is_empty() && peers.iter().all(|peer| is_old(peer.responsive_since))
    }

    /// Whether voter `n` has not served since its instance was started a moment ago, after its only stop, which the
    /// worker knew of.
    fn is_starting(&self, n: usize, at: Duration) -> bool {
        let node = &self.nodes[n];
        if n >= self.voters || node.stops != 1 || self.has_clock_stepped() {
            return false;
        }

        let Some(started) = node.runs_since else { return false };
        let is_recent = (started + EC2_NOTICED_WITHIN..started + LEFT_TO_START).contains(&at);
        let has_not_served = node.lost_since.is_some_and(|since| since < started);
        let was_seen_stopped =
            self.last_of(n, &["MemberDown", "MemberUp"]).is_some_and(|e| e.text("instanceState") == "stopped");
        is_recent && has_not_served && was_seen_stopped
    }
}
