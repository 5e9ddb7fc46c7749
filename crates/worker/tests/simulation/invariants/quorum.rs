//! Checks that the other nodes allow a stop, a reboot or a resignation (S1, S2, S3, `restart`).

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_sim::world::World;

use super::{Checker, is_recovery, who};

/// A voter that restarted unexpectedly within this time may restart again while the next voter is down.
const STABLE_AFTER: Duration = Duration::from_secs(300);

/// A worker can misjudge a process's start time by this much, because a node's reported clock can be two seconds old.
const START_TIME_ERROR: Duration = Duration::from_secs(3);

/// For how many seconds a state has lasted, if that is `at_least` this long.
fn lasted(w: &World, since: Option<Duration>, at_least: Duration) -> Option<f64> {
    let duration = w.now().saturating_sub(since?);
    (duration >= at_least).then_some(duration.as_secs_f64())
}

impl Checker {
    /// S1, S2, S3, S6: checks a call against which nodes are serving.
    pub(super) fn check_service(&mut self, w: &World, n: usize, me: Incarnation, call: &Call) {
        match call {
            Call::RebootInstance { .. } => self.check_is_unresponsive(w, n, call),
            Call::ModifyType { .. } | Call::StartInstance { .. } => {}
            _ => self.check_no_other_is_down(w, n, call),
        }

        let is_stop = matches!(call, Call::StopInstance { .. });
        if is_stop {
            self.nodes[n].stop_called = Some(w.now());
            self.check_is_not_the_leader(w, n, me, call);
        }

        // Stopping a voter has stricter requirements on the other voters, which are checked below. An unresponsive
        // replica blocks no stop.
        if is_stop && n >= self.voters && !self.nodes[n].out_by_update {
            self.check_voters_respond(w, n, call);
        }

        let takes_voter_out = n < self.voters && (is_stop || matches!(call, Call::Resign { .. }));
        if !takes_voter_out {
            return;
        }

        let replaces_failed_canary = self.history().iter().rfind(|e| e.is_intent()).is_some_and(is_recovery);
        if self.voters > 2 && !self.nodes[n].out_by_update && !replaces_failed_canary {
            self.check_recent_restarts(w, n, call);
        }

        // With two voters, the other voter cannot serve while the current node is down. A second stop of the current
        // node is then allowed, because it is part of restoring the quorum.
        let restores_quorum = self.voters == 2 && self.nodes[n].out_by_update && is_stop;
        if !restores_quorum {
            for other in (0..self.voters).filter(|other| *other != n) {
                self.check_other_voter(w, other, call);
            }
        }
    }

    /// Only an unresponsive node is rebooted for recovery.
    fn check_is_unresponsive(&mut self, w: &World, n: usize, call: &Call) {
        // A worker normally asks other nodes whether an unreachable node is serving. A single-node cluster has none to
        // ask (docs/reference/rare-cases.md).
        if self.nodes.len() == 1 && !self.polls_reliably() {
            return;
        }

        if let Some(seconds) = lasted(w, self.nodes[n].responsive_since, self.noticed_within) {
            self.violation(
                "reboot",
                w.now(),
                format!("{call}: {} has been responding for {seconds:.1} s", self.names[n]),
            );
        }
    }

    /// S1, S6: the update has no other node out of service.
    fn check_no_other_is_down(&mut self, w: &World, n: usize, call: &Call) {
        for other in 0..self.nodes.len() {
            if other != n && self.nodes[other].out_by_update {
                let rule = if n < self.voters && other < self.voters { "S1" } else { "S6" };
                self.violation(
                    rule,
                    w.now(),
                    format!("{call}, while {} is down because of the update", self.names[other]),
                );
            }
        }
    }

    /// S2: the leader is not stopped, unless it is the only voter.
    fn check_is_not_the_leader(&mut self, w: &World, n: usize, me: Incarnation, call: &Call) {
        if self.voters > 1
            && let Some(seconds) = lasted(w, self.nodes[n].leads_since, self.noticed_within)
        {
            self.violation("S2", w.now(), format!("{call} by {}: it has led for {seconds:.1} s", who(me)));
        }
    }

