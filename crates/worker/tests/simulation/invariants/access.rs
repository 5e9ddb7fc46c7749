//! The `access` rule, in an event store with users. No update is admitted while it is open, and an unlisted request has
//! no effect. Once it is restricted, no stream is written before it is locked. An offer is listed before it is replaced,
//! and an unused one is left. A deleted checkpoint or offer is locked before it is recreated.

use std::collections::BTreeSet;
use std::time::Duration;

use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_sim::model::Record;
use esdb_rollout_sim::world::DELETED;
use serde_json::{Value, json};
use uuid::Uuid;

use super::Checker;
use crate::restriction::{ACCESS, CHECKPOINT, INTRUDERS_HEARTBEATS, INTRUDERS_UPDATE, OFFER};

/// What the log shows about write access.
#[derive(Debug, Default)]
pub struct AccessTruth {
    pub has_users: bool,
    is_restricted: bool,
    locked: BTreeSet<String>,
    listed: BTreeSet<String>,
    offered: Vec<String>,
    written: BTreeSet<String>,
    /// The streams of the requests that have got a lease holder or an end.
    served: BTreeSet<String>,
    /// The streams that have been soft-deleted. Those that are not in `written` have not been recreated yet.
    deleted: BTreeSet<String>,
    /// The checkpoints and offers whose sender may not have seen a deletion. The server accepts them without a lock.
    unaware: BTreeSet<Uuid>,
    /// Whether the index has its mark, with or without users.
    pub is_marked: bool,
}

impl AccessTruth {
    pub fn is_open(&self) -> bool {
        self.has_users && !self.is_restricted
    }

    /// Whether there are requests, and none waits for a worker.
    pub fn has_only_served_requests(&self) -> bool {
        let mut requests = self.listed.iter().filter(|stream| !self.is_foreign(stream));
        self.is_restricted && !self.served.is_empty() && requests.all(|stream| self.served.contains(stream))
    }

    /// Records that a worker sends an append.
    pub fn sends(&mut self, stream: &str, expected: Expected, events: &[NewEvent]) {
        let recreates = expected == Expected::NoStream && self.deleted.contains(stream);
        if [CHECKPOINT, OFFER].contains(&stream) && !recreates {
            self.unaware.extend(events.iter().map(|event| event.id));
        }
    }

    fn is_missing(&self, stream: &str) -> bool {
        self.deleted.contains(stream) && !self.written.contains(stream)
    }

    fn follow_request(&mut self, record: &Record) {
        let kind = record.event_type.as_str();
        if ["WorkerAssigned", "UpdateRejected", "UpdateCancelled"].contains(&kind) {
            self.served.insert(record.stream.clone());
        }
    }

    /// Whether a stream's request needs an entry in the index, and has none yet.
    pub fn is_unlisted(&self, stream: &str) -> bool {
        self.has_users && !self.listed.contains(stream)
    }

    /// Whether a stream's request is the intruder's or another cluster's, so that the other rules do not apply to it.
    pub fn is_foreign(&self, stream: &str) -> bool {
        stream == format!("clusterUpdate-{INTRUDERS_UPDATE}") || self.offered.iter().any(|offered| offered == stream)
    }
}

impl Checker {
    pub(super) fn check_access(&mut self, now: Duration, record: &Record) {
        let stream = record.stream.as_str();
        let is_ours =
            ["$$", "clusterUpdate-", "update", "probeWrites-"].iter().any(|prefix| stream.starts_with(prefix));
        self.access.is_marked |= record.event_type == "IndexMarked";
        if !self.access.has_users || !is_ours {
            return;
        }

        let data: Value = serde_json::from_slice(&record.data).unwrap_or_default();
        // For `behaviour_hash`, because the trace omits the locks, the index and the offers.
        tracing::trace!(stream, event_type = %record.event_type, %data);

        if let Some(subject) = stream.strip_prefix("$$") {
            let operators = json!(["$admins", "$ops", "esdb-rollout"]);
            let acl = &data["$acl"];
            if acl["$w"] == operators && acl["$mw"] == operators && acl["$d"] == json!(["$admins"]) {
                self.access.locked.insert(subject.to_owned());
            } else {
                self.access.locked.remove(subject);
            }

            // A lock that follows a soft delete repeats its `$tb`.
            if data == json!({ "$tb": DELETED }) {
                self.access.deleted.insert(subject.to_owned());
                self.access.written.remove(subject);
            }
            return;
        }

        self.access.is_restricted |= stream == ACCESS;
        let named = format!("clusterUpdate-{}", data["update"].as_str().unwrap_or_default());
        if let Some(problem) = self.access_problem(record, &data, &named) {
            self.violation("access", now, problem);
        }

        if stream == "updateWorkerReserved" {
            self.access.listed.insert(named);
        } else if stream == OFFER {
            self.access.offered.push(named);
        }
        self.access.written.insert(stream.to_owned());
        self.access.follow_request(record);
    }

    /// `named` is the stream of the update that the record names.
    fn access_problem(&self, record: &Record, data: &Value, named: &str) -> Option<String> {
        let AccessTruth { is_restricted, locked, listed, offered, written, deleted, unaware, .. } = &self.access;
        let stream = record.stream.as_str();
        let intruder = INTRUDERS_UPDATE.to_string();

        if data["supersededBy"] == intruder || (record.event_type == "UpdateAdmitted" && !listed.contains(named)) {
            return Some(format!("an unlisted request has caused {}", record.event_type));
        }
        if record.event_type == "UpdateAdmitted" && !is_restricted {
            return Some("an update is admitted in an open event store".into());
        }
        if stream == "updateWorkerReserved" && record.event_type != "IndexMarked" && !written.contains(named) {
            return Some("an ID without a request is listed".into());
        }

        if stream == OFFER {
            if *is_restricted && !locked.contains(named) {
                return Some("an ID without a lock is on offer".into());
            }
            let is_used = offered.last().is_some_and(|last| written.contains(last) && !listed.contains(last));
            if is_used && !self.access.is_missing(OFFER) {
                return Some("a used offer is replaced before it is listed".into());
            }
        }

        let is_intruders = stream == INTRUDERS_HEARTBEATS || stream.ends_with(&intruder);
        let missed_a_deletion = deleted.contains(stream) && unaware.contains(&record.id);
        if *is_restricted && !is_intruders && !missed_a_deletion && !locked.contains(stream) {
            return Some(format!("{} is written to a stream without a lock", record.event_type));
        }
        None
    }

    /// Checks the end of a run in which a standing worker can use the event store.
    pub fn check_offer(&mut self, now: Duration) {
        let is_unused = self.access.offered.last().is_some_and(|offer| !self.access.written.contains(offer));
        // A worker takes a minute to notice a deleted offer, and the run may end sooner.
        if self.access.has_users && !is_unused && !self.access.is_missing(OFFER) {
            self.violation("access", now, "no unused ID is on offer".into());
        }
    }
}
