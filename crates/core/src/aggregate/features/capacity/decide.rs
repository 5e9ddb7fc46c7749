//! Capacity reservations. A node is selected and stopped only while EC2 has a free reservation for its new type and
//! one for its old type. Releasing them is a cleanup, and any worker finds them by their tags.
//!
//! The worker creates more reservations until one stays free for five seconds, up to `max_reserved_places`.

use std::time::Duration;

use super::fold::ReservationRequest;
use crate::aggregate::decide::DecisionContext;
use crate::aggregate::decide::gates::Gates;
use crate::aggregate::decide::intent::EffectStatus;
use crate::aggregate::fold::duration;
use crate::aggregate::{
    CapacityReserved, Decision, EffectReport, Execution, GateName, NewEntry, Outcome, Query, SideEffect,
};
use crate::domain::capacity::{Reservation, ReservationState, WantedPlace, tag_of};
use crate::domain::ec2::in_its_words;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::reason::Code;
use crate::domain::time::lasting;
use crate::update::action::{Again, CallOutcome};
use crate::update::event::{
    CapacityReleaseRequested, CapacityReleased, CapacityRequested, Evidence, InstanceStopRequested,
};
use crate::update::lifecycle::start_types;
use crate::update::limits::{
    DELAY_CALLS_AFTER, EC2_CALL_TIMEOUT, LASTING, NODE_TIMEOUT, SETTLE_AFTER, TAKE_OVER_QUIET,
};
use crate::update::state::round_ms;

const POLL_EVERY: Duration = Duration::from_secs(2);

/// A list of reservations is stale after this time.
const LIST_MAX_AGE: Duration = Duration::from_secs(4);

/// The longest time that EC2 takes to list a change. It usually does so at once.
const LISTED_WITHIN: Duration = Duration::from_secs(10);

/// A reservation counts as held once it has stayed free for this long, which gives running instances time to consume
/// it. AWS documents no limit for that, so the reservation is checked again before the stop.
const FREE_FOR: Duration = Duration::from_secs(5);

/// A reservation that is pending for longer than this counts as unavailable. AWS documents up to five minutes.
const PENDING_MAX: Duration = Duration::from_secs(10 * 60);

/// EC2 gives no reason for a failed reservation, so this lists the documented ones.
const FAILED: &str = "EC2 accepted the request, but it failed for lack of capacity or quota, or as invalid";

/// Backoff after a refusal for lack of capacity or permission.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(60);

/// Backoff after throttling. No other type is tried meanwhile.
const TRANSIENT_BACKOFF: Duration = Duration::from_secs(5);

/// A reservation expires this long after the time limit of its node's update.
const EXPIRES_AFTER: Duration = Duration::from_secs(2 * 3600);

/// The upper bound on the node's time limit when a reservation's expiry is calculated.
const TIME_LIMIT_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Backoff between two releases. It grows with the attempts.
const RELEASE_BACKOFF: Duration = Duration::from_secs(10);

/// The update parks after this many attempts to release.
const RELEASE_ATTEMPTS: u32 = 5;

/// Whether a type has a reservation.
enum Availability {
    Held,
    /// A reservation may still appear, or is about to be consumed.
    Pending,
    /// EC2 lists a reservation as pending. The value is the time since the reservation was requested.
    Provisioning(Duration),
    /// There is no reservation, for this reason.
    Unavailable(String),
    NotRequested,
}

fn overdue() -> String {
    format!("the reservation is still pending after {}", lasting(PENDING_MAX))
}

