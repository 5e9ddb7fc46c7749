//! The `members` and `leader` rules: a plan lists the real nodes, and the result names a leader of low priority.

use esdb_rollout_sim::world::World;

use super::{Checker, Entry, MINUTE, NOTICED_WITHIN, responds};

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
        let address = |member: &serde_json::Value| {
            format!("{}:{}", member["address"]["host"].as_str().unwrap_or_default(), member["address"]["port"])
        };
        let planned: Vec<String> = plan.list("members").map(address).collect();

        // While both are down and gossip lists neither, nothing tells the configured replica from the missing voter.
        let sent = self.sent_at(plan);
        let is_new = |n: usize| self.nodes[n].responsive_since.is_none_or(|at| at + NOTICED_WITHIN > sent);
        let omitted = Vec::from_iter((0..self.voters).filter(|n| !planned.contains(&self.addresses[*n])));
        let mistaken = self.mistaken_replica.filter(|n| is_new(*n) && matches!(omitted[..], [v] if is_new(v)));

        let has_every_voter = omitted.is_empty() || mistaken.is_some();
        let are_real = planned.iter().all(|member| self.addresses.contains(member));
        if !has_every_voter || !are_real || plan.data["voters"] != self.voters {
            let what = format!("the plan has {} voters, and the members {planned:?}", plan.data["voters"]);
            self.violation("members", w.now(), what);
        }

        for n in 0..w.node_count() {
            let names_it = |c: &serde_json::Value| c["code"] == "missingMember" && c["node"] == self.names[n];
            let is_right = match plan.list("members").find(|member| address(member) == self.addresses[n]) {
                Some(member) => (member["role"] == "ReadOnlyReplica") == (n >= self.voters && mistaken != Some(n)),
                None => !self.maps_nodes || plan.list("checks").any(names_it),
            };
            if !is_right {
                let what = format!("the plan gives {} another role, or omits it without a warning", self.names[n]);
                self.violation("members", w.now(), what);
            }
        }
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
        let removed_replica = w.spelt(98, w.shape().clients.unwrap_or(w.shape().peers)).to_string();
        for reason in rejection.list("reasons") {
            let names_the_replica = reason["found"].as_str().is_some_and(|found| found.contains(&removed_replica));
            if reason["code"] == "oneInstanceTwoNodes" || reason["code"] == "severalInstances" || names_the_replica {
                self.violation("members", w.now(), format!("an entry that is no member was refused: {reason}"));
            }
        }
    }

    fn has_unplanned_voter_led(&self) -> bool {
        let is_planned = |n: usize| self.history().iter().flat_map(Entry::planned).any(|node| node == self.names[n]);
        (0..self.voters).any(|n| !is_planned(n) && self.nodes[n].led_for + NOTICED_WITHIN >= MINUTE)
    }

    /// Whether node `n` is the configured replica and is still down, so that nothing tells it from the unplanned `voter`.
    pub(super) fn is_mistaken_for(&self, n: usize, voter: usize, at: std::time::Duration) -> bool {
        self.mistaken_replica == Some(n)
            && self.nodes[n].responsive_since.is_none_or(|since| since + NOTICED_WITHIN > at)
            && self.history().iter().flat_map(Entry::planned).all(|node| node != self.names[voter])
    }

    /// A voter that the plan lacks, that has been down ever since, and for which the final event lists no node. The
    /// replica that was taken for it may stand in for it until it has returned.
    fn unreported_voter(&self, end: &Entry) -> Option<&String> {
        let history = self.histories.values().find(|history| end.is_end() && history.iter().any(|e| e.id == end.id))?;
        let plan = history.iter().find(|e| e.kind == "UpdatePlanned")?;
        let replica = self.mistaken_replica?;

        let is_listed = |name: &str| end.list("notRunning").any(|node| node == name);
        let is_back = self.nodes[replica].responsive_since.is_some_and(|since| since + NOTICED_WITHIN < end.at);
        let is_reported = is_listed("an unidentified voter") || (!is_back && is_listed(&self.names[replica]));

        let down = (0..self.voters).filter(|n| self.nodes[*n].unresponsive_since.is_some_and(|since| since < plan.at));
        let mut unlisted = down.filter(|n| !is_reported && !is_listed(&self.addresses[*n])).map(|n| &self.names[n]);
        unlisted.find(|name| plan.planned().all(|node| node != *name) && !is_listed(name))
    }

    /// Checks the final event of an update after which the leader has not changed.
    pub(super) fn check_leader_priority(&mut self, w: &World, end: &Entry) {
        let highest = (0..self.voters).map(|n| w.priority(n)).max();
        let low = w.leader().filter(|leader| w.elections() > 0 && Some(w.priority(*leader)) < highest);
        let actual = low.map(|n| self.names[n].as_str());
        let reported = end.data["lowPriorityLeader"]["node"].as_str();
        if actual != reported {
            let what = format!("the new leader of low priority is {actual:?}, and the result says {reported:?}");
            self.violation("leader", w.now(), what);
        }
    }
}
