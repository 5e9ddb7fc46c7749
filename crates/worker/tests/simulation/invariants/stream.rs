//! Reads the committed events, checks each against those before it (S8, S9), and passes it to the other rules.

use std::fmt::Write as _;
use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::model::Record;
use esdb_rollout_sim::world::World;
use serde_json::Value;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{
    Checker, Entry, FREEZES, MINUTE, RESULTS, Sent, has_event, holder_of, is_rolling_back, short, since_selection, who,
};

/// Limits that detect a busy loop. In 300 seeds, no minute had more than 70 events of an update or 22 calls. The
/// checker measures how long each batch of this many events or calls took, so it detects a loop within two batches.
const ENTRIES_A_MINUTE: usize = 150;

/// The rule that an event breaks, and how.
type Fault = (&'static str, String);

/// Whether the stream has an update's events, the cluster's admissions, or its freezes.
fn is_checked(stream: &str) -> bool {
    ["clusterUpdate-", "updatedCluster-", FREEZES].iter().any(|prefix| stream.starts_with(prefix))
}

fn uuid_in(object: &Value, key: &str) -> Option<Uuid> {
    object[key].as_str()?.parse().ok()
}

fn update_of(stream: &str) -> Option<Uuid> {
    stream.strip_prefix("clusterUpdate-")?.parse().ok()
}

impl Checker {
    /// Records that an event is sent to the event store.
    pub fn sends(&mut self, id: Uuid, kind: &str, who: Incarnation, at: Duration) {
        self.sent.entry(id).or_insert(Sent { at, by: who });
        if kind == "CaughtUp" {
            self.caught_up_when_sent.entry(id).or_default();
        }
    }

    /// Reads and checks the events committed since the last read.
    pub(super) fn read(&mut self, cluster: &World, store: &World) {
        let len = store.committed_len();
        if len == self.read_to {
            return;
        }

        for record in store.committed_from(std::mem::replace(&mut self.read_to, len)) {
            // The checker keeps a history that an admin deletes.
            if record.event_type == "$streamDeleted" {
                self.note(cluster.now(), format_args!("store {} is deleted", record.stream));
                self.deleted_histories.extend(update_of(&record.stream));
                continue;
            }

            self.check_access(cluster.now(), record);
            let is_foreign = self.access.is_foreign(&record.stream) || crate::other_name::owns(&record.stream);
            if is_checked(&record.stream) && !is_foreign {
                self.check_record(cluster, record.clone());
            }
        }
    }

    fn check_record(&mut self, w: &World, record: Record) {
        let now = w.now();
        let data: Value = serde_json::from_slice(&record.data).unwrap_or(Value::Null);
        if record.stream == FREEZES {
            return self.freeze_changes(now, &record.event_type, &data);
        }

        let metadata: Value = serde_json::from_slice(&record.metadata).unwrap_or(Value::Null);
        let incarnation = uuid_in(&metadata, "incarnation");
        if incarnation.is_some_and(|writer| record.id != derived_id(&record, writer)) {
            let what = format!("{} at {}: its id is not derived from its content", record.event_type, record.revision);
            self.violation("S8", now, what);
        }

        let Some(update) = update_of(&record.stream) else {
            let update = uuid_in(&data, "update").unwrap_or_default();
            let sent = self.sent.get(&record.id).map_or(now, |sent| sent.at);
            self.check_booked_admission(w, &record.event_type, update, sent);
            return self.check_admission(now, &record.event_type, update);
        };

        let entry = Entry {
            revision: record.revision,
            id: record.id,
            kind: record.event_type,
            data,
            metadata,
            incarnation,
            at: now,
        };
        self.add_to_history(w, update, &entry);
        self.check_other_rules(w, update, &entry);
    }

    /// S9: checks the admission or the release of an update.
    fn check_admission(&mut self, now: Duration, kind: &str, update: Uuid) {
        self.note(now, format_args!("store {kind} {}", short(update)));
        self.admissions.push((kind.to_owned(), update));

        match kind {
            "UpdateAdmitted" => {
                if let Some(active) = self.active {
                    let what = format!("{} is admitted while {} is active", short(update), short(active));
                    self.violation("S9", now, what);
                }
                self.active = Some(update);
            }
            _ => {
                if self.active != Some(update) {
                    self.violation("S9", now, format!("{} is released and is not active", short(update)));
                }
                let ended = self.histories.get(&update).is_some_and(|h| h.iter().any(Entry::is_end));
                if !ended {
                    self.violation("S9", now, format!("{} is released before its end", short(update)));
                }
                self.active = None;
            }
        }
    }

    /// Adds a newly committed fact or command to its history, and checks it against the events before it.
    fn add_to_history(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let now = w.now();
        self.note(now, trace_line(update, entry));
        match entry.kind.as_str() {
            "RetryRequested" => self.retried_at = Some(now),
            "WorkerAssigned" => self.idle_for.clear(),
            _ => {}
        }

        let mut broken = self.faults_of_next_event(w, update, entry);
        self.histories.entry(update).or_default().push(entry.clone());
        broken.extend(self.busy_loop(update, now));

        // Beside a terminated voter, S2 and S3 allow a rollback no stop.
        let lacks_a_voter =
            (0..self.voters).any(|n| w.instance_state(n) == InstanceState::Terminated || self.replaced_at(n).is_some());
        if lacks_a_voter && entry.kind == "UpdateFailed" {
            broken.retain(|(rule, _)| *rule != "rollback");
        }

        for (rule, what) in broken {
            self.violation(rule, now, format!("{} at {}: {what}", entry.kind, entry.revision));
        }
    }

    /// Checks an event that is not in its history yet.
    fn faults_of_next_event(&self, w: &World, update: Uuid, entry: &Entry) -> Vec<Fault> {
        let history: &[Entry] = self.histories.get(&update).map_or(&[], Vec::as_slice);
        let mut broken = Vec::new();
        if entry.revision != history.len() as u64 {
            broken.push(("S8", format!("found revision {}, expected {}", entry.revision, history.len())));
        }

        // A client that resends a command with no expected revision can write it twice after a leader change, as
        // recordings of a real server show.
        if !entry.is_command() && history.iter().any(|e| e.id == entry.id) {
            broken.push(("S8", format!("the id of {} is a duplicate", entry.kind)));
        }

        if !entry.is_command() {
            let sent = self.sent_at(entry);
            broken.extend(check_fact(history, entry, w));
            broken.extend(crate::policy::check(history, entry, sent, self.wall(sent), w));
        }

        if let Some(sent) = self.sent.get(&entry.id)
            && entry.incarnation.is_some_and(|writer| writer != sent.by.0)
        {
            broken.push(("S8", "its metadata names the wrong writer".into()));
        }
        broken
    }

    /// The `spin` rule, for the batch of events that the newest one completes.
    fn busy_loop(&self, update: Uuid, now: Duration) -> Option<Fault> {
        let history = &self.histories[&update];
        if !history.len().is_multiple_of(ENTRIES_A_MINUTE) || self.was_just_retried(now) {
            return None;
        }

        let since = history[history.len() - ENTRIES_A_MINUTE].at;
        if now.saturating_sub(since) >= MINUTE {
            return None;
        }
        Some(("spin", format!("{ENTRIES_A_MINUTE} entries since {:.1} s", since.as_secs_f64())))
    }

    /// Passes the newest event of a history to the rules of the other modules.
    fn check_other_rules(&mut self, w: &World, update: Uuid, entry: &Entry) {
        self.check_against_world(w, update, entry);
        self.check_runs(w, update, entry);
        self.check_pending_restarts(entry);
        self.check_hooks(update, entry);
        self.check_adoption(w, update, entry);
        self.track_suspensions_left_for_replicas(w, update, entry);
        self.check_wait_for_replicas(w, update, entry);
        self.check_gates(entry);
        self.check_preconditions(w, entry);
        self.excuse_unreachable_priority(entry);
        self.check_failover(w, entry);
        self.check_canary(w, entry);
        self.check_earlier_losses(update, entry);
        self.check_license(w, update, entry);
        self.check_upgrade(w, update, entry);
        self.check_peer_calls(w, update, entry);
        self.check_foreign_request(w, update, entry);
        self.check_other_name(w, update, entry);
        self.check_missing_restart(w, update, entry);
        self.check_workloads(update, entry);
        self.check_drift(w, update, entry);
        self.check_result(w, update, entry);
        self.check_members(w, entry);
        self.check_outages(update, entry);
        self.check_down_members(entry);
        self.check_verdicts(entry);
        self.check_on_call(w, update, entry);
        self.check_undo(w, update, entry);
        self.check_booking(w, update, entry);
        self.check_remedies(w.now(), entry);
    }
}

fn trace_line(update: Uuid, entry: &Entry) -> String {
    let mut line = format!("store {}@{} {}", short(update), entry.revision, entry.kind);
    let node = entry.text("node");
    if !node.is_empty() {
        line += &format!(" {node}");
    }
    for key in ["type", "hook", "outcome", "reason", "code", "gate", "what", "found"] {
        if let Some(value) = entry.data.get(key).and_then(Value::as_str) {
            line += &format!(" {key}={value}");
        }
    }
    if let Some(incarnation) = entry.incarnation {
        line += &format!(" by {}", who(Incarnation(incarnation)));
    }
    line
}

/// The id that a fact must have: the UUIDv5 of its stream, revision, type, incarnation and the SHA-256 of its data, one
/// per line.
fn derived_id(record: &Record, incarnation: Uuid) -> Uuid {
    let namespace = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0001);
    let mut name = format!("{}\n{}\n{}\n{incarnation}\n", record.stream, record.revision, record.event_type);
    for byte in Sha256::digest(&record.data) {
        let _ = write!(name, "{byte:02x}");
    }
    Uuid::new_v5(&namespace, name.as_bytes())
}

