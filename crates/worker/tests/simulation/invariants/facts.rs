//! Compares what an event says with the true state of the world.

use std::collections::BTreeSet;

use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::domain::reason;
use esdb_rollout_core::plan;
use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::{Checker, Entry, NOTICED_WITHIN, SEEDS, is_rolling_back, may_give_up};
use crate::lasting::LastingFault;

/// Whether the event is the intent of a stop or a task.
fn takes_node_down(entry: &Entry) -> bool {
    entry.is_one_of(&["InstanceStopRequested", "TaskStarted"])
}

/// Every code of a delay or a park is in one of the product's tables.
fn assert_code_is_known(entry: &Entry) {
    let code = match entry.kind.as_str() {
        "StepDelayed" => entry.text("reason"),
        "UpdateParked" => entry.text("code"),
        _ => return,
    };

    let is_from_ec2 = code.starts_with(char::is_uppercase);
    if !is_from_ec2 {
        assert!(reason::Code::parse(code).is_some() || plan::find(code).is_some(), "{code} is in no table of codes");
    }
}

impl Checker {
    /// Checks an event against the true state of the world.
    pub(super) fn check_against_world(&mut self, w: &World, update: Uuid, entry: &Entry) {
        assert_code_is_known(entry);

        if entry.kind == "UpdatePlanned" {
            self.check_missing_members(w, entry);
        }

        let Some(n) = self.node_of(entry) else {
            if entry.is_end() && entry.kind != "UpdateRejected" {
                self.check_not_running(w, update, entry);
            }
            return;
        };

        match entry.kind.as_str() {
            "InstanceStopRequested" | "TaskStarted" => self.track_whether_already_down(w, update, n),
            "TagRequested" | "NodeFailed" if self.is_catch_up_unconfirmable(w, update, n) => {
                self.nodes[n].out_by_update = false;
            }
            "TagRequested" if entry.removes() => self.track_given_up_replica(w, update, n),
            "NodeSelected" => self.check_order(update, n, entry),
            "CaughtUp" => {
                self.check_data_kept(w, update, n, entry);
                self.check_caught_up(w, n, entry);
            }
            _ => {}
        }
    }

    /// At the first stop or task of a node update, notes whether the node is already unresponsive.
    fn track_whether_already_down(&mut self, w: &World, update: Uuid, n: usize) {
        let before_this_event = self.histories[&update].iter().rev().skip(1);
        let is_repeated = before_this_event.take_while(|e| e.kind != "NodeSelected").any(takes_node_down);
        if !is_repeated {
            let node = &mut self.nodes[n];
            node.was_down = node.unresponsive_since.is_some_and(|since| since + NOTICED_WITHIN < w.now());
        }
    }

    /// A broken replica that the update did not take out of service may be given up, by the removal of its tag.
    fn track_given_up_replica(&mut self, w: &World, update: Uuid, n: usize) {
        let is_beyond_repair = n >= self.voters && self.nodes[n].was_down;
        if is_beyond_repair && may_give_up(&self.histories[&update]) {
            self.nodes[n].out_by_update = false;
            self.nodes[n].stopped_externally = w.instance_state(n) != InstanceState::Running;
        }
    }

    /// Whether node `n` is back, and its cancelled update has parked while the workers cannot reach a voter.
    pub(super) fn is_catch_up_unconfirmable(&self, w: &World, update: Uuid, n: usize) -> bool {
        let Some(history) = self.histories.get(&update) else { return false };
        let is_cancelled = history.iter().any(|e| e.kind == "CancelRequested");
        let has_parked = history.iter().any(|e| e.kind == "UpdateParked" && e.text("code") == "voterNotReady");
        let has_unreachable_voter = (0..self.voters).any(|m| self.lasting.contains(&LastingFault::Unreachable(m)));
        is_cancelled && has_parked && has_unreachable_voter && super::responds(w, n)
    }

    /// The `caught up` rule. It applies to the time of sending, because the event may be committed long after that.
    fn check_caught_up(&mut self, w: &World, n: usize, entry: &Entry) {
        let sent = self.sent_at(entry);
        let caught_up_at = self.caught_up_when_sent.get(&entry.id).and_then(|times| times.get(n).copied().flatten());
        if caught_up_at.is_none_or(|at| sent.saturating_sub(at) > NOTICED_WITHIN) {
            let state = w.own_state(n);
            self.violation("caught up", w.now(), format!("{} has not caught up: it is {state}", self.names[n]));
        }
    }

