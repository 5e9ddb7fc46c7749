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
        let groups = w.subscription_groups().unwrap_or_default().into_iter().filter(|(_, count)| *count > 0);
        let projections = w.leader().into_iter().flat_map(|n| w.projections(n)).filter(|(_, is)| is == "Running");
        let groups = groups.map(|(name, _)| ("subscriptions", name));
        for workload in groups.chain(projections.map(|(name, _)| ("projections", name))) {
            let periods = self.active.entry(workload).or_default();
            match periods.last_mut().filter(|last| last.end == self.observed_at) {
                Some(last) => last.end = w.now(),
                None => periods.push(w.now()..w.now()),
            }
        }

        self.has_stuck_leader |= w.leader().is_some_and(|n| w.has_stuck_projections(n));
        self.observed_at = w.now();
    }
}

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
                let covers = |period: &Range<Duration>| period.start < due && period.end >= sent;
                let periods = self.workloads.active.get(&(kind, name.clone()));
                if sent < due || periods.is_none_or(|periods| periods.iter().any(covers)) {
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
        let mut problems = Vec::new();
        for ((kind, name), periods) in &self.workloads.active {
            let Some(last) = periods.last() else { continue };
            let interrupted_it = |resignation: &&Entry| {
                let at = self.sent_at(resignation);
                let was_listed = periods.len() == 1 || last.start + LISTED_WITHIN < at;
                was_listed
                    && (at..at + Duration::from_secs(5)).contains(&last.end)
                    && self.called.contains(&resignation.id)
            };
            let is_gone = last.end + Duration::from_secs(5) < sent && resignations.iter().any(interrupted_it);

            let is_reported = is_lost(record, kind, name)
                || (!self.is_undisturbed && record[kind]["unverified"].is_string())
                || ((may_skip_the_wait || !self.is_undisturbed) && record[kind]["names"][name] == "awaited");
            if is_gone && !is_reported {
                problems.push(format!("{name} has not returned from a resignation, and the result has {record}"));
            }
        }
        problems
    }
}
