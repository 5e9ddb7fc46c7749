//! The `access` rule, in an event store with locks: a request without a reservation has no effect, no stream is written
//! before it is locked, and an unused reservation is on offer.

use std::collections::BTreeSet;
use std::time::Duration;

use esdb_rollout_sim::model::Record;
use serde_json::{Value, json};

use super::Checker;
use crate::restriction::{ACCESS, INTRUDERS_HEARTBEATS, INTRUDERS_UPDATE};

/// What the log shows about write access.
#[derive(Debug, Default)]
pub struct AccessTruth {
    is_restricted: bool,
    locked: BTreeSet<String>,
    reserved: BTreeSet<String>,
    offered: Vec<String>,
    written: BTreeSet<String>,
}

impl AccessTruth {
    /// Whether a stream's request is the intruder's or another cluster's, so that the other rules do not apply to it.
    pub fn is_foreign(&self, stream: &str) -> bool {
        stream == format!("clusterUpdate-{INTRUDERS_UPDATE}") || self.offered.iter().any(|offered| offered == stream)
    }
}

impl Checker {
    pub(super) fn check_access(&mut self, now: Duration, record: &Record) {
        let stream = record.stream.as_str();
        self.access.is_restricted |= stream == ACCESS;
        let is_ours =
            ["$$", "clusterUpdate-", "update", "probeWrites-"].iter().any(|prefix| stream.starts_with(prefix));
        if !self.access.is_restricted || !is_ours {
            return;
        }

        let data: Value = serde_json::from_slice(&record.data).unwrap_or_default();
        let named = format!("clusterUpdate-{}", data["update"].as_str().unwrap_or_default());
        if let Some(subject) = stream.strip_prefix("$$") {
            let operators = json!(["$admins", "$ops", "esdb-rollout"]);
            if ["$w", "$d", "$mw"].iter().all(|permission| data["$acl"][permission] == operators) {
                self.access.locked.insert(subject.to_owned());
            } else {
                self.access.locked.remove(subject);
            }
        } else if stream == "updateWorkerReserved" {
            self.access.reserved.insert(named);
        } else if stream == "updateWorkerNext" {
            if !self.access.reserved.contains(&named) || !self.access.locked.contains(&named) {
                self.violation("access", now, "an ID without a reservation is on offer".into());
            }
            self.access.offered.push(named);
        }

        let intruder = INTRUDERS_UPDATE.to_string();
        if data["supersededBy"] == intruder || (record.event_type == "UpdateAdmitted" && data["update"] == intruder) {
            self.violation("access", now, format!("a request without a reservation has caused {}", record.event_type));
        }

        // `init` locks the other streams.
        let needs_a_lock = ["clusterUpdate-", "updateWorker-", "probeWrites-"].iter().any(|p| stream.starts_with(p));
        let is_intruders = stream == INTRUDERS_HEARTBEATS || stream.ends_with(&intruder);
        if needs_a_lock && !is_intruders && !self.access.locked.contains(stream) {
            self.violation("access", now, format!("{} is written to a stream without a lock", record.event_type));
        }
        self.access.written.insert(stream.to_owned());
    }

    /// Checks the end of a run in which a standing worker can use the event store.
    pub fn check_offer(&mut self, now: Duration) {
        let is_unused = self.access.offered.last().is_some_and(|offer| !self.access.written.contains(offer));
        if self.access.is_restricted && !is_unused {
            self.violation("access", now, "no unused reservation is on offer".into());
        }
    }
}