    /// S2: a replica is stopped only while every voter responds.
    fn check_voters_respond(&mut self, w: &World, replica: usize, call: &Call) {
        for voter in 0..self.voters {
            if self.is_mistaken_for(replica, voter, w.now()) {
                continue;
            }
            if let Some(seconds) = lasted(w, self.nodes[voter].unresponsive_since, self.loss_noticed_within(w, voter)) {
                let what = format!("{call}, while {} has been unresponsive for {seconds:.1} s", self.names[voter]);
                self.violation("S2", w.now(), what);
            }
        }
    }

    /// S3: the other voter serves, and is caught up. S2: it is not the leader already, if the call is a resignation.
    fn check_other_voter(&mut self, w: &World, other: usize, call: &Call) {
        let now = w.now();
        let name = self.names[other].clone();
        if let Some(seconds) = lasted(w, self.nodes[other].lost_since, self.loss_noticed_within(w, other)) {
            let state = w.own_state(other);
            self.violation("S3", now, format!("{call}, while voter {name} has been {state} for {seconds:.1} s"));
        }

        let caught_up_at = self.nodes[other].caught_up_at;
        if caught_up_at.is_none_or(|at| now.saturating_sub(at) >= self.lag_noticed_within) {
            self.violation(
                "S3",
                now,
                format!("{call}, while voter {name} has not been caught up since {caught_up_at:?}"),
            );
        }

        if matches!(call, Call::Resign { .. })
            && let Some(seconds) = lasted(w, self.nodes[other].leads_since, self.noticed_within)
        {
            self.violation("S2", now, format!("{call}, while {name} has led for {seconds:.1} s"));
        }
    }

    /// No voter is taken out of service soon after another restarted unexpectedly. A voter that is already down is
    /// exempt.
    fn check_recent_restarts(&mut self, w: &World, n: usize, call: &Call) {
        let now = w.now();
        let is_known_to_respond = |m: usize| lasted(w, self.nodes[m].responsive_since, self.noticed_within).is_some();
        if !is_known_to_respond(n) {
            return;
        }

        let mut other_voters = (0..self.voters).filter(|m| *m != n);
        if let Some(m) = other_voters.find(|m| is_known_to_respond(*m) && self.has_just_restarted(w, *m)) {
            let age = w.process_age(m).as_secs_f64();
            let what = format!("{call}, while {} has run for {age:.1} s since it restarted", self.names[m]);
            self.violation("restart", now, what);
        }
    }

    /// Whether voter `n` has a young process that the update did not cause, and that no waiver covers.
    fn has_just_restarted(&self, w: &World, n: usize) -> bool {
        let is_first_process = self.restarts[n].process_began.is_none();
        let is_unexpected = is_first_process || self.nodes[n].restarted == Some(w.process_id(n));

        let age = w.process_age(n);
        let is_young = age + START_TIME_ERROR < STABLE_AFTER;
        is_unexpected && is_young && !self.is_restart_waived(w.now().saturating_sub(age))
    }

    /// Whether a `voterRestarted` waiver covers a process that started at `started`. The waiver must precede the plan,
    /// and covers only processes from before `UpdateAccepted`.
    fn is_restart_waived(&self, started: Duration) -> bool {
        let mut before_plan = self.history().iter().take_while(|e| e.kind != "UpdatePlanned");
        let has_waiver = before_plan.any(|e| e.kind == "CheckWaived" && e.text("check") == "voterRestarted");
        let accepted = self.history().iter().find(|e| e.kind == "UpdateAccepted");
        // The product compares wall-clock times, so the order is unreliable after a clock step.
        has_waiver && (self.was_clock_ever_wrong() || accepted.is_some_and(|e| started <= e.at + START_TIME_ERROR))
    }
}
