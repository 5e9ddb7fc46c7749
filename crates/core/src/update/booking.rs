//! Bookings: requests that wait before they are admitted, for their start time or for a busy cluster.
//!
//! A booking holds neither its cluster nor a worker's slot, so anything may happen before it is due. Two rules keep an
//! outdated one from running: it has a time limit, and it undoes no [unplanned change](LaterChanges).

use jiff::{SignedDuration, Timestamp};

use super::admission::{Admitted, Cause, LaterChanges, is_voided_by};
use super::follow_up::{Recent, RecentUpdate};
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::event::{Reason, StoredOrder, UpdateRequested};
use crate::lifecycle::state::State;

/// The limit of a request without `startWithinSeconds`.
pub(super) const DEFAULT_LIMIT: SignedDuration = SignedDuration::from_hours(24);

/// How long after its start time such a booking may be requested. An earlier time is probably mistyped.
const LATEST_REQUEST: SignedDuration = SignedDuration::from_mins(15);

/// How long a booking may be due before an operator is alerted.
const LATE_AFTER: SignedDuration = SignedDuration::from_hours(1);

/// A booking that has no worker yet, and has been neither cancelled nor rejected.
#[derive(Clone, Copy, Debug)]
pub struct Booking<'a> {
    pub request: &'a UpdateRequested,
    order: StoredOrder,
    /// Its start time or the time at which it was stored, whichever is later.
    pub due_at: Timestamp,
    /// The last time at which a worker may be assigned.
    pub deadline: Timestamp,
}

/// What will become of a booking, unless an operator acts.
#[derive(Clone, Debug, PartialEq)]
pub enum Outlook {
    /// Its limit has passed.
    Missed,
    /// It would undo an unplanned change, and is rejected for this reason.
    Overwrites(Reason),
    /// An unplanned request that runs before it will make such a change.
    Overtaken,
    Waits(Cause),
    Due,
}

impl Outlook {
    pub fn is_void(&self) -> bool {
        matches!(self, Self::Missed | Self::Overwrites(_) | Self::Overtaken)
    }
}

/// What a booking's [`Outlook`] depends on.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// The updates that the cluster has admitted since the booking was requested.
    pub admitted: &'a [Admitted],
    /// Its active update, and its bookings.
    pub unfinished: Recent<'a>,
    pub active: Option<UpdateId>,
    pub frozen_until: Option<Timestamp>,
    /// A request that is about to be made.
    pub unstored: Option<&'a UpdateRequested>,
    pub now: Timestamp,
}

impl<'a> Booking<'a> {
    pub fn of(state: &'a State) -> Option<Self> {
        let request = state.request.as_ref()?;
        if !request.is_booking() || !state.awaits_worker() || state.cancelled.is_some() {
            return None;
        }
        Some(Self::new(request, state.request_order))
    }

    pub(super) fn new(request: &'a UpdateRequested, order: StoredOrder) -> Self {
        let start = request.not_before.unwrap_or(order.created);
        let limit = request.spec.start_within_seconds.and_then(|limit| SignedDuration::try_from_secs_f64(limit).ok());
        let is_mistyped = order.created.duration_since(start) > LATEST_REQUEST;
        let limit = limit.unwrap_or(if is_mistyped { LATEST_REQUEST } else { DEFAULT_LIMIT });

        let deadline = start.checked_add(limit).unwrap_or(Timestamp::MAX);
        Self { request, order, due_at: start.max(order.created), deadline }
    }

    pub fn is_missed(&self, now: Timestamp) -> bool {
        now > self.deadline
    }

    /// Whether it has been due for so long that an operator must know.
    pub fn is_late(&self, now: Timestamp) -> bool {
        now.duration_since(self.due_at) >= LATE_AFTER
    }

