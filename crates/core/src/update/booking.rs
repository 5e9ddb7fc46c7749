//! Bookings: requests that wait before they are admitted, for their start time or for a busy cluster.
//!
//! A booking holds neither its cluster nor a worker's slot, so anything may happen before it is due. Two rules keep an
//! outdated one from running: it has a time limit, and it overwrites no resize that was requested after it.

use jiff::{SignedDuration, Timestamp};

use super::Update;
use super::follow_up::{Recent, RecentUpdate, overwritten_by_booking, targets_differ};
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested};
use crate::lifecycle::state::State;

/// The limit of a booking without `startWithinSeconds`.
const DEFAULT_LIMIT: SignedDuration = SignedDuration::from_hours(24);

/// How long a booking may be due before an operator is alerted.
const LATE_AFTER: SignedDuration = SignedDuration::from_hours(1);

/// A booking that has no worker yet, and has been neither cancelled nor rejected.
#[derive(Clone, Copy, Debug)]
pub struct Booking<'a> {
    pub request: &'a UpdateRequested,
    /// Its start time or the time of its request, whichever is later.
    pub due_at: Timestamp,
    /// The last time at which a worker may be assigned.
    pub deadline: Timestamp,
}

/// What will become of a booking, unless an operator acts.
#[derive(Clone, Debug, PartialEq)]
pub enum Outlook {
    /// Its limit has passed.
    Missed,
    /// It would overwrite these changes of later resizes.
    Overwrites(String),
    /// A resize that is requested after it runs before it, and has another target.
    Overtaken,
    /// A freeze outlasts its limit.
    FrozenPastLimit,
    FrozenUntil(Timestamp),
    /// It is due, and waits for this update.
    Behind(UpdateId),
    Due,
    OnTime,
}

/// What a booking's [`Outlook`] depends on.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// The updates that the cluster has admitted since the booking was requested, and then its waiting requests.
    pub recent: Recent<'a>,
    pub active: Option<UpdateId>,
    pub frozen_until: Option<Timestamp>,
    /// A request that is not stored yet.
    pub planned: Option<&'a UpdateRequested>,
    pub now: Timestamp,
}

impl<'a> Booking<'a> {
    pub fn of(state: &'a State) -> Option<Self> {
        let request = state.request.as_ref()?;
        if !request.is_booking() || state.holder.is_some() || state.end.is_some() || state.cancelled.is_some() {
            return None;
        }
        Some(Self::requested_at(request, state.requested_at?))
    }

    pub fn requested_at(request: &'a UpdateRequested, at: Timestamp) -> Self {
        let due_at = request.not_before.map_or(at, |start| start.max(at));
        let limit = request.spec.start_within_seconds.and_then(|limit| SignedDuration::try_from_secs_f64(limit).ok());
        let deadline = due_at.checked_add(limit.unwrap_or(DEFAULT_LIMIT)).unwrap_or(Timestamp::MAX);
        Self { request, due_at, deadline }
    }

    pub fn is_missed(&self, now: Timestamp) -> bool {
        now > self.deadline
    }

    /// Whether it has been due for so long that an operator must know.
    pub fn is_late(&self, now: Timestamp) -> bool {
        now.duration_since(self.due_at) >= LATE_AFTER
    }

    /// The reason to reject it, if its limit has passed.
    pub fn missed_start(&self, now: Timestamp) -> Option<Reason> {
        if !self.is_missed(now) {
            return None;
        }
        Some(Reason::of(
            Code::START_MISSED,
            format!("the booking was due at {:.0}, and no worker could start it in time", self.due_at),
            format!("a start by {:.0}", self.deadline),
            format!("if the change is still needed: `{}`", self.request.comparable().apply_command()),
        ))
    }

    /// The order in which standing workers admit the due bookings of a cluster.
    pub fn turn(&self, update: &Update) -> impl Ord + use<> {
        (self.due_at, update.request_order())
    }

    /// `booked` is this booking's update.
    pub fn outlook(&self, booked: RecentUpdate<'_>, surroundings: Surroundings<'_>) -> Outlook {
        let Surroundings { recent, active, frozen_until, now, .. } = surroundings;
        if self.is_missed(now) {
            return Outlook::Missed;
        }
        if self.is_overtaken(booked, surroundings) {
            return Outlook::Overtaken;
        }
        if let Some(changes) = overwritten_by_booking(booked, self.request, recent)
            && !is_being_restored(booked, surroundings)
        {
            return Outlook::Overwrites(changes);
        }

        match (frozen_until, active) {
            (Some(until), _) if until > self.deadline => Outlook::FrozenPastLimit,
            (Some(until), _) if until > self.due_at => Outlook::FrozenUntil(until),
            _ if self.request.starts_after(now) => Outlook::OnTime,
            (_, Some(active)) if active != booked.id => Outlook::Behind(active),
            _ => Outlook::Due,
        }
    }

    fn is_overtaken(&self, booked: RecentUpdate<'_>, surroundings: Surroundings<'_>) -> bool {
        let Surroundings { now, .. } = surroundings;
        unfinished_later_requests(booked, surroundings).any(|other| {
            // Of two bookings that are due, the one with the earlier start time goes first.
            let runs_first = !other.is_booking() || other.not_before.unwrap_or(now) < self.due_at;
            runs_first
                && !undoes_a_later_resize(other, booked, surroundings.recent)
                && targets_differ(self.request, other)
        })
    }
}

fn unfinished_later_requests<'a>(
    booked: RecentUpdate<'a>,
    surroundings: Surroundings<'a>,
) -> impl Iterator<Item = &'a UpdateRequested> {
    let later = surroundings.recent.requested_after(booked).map(|other| other.update.state());
    let unfinished = later.filter(|state| state.end.is_none() && state.cancelled.is_none() && !state.rolls_back());
    unfinished.filter_map(|state| state.request.as_ref()).chain(surroundings.planned)
}

fn undoes_a_later_resize(request: &UpdateRequested, booked: RecentUpdate<'_>, recent: Recent<'_>) -> bool {
    recent.requested_after(booked).any(|later| request.spec.rollback_of == Some(later.id))
}

/// Whether a rollback is about to return the nodes to the types that the booking expects.
fn is_being_restored(booked: RecentUpdate<'_>, surroundings: Surroundings<'_>) -> bool {
    let mut requests = unfinished_later_requests(booked, surroundings);
    requests.any(|request| undoes_a_later_resize(request, booked, surroundings.recent))
}
