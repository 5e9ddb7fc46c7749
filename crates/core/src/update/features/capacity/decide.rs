//! Capacity reservations. A node is selected and stopped only while EC2 has a free reservation for its new type and
//! one for its old type. Releasing them is a cleanup, and any worker finds them by their tags.
//!
//! The worker creates more reservations until one stays free for five seconds, up to `max_reserved_places`.

use std::time::Duration;

use super::fold::ReservationRequest;
use crate::domain::capacity::{Reservation, ReservationState, WantedPlace, tag_of};
use crate::domain::ec2::in_its_words;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::reason::Code;
use crate::domain::time::lasting;
use crate::event::operation::NODE_TIMEOUT;
use crate::event::{
    CapacityReleaseRequested, CapacityReleased, CapacityRequested, CapacityReserved, Event, Evidence, GateName,
    InstanceStopRequested, Outcome,
};
use crate::lifecycle::action::{Again, CallOutcome};
use crate::lifecycle::limits::{DELAY_CALLS_AFTER, EC2_CALL_TIMEOUT, LASTING, SETTLE_AFTER, TAKE_OVER_QUIET};
use crate::lifecycle::state::round_ms;
use crate::lifecycle::steps::start_types;
use crate::update::decide::DecisionContext;
use crate::update::decide::gates::Gates;
use crate::update::decide::intent::EffectStatus;
use crate::update::fold::duration;
use crate::update::{Decision, EffectReport, Execution, Query, SideEffect};

const POLL_EVERY: Duration = Duration::from_secs(2);

/// A list of reservations is stale after this time.
const LIST_MAX_AGE: Duration = Duration::from_secs(4);

/// The longest time that EC2 takes to list a change. It usually does so at once.
const LISTED_WITHIN: Duration = Duration::from_secs(10);

/// A reservation counts as held once it has stayed free for this long, which gives running instances time to consume
/// it. AWS documents no limit for that, so the reservation is checked again before the stop.
const FREE_FOR: Duration = Duration::from_secs(5);

/// A reservation that is pending for longer than this counts as unavailable. AWS documents up to five minutes.
const PENDING_MAX: Duration = Duration::from_mins(10);

/// EC2 gives no reason for a failed reservation, so this lists the documented ones.
const FAILED: &str = "EC2 accepted the request, but it failed for lack of capacity or quota, or as invalid";

/// Backoff after a refusal for lack of capacity or permission.
const REFUSAL_BACKOFF: Duration = Duration::from_mins(1);

/// Backoff after throttling. No other type is tried meanwhile.
const TRANSIENT_BACKOFF: Duration = Duration::from_secs(5);

/// A reservation expires this long after the time limit of its node's update.
const EXPIRES_AFTER: Duration = Duration::from_hours(2);