/// S8 and L3: checks a fact against the preceding events.
fn check_fact(history: &[Entry], entry: &Entry, w: &World) -> Vec<Fault> {
    let mut broken = Vec::new();
    if history.iter().any(Entry::is_end) && entry.kind != "CommandRefused" {
        broken.push(("S8", "after the end".into()));
    }

    broken.extend(faults_of_writer(history, entry).into_iter().map(|fault| ("S8", fault.into())));
    let is_once_only = ["UpdateAccepted", "UpdatePlanned"].contains(&entry.kind.as_str());
    if is_once_only && history.iter().any(|e| e.kind == entry.kind) {
        broken.push(("S8", "it is already recorded".into()));
    }
    broken.extend(faults_of_node_order(history, entry).into_iter().map(|fault| ("S8", fault.into())));
    broken.extend(missing_intent(history, entry).map(|fault| ("S8", fault)));

    if leaves_a_tag(history, entry, w) {
        broken.push(("fence", "the tag is still to be removed".into()));
    }

    if ignores_cancellation(history, entry) {
        broken.push(("L3", "cancelled".into()));
    }
    broken
}

/// Only the lease holder records facts.
fn faults_of_writer(history: &[Entry], entry: &Entry) -> Vec<&'static str> {
    let holder = holder_of(history);
    let mut faults = Vec::new();
    match entry.kind.as_str() {
        "WorkerAssigned" => {
            let named = uuid_in(&entry.data, "incarnation");
            if named != entry.incarnation {
                faults.push("it names a worker other than its writer");
            }
            if named == holder {
                faults.push("its writer already held the lease");
            }
        }
        "UpdateRejected" | "CommandRefused" => {}
        // Any worker may end a cancelled request that no worker holds.
        "UpdateCancelled" | "UpdateSuperseded" if holder.is_none() && has_event(history, "CancelRequested") => {}
        _ if holder != entry.incarnation => faults.push("its writer does not hold the lease"),
        _ => {}
    }
    faults
}