impl DecisionContext<'_> {
    fn tag(&self, request: &ReservationRequest) -> String {
        tag_of(self.observed.update, request.announced.revision)
    }

    fn listed(&self) -> &[Reservation] {
        self.signals.reservations.listed.as_ref().map_or(&[], |(_, listed)| listed)
    }

    /// The listed reservations that have not failed.
    fn live(&self) -> impl Iterator<Item = &Reservation> {
        self.listed().iter().filter(|reservation| reservation.state != ReservationState::Failed)
    }

    /// The time since a reservation was requested, if it is pending.
    fn pending_for(&self, reservation: &Reservation) -> Option<Duration> {
        let request = self.update.capacity.requests.iter().find(|request| self.tag(request) == reservation.tag);
        // If a pending reservation has no open request, its age is unknown and it counts as overdue.
        let age = request.map_or(Duration::MAX, |request| self.now.since(request.announced.seen));
        (reservation.state == ReservationState::Pending).then_some(age)
    }

    /// Whether a reservation is pending and not overdue.
    fn is_awaited(&self, reservation: &Reservation) -> bool {
        self.pending_for(reservation).is_some_and(|age| age <= PENDING_MAX)
    }

    fn list_is_fresh(&self) -> bool {
        self.signals.reservations.listed.as_ref().is_some_and(|(at, _)| self.now.since(*at) <= LIST_MAX_AGE)
    }

    fn poll_error(&self) -> Option<&str> {
        self.signals.reservations.polled.as_ref()?.1.as_deref()
    }

    fn poll_reservations(&self) -> Option<Decision> {
        let is_due = self.signals.reservations.polled.as_ref().is_none_or(|(at, _)| self.now.since(*at) >= POLL_EVERY);
        is_due.then_some(Decision::Observe(Query::Reservations))
    }

    fn listed_evidence(&self, what: String) -> Vec<Evidence> {
        let age = self.signals.reservations.listed.as_ref().map(|(at, _)| self.now.since(*at).as_secs_f64());
        age.map(|age| Evidence { what, by: "ec2".into(), age_seconds: round_ms(age) }).into_iter().collect()
    }

    /// The listed reservations that still have to be cancelled. EC2 cannot cancel a pending reservation, so a pending
    /// one is omitted until it is overdue.
    fn uncancelled(&self) -> Vec<Reservation> {
        let cancelled = &self.signals.reservations.cancelled;
        self.live().filter(|r| !cancelled.contains(&r.tag) && !self.is_awaited(r)).cloned().collect()
    }

    pub(in crate::aggregate) fn due_reservation(&self) -> Option<Execution> {
        let request = self.update.capacity.requests.last().filter(|request| request.result.is_none())?;
        let CapacityRequested { node, instance, instance_type, until, .. } = &request.event;
        let place = || WantedPlace::new(instance.clone(), instance_type.clone(), *until, self.tag(request));
        self.if_due(request.announced, node, || Some(SideEffect::Reserve(place())))
    }

    pub(in crate::aggregate) fn due_release(&self) -> Option<Execution> {
        let capacity = &self.update.capacity;
        self.if_due(capacity.release?.0, capacity.node.as_ref()?, || Some(SideEffect::Release(self.uncancelled())))
    }

    /// The outcome of a request. It is known once EC2 has refused the request, has listed the reservation as active or
    /// failed, or has had enough time to do so.
    pub(in crate::aggregate) fn reservation_outcome(&self) -> Option<NewEntry> {
        self.update.capacity.requests.iter().filter(|request| request.result.is_none()).find_map(|request| {
            let mut result = CapacityReserved {
                node: request.event.node.clone(),
                request: request.announced.revision,
                instance_type: request.event.instance_type.clone(),
                outcome: Outcome::Unknown,
                reservation_id: None,
                reason: None,
                transient: false,
            };
            let listed_by = match self.effect_status(request.announced) {
                EffectStatus::Unacknowledged | EffectStatus::Due(_) | EffectStatus::Running => return None,
                EffectStatus::Expired => {
                    return Some(CapacityReserved { outcome: Outcome::NotStarted, ..result }.into());
                }
                EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { code, message, again })) => {
                    let (reason, transient) = (Some(in_its_words(code, message)), *again == Again::Soon);
                    return Some(CapacityReserved { outcome: Outcome::Failed, reason, transient, ..result }.into());
                }
                EffectStatus::Finished(at, EffectReport::Call(CallOutcome::Accepted { .. })) => at.after(SETTLE_AFTER),
                EffectStatus::Finished(at, _) => at.after(EC2_CALL_TIMEOUT + LISTED_WITHIN),
                EffectStatus::OtherProcess => request.announced.seen.after(TAKE_OVER_QUIET + LISTED_WITHIN),
            };
            let ((asked, listed), tag) = (self.signals.reservations.listed.as_ref()?, self.tag(request));
            match listed.iter().find(|reservation| reservation.tag == tag) {
                Some(found) if self.is_awaited(found) => return None,
                Some(found) => {
                    result.reservation_id = Some(found.id.clone());
                    (result.outcome, result.reason) = match found.state {
                        ReservationState::Active => (Outcome::Succeeded, None),
                        ReservationState::Pending => (Outcome::Unknown, Some(overdue())),
                        ReservationState::Failed => (Outcome::Failed, Some(FAILED.to_owned())),
                    };
                }
                None if *asked >= listed_by => {}
                None => return None,
            }
            Some(result.into())
        })
    }

    /// The capacity gate. Nothing is reserved while `before_node` fails, because that may last for days.
    pub(in crate::aggregate) fn capacity_before_selection(&self, node: &NodeName) -> Option<Decision> {
        if !self.update.spec.hold_capacity || self.before_node_fails(node) {
            return None;
        }
        let types =
            start_types(self.state, &self.update.spec.operation, self.observed, node, self.now).unwrap_or_default();
        self.hold_capacity(node, &types).err().map(|blocked| *blocked)
    }

    /// Reorders the types with which the node may be started after this stop, so that the reserved type comes first.
    /// Until a type is reserved, returns `Err` with the step to take.
    pub(in crate::aggregate) fn with_capacity(
        &self,
        mut stop: InstanceStopRequested,
    ) -> Result<InstanceStopRequested, Box<Decision>> {
        if self.update.spec.hold_capacity {
            let held = self.hold_capacity(&stop.node, &stop.return_types)?;
            stop.return_types.sort_by_key(|t| *t != held);
        }
        Ok(stop)
    }

    /// Returns the reserved type to start the node with. The last entry of `types` is the node's current type.
    fn hold_capacity(&self, node: &NodeName, types: &[InstanceType]) -> Result<InstanceType, Box<Decision>> {
        if let Some(poll) = self.poll_reservations() {
            return Err(Box::new(poll));
        }
        let waits =
            |detail, delay| Box::new(Decision::Wait(self.waiting(Some(node), Code::CAPACITY_NOT_HELD, detail, delay)));
        if !self.list_is_fresh() {
            let why = self.poll_error().map(|why| format!(": {why}")).unwrap_or_default();
            return Err(waits(
                format!("waiting for EC2 to list the capacity reservations for {node}{why}"),
                !why.is_empty(),
            ));
        }
        let Some((present, new)) = types.split_last() else {
            return Err(waits(format!("EC2 has not described the instance of {node} yet"), false));
        };
        // Reserve the current type first: if the node could not return to it, no other reservation is useful.
        let back = self.first_held(node, std::slice::from_ref(present))?;
        if new.is_empty() { Ok(back) } else { self.first_held(node, new) }
    }

    /// The first of these types that has a reservation. If EC2 refuses a type, the next one is tried.
    fn first_held(&self, node: &NodeName, types: &[InstanceType]) -> Result<InstanceType, Box<Decision>> {
        let mut all: Vec<_> = types.iter().enumerate().map(|(n, t)| (t, self.availability(t, &types[n..]))).collect();
        // Prefer a type that is already reserved. Otherwise, wait for any open request before requesting another type.
        all.sort_by_key(|(_, availability)| match availability {
            Availability::Held => 0,
            Availability::Pending | Availability::Provisioning(_) => 1,
            Availability::NotRequested | Availability::Unavailable(_) => 2,
        });
        let mut refusals = Vec::new();
        for (t, availability) in all {
            let pending =
                || self.wait(Some(node), Code::CAPACITY_NOT_HELD, format!("reserving {t} capacity for {node}"));
            match availability {
                Availability::Held => return Ok(t.clone()),
                Availability::Pending => return Err(Box::new(pending())),
                Availability::Provisioning(age) => {
                    let detail = format!("the {t} reservation for {node} is pending, which can take five minutes");
                    let is_recorded = age > LASTING && self.state.parked.is_none();
                    let waiting = self.waiting(Some(node), Code::CAPACITY_NOT_HELD, detail, is_recorded);
                    return Err(Box::new(Decision::Wait(waiting)));
                }
                Availability::NotRequested => {
                    return Err(Box::new(self.request_capacity(node, t).unwrap_or_else(pending)));
                }
                Availability::Unavailable(why) => refusals.push(format!("cannot reserve {t}: {why}")),
            }
        }
        let found =
            format!("{node} is not stopped, because EC2 has no capacity reserved for it; {}", refusals.join("; "));
        if !self.delayed_for(Code::CAPACITY_NOT_HELD, DELAY_CALLS_AFTER) {
            return Err(Box::new(self.delay(Some(node), Code::CAPACITY_NOT_HELD, found)));
        }
        let remedy = format!(
            "all nodes are in service, and the update continues automatically when capacity is available; to request \
             another instance type or no reservation instead, cancel it first: `esdb-rollout cancel {}`",
            self.observed.update
        );
        Err(Box::new(self.park(Some(GateName::Capacity), Code::CAPACITY_NOT_HELD, found, remedy)))
    }

    fn reservations_of(&self, t: &InstanceType) -> u32 {
        u32::try_from(self.live().filter(|r| r.instance_type == *t).count()).unwrap_or(u32::MAX)
    }

    /// The availability of `t`. `remaining` is `t` and the types that are tried after it.
    fn availability(&self, t: &InstanceType, remaining: &[InstanceType]) -> Availability {
        if let Some(since) = self.signals.reservations.free_since.get(t) {
            return if self.now.since(*since) >= FREE_FOR { Availability::Held } else { Availability::Pending };
        }
        // While one reservation is pending, no other is requested for its type.
        match self.live().filter(|r| r.instance_type == *t).filter_map(|r| self.pending_for(r)).min() {
            Some(age) if age <= PENDING_MAX => return Availability::Provisioning(age),
            Some(_) => return Availability::Unavailable(overdue()),
            None => {}
        }
        let requests = || self.update.capacity.requests.iter().filter(|request| request.event.instance_type == *t);
        if requests().any(|request| request.result.is_none()) {
            return Availability::Pending;
        }
        let last = requests().next_back().and_then(|request| request.result.as_ref());
        // Count the backoff from the latest outcome for any remaining type. A refused type is then requested again only
        // after the later types have been tried, which can take minutes.
        let of_remaining = self.update.capacity.requests.iter().filter(|r| remaining.contains(&r.event.instance_type));
        let latest_outcome = of_remaining.filter_map(|request| Some(request.result.as_ref()?.0)).max();
        let is_backing_off = latest_outcome.is_some_and(|at| self.now.since(at) < REFUSAL_BACKOFF);
        let max = self.signals.setup.max_reservations;
        match last.filter(|(_, result)| result.outcome == Outcome::Failed) {
            Some((at, refusal)) if refusal.transient && self.now.since(*at) < TRANSIENT_BACKOFF => {
                Availability::Pending
            }
            Some((_, refusal)) if !refusal.transient && is_backing_off => {
                Availability::Unavailable(refusal.reason.clone().unwrap_or_default())
            }
            _ if self.reservations_of(t) >= max => {
                Availability::Unavailable(format!("running instances consume all {max} reservations that are allowed"))
            }
            _ => Availability::NotRequested,
        }
    }

    fn request_capacity(&self, node: &NodeName, t: &InstanceType) -> Option<Decision> {
        let (existing, request) = (self.reservations_of(t), self.state.request.as_ref()?);
        let limit = request.node_timeout_seconds.map_or(NODE_TIMEOUT, duration).min(TIME_LIMIT_MAX);
        Some(Decision::record_event(CapacityRequested {
            node: node.clone(),
            attempt: existing + 1,
            instance: self.state.member(node)?.instance.clone(),
            instance_type: t.clone(),
            places: existing + 1,
            until: self.observed.wall + limit + EXPIRES_AFTER,
            observed: self.listed_evidence(format!("{existing} reservations exist for {t}, and none is free")),
        }))
    }

    /// Whether all reservations are gone and no more can appear. One empty list is not proof, because EC2 may omit a
    /// reservation that it listed a moment ago.
    fn is_released(&self) -> bool {
        let watch = &self.signals.reservations;
        let is_gone = |request: &ReservationRequest| {
            let (tag, Some((recorded, result))) = (self.tag(request), &request.result) else { return false };
            let listed = watch.last_listed.get(&tag).or((result.outcome == Outcome::Succeeded).then_some(recorded));
            let has_failed = self.listed().iter().any(|r| r.tag == tag && r.state == ReservationState::Failed);
            has_failed || watch.cancelled.contains(&tag) || listed.is_none_or(|at| self.now.since(*at) >= LISTED_WITHIN)
        };
        self.list_is_fresh() && self.live().next().is_none() && self.update.capacity.requests.iter().all(is_gone)
    }

    /// The cleanup that releases reservations. `None` if nothing is reserved, or the reservations are still needed.
    pub(in crate::aggregate) fn release_capacity(&self, gates: &Gates<'_>) -> Option<Decision> {
        let capacity = &self.update.capacity;
        let node = capacity.node.as_ref()?;
        let is_over = capacity.node_finished || capacity.release.is_some();
        let is_unneeded = is_over || self.before_node_fails(node) || self.is_abandoned(node, gates);
        let is_before_gates = self.state.in_hand.is_none() || self.update.current.is_unprepared;
        if !(self.ends_the_update() || self.waits_with_a_serving_node() || is_before_gates && is_unneeded) {
            return None;
        }
        let waits =
            |detail, delay| Some(Decision::Wait(self.waiting(Some(node), Code::CAPACITY_NOT_RELEASED, detail, delay)));
        if self.took_over_recently() {
            return waits("waiting for any call by the previous worker to take effect".into(), false);
        }
        if let Some(poll) = self.poll_reservations() {
            return Some(poll);
        }
        let attempt = capacity.release.map_or(0, |(_, attempt)| attempt);
        if self.is_released() {
            let (node, observed) = (node.clone(), self.listed_evidence("nothing is reserved".into()));
            return Some(Decision::record_event(CapacityReleased { node, attempt: attempt.max(1), observed }));
        }
        let left = self.uncancelled();
        let waited = capacity.release.map(|(announced, _)| self.now.since(announced.seen));
        if !left.is_empty() && waited.is_none_or(|waited| waited >= RELEASE_BACKOFF * attempt.min(30)) {
            return Some(self.request_release(node, attempt, &left));
        }
        if let Some(pending) = self.live().find(|r| self.is_awaited(r)).filter(|_| left.is_empty()) {
            return waits(format!("{} for {node} is pending, and cannot be cancelled yet", pending.id), true);
        }
        let refusal = capacity.release.and_then(|(announced, _)| match self.effect_status(announced) {
            EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { message, .. }))
            | EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Unknown { message })) => Some(message.as_str()),
            _ => None,
        });
        let why = refusal.or(self.poll_error()).map(|why| format!(": {why}")).unwrap_or_default();
        let lasts = !why.is_empty() || waited.is_some_and(|waited| waited > LASTING);
        waits(format!("cancelling the capacity reservations for {node}{why}"), lasts)
    }

    fn request_release(&self, node: &NodeName, attempts: u32, left: &[Reservation]) -> Decision {
        let ids = left.iter().map(|reservation| reservation.id.as_str()).collect::<Vec<_>>().join(", ");
        if let Some(first) = left.first().filter(|_| attempts >= RELEASE_ATTEMPTS && self.state.parked.is_none()) {
            let found =
                format!("the capacity reservations for {node} could not be cancelled and are still billed: {ids}");
            let remedy = format!(
                "all nodes are in service; cancel each reservation, and the update continues automatically: `aws ec2 cancel-capacity-reservation \
                 --capacity-reservation-id {}`",
                first.id
            );
            return self.park(Some(GateName::Capacity), Code::CAPACITY_NOT_RELEASED, found, remedy);
        }
        let (node, observed) = (node.clone(), self.listed_evidence(format!("reserved: {ids}")));
        Decision::record_event(CapacityReleaseRequested { node, attempt: attempts.saturating_add(1), observed })
    }
}
