//! The rules for requests that wait. S9 and L1 show that each ends once, and releases its cluster.

use std::time::Duration;

use esdb_rollout_sim::world::World;
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::{Checker, Entry, MINUTE, START, has_event, short};
use crate::bookings::FORGOTTEN;
use crate::deleted_resize::{DELETED, FOLLOW_UP};
use crate::scenario::{OLD, TARGET};
use crate::undo::SECOND_TYPE;

const DEFAULT_LIMIT: SignedDuration = SignedDuration::from_hours(24);

/// The most time between a decision and its append.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(2);

#[derive(Debug, Default)]
pub struct BookingTruth {
    /// The updates, in the order in which their requests were committed.
    requested: Vec<Uuid>,
    /// The instances' types when the active update was admitted.
    types_at_admission: Vec<String>,
    /// In the order of the releases.
    changes: Vec<TypeChange>,
    /// The requests whose metadata was outdated when they were committed.
    with_outdated_types: Vec<Uuid>,
}

/// An instance had another type at an update's release than at its admission, or was resized in the console.
#[derive(Debug)]
struct TypeChange {
    /// `None` for the console.
    update: Option<Uuid>,
    /// How many requests had been committed by then.
    requests_before: usize,
    node: usize,
    from: String,
    to: String,
}

fn start_time(request: &Entry) -> Option<Timestamp> {
    request.text("notBefore").parse().ok()
}

fn limit(request: &Entry) -> Option<SignedDuration> {
    request.data["startWithinSeconds"].as_f64().map(SignedDuration::from_secs_f64)
}

fn is_booking(request: &Entry) -> bool {
    start_time(request).is_some() || limit(request).is_some()
}

fn is_rejection(entry: &Entry, code: &str) -> bool {
    entry.kind == "UpdateRejected" && entry.list("reasons").any(|reason| reason["code"] == code)
}

impl Checker {
    /// `booked`: checks an admission or a release, which was first sent at `sent`.
    pub(super) fn check_booked_admission(&mut self, w: &World, kind: &str, update: Uuid, sent: Duration) {
        let types = Vec::from_iter((0..self.nodes.len()).map(|n| w.instance_type(n).to_owned()));
        let before = std::mem::replace(&mut self.bookings.types_at_admission, types.clone());
        if kind != "UpdateAdmitted" {
            let changed = before.into_iter().zip(types).enumerate().filter(|(_, (from, to))| from != to);
            let requests_before = self.bookings.requested.len();
            for (node, (from, to)) in changed {
                self.bookings.changes.push(TypeChange { update: Some(update), requests_before, node, from, to });
            }
            return;
        }
        if update == FORGOTTEN {
            self.violation("forgotten", w.now(), format!("{} is admitted after a day", short(update)));
        }

        let Some(request) = self.histories.get(&update).and_then(|history| history.first()) else { return };
        if let Some(start) = start_time(request)
            && self.wall(sent).is_some_and(|wall| wall + TOLERANCE < start)
            && self.admission_time(sent).is_some_and(|time| time + TOLERANCE < start)
        {
            self.violation("booked", w.now(), format!("{} holds the cluster before {start}", short(update)));
        }
    }

    /// Whether the console may change the type now, which it then does.
    pub fn resizes_in_console(&mut self, w: &World, node: usize, to: &str) -> bool {
        let from = w.instance_type(node).to_owned();
        if self.active.is_some() || from == to || self.nodes[node].type_changed_externally {
            return false;
        }

        let requests_before = self.bookings.requested.len();
        self.bookings.changes.push(TypeChange { update: None, requests_before, node, from, to: to.to_owned() });
        self.operator_changed_type(node);
        true
    }