/// One node is updated at a time, and once. After a retry or a rollback, it can be selected again.
fn faults_of_node_order(history: &[Entry], entry: &Entry) -> Vec<&'static str> {
    let last_position = |kinds: &[&str], node: &str| {
        history.iter().rposition(|e| kinds.contains(&e.kind.as_str()) && e.text("node") == node)
    };
    // `None` is less than any position, so this is also true of a selected node that has no result.
    let is_in_progress = |node: &str| last_position(&["NodeSelected"], node) > last_position(RESULTS, node);

    let node = entry.text("node");
    let last_result = last_position(RESULTS, node);
    let is_retried = last_result.is_some_and(|at| history[at..].iter().any(|e| e.kind == "UpdateResumed"));
    let mut faults = Vec::new();

    if RESULTS.contains(&entry.kind.as_str()) && last_result.is_some() && !is_in_progress(node) {
        // A failed node that is retried may turn out to be in the requested state already.
        let is_skipped_again = entry.kind == "NodeSkipped" && (is_rolling_back(history) || is_retried);
        if !is_skipped_again {
            faults.push("the node has a result already");
        }
    }

    if entry.kind == "NodeSelected" {
        let may_repeat = last_result.is_some_and(|at| match &*history[at].kind {
            "NodeUpdated" => is_rolling_back(history),
            // A retry skipped it because it had the target type, but a rollback must still change it.
            "NodeSkipped" => is_rolling_back(history) || is_retried,
            _ => is_retried,
        });
        if last_position(&["NodeSelected"], node).is_some() && !may_repeat {
            faults.push("the node was selected already");
        }

        if history.iter().any(|e| e.kind == "NodeSelected" && is_in_progress(e.text("node"))) {
            faults.push("another node update is in progress");
        }
    }
    faults
}

