//! Checks that the other nodes allow a stop, a reboot or a resignation (S1, S2, S3, `restart`).

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::update::action::Call;
use esdb_rollout_sim::world::World;

use super::{Checker, NOTICED_WITHIN_RELIABLY, is_recovery, who};

/// A voter that restarted unexpectedly within this time may restart again while the next voter is down.
const STABLE_AFTER: Duration = Duration::from_secs(300);

/// A worker can misjudge a process's start time by this much, because a node's reported clock can be two seconds old.
const START_TIME_ERROR: Duration = Duration::from_secs(3);

impl Checker {
    /// S1, S2, S3, S6: checks a call against which nodes are serving.
    pub(super) fn check_service(&mut self, w: &World, n: usize, me: Incarnation, call: &Call) {
        let now = w.now();
        let takes = matches!(call, Call::StopInstance { .. } | Call::Resign { .. });
        // A worker normally asks other nodes whether an unreachable node is serving. A single-node cluster has none to
        // ask (docs/reference/rare-cases.md).
        let can_know = self.nodes.len() > 1 || self.noticed_within == NOTICED_WITHIN_RELIABLY;
        if let Call::RebootInstance { .. } = call
            && can_know
            && let Some(since) =
                self.nodes[n].responsive_since.filter(|since| now.saturating_sub(*since) >= self.noticed_within)
        {
            let answered = now.saturating_sub(since).as_secs_f64();
            self.violation("reboot", now, format!("{call}: {} has been responding for {answered:.1} s", self.names[n]));
        }
        if !matches!(call, Call::ModifyType { .. } | Call::StartInstance { .. } | Call::RebootInstance { .. }) {
            let down: Vec<usize> = (0..self.nodes.len()).filter(|m| *m != n && self.nodes[*m].ours).collect();
            for m in down {
                let what = format!("{call}, while {} is down because of the update", self.names[m]);
                self.violation(if n < self.voters && m < self.voters { "S1" } else { "S6" }, now, what);
            }
        }
        if let Call::StopInstance { .. } = call {
            self.nodes[n].stop_called = Some(now);
            if let Some(since) = self.nodes[n].leads_since
                && now.saturating_sub(since) >= self.noticed_within
                && self.voters > 1
            {
                let what =
                    format!("{call} by {}: it has led for {:.1} s", who(me), now.saturating_sub(since).as_secs_f64());
                self.violation("S2", now, what);
            }
        }
        if let Call::StopInstance { .. } = call
            && !self.nodes[n].ours
        {
            // Stopping a voter has stricter requirements on the other voters, which are checked below. An unresponsive
            // replica blocks no stop.
            let beside = (0..self.voters).filter(|m| n >= self.voters && !self.is_mistaken_for(n, *m, now));
            let silent = |m: &usize| {
                self.nodes[*m]
                    .unresponsive_since
                    .filter(|since| now.saturating_sub(*since) >= self.loss_noticed_within(w, *m))
            };
            let silent: Vec<(usize, Duration)> = beside.filter_map(|m| Some((m, silent(&m)?))).collect();
            for (m, since) in silent {
                let for_ = now.saturating_sub(since).as_secs_f64();
                self.violation(
                    "S2",
                    now,
                    format!("{call}, while {} has been unresponsive for {for_:.1} s", self.names[m]),
                );
            }
        }
        let recovers = self.history().iter().rfind(|e| e.is_intent()).is_some_and(is_recovery);
        if takes && n < self.voters && self.voters > 2 && !self.nodes[n].ours && !recovers {
            self.check_recent_restarts(w, n, call);
        }
        // With two voters, the other voter cannot serve while the current node is down. A second stop of the current
        // node is then allowed, because it is part of restoring the quorum.
        let halved = self.voters == 2 && self.nodes[n].ours && matches!(call, Call::StopInstance { .. });
        if takes && n < self.voters && !halved {
            for m in (0..self.voters).filter(|m| *m != n) {
                if let Some(since) = self.nodes[m].lost_since
                    && now.saturating_sub(since) >= self.loss_noticed_within(w, m)
                {
                    let what = format!(
                        "{call}, while voter {} has been {} for {:.1} s",
                        self.names[m],
                        w.own_state(m),
                        now.saturating_sub(since).as_secs_f64()
                    );
                    self.violation("S3", now, what);
                }
                let level = self.nodes[m].caught_up_at;
                if level.is_none_or(|at| now.saturating_sub(at) >= self.lag_noticed_within) {
                    let what = format!("{call}, while voter {} has not been caught up since {level:?}", self.names[m]);
                    self.violation("S3", now, what);
                }
                let leads = self.nodes[m].leads_since.filter(|since| now.saturating_sub(*since) >= self.noticed_within);
                if let (Some(since), Call::Resign { .. }) = (leads, call) {
                    let leads = now.saturating_sub(since).as_secs_f64();
                    let what = format!("{call}, while {} has led for {leads:.1} s", self.names[m]);
                    self.violation("S2", now, what);
                }
            }
        }
    }

    /// No voter is taken out of service soon after another restarted unexpectedly. A voter that is already down is
    /// exempt.
    fn check_recent_restarts(&mut self, w: &World, n: usize, call: &Call) {
        let now = w.now();
        let answers = |m: usize| {
            self.nodes[m].responsive_since.is_some_and(|since| now.saturating_sub(since) >= self.noticed_within)
        };
        let is_young = |m: usize| {
            let age = w.process_age(m);
            let is_first_process = self.restarts[m].process_began.is_none();
            (is_first_process || self.nodes[m].restarted == Some(w.process_id(m)))
                && age + START_TIME_ERROR < STABLE_AFTER
                && answers(m)
                && !self.is_restart_waived(now.saturating_sub(age))
        };
        if let Some(m) = (0..self.voters).find(|m| *m != n && answers(n) && is_young(*m)) {
            let age = w.process_age(m).as_secs_f64();
            self.violation(
                "restart",
                now,
                format!("{call}, while {} has run for {age:.1} s since it restarted", self.names[m]),
            );
        }
    }

    /// Whether a `voterRestarted` waiver covers a process that started at `started`. The waiver must precede the plan,
    /// and covers only processes from before `UpdateAccepted`.
    fn is_restart_waived(&self, started: Duration) -> bool {
        let mut before_plan = self.history().iter().take_while(|e| e.kind != "UpdatePlanned");
        let has_waiver = before_plan.any(|e| e.kind == "CheckWaived" && e.text("check") == "voterRestarted");
        let accepted = self.history().iter().find(|e| e.kind == "UpdateAccepted");
        // The product compares wall-clock times, so the order is unreliable after a clock step.
        let was_stepped = self.clock_offset.iter().any(|(_, offset)| *offset != 0);
        has_waiver && (was_stepped || accepted.is_some_and(|e| started <= e.at + START_TIME_ERROR))
    }
}