    /// The reason to reject it, if its limit has passed. `obstacle` is what still keeps it from starting.
    pub(super) fn missed_start(&self, obstacle: Option<Cause>, now: Timestamp) -> Option<Reason> {
        // The event store's clock may be ahead.
        if let Some(start) = self.request.not_before
            && self.is_missed(self.order.created.min(now))
        {
            let found = format!("the start time {start:.0} had passed when the request was made");
            let today = self.order.created.strftime("%Y-%m-%d");
            let remedy = format!("correct --not-before (`notBefore`), or omit it to start now; today is {today} (UTC)");
            let wanted = "a start time that has passed by no more than --start-within, or 15 minutes without it";
            return Some(Reason::of(Code::START_MISSED, found, wanted, remedy));
        }
        if !self.is_missed(now) {
            return None;
        }

        let cause = match obstacle {
            Some(Cause::Busy(other)) => format!("update {other} has not ended"),
            Some(Cause::Freeze(until)) => format!("the cluster is frozen until {until:.0}"),
            _ => "no worker could start it in time".to_owned(),
        };
        Some(Reason::of(
            Code::START_MISSED,
            format!("the booking was due at {:.0}, and {cause}", self.due_at),
            format!("a start by {:.0}", self.deadline),
            format!("if the change is still needed: `{}`", self.request.comparable().apply_command()),
        ))
    }

    /// The request that books the same change again. A start time that has passed would be refused, so it only waits.
    pub fn again(&self, now: Timestamp) -> UpdateRequested {
        let mut request = self.request.clone();
        if !request.starts_after(now) {
            request.not_before = None;
            request.spec.start_within_seconds.get_or_insert(DEFAULT_LIMIT.as_secs_f64());
        }
        request
    }

    /// The order in which standing workers admit the due bookings of a cluster.
    pub fn turn(&self) -> impl Ord + use<> {
        (self.due_at, self.order)
    }

    /// What keeps it from starting, other than an earlier booking. A freeze never delays a rollback.
    pub(super) fn obstacle(
        &self,
        busy_with: Option<UpdateId>,
        frozen_until: Option<Timestamp>,
        now: Timestamp,
    ) -> Option<Cause> {
        if let Some(until) = frozen_until
            && until > self.due_at
            && self.request.spec.rollback_of.is_none()
        {
            return Some(Cause::Freeze(until));
        }
        if self.request.starts_after(now) {
            return Some(Cause::StartTime(self.due_at));
        }
        busy_with.map(Cause::Busy)
    }

    /// `booked` is this booking's update.
    pub fn outlook(&self, booked: RecentUpdate<'_>, surroundings: Surroundings<'_>) -> Outlook {
        let Surroundings { admitted, active, frozen_until, now, .. } = surroundings;
        if self.is_missed(now) {
            return Outlook::Missed;
        }

        // A rollback of a later resize returns the nodes to the types that the booking expects.
        let (undos, others): (Vec<_>, Vec<_>) = unplanned_later_requests(booked, surroundings)
            .partition(|request| self.undoes_a_later_resize(request, admitted));
        if others.iter().any(|other| self.is_overtaken_by(other, now)) {
            return Outlook::Overtaken;
        }
        if undos.is_empty()
            && let Some(changes) = LaterChanges::new(booked, admitted)
            && let Some(reason) = changes.refusal(&changes.recorded_types())
        {
            return Outlook::Overwrites(reason);
        }

        let busy_with = active.filter(|active| *active != booked.id);
        self.obstacle(busy_with, frozen_until, now).map_or(Outlook::Due, Outlook::Waits)
    }

    fn is_overtaken_by(&self, other: &UpdateRequested, now: Timestamp) -> bool {
        // Of two bookings that are due, the one with the earlier start time goes first.
        let runs_first = !other.is_booking() || other.not_before.unwrap_or(now) < self.due_at;
        runs_first && is_voided_by(self.request, other)
    }

    fn undoes_a_later_resize(&self, request: &UpdateRequested, admitted: &[Admitted]) -> bool {
        let Some(undone) = request.spec.rollback_of else { return false };
        admitted.iter().any(|update| update.id == undone && update.admitted > self.order)
    }
}

/// Those that have not ended.
fn unplanned_later_requests<'a>(
    booked: RecentUpdate<'a>,
    surroundings: Surroundings<'a>,
) -> impl Iterator<Item = &'a UpdateRequested> {
    let later = surroundings.unfinished.requested_after(booked).filter(|later| !later.update.is_planned_ahead());
    let stored = later.filter(|later| later.goes_on()).filter_map(|later| later.state().request.as_ref());
    stored.chain(surroundings.unstored.filter(|request| !request.starts_after(surroundings.now)))
}