/// Each outcome belongs to exactly one intent, unless it is that of a recovery start.
fn missing_intent(history: &[Entry], entry: &Entry) -> Option<String> {
    let intents: &[&str] = match entry.kind.as_str() {
        "InstanceStopped" => &["InstanceStopRequested"],
        "TypeModified" => &["TypeModificationRequested"],
        "InstanceStarted" => &["InstanceStartRequested"],
        // A failure to set the type is recorded as a failed start.
        "InstanceStartFailed" => &["InstanceStartRequested", "TypeModificationRequested"],
        "PriorityLowered" => &["PriorityLoweringRequested"],
        "LeadershipTransferred" => &["ResignationRequested"],
        "Tagged" => &["TagRequested"],
        _ => return None,
    };
    if entry.data.get("returnTicket").and_then(Value::as_bool) == Some(true) {
        return None;
    }

    let is_its_intent = |e: &Entry| intents.contains(&e.kind.as_str());
    let last =
        history.iter().rfind(|e| e.text("node") == entry.text("node") && (is_its_intent(e) || e.kind == entry.kind));
    if last.is_some_and(is_its_intent) {
        return None;
    }
    Some(format!("no open {} precedes it", intents.join(" or ")))
}

/// A node update must not end while its instance has the tag. A terminated instance is exempt, however the update ends
/// later.
fn leaves_a_tag(history: &[Entry], entry: &Entry, w: &World) -> bool {
    let reports_a_termination = |e: &Entry| {
        let n = w.config().names.iter().position(|name| name == e.text("node"));
        let is_terminated = n.is_some_and(|n| w.instance_state(n) == InstanceState::Terminated);
        e.text("code") == "instanceTerminated" || (e.text("code") == "instanceForgotten" && is_terminated)
    };
    if reports_a_termination(entry) {
        return false;
    }

    let is_tagged = |node: &str| {
        let of_tag = |e: &&Entry| matches!(e.kind.as_str(), "TagRequested" | "Untagged") && e.text("node") == node;
        history.iter().rfind(of_tag).is_some_and(|e| e.kind == "TagRequested")
    };
    if RESULTS.contains(&entry.kind.as_str()) {
        return is_tagged(entry.text("node"));
    }

    let is_terminated = |node: &str| {
        history.iter().any(|e| e.kind == "NodeFailed" && e.text("node") == node && reports_a_termination(e))
    };
    let mut selected = history.iter().filter(|e| e.kind == "NodeSelected").map(|e| e.text("node"));
    entry.is_end() && selected.any(|node| is_tagged(node) && !is_terminated(node))
}

/// L3: a cancellation takes effect before the next stop. `policy.rs` checks pauses.
fn ignores_cancellation(history: &[Entry], entry: &Entry) -> bool {
    let is_cancelled = history.iter().any(|e| e.kind == "CancelRequested" && e.revision > 0);
    match entry.kind.as_str() {
        "TaskStarted" => is_cancelled,
        "InstanceStopRequested" => {
            let is_repeated = since_selection(history).any(|e| e.is_one_of(&["InstanceStopped", "TaskStarted"]));
            is_cancelled && !is_repeated
        }
        _ => false,
    }
}
