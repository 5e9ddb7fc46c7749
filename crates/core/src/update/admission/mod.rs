//! Decides whether a request is admitted as its cluster's active update, waits, or is rejected.
//!
//! A worker acts on the verdict. A plan and a status show it, and a client stores no request that has a [refusal].
//!
//! A request that supersedes the active update claims the cluster with a `CancelRequested` in that update's stream. The
//! event names the request, so no state is kept in memory. Only one request can wait in this way. One that was booked for
//! a later time claims nothing: it only cancels that update.
//!
//! [refusal]: Candidate::refusals

mod later_changes;
mod refusals;

use jiff::{SignedDuration, Timestamp};

pub(crate) use self::later_changes::is_voided_by;
pub use self::later_changes::{Admitted, LaterChanges, overwrite_code};
use super::booking::{Booking, DEFAULT_LIMIT};
use super::follow_up::RecentUpdate;
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::reason;
use crate::event::{Event, Reason, StoredOrder, UpdateRequested};
use crate::lifecycle::state::{Recorded, State};
use crate::plan::{ResolvedSpec, is_scheduled};

/// The maximum number of claims on one update. A new claim is possible only after the previous request is cancelled.
pub const CLAIMS_MAX: usize = 32;

/// How long a request counts as new. Its author may still be watching, and the cluster has hardly changed.
const NEW_FOR: SignedDuration = SignedDuration::from_mins(10);

#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    Admit,
    Wait(Cause),
    Reject(Vec<Reason>),
}

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A worker whose clock is right.
    Clock,
    StartTime(Timestamp),
    /// The end of a freeze, at this time.
    Freeze(Timestamp),
    /// The end of this update, which holds or has claimed the cluster.
    Busy(UpdateId),
    /// This due booking, which goes first.
    Turn(UpdateId),
    /// The cancellation of the update that it supersedes, which a worker appends.
    Cancellation(Cancellation),
    /// The end of that update.
    Superseded(UpdateId),
    /// The release of this ended update, which a worker appends.
    Release(UpdateId),
    /// A lease holder, because it is admitted.
    Queue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cancellation {
    pub update: UpdateId,
    /// The last revision of its stream, which the append must expect.
    pub last: Option<Revision>,
    /// The request, if that takes the update's place.
    pub superseded_by: Option<UpdateId>,
}

/// The time at which a request is judged.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    pub now: Timestamp,
    /// Whether the standing worker fails the check `clockDiffers`. `now` is then the time of that check's reference.
    pub is_disputed: bool,
}

impl From<Timestamp> for Time {
    fn from(now: Timestamp) -> Self {
        Self { now, is_disputed: false }
    }
}

/// A request that has no lease holder yet.
#[derive(Clone, Debug)]
pub struct Candidate<'a> {
    pub id: UpdateId,
    pub request: &'a UpdateRequested,
    order: StoredOrder,
    time: Time,
    /// What the request's own fields and the configuration rule out. The plan repeats these checks.
    invalid: Vec<Reason>,
    is_forgotten: bool,
}

/// The other updates of a request's cluster.
#[derive(Clone, Debug, Default)]
pub struct Snapshot<'a> {
    /// The update that was admitted last.
    pub latest: Option<RecentUpdate<'a>>,
    /// Whether that update has not been released.
    pub is_active: bool,
    /// How many requests have claimed it.
    pub claims: usize,
    /// The first of them that [still waits](is_claimant).
    pub claimant: Option<RecentUpdate<'a>>,
    /// The update that the request supersedes.
    pub superseded: Option<RecentUpdate<'a>>,
    /// The waiting bookings.
    pub bookings: Vec<RecentUpdate<'a>>,
    /// Whether those go first if they are due. A worker for one update would wait for them in vain.
    pub takes_turns: bool,
    pub frozen_until: Option<Timestamp>,
}

impl<'a> Snapshot<'a> {
    pub fn active(&self) -> Option<RecentUpdate<'a>> {
        if self.is_active { self.latest } else { None }
    }
}