    /// `served`: checks a run that has exceeded its time limit. A request may rightly wait for an active update.
    pub fn check_served(&mut self, now: Duration) {
        let waits = |history: &[Entry]| !has_event(history, "WorkerAssigned") && !history.iter().any(Entry::is_end);
        if self.active.is_none()
            && let Some((update, _)) = self.histories.iter().find(|(_, history)| waits(history))
        {
            self.violation("served", now, format!("{} has neither a lease holder nor an end", short(*update)));
        }
    }

    /// Checks the newest event of a history.
    pub(super) fn check_booking(&mut self, w: &World, update: Uuid, entry: &Entry) {
        if entry.revision == 0 {
            self.bookings.requested.push(update);
            if entry.metadata["nodeTypes"] != crate::bookings::metadata(update, w)["nodeTypes"] {
                self.bookings.with_outdated_types.push(update);
            }
        }
        if let Some(fault) = self.overwritten_deleted_resize(w, update, entry) {
            self.violation("later resize", w.now(), fault);
        }
        // No request of a scenario precedes the initialisation.
        if is_rejection(entry, "askedTooEarly") {
            self.violation("served", w.now(), format!("{} is dropped", short(update)));
        }
        if !is_booking(&self.histories[&update][0]) {
            return;
        }

        if let Some(fault) = self.fault_of_clock(update, entry) {
            self.violation("start limit", w.now(), fault);
        }
        if let Some(fault) = self.repeated_booking(update, entry) {
            self.violation("booked once", w.now(), fault);
        }

        if let Some(fault) = self.fault_of_limit(update, entry) {
            self.violation("start limit", w.now(), fault);
        }
        if let Some(fault) = self.overwritten_resize(w, update, entry) {
            self.violation("later resize", w.now(), fault);
        }
        if is_rejection(entry, "overwritesLaterResize") && !self.may_be_void(update) {
            self.violation("voided", w.now(), format!("{} is rejected without an unplanned change", short(update)));
        }
    }

    /// Whether anything but a planned or earlier request may have changed a type.
    fn may_be_void(&self, update: Uuid) -> bool {
        let mut later = self.bookings.requested.iter().skip_while(|other| **other != update).skip(1);
        let is_cause = |other: &Uuid| {
            let request = &self.histories[other][0];
            let is_planned = start_time(request).is_some_and(|start| start > START + request.at);
            !is_planned && self.bookings.changes.iter().any(|change| change.update == Some(*other))
        };
        later.any(is_cause)
            || self.nodes.iter().any(|node| node.type_changed_externally)
            || self.bookings.with_outdated_types.contains(&update)
    }

    /// The time by the workers' clock, or the true time while that is over a minute wrong.
    fn admission_time(&self, at: Duration) -> Option<Timestamp> {
        let wall = self.wall(at)?;
        let is_wrong = wall.duration_since(START + at).abs() > SignedDuration::from_mins(1);
        Some(if is_wrong { START + at } else { wall })
    }

    /// By that time, the first worker is assigned within the limit, and `startMissed` comes after it.
    fn fault_of_limit(&self, update: Uuid, entry: &Entry) -> Option<String> {
        let (_, earlier) = self.histories[&update].split_last()?;
        let request = earlier.first()?;
        let limit = limit(request).unwrap_or(DEFAULT_LIMIT);
        let wall = self.admission_time(self.sent_at(entry))?;

        // The request was stored before the checker saw it.
        let earliest_deadline = start_time(request).unwrap_or(START).max(START) + limit;
        let latest_deadline = start_time(request).unwrap_or(START + request.at) + limit;

        let is_missed = is_rejection(entry, "startMissed");
        if is_missed && (wall + TOLERANCE < earliest_deadline || has_event(earlier, "WorkerAssigned")) {
            return Some(format!("startMissed at {wall}, with the limit {earliest_deadline}"));
        }

        // A worker may take a cancelled update in order to end it.
        let is_start = entry.kind == "WorkerAssigned"
            && !has_event(earlier, "WorkerAssigned")
            && !has_event(earlier, "CancelRequested");
        (is_start && wall > latest_deadline + TOLERANCE)
            .then(|| format!("a worker is assigned at {wall}, after the limit {latest_deadline}"))
    }

