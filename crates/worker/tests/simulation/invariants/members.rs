//! The `members` and `leader` rules: a plan lists the real nodes, and the result names a leader of low priority.

use std::time::Duration;

use esdb_rollout_sim::world::World;
use serde_json::Value;

use super::{Checker, Entry, MINUTE, NOTICED_WITHIN, plan_of, responds};

/// The host number that the simulator gives a replica that was removed, and that gossip still lists.
const REMOVED_REPLICA: usize = 98;

/// The address of a plan's member.
fn address_of(member: &Value) -> String {
    format!("{}:{}", member["address"]["host"].as_str().unwrap_or_default(), member["address"]["port"])
}

impl Checker {
    pub(super) fn check_members(&mut self, w: &World, entry: &Entry) {
        match entry.kind.as_str() {
            "UpdatePlanned" => self.check_planned_members(w, entry),
            "UpdateParked" if entry.text("code") == "unplannedLeader" && !self.has_unplanned_voter_led() => {
                self.violation("members", w.now(), "no voter outside the plan has led for a minute".to_owned());
            }
            _ => {}
        }

        if let Some(voter) = self.unreported_voter(entry) {
            self.violation("members", w.now(), format!("the voter {voter} is missing, and the result does not say so"));
        }

        if entry.kind == "UpdateRejected" {
            self.check_rejected_members(w, entry);
        }
    }

    /// The plan has every voter and only real members, each with its true role.
    fn check_planned_members(&mut self, w: &World, plan: &Entry) {
        let planned: Vec<String> = plan.list("members").map(address_of).collect();
        let omitted_voters = Vec::from_iter((0..self.voters).filter(|n| !planned.contains(&self.addresses[*n])));
        let stand_in = self.replica_taken_for(&omitted_voters, self.sent_at(plan));

        let has_every_voter = omitted_voters.is_empty() || stand_in.is_some();
        let are_real = planned.iter().all(|member| self.addresses.contains(member));
        if !has_every_voter || !are_real || plan.data["voters"] != self.voters {
            let what = format!("the plan has {} voters, and the members {planned:?}", plan.data["voters"]);
            self.violation("members", w.now(), what);
        }

        for n in 0..w.node_count() {
            let counts_as_replica = n >= self.voters && stand_in != Some(n);
            let warns_of_it = |check: &Value| check["code"] == "missingMember" && check["node"] == self.names[n];
            let is_right = match plan.list("members").find(|member| address_of(member) == self.addresses[n]) {
                Some(member) => (member["role"] == "ReadOnlyReplica") == counts_as_replica,
                None => !self.maps_nodes || plan.list("checks").any(warns_of_it),
            };
            if !is_right {
                let what = format!("the plan gives {} another role, or omits it without a warning", self.names[n]);
                self.violation("members", w.now(), what);
            }
        }
    }

    /// The configured replica, if a plan may take it for the only voter that it omits. While both are down and gossip
    /// lists neither, nothing distinguishes them.
    fn replica_taken_for(&self, omitted_voters: &[usize], at: Duration) -> Option<usize> {
        let replica = self.mistaken_replica?;
        let [voter] = *omitted_voters else { return None };
        if self.may_seem_down(replica, at) && self.may_seem_down(voter, at) { Some(replica) } else { None }
    }

    /// Whether node `n` is unresponsive, or has returned too recently for a worker to know that `at` this time.
    fn may_seem_down(&self, n: usize, at: Duration) -> bool {
        self.nodes[n].responsive_since.is_none_or(|since| since + NOTICED_WITHIN > at)
    }

    /// No request is rejected because of members that the worker could have identified or ignored.
    fn check_rejected_members(&mut self, w: &World, rejection: &Entry) {
        let down: Vec<usize> = (0..w.node_count()).filter(|n| !responds(w, *n)).collect();
        let is_one_voter_down = matches!(down[..], [n] if n < self.voters);
        let lacks_one = format!("{} voting members, {} configured", self.voters - 1, self.voters);
        if self.maps_nodes && is_one_voter_down && rejection.list("reasons").any(|r| r["found"] == lacks_one) {
            self.violation("members", w.now(), "the only missing voter is configured, and was not planned".to_owned());
        }

        // In every scenario, each node has an instance of its own, and a dead replica without one is not configured.
        let removed_replica = w.spelt(REMOVED_REPLICA, w.shape().clients.unwrap_or(w.shape().peers)).to_string();
        for reason in rejection.list("reasons") {
            let names_the_replica = reason["found"].as_str().is_some_and(|found| found.contains(&removed_replica));
            if reason["code"] == "oneInstanceTwoNodes" || reason["code"] == "severalInstances" || names_the_replica {
                self.violation("members", w.now(), format!("an entry that is no member was refused: {reason}"));
            }
        }
    }

    fn has_unplanned_voter_led(&self) -> bool {
        (0..self.voters).any(|n| !self.is_in_plan(n) && self.nodes[n].led_for + NOTICED_WITHIN >= MINUTE)
    }

    /// Whether node `n` is the configured replica and is still down, so that nothing tells it from the unplanned
    /// `voter`.
    pub(super) fn is_mistaken_for(&self, n: usize, voter: usize, at: Duration) -> bool {
        self.mistaken_replica == Some(n) && self.may_seem_down(n, at) && !self.is_in_plan(voter)
    }

    /// A voter that the plan lacks, that has been down ever since, and for which the final event lists no node. The
    /// replica that was taken for it may stand in for it until it has returned.
    fn unreported_voter(&self, end: &Entry) -> Option<&String> {
        if !end.is_end() {
            return None;
        }

        let history = self.histories.values().find(|history| history.iter().any(|e| e.id == end.id))?;
        let plan = plan_of(history)?;
        let replica = self.mistaken_replica?;

        let is_listed = |name: &str| end.list("notRunning").any(|node| node == name);
        let is_replica_back = self.nodes[replica].responsive_since.is_some_and(|since| since + NOTICED_WITHIN < end.at);
        let replica_stands_in = !is_replica_back && is_listed(&self.names[replica]);
        if replica_stands_in || is_listed("an unidentified voter") {
            return None;
        }

        let voter = (0..self.voters).find(|&n| {
            let is_down_since_plan = self.nodes[n].unresponsive_since.is_some_and(|since| since < plan.at);
            let is_planned = plan.planned().any(|node| node == self.names[n]);
            let is_reported = is_listed(&self.names[n]) || is_listed(&self.addresses[n]);
            is_down_since_plan && !is_planned && !is_reported
        })?;
        Some(&self.names[voter])
    }

    /// Checks the final event of an update after which the leader has not changed.
    pub(super) fn check_leader_priority(&mut self, w: &World, end: &Entry) {
        let highest = (0..self.voters).map(|n| w.priority(n)).max();
        let new_leader = if w.elections() > 0 { w.leader() } else { None };
        let actual = new_leader.filter(|n| Some(w.priority(*n)) < highest).map(|n| self.names[n].as_str());

        let reported = end.data["lowPriorityLeader"]["node"].as_str();
        if actual != reported {
            let what = format!("the new leader of low priority is {actual:?}, and the result says {reported:?}");
            self.violation("leader", w.now(), what);
        }
    }
}