impl<'a> Candidate<'a> {
    /// A request that is about to be stored.
    pub fn unstored(request: &'a UpdateRequested, now: Timestamp) -> Self {
        let order = StoredOrder { position: Some(u64::MAX), created: now };
        let id = UpdateId(uuid::Uuid::nil());
        Self { id, request, order, time: now.into(), invalid: Vec::new(), is_forgotten: false }
    }

    /// `None` unless the update has a request that may still run, and no lease holder.
    pub fn stored(id: UpdateId, state: &'a State, mut time: Time) -> Option<Self> {
        if !state.awaits_worker() || state.cancelled.is_some() {
            return None;
        }

        if state.waivers.iter().any(|waiver| waiver.covers(reason::CLOCK_DIFFERS, None, time.now)) {
            time.is_disputed = false;
        }
        let request = state.request.as_ref()?;
        let is_forgotten = is_forgotten(state, time.now);
        Some(Self { id, request, order: state.request_order, time, invalid: Vec::new(), is_forgotten })
    }

    /// Validates the request against a configuration.
    #[must_use]
    pub fn validated(self, spec: &ResolvedSpec, allowed_types: &[String]) -> Self {
        let mut invalid = spec.validate(self.request, allowed_types);
        invalid.extend(spec.check_digest(self.request));
        Self { invalid, ..self }
    }

    pub fn now(&self) -> Timestamp {
        self.time.now
    }

    pub fn is_new(&self) -> bool {
        self.time.now.duration_since(self.order.created) < NEW_FOR
    }

    /// Whether its start time is still to come.
    pub fn starts_later(&self) -> bool {
        self.request.starts_after(self.time.now)
    }

    pub fn booking(&self) -> Option<Booking<'a>> {
        self.request.is_booking().then(|| Booking::new(self.request, self.order))
    }

    /// Whether the verdict depends on a clock.
    pub fn depends_on_time(state: &State, now: Timestamp) -> bool {
        let has_schedule = state.request.as_ref().is_some_and(|request| request.is_booking() || is_scheduled(request));
        has_schedule || is_forgotten(state, now)
    }

    /// The verdict that the time alone gives. It also binds an admitted request, until that has a lease holder.
    pub fn verdict_of_the_time(&self) -> Option<Verdict> {
        let missed = self.booking().and_then(|booking| booking.missed_start(None, self.time.now));
        let has_schedule = is_scheduled(self.request) && self.request.spec.rollback_of.is_none();
        if self.time.is_disputed && (has_schedule || missed.is_some()) {
            return Some(Verdict::Wait(Cause::Clock));
        }
        missed.map(|reason| Verdict::Reject(vec![reason]))
    }

    pub fn decide(&self, snapshot: &Snapshot<'_>) -> Verdict {
        match self.verdict_of_the_time() {
            Some(Verdict::Reject(_)) => return Verdict::Reject(self.refusals(snapshot)),
            Some(verdict) => return verdict,
            None => {}
        }
        if snapshot.active().is_some_and(|active| active.id == self.id) {
            return Verdict::Wait(Cause::Queue);
        }
        if self.is_forgotten && !self.has_claimed(snapshot) {
            if self.time.is_disputed {
                return Verdict::Wait(Cause::Clock);
            }
            return Verdict::Reject(vec![self.forgotten()]);
        }

        let verdict = self.place(snapshot);
        let refusals = self.refusals(snapshot);
        // The channels hear only of an admitted update, so a plan that follows at once rejects the request instead.
        let is_planned_at_once = !self.request.is_booking() && self.request.supersedes.is_none();
        let is_left_to_the_plan = is_planned_at_once && verdict == Verdict::Admit && refusals == self.invalid;
        if refusals.is_empty() || is_left_to_the_plan { verdict } else { Verdict::Reject(refusals) }
    }

    /// The verdict on a valid request.
    pub fn place(&self, snapshot: &Snapshot<'_>) -> Verdict {
        // A claim outlasts the release, until the claimant is admitted.
        let has_claimed = self.has_claimed(snapshot);
        let rival = if has_claimed { None } else { snapshot.claimant };
        let active = snapshot.active();

        if let Some(active) = active
            && rival.is_none()
        {
            if active.state().end.is_some() {
                return Verdict::Wait(Cause::Release(active.id));
            }
            if has_claimed {
                return Verdict::Wait(Cause::Superseded(active.id));
            }
            if self.may_claim(active.id) && snapshot.claims < CLAIMS_MAX {
                return cancellation(active, Some(self.id));
            }
        }
        if has_claimed {
            return Verdict::Admit;
        }

        // Only a booking waits for a busy cluster.
        let booking = self.booking();
        let busy_with = rival.or(active).map(|other| other.id);
        if booking.is_none()
            && busy_with.is_some()
            && let Some(latest) = snapshot.latest
        {
            return Verdict::Reject(vec![refusals::busy(&self.request.cluster, latest.id, rival.map(|r| r.id))]);
        }

        if let Some(superseded) = snapshot.superseded {
            let state = superseded.state();
            if Booking::of(state).is_some() && active.is_none_or(|active| active.id != superseded.id) {
                return cancellation(superseded, Some(self.id));
            }
            if is_booked_ahead(self.request, self.order) && state.end.is_none() && state.cancelled.is_none() {
                return cancellation(superseded, None);
            }
        }

        let Some(booking) = booking else { return Verdict::Admit };
        let obstacle = booking.obstacle(busy_with, snapshot.frozen_until, self.time.now);
        obstacle.or_else(|| self.earlier_turn(booking, snapshot)).map_or(Verdict::Admit, Verdict::Wait)
    }

    fn has_claimed(&self, snapshot: &Snapshot<'_>) -> bool {
        snapshot.claimant.is_some_and(|claimant| claimant.id == self.id)
    }

    fn may_claim(&self, active: UpdateId) -> bool {
        self.request.supersedes == Some(active) && !is_booked_ahead(self.request, self.order)
    }

    fn earlier_turn(&self, booking: Booking<'_>, snapshot: &Snapshot<'_>) -> Option<Cause> {
        if !snapshot.takes_turns {
            return None;
        }

        let goes_first = |other: Booking<'_>| other.turn() < booking.turn() && !other.is_missed(self.time.now);
        let first = snapshot.bookings.iter().find(|other| Booking::of(other.state()).is_some_and(goes_first))?;
        Some(Cause::Turn(first.id))
    }
}

