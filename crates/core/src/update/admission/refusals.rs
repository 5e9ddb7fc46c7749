//! The reasons for which a request is rejected, however long it waits.

use super::{Candidate, Cause, Snapshot};
use crate::domain::ids::{ClusterName, NodeName, UpdateId};
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested, window};
use crate::lifecycle::state::State;
use crate::update::Activity;
use crate::update::booking::Booking;
use crate::update::follow_up::RecentUpdate;

impl Candidate<'_> {
    /// Why the request may not run, whichever way it arrives. The checks that need EC2 or the nodes are the plan's.
    pub fn refusals(&self, snapshot: &Snapshot<'_>) -> Vec<Reason> {
        if let Some(missed) = self.missed_start(snapshot) {
            return vec![missed];
        }

        let mut reasons = self.invalid.clone();
        // A window that has been stored for longer, or that a rollback inherits, runs as cron reads it.
        if self.is_new() && self.request.spec.rollback_of.is_none() {
            reasons.extend(window::check_new(self.request));
        }
        if let Some(superseded) = snapshot.superseded {
            reasons.extend(self.wrong_target(superseded));
        }
        reasons.extend(self.already_booked(snapshot));
        reasons
    }

    fn missed_start(&self, snapshot: &Snapshot<'_>) -> Option<Reason> {
        let booking = self.booking()?;
        // An update that was requested after the limit did not cause the delay.
        let is_in_the_way =
            |other: &RecentUpdate<'_>| other.id != self.id && other.state().request_order.created < booking.deadline;
        let busy = snapshot.active().filter(is_in_the_way).map(|active| Cause::Busy(active.id));
        booking.missed_start(snapshot.frozen_until.map(Cause::Freeze).or(busy), self.time.now)
    }

    pub(super) fn forgotten(&self) -> Reason {
        let remedy = match self.request.spec.rollback_of {
            Some(resize) => format!("esdb-rollout rollback {resize}"),
            None => self.request.apply_command(),
        };
        Reason::of(
            Code::START_MISSED,
            format!("the request was made at {:.0}, and no worker admitted it within a day", self.order.created),
            "a request that is at most a day old, or has a longer --start-within",
            format!("if the change is still needed: `{remedy}`"),
        )
    }

    fn wrong_target(&self, superseded: RecentUpdate<'_>) -> Option<Reason> {
        let cluster = &self.request.cluster;
        let old = superseded.id;
        let (code, found) = match superseded.cluster() {
            _ if old == self.id => (Code::SUPERSEDES_ITSELF, "the update is set to supersede itself".to_owned()),
            None => (Code::SUPERSEDES_UNKNOWN, format!("there is no update {old} in this event store")),
            Some(other) if other != cluster => {
                (Code::SUPERSEDES_OTHER_CLUSTER, format!("update {old} belongs to cluster {other}"))
            }
            Some(_) => return rollback_dropped(old, superseded.state(), self.request),
        };

        let remedy = "find the active update's id with `list` and resubmit with it (`supersedes`, `start --supersede \
                      ID`), or omit it if no update is active";
        Some(Reason::of(code, found, format!("the active update of cluster {cluster}"), remedy))
    }

    /// A booking waits for a busy cluster, so nothing else would keep a repeated one from running.
    fn already_booked(&self, snapshot: &Snapshot<'_>) -> Option<Reason> {
        if !self.request.is_booking() {
            return None;
        }

        let mut others = snapshot.bookings.iter().copied().chain(snapshot.claimant).chain(snapshot.active());
        let equal = others.find(|other| self.repeats(*other))?;
        let id = equal.id;
        let stage = if equal.is_booking() { "booked" } else { "running" };
        Some(Reason::of(
            Code::ALREADY_BOOKED,
            format!("this change is already {stage}, as update {id}"),
            "one request for each change",
            format!("check it: `esdb-rollout status {id}`; to request it anew, first run: `esdb-rollout cancel {id}`"),
        ))
    }

    /// Whether `other` is an earlier request for the same change, which will still run.
    fn repeats(&self, other: RecentUpdate<'_>) -> bool {
        let state = other.state();
        let is_missed = Booking::of(state).is_some_and(|booking| booking.is_missed(self.time.now));
        let will_run = state.end.is_none() && state.cancelled.is_none() && !is_missed;
        // Superseding an equal booking changes its conditions.
        if !will_run || state.request_order >= self.order || self.request.supersedes == Some(other.id) {
            return false;
        }

        let supersedes = state.request.as_ref().and_then(|request| request.supersedes);
        other.update.is_requested_as(&UpdateRequested { supersedes, ..self.request.clone() })
    }
}

/// Returns a rejection reason if `request` would interrupt the rollback of update `old` and leave out a node that the
/// rollback has not restored yet.
fn rollback_dropped(old: UpdateId, previous: &State, request: &UpdateRequested) -> Option<Reason> {
    if previous.rollback.is_none() || previous.cancelled.is_some() || previous.end.is_some() {
        return None;
    }

    let current_node = previous
        .current
        .as_ref()
        .filter(|current| !current.rolling_back && Activity::of(current).is_under_way())
        .map(|current| &current.node);
    let unrestored = previous.to_roll_back().chain(current_node);
    let is_requested = |node: &NodeName| request.nodes.as_ref().is_none_or(|nodes| nodes.contains(node));
    let left_out: Vec<&str> = unrestored.filter(|node| !is_requested(node)).map(NodeName::as_str).collect();
    if left_out.is_empty() {
        return None;
    }

    let found = format!("update {old} is being rolled back, and has not yet restored {}", left_out.join(", "));
    let remedy = format!(
        "resubmit after the rollback finishes: `esdb-rollout watch {old}`; or cancel the rollback first: \
         `esdb-rollout cancel {old}`"
    );
    Some(Reason::of(Code::SUPERSEDES_ROLLBACK, found, "a request that includes these nodes", remedy))
}

pub(super) fn busy(cluster: &ClusterName, active: UpdateId, superseding: Option<UpdateId>) -> Reason {
    let (found, remedy) = match superseding {
        Some(superseding) => (
            format!("update {superseding} of cluster {cluster} is waiting to supersede update {active}"),
            format!("wait for it, or cancel it and resubmit: `esdb-rollout cancel {superseding}`"),
        ),
        None => (
            format!("update {active} of cluster {cluster} has not finished"),
            format!(
                "first check its status: `esdb-rollout status {active}`; then continue or wait for it, \
                 cancel it, or replace it by adding `--supersede {active}` (the request field `supersedes`)"
            ),
        ),
    };
    Reason::of(Code::CLUSTER_BUSY, found, "one update per cluster at a time", remedy)
}
