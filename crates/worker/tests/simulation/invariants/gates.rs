//! Invariants of change freezes and the write probe: no node is selected during a freeze or after an excessive write
//! gap, and the probe never under-reports a gap.

use std::time::Duration;

use esdb_rollout_sim::world::World;
use jiff::Timestamp;
use serde_json::Value;

use super::hooks::is_overridden;
use super::{Checker, Entry, NOTICED_WITHIN, START, is_recovery, is_rolling_back};

/// The stream of the cluster's change freezes.
pub const FREEZES: &str = "frozenCluster-prod";

/// The longest time in seconds between two undelayed probe writes: one second at the slow rate, plus the checker's own
/// delay.
const BETWEEN_WRITES: f64 = 1.5;

fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

impl Checker {
    /// Records a committed event of [`FREEZES`].
    pub(super) fn freeze_changes(&mut self, now: Duration, kind: &str, data: &Value) {
        self.note(now, format_args!("store {kind} {data}"));
        self.freezes.push((now, time(&data["until"])));
    }

    pub(super) fn observe_probe_writes(&mut self, w: &World) {
        let searched_to = std::mem::replace(&mut self.probed_to, w.committed_len());
        if searched_to < self.probed_to
            && w.committed_from(searched_to).any(|record| record.event_type == "ProbeWritten")
        {
            self.probe_writes.push(w.now());
        }
    }

    pub(super) fn check_gates(&mut self, entry: &Entry) {
        if entry.kind == "WritesProbed" {
            self.check_probe(entry);
        }

        let elects = entry.kind == "ElectionRequested" && !is_recovery(entry);
        let is_gated = entry.kind == "NodeSelected" || elects;
        if !is_gated || is_rolling_back(self.history()) {
            return;
        }

        self.check_freeze(entry);
        // A gap fails a canary instead, and the limit does not apply to its elections.
        if !elects {
            self.check_write_gap(entry);
        }
    }

    fn check_freeze(&mut self, entry: &Entry) {
        let sent = self.sent_at(entry);

        // The worker may have read an older freeze event. Report a violation only if the cluster is frozen according to
        // every event that it could have read.
        let Some(known) = self.freezes.iter().rposition(|(at, _)| *at + NOTICED_WITHIN < sent) else { return };
        let mut readable = self.freezes[known..].iter().filter(|(at, _)| *at <= entry.at);
        let clock_readings = [sent, sent.saturating_sub(NOTICED_WITHIN)].map(|at| self.wall(at));
        let is_frozen_until =
            |until: Timestamp| clock_readings.iter().all(|wall| wall.is_some_and(|wall| wall < until));

        // A thaw has no end.
        if readable.all(|(_, until)| until.is_some_and(is_frozen_until)) {
            let what = format!("{} is selected while the cluster is frozen", entry.text("node"));
            self.violation("freeze", entry.at, what);
        }
    }

    fn check_write_gap(&mut self, entry: &Entry) {
        let history = self.history();
        let Some(limit) = history.first().and_then(|request| request.data["probe"]["maxWriteGapSeconds"].as_f64())
        else {
            return;
        };
        if is_overridden(history, "writeGap") {
            return;
        }

        // A measurement that directly precedes `ElectionEnded` is that of a canary's election.
        let with_next = history.iter().zip(history.iter().skip(1)).rev();
        let since_last_node =
            with_next.take_while(|(e, _)| !["NodeSelected", "CanaryFailed"].contains(&e.kind.as_str()));
        let outside_elections = since_last_node.filter(|(_, next)| next.kind != "ElectionEnded");
        let mut gaps = outside_elections.filter_map(|(e, _)| e.data["writes"]["longestGapSeconds"].as_f64());

        if let Some(gap) = gaps.find(|gap| *gap > limit) {
            let what = format!("{} is selected after a write has waited {gap} s", entry.text("node"));
            self.violation("write gap", entry.at, what);
        }
    }

    /// Checks that the measured interval contains no write gap longer than the event reports.
    fn check_probe(&mut self, entry: &Entry) {
        // The interval is in wall-clock time, so skip runs in which the clock was stepped.
        if self.was_clock_ever_wrong() {
            return;
        }

        let Some(from) = time(&entry.data["measuredFrom"]) else { return };
        let Some(until) = time(&entry.data["measuredUntil"]) else { return };

        let [from, until] = [from, until].map(|at| at.duration_since(START).as_secs_f64());
        let writes = self.probe_writes.iter().map(Duration::as_secs_f64).filter(|at| (from..until).contains(at));
        let marks: Vec<f64> = [from].into_iter().chain(writes).chain([until]).collect();
        let longest = marks.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max);

        let reported = entry.data["writes"]["longestGapSeconds"].as_f64().unwrap_or_default();
        if longest > reported + BETWEEN_WRITES {
            let what = format!("no write was accepted for {longest:.1} s of {from:.1} to {until:.1}, not {reported} s");
            self.violation("write gap", entry.at, what);
        }
    }
}