fn cancellation(update: RecentUpdate<'_>, superseded_by: Option<UpdateId>) -> Verdict {
    let last = update.state().last_revision();
    Verdict::Wait(Cause::Cancellation(Cancellation { update: update.id, last, superseded_by }))
}

/// Whether the request's start time was still to come when it was stored.
pub(super) fn is_booked_ahead(request: &UpdateRequested, order: StoredOrder) -> bool {
    request.starts_after(order.created)
}

/// Whether a request that is no booking has had no worker for a day. It is then rejected, unless it has been admitted or
/// has claimed the cluster.
pub fn is_forgotten(state: &State, now: Timestamp) -> bool {
    let is_plain = state.request.as_ref().is_some_and(|request| !request.is_booking());
    // The requester's time keeps an event store whose clock is behind from making every request too old.
    let requested = state.request_order.created.max(state.requested_at.unwrap_or_default());
    is_plain && state.awaits_worker() && now.duration_since(requested) > DEFAULT_LIMIT
}

/// The request that claims the cluster with this event.
pub fn claim(recorded: &Recorded) -> Option<UpdateId> {
    let Event::CancelRequested(cancel) = recorded.event()? else { return None };
    cancel.superseded_by
}

/// Whether a request that has claimed update `of` still waits to take its place.
pub fn is_claimant(state: &State, of: UpdateId, cluster: &ClusterName) -> bool {
    let Some(request) = &state.request else { return false };
    let supersedes = request.cluster == *cluster && request.supersedes == Some(of);
    supersedes && state.awaits_worker() && state.cancelled.is_none() && !is_booked_ahead(request, state.request_order)
}
