//! The `workloads` rule: the result names what a resignation interrupted for good, and nothing that continues.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::{Checker, Entry};

/// A worker may act on a list of this age.
const LISTED_WITHIN: Duration = Duration::from_secs(35);

/// The time that workloads have to return.
const RETURN_WITHIN: Duration = Duration::from_secs(60);

/// A workload that ends within this time after a resignation was interrupted by it.
const INTERRUPTED_WITHIN: Duration = Duration::from_secs(5);

/// A workload that has been inactive for this long counts as gone.
const GONE_AFTER: Duration = Duration::from_secs(5);

/// The periods in which each workload was active, by kind and name.
#[derive(Debug, Default)]
pub(super) struct WorkloadTruth {
    active: BTreeMap<(&'static str, String), Vec<Range<Duration>>>,
    /// Whether a node with stuck projections has led.
    has_stuck_leader: bool,
    observed_at: Duration,
}

impl WorkloadTruth {
    pub fn observe(&mut self, w: &World) {
        for workload in active_workloads(w) {
            let periods = self.active.entry(workload).or_default();
            match periods.last_mut() {
                Some(ongoing) if ongoing.end == self.observed_at => ongoing.end = w.now(),
                _ => periods.push(w.now()..w.now()),
            }
        }

        self.has_stuck_leader |= w.leader().is_some_and(|n| w.has_stuck_projections(n));
        self.observed_at = w.now();
    }
}

/// The kind and name of each subscription group that has a consumer, and of each projection that runs on the leader.
fn active_workloads(w: &World) -> impl Iterator<Item = (&'static str, String)> {
    let groups = w.subscription_groups().unwrap_or_default().into_iter();
    let groups = groups.filter(|(_, consumers)| *consumers > 0).map(|(name, _)| ("subscriptions", name));

    let projections = w.leader().into_iter().flat_map(|n| w.projections(n));
    let projections = projections.filter(|(_, status)| status == "Running").map(|(name, _)| ("projections", name));

    groups.chain(projections)
}

/// Whether the `workloads` record of an event reports this one as lost.
fn is_lost(record: &Value, kind: &str, name: &str) -> bool {
    matches!(record[kind]["names"][name].as_str(), Some("missing" | "stopped"))
}

impl Checker {
    pub(super) fn check_workloads(&mut self, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let is_resignation = |e: &&Entry| ["ResignationRequested", "ElectionRequested"].contains(&&*e.kind);
        let resignations: Vec<&Entry> = history.iter().filter(is_resignation).collect();
        let Some(first) = resignations.first() else { return };

        let mut records = history.iter().rev().filter_map(|e| e.data.get("workloads"));
        let record = records.next().unwrap_or(&Value::Null);
        let previous = records.next().unwrap_or(&Value::Null);
        let sent = self.sent_at(entry);
        let mut problems = Vec::new();

        if entry.data.get("workloads").is_some() {
            let due = self.sent_at(first) + RETURN_WITHIN;
            problems.extend(self.wrongly_lost(record, previous, due, sent));
        }

        if record["projections"]["stuck"] == true && !self.workloads.has_stuck_leader {
            problems.push("the projections are called stuck, but those of no leader were".to_owned());
        }

        if entry.is_end() {
            let may_skip_the_wait = entry.kind != "UpdateCompleted" || history.iter().any(|e| e.kind == "UpdatePaused");
            problems.extend(self.unreported_losses(record, &resignations, sent, may_skip_the_wait));
        }

        for problem in problems {
            self.violation("workloads", entry.at, problem);
        }
    }

    /// Checks each workload that `record` is the first to report as lost. It had time to return until `due`.
    fn wrongly_lost(&self, record: &Value, previous: &Value, due: Duration, sent: Duration) -> Vec<String> {
        let mut problems = Vec::new();
        for kind in ["projections", "subscriptions"] {
            let names = record[kind]["names"].as_object().into_iter().flat_map(|names| names.keys());
            for name in names.filter(|name| is_lost(record, kind, name) && !is_lost(previous, kind, name)) {
                let periods = self.workloads.active.get(&(kind, name.clone()));
                let was_never_active = periods.is_none();
                let is_back = periods.into_iter().flatten().any(|period| period.start < due && period.end >= sent);
                let still_has_time = sent < due;
                if was_never_active || is_back || still_has_time {
                    problems.push(format!("{name} is called missing, but was never active, is back or still has time"));
                }
            }
        }
        problems
    }

    /// Checks that the last `record` has each workload that a resignation interrupted for good.
    fn unreported_losses(
        &self,
        record: &Value,
        resignations: &[&Entry],
        sent: Duration,
        may_skip_the_wait: bool,
    ) -> Vec<String> {
        let may_be_unverified = !self.is_undisturbed;
        let may_be_awaited = may_skip_the_wait || !self.is_undisturbed;

        let mut problems = Vec::new();
        for ((kind, name), periods) in &self.workloads.active {
            let Some(last) = periods.last() else { continue };
            let is_gone = last.end + GONE_AFTER < sent && resignations.iter().any(|e| self.has_interrupted(e, periods));

            let is_reported = is_lost(record, kind, name)
                || (may_be_unverified && record[kind]["unverified"].is_string())
                || (may_be_awaited && record[kind]["names"][name] == "awaited");
            if is_gone && !is_reported {
                problems.push(format!("{name} has not returned from a resignation, and the result has {record}"));
            }
        }
        problems
    }

    /// Whether the resignation was made, and ended the last of a workload's active `periods`, which the worker knew of.
    fn has_interrupted(&self, resignation: &Entry, periods: &[Range<Duration>]) -> bool {
        let Some(last) = periods.last() else { return false };
        let sent = self.sent_at(resignation);

        let was_listed = periods.len() == 1 || last.start + LISTED_WITHIN < sent;
        let ended_then = (sent..sent + INTERRUPTED_WITHIN).contains(&last.end);
        was_listed && ended_then && self.called.contains(&resignation.id)
    }
}