    /// S6: the final event lists each node that is down, and the update has stopped none of them.
    fn check_not_running(&mut self, w: &World, update: Uuid, end: &Entry) {
        let now = w.now();
        // A store without a quorum can commit the event long after it was sent.
        let sent = self.sent_at(end);
        let listed: BTreeSet<&str> = end.list("notRunning").filter_map(Value::as_str).collect();
        // A node that was not a member at planning time is reported by the plan instead.
        let planned: Vec<String> = self.histories[&update].iter().flat_map(Entry::planned).map(str::to_owned).collect();
        // A booking can end without ever holding the cluster, while another update has a node out of service.
        let was_admitted = self.admissions.iter().any(|(_, admitted)| *admitted == update);

        for n in 0..self.nodes.len() {
            let is_listed = listed.contains(self.names[n].as_str());
            let failed_later = self.nodes[n].unresponsive_since.is_some_and(|since| since > sent);
            let is_down = !failed_later && (self.off_for_long(n, now) || self.dead_for_long(w, n));
            if is_down && planned.contains(&self.names[n]) && !is_listed {
                let what = format!("{} is not running, and the final event does not list it", self.names[n]);
                self.violation("S6", now, what);
            }

            // A node that was since stopped externally may stay down, if the final event lists it as not running.
            let may_stay_down = self.nodes[n].stopped_externally && is_listed;
            if was_admitted && self.nodes[n].out_by_update && !may_stay_down {
                let what = format!(
                    "{} was stopped by us and is not back; the final event lists {listed:?} as not running",
                    self.names[n]
                );
                self.violation("S6", now, what);
            }
        }
    }

    /// S3: a voter that is down and still to be updated goes first, because it already weakens the quorum.
    fn check_order(&mut self, update: Uuid, n: usize, entry: &Entry) {
        let sent = self.sent_at(entry);
        let history = &self.histories[&update];
        let is_down_voter =
            |m: usize| m < self.voters && self.nodes[m].lost_since.is_some_and(|since| since + NOTICED_WITHIN < sent);
        if is_rolling_back(history) || is_down_voter(n) {
            return;
        }

        let request = &history[0];
        let results = crate::policy::results(history);
        let is_due = |name: &str| {
            let is_requested = request.data.get("nodes").is_none() || request.list("nodes").any(|node| node == name);
            is_requested && !results.contains_key(name)
        };

        let mut other_voters = (0..self.voters).filter(|m| *m != n);
        let passed_over =
            other_voters.find(|&m| is_down_voter(m) && is_due(&self.names[m]) && !self.is_mistaken_for(n, m, sent));
        if let Some(m) = passed_over {
            let what = format!("{} is selected before {}, a voter that is down", self.names[n], self.names[m]);
            self.violation("S3", entry.at, what);
        }
    }

    /// Checks the claim that a node kept its data. A node that lost it receives the whole log again, which is more than
    /// it can have missed while stopped.
    fn check_data_kept(&mut self, w: &World, update: Uuid, n: usize, entry: &Entry) {
        let kept = entry.data.pointer("/dataKept/kept").and_then(Value::as_str);
        if kept != Some("yes") {
            return;
        }

        if self.is_formatting_evident(w, n, entry) || self.is_emptying_evident(w, update, n, entry) {
            let how = entry.data.pointer("/dataKept/how").and_then(Value::as_str).unwrap_or_default();
            let what = format!("{} came back empty, but is reported to have kept its data: {how}", self.names[n]);
            self.violation("data", entry.at, what);
        }
    }

    /// Whether a node was emptied while it was stopped, or lost its volume during a task, and a worker can see that.
    fn is_emptying_evident(&self, w: &World, update: Uuid, n: usize, entry: &Entry) -> bool {
        let is_its_stop = |e: &&Entry| takes_node_down(e) && e.text("node") == self.names[n];
        let Some(latest) = self.histories[&update].iter().rev().find(is_its_stop) else { return false };
        let stop = if latest.kind == "TaskStarted" { self.first_attempt(n).unwrap_or(latest) } else { latest };
        let is_emptied = match stop.kind.as_str() {
            "TaskStarted" => self.nodes[n].unmounted_since >= Some(stop.at),
            _ => self.nodes[n].is_emptied,
        };
        if !is_emptied {
            return false;
        }

        let Some(size_at_stop) = stop.data["baseline"]["nodeWriter"].as_i64() else { return false };
        let Some(log_size) = w.leader().and_then(|leader| w.own_writer(leader)) else { return false };

        // A process can be refilled and exit between two polls, so that the worker never sees how much it received.
        let process_of = |e: &Entry| e.text("instanceIdOfProcess").to_owned();
        let rejoined = self.histories[&update].iter().rev().find(|e| e.kind == "NodeRejoined");
        let has_restarted = rejoined.is_some_and(|rejoined| process_of(rejoined) != process_of(entry));
        if has_restarted && log_size as u64 <= w.config().catch_up_bytes_per_second {
            return false;
        }
        log_size > super::data_loss::plausibly_received(log_size, size_at_stop)
    }

    /// Gossip can drop a node that is down. If that node is a configured seed, the plan must report it as missing.
    fn check_missing_members(&mut self, w: &World, plan: &Entry) {
        let now = w.now();
        for n in 0..self.nodes.len().min(SEEDS) {
            // A terminated replica that gossip still lists has no instance to take its name from.
            let is_planned_by_address = n >= self.voters
                && w.instance_state(n) == InstanceState::Terminated
                && plan.planned().any(|node| node == self.addresses[n])
                && plan.failed_check("memberDown", &self.addresses[n]);
            let is_planned = is_planned_by_address || plan.planned().any(|node| node == self.names[n]);
            let is_reported = plan.failed_check("missingMember", &self.addresses[n]);

            if self.off_for_long(n, now) && !is_planned && !is_reported {
                let what = format!("{} is not running, and the plan does not report it as missing", self.names[n]);
                self.violation("S6", now, what);
            }
        }
    }
}