    /// A worker whose clock has been wrong for a minute rejects no booking because of its limit.
    fn fault_of_clock(&self, update: Uuid, entry: &Entry) -> Option<String> {
        let sent = self.sent_at(entry);
        let is_wrong = |at| self.wall(at) != self.admission_time(at);
        let was_wrong = is_wrong(sent) && is_wrong(sent.saturating_sub(MINUTE));
        (was_wrong && is_rejection(entry, "startMissed")).then(|| format!("a wrong clock rejects {}", short(update)))
    }

    /// A booking does not run after an equal one, if both were waiting at the same time.
    fn repeated_booking(&self, update: Uuid, entry: &Entry) -> Option<String> {
        let request = &self.histories[&update][0];
        if entry.kind != "UpdatePlanned" {
            return None;
        }

        let has_done_it = |other: &[Entry]| {
            let assigned = other.iter().find(|e| e.kind == "WorkerAssigned");
            let has_waited = other[0].at < request.at && assigned.is_some_and(|assigned| assigned.at > request.at);
            other[0].data == request.data && has_waited && has_event(other, "UpdateCompleted")
        };
        let (first, _) = self.histories.iter().find(|(_, other)| has_done_it(other))?;
        Some(format!("{} repeats {}", short(update), short(*first)))
    }

    /// A booking only enlarges an instance that unplanned changes have left with another type than they found. A change
    /// in the console counts if its requester saw the types.
    fn overwritten_resize(&self, w: &World, update: Uuid, entry: &Entry) -> Option<String> {
        let request = &self.histories[&update][0];
        if entry.kind != "TypeModificationRequested" || request.data.get("rollbackOf").is_some() {
            return None;
        }
        let n = self.node_of(entry)?;
        let changes = Vec::from_iter(self.bookings.changes.iter().filter(|change| change.node == n));
        let knows_the_console = request.metadata["nodeTypes"].is_object() && changes.iter().any(|c| c.update.is_none());
        if self.nodes[n].type_changed_externally && !knows_the_console {
            return None;
        }

        let place = |update| self.bookings.requested.iter().position(|other| *other == update);
        let is_unplanned = |change: &&&TypeChange| match change.update {
            Some(other) => place(other) > place(update) && start_time(&self.histories[&other][0]).is_none(),
            None => Some(change.requests_before) > place(update),
        };
        let latest_first = Vec::from_iter(changes.iter().rev().take_while(is_unplanned));
        let last = latest_first.first()?;
        let first = latest_first.last()?;

        let size = |instance_type: &str| [OLD, TARGET, SECOND_TYPE].iter().position(|known| *known == instance_type);
        let is_shrunk = size(request.text("targetInstanceType")) < size(&last.to);
        let cause = last.update.map_or("the console".to_owned(), short);
        (is_shrunk && last.to == w.instance_type(n) && last.to != first.from)
            .then(|| format!("{} has {} from {cause}", self.names[n], last.to))
    }

    /// The follow-up of an earlier resize changes no instance that still has the type which a deleted one gave it.
    fn overwritten_deleted_resize(&self, w: &World, update: Uuid, entry: &Entry) -> Option<String> {
        if update != FOLLOW_UP || entry.kind != "TypeModificationRequested" {
            return None;
        }

        let n = self.node_of(entry)?;
        self.has_type_of_deleted_resize(w, n)
            .then(|| format!("{} has {SECOND_TYPE} from the deleted {}", self.names[n], short(DELETED)))
    }

    pub(super) fn has_type_of_deleted_resize(&self, w: &World, n: usize) -> bool {
        let is_its_change =
            |change: &TypeChange| change.update == Some(DELETED) && change.node == n && change.to == SECOND_TYPE;
        w.instance_type(n) == SECOND_TYPE && self.bookings.changes.iter().any(is_its_change)
    }
}