/// The upper bound on the node's time limit when a reservation's expiry is calculated.
const TIME_LIMIT_MAX: Duration = Duration::from_hours(168);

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
        if reservation.state != ReservationState::Pending {
            return None;
        }
        match self.update.capacity.requests.iter().find(|request| self.tag(request) == reservation.tag) {
            Some(request) => Some(self.now.since(request.announced.seen)),
            // If a pending reservation has no open request, its age is unknown and it counts as overdue.
            None => Some(Duration::MAX),
        }
    }

    /// Whether a reservation is pending and not overdue.
    fn is_awaited(&self, reservation: &Reservation) -> bool {
        self.pending_for(reservation).is_some_and(|age| age <= PENDING_MAX)
    }

    fn list_is_fresh(&self) -> bool {
        self.signals.reservations.listed.as_ref().is_some_and(|(at, _)| self.now.since(*at) <= LIST_MAX_AGE)
    }

    fn poll_error(&self) -> Option<&str> {
        let (_, error) = self.signals.reservations.polled.as_ref()?;
        error.as_deref()
    }

    fn poll_reservations(&self) -> Option<Decision> {
        let is_due = self.signals.reservations.polled.as_ref().is_none_or(|(at, _)| self.now.since(*at) >= POLL_EVERY);
        is_due.then_some(Decision::Observe(Query::Reservations))
    }

    fn listed_evidence(&self, what: String) -> Vec<Evidence> {
        let Some((listed_at, _)) = &self.signals.reservations.listed else { return Vec::new() };
        let age_seconds = round_ms(self.now.since(*listed_at).as_secs_f64());
        vec![Evidence { what, by: "ec2".into(), age_seconds }]
    }

    /// The listed reservations that still have to be cancelled. EC2 cannot cancel a pending reservation, so a pending
    /// one is omitted until it is overdue.
    fn uncancelled(&self) -> Vec<Reservation> {
        let cancelled = &self.signals.reservations.cancelled;
        self.live().filter(|r| !cancelled.contains(&r.tag) && !self.is_awaited(r)).cloned().collect()
    }

    pub(in crate::update) fn due_reservation(&self) -> Option<Execution> {
        let request = self.update.capacity.requests.last().filter(|request| request.result.is_none())?;
        let CapacityRequested { node, instance, instance_type, until, .. } = &request.event;
        self.if_due(request.announced, node, || {
            let wanted = WantedPlace::new(instance.clone(), instance_type.clone(), *until, self.tag(request));
            Some(SideEffect::Reserve(wanted))
        })
    }

    pub(in crate::update) fn due_release(&self) -> Option<Execution> {
        let (announced, _) = self.update.capacity.release?;
        let node = self.update.capacity.node.as_ref()?;
        self.if_due(announced, node, || Some(SideEffect::Release(self.uncancelled())))
    }

    /// The outcome of the first open request that has one.
    pub(in crate::update) fn reservation_outcome(&self) -> Option<Event> {
        let mut open = self.update.capacity.requests.iter().filter(|request| request.result.is_none());
        open.find_map(|request| self.outcome_of_reservation(request)).map(Event::from)
    }

    /// The outcome of a request. It is known once EC2 has refused the request, has listed the reservation as active or
    /// failed, or has had enough time to do so.
    fn outcome_of_reservation(&self, request: &ReservationRequest) -> Option<CapacityReserved> {
        let unknown = CapacityReserved {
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
            EffectStatus::Expired => return Some(CapacityReserved { outcome: Outcome::NotStarted, ..unknown }),
            EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { code, message, again })) => {
                return Some(CapacityReserved {
                    outcome: Outcome::Failed,
                    reason: Some(in_its_words(code, message)),
                    transient: *again == Again::Soon,
                    ..unknown
                });
            }
            EffectStatus::Finished(at, EffectReport::Call(CallOutcome::Accepted { .. })) => at.after(SETTLE_AFTER),
            EffectStatus::Finished(at, _) => at.after(EC2_CALL_TIMEOUT + LISTED_WITHIN),
            EffectStatus::OtherProcess => request.announced.seen.after(TAKE_OVER_QUIET + LISTED_WITHIN),
        };

        let (listed_at, listed) = self.signals.reservations.listed.as_ref()?;
        let tag = self.tag(request);
        let Some(reservation) = listed.iter().find(|reservation| reservation.tag == tag) else {
            return if *listed_at >= listed_by { Some(unknown) } else { None };
        };
        if self.is_awaited(reservation) {
            return None;
        }

        let (outcome, reason) = match reservation.state {
            ReservationState::Active => (Outcome::Succeeded, None),
            ReservationState::Pending => (Outcome::Unknown, Some(overdue())),
            ReservationState::Failed => (Outcome::Failed, Some(FAILED.to_owned())),
        };
        Some(CapacityReserved { outcome, reservation_id: Some(reservation.id.clone()), reason, ..unknown })
    }

    /// The capacity gate. Nothing is reserved while `before_node` fails, because that may last for days.
    pub(in crate::update) fn capacity_before_selection(&self, node: &NodeName) -> Option<Decision> {
        if !self.update.spec.hold_capacity || self.before_node_fails(node) {
            return None;
        }
        let types =
            start_types(self.state, &self.update.spec.operation, self.observed, node, self.now).unwrap_or_default();
        self.hold_capacity(node, &types).err().map(|blocked| *blocked)
    }

    /// Reorders the types with which the node may be started after this stop, so that the reserved type comes first.
    /// Until a type is reserved, returns `Err` with the step to take.
    pub(in crate::update) fn with_capacity(
        &self,
        mut stop: InstanceStopRequested,
    ) -> Result<InstanceStopRequested, Box<Decision>> {
        if self.update.spec.hold_capacity {
            let held = self.hold_capacity(&stop.node, &stop.return_types)?;
            stop.return_types.sort_by_key(|instance_type| *instance_type != held);
        }
        Ok(stop)
    }

    /// Returns the reserved type to start the node with. The last entry of `types` is the node's current type.
    /// `Err`: the step to take until a type is reserved.
    fn hold_capacity(&self, node: &NodeName, types: &[InstanceType]) -> Result<InstanceType, Box<Decision>> {
        if let Some(poll) = self.poll_reservations() {
            return Err(Box::new(poll));
        }
        if !self.list_is_fresh() {
            let error = self.poll_error();
            let why = error.map(|why| format!(": {why}")).unwrap_or_default();
            let detail = format!("waiting for EC2 to list the capacity reservations for {node}{why}");
            let waiting = self.waiting(Some(node), Code::CAPACITY_NOT_HELD, detail, error.is_some());
            return Err(Box::new(Decision::Wait(waiting)));
        }
        let Some((current_type, new_types)) = types.split_last() else {
            let detail = format!("EC2 has not described the instance of {node} yet");
            return Err(Box::new(self.wait(Some(node), Code::CAPACITY_NOT_HELD, detail)));
        };

        // Reserve the current type first: if the node could not return to it, no other reservation is useful.
        let return_type = self.first_held(node, std::slice::from_ref(current_type))?;
        if new_types.is_empty() { Ok(return_type) } else { self.first_held(node, new_types) }
    }

    /// The first of these types that has a reservation. If EC2 refuses a type, the next one is tried. `Err`: the step
    /// to take while none has one.
    fn first_held(&self, node: &NodeName, types: &[InstanceType]) -> Result<InstanceType, Box<Decision>> {
        let mut candidates: Vec<_> = types
            .iter()
            .enumerate()
            .map(|(index, wanted)| (wanted, self.availability(wanted, &types[index..])))
            .collect();
        // Prefer a type that is already reserved. Otherwise, wait for any open request before requesting another type.
        candidates.sort_by_key(|(_, availability)| match availability {
            Availability::Held => 0,
            Availability::Pending | Availability::Provisioning(_) => 1,
            Availability::NotRequested | Availability::Unavailable(_) => 2,
        });

        let mut refusals = Vec::new();
        for (wanted, availability) in candidates {
            let pending =
                || self.wait(Some(node), Code::CAPACITY_NOT_HELD, format!("reserving {wanted} capacity for {node}"));
            let step = match availability {
                Availability::Held => return Ok(wanted.clone()),
                Availability::Unavailable(why) => {
                    refusals.push(format!("cannot reserve {wanted}: {why}"));
                    continue;
                }
                Availability::Pending => pending(),
                Availability::Provisioning(age) => {
                    let detail = format!("the {wanted} reservation for {node} is pending, which can take five minutes");
                    let is_recorded = age > LASTING && self.state.parked.is_none();
                    Decision::Wait(self.waiting(Some(node), Code::CAPACITY_NOT_HELD, detail, is_recorded))
                }
                Availability::NotRequested => self.request_capacity(node, wanted).unwrap_or_else(pending),
            };
            return Err(Box::new(step));
        }
        Err(Box::new(self.await_capacity(node, &refusals)))
    }

    /// Waits while no type can be reserved, and then parks.
    fn await_capacity(&self, node: &NodeName, refusals: &[String]) -> Decision {
        let found =
            format!("{node} is not stopped, because EC2 has no capacity reserved for it; {}", refusals.join("; "));
        if !self.delayed_for(Code::CAPACITY_NOT_HELD, DELAY_CALLS_AFTER) {
            return self.delay(Some(node), Code::CAPACITY_NOT_HELD, found);
        }

        let remedy = format!(
            "all nodes are in service, and the update continues automatically when capacity is available; to request \
             another instance type or no reservation instead, cancel it first: `esdb-rollout cancel {}`",
            self.observed.update
        );
        self.park(Some(GateName::Capacity), Code::CAPACITY_NOT_HELD, found, remedy)
    }

    fn reservations_of(&self, wanted: &InstanceType) -> u32 {
        let count = self.live().filter(|reservation| reservation.instance_type == *wanted).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// The availability of `wanted`. `remaining` is that type and those that are tried after it.
    fn availability(&self, wanted: &InstanceType, remaining: &[InstanceType]) -> Availability {
        if let Some(since) = self.signals.reservations.free_since.get(wanted) {
            return if self.now.since(*since) >= FREE_FOR { Availability::Held } else { Availability::Pending };
        }

        // While one reservation is pending, no other is requested for its type.
        let reservations = self.live().filter(|reservation| reservation.instance_type == *wanted);
        match reservations.filter_map(|reservation| self.pending_for(reservation)).min() {
            Some(age) if age <= PENDING_MAX => return Availability::Provisioning(age),
            Some(_) => return Availability::Unavailable(overdue()),
            None => {}
        }
        let requests = || self.update.capacity.requests.iter().filter(|request| request.event.instance_type == *wanted);
        if requests().any(|request| request.result.is_none()) {
            return Availability::Pending;
        }

        if let Some(last) = requests().next_back()
            && let Some((seen, result)) = &last.result
            && result.outcome == Outcome::Failed
        {
            if result.transient && self.now.since(*seen) < TRANSIENT_BACKOFF {
                return Availability::Pending;
            }
            if !result.transient && self.is_in_refusal_backoff(remaining) {
                return Availability::Unavailable(result.reason.clone().unwrap_or_default());
            }
        }

        let max = self.observed.policy.max_reserved_places;
        if self.reservations_of(wanted) >= max {
            return Availability::Unavailable(format!(
                "running instances consume all {max} reservations that are allowed"
            ));
        }
        Availability::NotRequested
    }

    /// The backoff counts from the latest outcome for any remaining type. A refused type is then requested again only
    /// after the later types have been tried, which can take minutes.
    fn is_in_refusal_backoff(&self, remaining: &[InstanceType]) -> bool {
        let requests = self.update.capacity.requests.iter();
        let of_remaining = requests.filter(|request| remaining.contains(&request.event.instance_type));
        let latest_outcome = of_remaining.filter_map(|request| request.result.as_ref()).map(|(seen, _)| *seen).max();
        latest_outcome.is_some_and(|seen| self.now.since(seen) < REFUSAL_BACKOFF)
    }

    fn request_capacity(&self, node: &NodeName, wanted: &InstanceType) -> Option<Decision> {
        let request = self.state.request.as_ref()?;
        let limit = request.node_timeout_seconds.map_or(NODE_TIMEOUT, duration).min(TIME_LIMIT_MAX);
        let member = self.state.member(node)?;
        let existing = self.reservations_of(wanted);

        Some(Decision::record_event(CapacityRequested {
            node: node.clone(),
            attempt: existing + 1,
            instance: member.instance.clone(),
            instance_type: wanted.clone(),
            places: existing + 1,
            until: self.observed.wall + limit + EXPIRES_AFTER,
            observed: self.listed_evidence(format!("{existing} reservations exist for {wanted}, and none is free")),
        }))
    }

    /// Whether all reservations are gone and no more can appear.
    fn is_released(&self) -> bool {
        self.list_is_fresh()
            && self.live().next().is_none()
            && self.update.capacity.requests.iter().all(|request| self.is_reservation_gone(request))
    }

    /// Whether the reservation of a request, which EC2 does not list as live now, cannot appear again.
    fn is_reservation_gone(&self, request: &ReservationRequest) -> bool {
        let Some((recorded_at, result)) = &request.result else { return false };
        let watch = &self.signals.reservations;
        let tag = self.tag(request);

        let has_failed =
            self.listed().iter().any(|listed| listed.tag == tag && listed.state == ReservationState::Failed);
        if has_failed || watch.cancelled.contains(&tag) {
            return true;
        }

        // One empty list is not proof, because EC2 may omit a reservation that it listed a moment ago.
        let last_seen = match watch.last_listed.get(&tag) {
            Some(listed_at) => listed_at,
            None if result.outcome == Outcome::Succeeded => recorded_at,
            None => return true,
        };
        self.now.since(*last_seen) >= LISTED_WITHIN
    }

    /// Whether the reservations for `node` are no longer needed.
    fn is_capacity_unneeded(&self, node: &NodeName, gates: &Gates<'_>) -> bool {
        if self.ends_the_update() || self.waits_with_a_serving_node() {
            return true;
        }

        let is_before_gates = self.state.current.is_none() || self.update.current.is_unprepared;
        if !is_before_gates {
            return false;
        }

        let capacity = &self.update.capacity;
        let is_over = capacity.node_finished || capacity.release.is_some();
        is_over || self.before_node_fails(node) || self.is_abandoned(node, gates)
    }

    /// The cleanup that releases reservations. `None` if nothing is reserved, or the reservations are still needed.
    pub(in crate::update) fn release_capacity(&self, gates: &Gates<'_>) -> Option<Decision> {
        let capacity = &self.update.capacity;
        let node = capacity.node.as_ref()?;
        if !self.is_capacity_unneeded(node, gates) {
            return None;
        }

        if self.took_over_recently() {
            let detail = "waiting for any call by the previous worker to take effect";
            return Some(self.wait(Some(node), Code::CAPACITY_NOT_RELEASED, detail.into()));
        }
        if let Some(poll) = self.poll_reservations() {
            return Some(poll);
        }

        let attempts = capacity.release.map_or(0, |(_, attempt)| attempt);
        if self.is_released() {
            let observed = self.listed_evidence("nothing is reserved".into());
            return Some(Decision::record_event(CapacityReleased {
                node: node.clone(),
                attempt: attempts.max(1),
                observed,
            }));
        }

        let uncancelled = self.uncancelled();
        let waited = capacity.release.map(|(announced, _)| self.now.since(announced.seen));
        let backoff = RELEASE_BACKOFF * attempts.min(30);
        if !uncancelled.is_empty() && waited.is_none_or(|waited| waited >= backoff) {
            return Some(self.request_release(node, attempts, &uncancelled));
        }

        if uncancelled.is_empty()
            && let Some(pending) = self.live().find(|reservation| self.is_awaited(reservation))
        {
            let detail = format!("{} for {node} is pending, and cannot be cancelled yet", pending.id);
            return Some(self.delay(Some(node), Code::CAPACITY_NOT_RELEASED, detail));
        }
        Some(self.await_release(node, waited))
    }

    /// The wait for a release that was requested `waited` ago. It is recorded after an error, or if it lasts.
    fn await_release(&self, node: &NodeName, waited: Option<Duration>) -> Decision {
        let error = self.release_error().or(self.poll_error());
        let is_recorded = error.is_some() || waited.is_some_and(|waited| waited > LASTING);

        let why = error.map(|why| format!(": {why}")).unwrap_or_default();
        let detail = format!("cancelling the capacity reservations for {node}{why}");
        Decision::Wait(self.waiting(Some(node), Code::CAPACITY_NOT_RELEASED, detail, is_recorded))
    }

    /// The error of the latest release, if this process made the call.
    fn release_error(&self) -> Option<&str> {
        let (announced, _) = self.update.capacity.release?;
        match self.effect_status(announced) {
            EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Refused { message, .. }))
            | EffectStatus::Finished(_, EffectReport::Call(CallOutcome::Unknown { message })) => Some(message.as_str()),
            _ => None,
        }
    }

    fn request_release(&self, node: &NodeName, attempts: u32, uncancelled: &[Reservation]) -> Decision {
        let ids = uncancelled.iter().map(|reservation| reservation.id.as_str()).collect::<Vec<_>>().join(", ");
        if attempts >= RELEASE_ATTEMPTS
            && self.state.parked.is_none()
            && let Some(first) = uncancelled.first()
        {
            let found =
                format!("the capacity reservations for {node} could not be cancelled and are still billed: {ids}");
            let remedy = format!(
                "all nodes are in service; cancel each reservation, and the update continues automatically: `aws ec2 cancel-capacity-reservation \
                 --capacity-reservation-id {}`",
                first.id
            );
            return self.park(Some(GateName::Capacity), Code::CAPACITY_NOT_RELEASED, found, remedy);
        }

        Decision::record_event(CapacityReleaseRequested {
            node: node.clone(),
            attempt: attempts.saturating_add(1),
            observed: self.listed_evidence(format!("reserved: {ids}")),
        })
    }
}
