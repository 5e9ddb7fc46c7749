//! Changes the type of a stopped instance and starts it, with fallback types. Also performs the recovery start
//! ([`Warrant::ReturnTicket`]) when the event store is unavailable.

use super::super::action::{Action, Call, Warrant};
use super::super::event::*;
use super::super::limits::{
    ACT_WINDOW, CALL_TRIES_MAX, CAPACITY_TRIES_MAX, EC2_CALL_TIMEOUT, FENCE_FRESH, HELD_MAX, PERSON_AFTER,
    SETTLE_AFTER, START_REFUSALS_MAX, START_TIMEOUT, STOP_TIMEOUT, TICKET_AFTER, TICKET_AFTER_APPENDS_FAIL,
};
use super::super::measurement::Measurement;
use super::super::observed::InstanceSeen;
use super::super::state::{FailedStart, Step};
use super::backoff::next_start_after;
use super::external_changes::cloudtrail_hint;
use super::intent::IntentStatus;
use super::parking::park;
use super::stop::STUCK_HOST;
use super::{NodeContext, Proposal, record, record_all};
use crate::domain::ec2::{CallClass, classify, lacks_capacity, may_pass, repair_of_start, stopped_by, why_no_start};
use crate::domain::ids::InstanceType;
use crate::domain::instance::{HOLD_TAG, InstanceState};
use crate::domain::reason::{self, Code};
use crate::domain::time::{Moment, lasting};
use crate::domain::watch::Threshold;

impl NodeContext<'_> {
    /// The type for the next start.
    pub(super) fn type_to_start(&self) -> InstanceType {
        let types = &self.current.return_types;
        let last = types.last().unwrap_or(&self.current.old_type);
        let last = self.unchangeable_type(last).unwrap_or(last).clone();
        // With another voter down the quorum is at risk, so use the type that is known to start.
        if !self.other_voters_respond() || self.runs_on_other_machine() {
            return last;
        }
        let usable = |t: &&InstanceType| {
            let fails: Vec<_> = self.failed_as(t).collect();
            let lacking = fails.iter().filter(|f| lacks_capacity(&f.code)).count();
            fails.iter().all(|f| f.again) && lacking < CAPACITY_TRIES_MAX && fails.len() < CALL_TRIES_MAX as usize
        };
        // If the instance has a type that was set externally, keep that type. The update never changes an instance to
        // such a type, because the stop intent does not list it. An instance that was started and then stopped
        // externally also keeps its current type.
        let is_abandoned = self.is_abandoned();
        let is_kept =
            |has: &&InstanceType| self.current.foreign_type.as_ref() == Some(has) || self.has_run() && !is_abandoned;
        let kept = self.description().map(|seen| &seen.instance.instance_type).filter(is_kept);
        let wanted = types.iter().filter(|_| !is_abandoned);
        let superseding_type = self.observed.ticket_type.filter(|_| is_abandoned);
        kept.into_iter().chain(superseding_type).chain(wanted).find(usable).cloned().unwrap_or(last)
    }

    fn failed_as(&self, t: &InstanceType) -> impl Iterator<Item = &FailedStart> {
        self.current.failed_starts.iter().filter(move |f| f.instance_type == *t)
    }

    /// Whether a permanent error should still be retried, because EC2 may have based it on the state before this
    /// update's stop and type change.
    fn refusal_may_be_stale(&self, t: &InstanceType) -> bool {
        self.failed_as(t).filter(|f| classify(&f.code) == CallClass::Terminal).count() + 1 < START_REFUSALS_MAX
    }

    /// The instance's current type, if attempts to change it to the `last` type keep failing. After the first failed
    /// attempt, and after every second one from then on, the instance is started once with its current type. This
    /// applies even if that type was set externally.
    fn unchangeable_type(&self, last: &InstanceType) -> Option<&InstanceType> {
        let has = &self.description()?.instance.instance_type;
        self.current.failed_starts.last().filter(|f| f.instance_type == *last)?;
        (has != last && self.failed_as(last).count() % 2 == 1).then_some(has)
    }

    /// The event for an external type change. Any type that this update uses is ignored, because EC2 may report it
    /// late.
    fn foreign_type(&self, seen: &InstanceSeen) -> Option<Event> {
        let (current, found) = (self.current, &seen.instance.instance_type);
        let ours = current.return_types.contains(found)
            || [&current.old_type, &current.wanted_type].contains(&found)
            || current.foreign_type.as_ref() == Some(found);
        // The type last recorded may already be the external one, so compare with the intended type.
        let expected = current.intended_type.as_ref().unwrap_or(&current.old_type);
        (!ours).then(|| {
            self.unexpected_state(Code::INSTANCE_TYPE, found.to_string(), expected.as_str(), self.type_evidence(seen))
        })
    }

    /// Whether every other voter is responding.
    pub(super) fn other_voters_respond(&self) -> bool {
        let mut others = self.cluster.other_voters(&self.current.node);
        others.all(|node| {
            self.observed.watch.node(node).is_some()
                && !self.cluster.verdict_after(Threshold::OneTimeout, node).is_unresponsive()
        })
    }

    /// Whether this worker took over after the stop. If so, another worker may have made a recovery start.
    fn is_replacement(&self) -> bool {
        let since = self.state.holder.as_ref().filter(|_| self.observed.took_over_at.is_some());
        since.is_some_and(|holder| self.current.ticket.is_none_or(|ticket| ticket < holder.revision))
    }

    /// Decides the next step for a stopped instance: change its type if necessary, then start it.
    pub(super) fn stopped(&self) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        if let Some(next) = self.unless_stopped(seen) {
            return next;
        }
        if let Some(next) = self.hold_tag_wait(seen) {
            return next;
        }
        if let Some(foreign) = self.foreign_type(seen).filter(|_| self.other_voters_respond()) {
            return record(foreign);
        }
        let wanted = self.type_to_start();
        if let Some(last) = self.current.failed_starts.last().filter(|_| self.current.step == Step::StartFailed)
            && let Some(next) = self.wait_after_failed_start(last, &wanted)
        {
            return next;
        }
        let ((node, _, instance), observed) = (self.event_fields(), self.ec2_evidence(seen));
        let (has, is_named) = (&seen.instance.instance_type, self.current.return_types.contains(&wanted));
        // A type that the stop intent does not list can only be applied after a failed start. A task lists no types.
        let may_be_given = is_named || self.current.step == Step::StartFailed;
        if *has == wanted || !may_be_given {
            let (attempt, instance_type) = (self.starts_so_far() + 1, has.clone());
            return record(InstanceStartRequested { node, attempt, instance, instance_type, observed });
        }
        if let Some(waits) = self.await_first_poll(seen) {
            return waits;
        }
        if is_named {
            let (attempt, instance_type) = (self.current.next_attempt(Step::Modifying), wanted);
            return record(TypeModificationRequested { node, attempt, instance, instance_type, observed });
        }
        // Only types listed in the stop intent may be applied, so record a new stop intent that lists this one. The
        // instance is already stopped, so no call follows.
        let (attempt, return_types) =
            (self.current.next_attempt(Step::Stopping), vec![wanted, self.current.old_type.clone()]);
        let (baseline, process) = (None, None);
        record(InstanceStopRequested { node, attempt, instance, return_types, baseline, process, observed })
    }

    /// Keeps the instance stopped while it has the hold tag, so that an operator can change attributes that require a
    /// stopped instance. The tag is ignored while another voter is unresponsive, or if the change is no longer wanted.
    fn hold_tag_wait(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let is_held = seen.instance.is_held() && self.current.step == Step::Stopped && !self.is_abandoned();
        let left = HELD_MAX.checked_sub(self.now.since(self.current.step_seen)).filter(|left| !left.is_zero());
        let left = left.filter(|_| is_held && self.other_voters_respond())?;
        let detail = format!(
            "the instance has the tag {HOLD_TAG}, and stays stopped until you remove it, for at most {} min",
            HELD_MAX.as_secs() / 60
        );
        Some(self.delayed(Code::HELD_STOPPED, detail, vec![Measurement::SecondsLeft.of(left.as_secs_f64())]))
    }

    pub(super) fn starts_so_far(&self) -> u32 {
        u32::try_from(self.current.failed_starts.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn wait_after_failed_start(&self, last: &FailedStart, wanted: &InstanceType) -> Option<Proposal> {
        // A new lease holder may have the permissions that its predecessor lacked.
        if &last.instance_type != wanted || self.state.is_holder_refused() == Some(false) {
            return None;
        }
        let fails = self.failed_as(wanted).count();
        let tries = u32::try_from(fails).unwrap_or(u32::MAX);
        if let Some(next) = self.unauthenticated(&last.code, last.seen, tries) {
            return Some(next);
        }
        let first = self.failed_as(wanted).next().map_or(last.seen, |f| f.seen);
        let is_last = self.current.is_last_type(wanted);
        let numbers = vec![Measurement::FailedStarts.of(fails as f64)];
        // The last type is retried indefinitely. Park at once if the error is permanent, or if several starts of any
        // type found no capacity.
        let lacking = self.current.failed_starts.iter().filter(|f| lacks_capacity(&f.code)).count();
        let out_of_capacity = lacks_capacity(&last.code) && lacking >= CAPACITY_TRIES_MAX;
        let should_park = is_last && (!last.again || out_of_capacity || self.now.since(first) > PERSON_AFTER);
        let id = &self.current.instance;
        let found = format!("{id} cannot start as {wanted}: {}", why_no_start(&last.code));
        if should_park {
            let cause = match repair_of_start(&last.code) {
                Some(repair) => format!("{repair}; changing the type will not help"),
                None => format!(
                    "fix the cause, or change the instance's type and start it: `aws ec2 modify-instance-attribute \
                     --instance-id {id} --instance-type Value=TYPE && aws ec2 start-instances --instance-ids {id}`"
                ),
            };
            let remedy = format!("the update keeps retrying, and continues once the instance is running; {cause}");
            // It is compared with the recorded remedy, which has the region.
            let remedy = self.state.with_region(&remedy);
            let is_current = self.state.rollback_at < self.state.parked_at;
            if !self
                .state
                .parked
                .as_ref()
                .is_some_and(|p| p.code == reason::INSTANCE_WILL_NOT_START && p.remedy == remedy && is_current)
            {
                return Some(park(Code::INSTANCE_WILL_NOT_START, found, &remedy));
            }
        }
        if self.now.since(last.seen) >= next_start_after(self.current)? {
            return None;
        }
        Some(if should_park {
            self.wait(Code::INSTANCE_WILL_NOT_START, found, numbers)
        } else {
            let mut detail = format!("{id} failed to start as {wanted}: {}", why_no_start(&last.code));
            let later = self.current.return_types.iter().skip_while(|t| *t != wanted).skip(1);
            let later = Vec::from_iter(later.map(InstanceType::as_str));
            if !is_last && !later.is_empty() {
                detail += &format!("; if that persists, the node returns as {}", later.join(", or else as "));
            }
            self.delayed(Code::START_FAILED, detail, numbers)
        })
    }

    /// Handles an instance that is running without a recorded start: a recovery start, a previous worker or an operator
    /// started it.
    pub(super) fn started_without_intent(&self, seen: &InstanceSeen) -> Proposal {
        // No start was requested, so this description may be a stale one from before the stop.
        if seen.instance.state == InstanceState::Pending || seen.times < 2 {
            let detail = format!("EC2 reports the instance as {}", seen.instance.state);
            let lasts = self.now.since(self.current.step_seen) > START_TIMEOUT;
            return Proposal::Wait(self.waiting(Code::INSTANCE_STARTING, detail, vec![], lasts));
        }
        self.record_started(seen, true)
    }

    /// Records `InstanceStarted`, preceded by any external change of type or external start.
    fn record_started(&self, seen: &InstanceSeen, return_ticket: bool) -> Proposal {
        let ((node, _, instance), attempt) = (self.event_fields(), self.starts_so_far() + 1);
        let (instance_type, ec2) = (seen.instance.instance_type.clone(), self.ec2(seen));
        let observed = self.ec2_evidence(seen);
        let started = InstanceStarted { node, attempt, instance, instance_type, ec2, return_ticket, observed };
        let foreign = self.foreign_type(seen).or_else(|| self.foreign_start(seen).filter(|_| return_ticket));
        record_all(foreign.into_iter().chain([started.into()]))
    }

    /// The event for an external start before the type was changed. A start is external if it cannot have been a
    /// recovery start: this worker made none, and has held the lease since the stop. Other workers make a recovery
    /// start only when the lease holder stops sending heartbeats.
    fn foreign_start(&self, seen: &InstanceSeen) -> Option<Event> {
        let has = &seen.instance.instance_type;
        let was_requested = self.current.marks.contains_key(&Step::Starting);
        let by_ticket = self.observed.ticket_called.is_some() || self.is_replacement();
        (!was_requested && !by_ticket && self.current.return_types.first() != Some(has)).then(|| {
            let unnamed = cloudtrail_hint("started the instance: look for StartInstances");
            let observed = self.ec2_evidence(seen).into_iter().chain([unnamed]).collect();
            self.unexpected_state(
                Code::INSTANCE_STARTED,
                format!("running as {has}"),
                "stopped, pending its change",
                observed,
            )
        })
    }

    /// The recovery start: starts the instance unchanged when no event can be appended, possibly because the event
    /// store needs this very node. It is allowed once the store has had no leader for 10 s, or has acknowledged nothing
    /// in time for a minute. The permission ends when the node runs again, because a later stop may be external.
    pub(super) fn recovery_start(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let (store, ticket) = (self.observed.store, self.current.ticket?);
        let lasts = |since: Option<Moment>, wanted| since.is_some_and(|since| self.now.since(since) >= wanted);
        let is_leaderless = store.leader_reported == Some(false) && lasts(store.away_since, TICKET_AFTER);
        let appends_fail = lasts(self.observed.appends_fail_since, TICKET_AFTER_APPENDS_FAIL);
        let is_ours = !self.observed.ticket_spent && !self.has_other_updates_tag(seen);
        if seen.instance.state != InstanceState::Stopped || !is_ours || !(is_leaderless || appends_fail) {
            return None;
        }
        // A description from before the last call does not show that call's outcome, and a single description may be
        // stale.
        if seen.times < 2 || self.now.since(seen.at) > FENCE_FRESH {
            let detail = "the event store is not accepting writes; the instance will be started once EC2 has \
                confirmed twice that it is stopped";
            return Some(self.wait(Code::STORE_AWAY, detail, vec![]));
        }
        if self.observed.ticket_called.is_some_and(|at| self.now.since(at) < EC2_CALL_TIMEOUT) {
            let detail = "the event store is not accepting writes; starting the node again";
            return Some(self.delayed(Code::STORE_AWAY, detail, vec![]));
        }
        let call = Call::StartInstance { instance: self.current.instance.clone() };
        Some(Proposal::Act(Action { node: self.node(), call, warrant: Warrant::ReturnTicket(ticket) }))
    }

    /// The next step if the instance is not stopped, or if the event store is unavailable. Otherwise `None`.
    fn unless_stopped(&self, seen: &InstanceSeen) -> Option<Proposal> {
        match seen.instance.state {
            InstanceState::Running | InstanceState::Pending => Some(self.started_without_intent(seen)),
            InstanceState::Terminated | InstanceState::ShuttingDown => Some(self.terminated(seen)),
            InstanceState::Stopping | InstanceState::Unrecognized => Some(self.await_stop(seen)),
            InstanceState::Stopped => self.recovery_start(seen),
        }
    }

    /// The type in the latest modification intent.
    fn requested_type(&self) -> InstanceType {
        self.current.intended_type.clone().unwrap_or_else(|| self.type_to_start())
    }

    pub(super) fn type_seen(&self) -> Option<Proposal> {
        let Some(seen) = self.description() else { return Some(self.no_description()) };
        let wanted = self.requested_type();
        let modified = || {
            let ((node, attempt, instance), instance_type) = (self.event_fields(), wanted.clone());
            let (ec2, return_ticket, observed) = (self.ec2(seen), false, self.ec2_evidence(seen));
            record(TypeModified { node, attempt, instance, instance_type, ec2, return_ticket, observed })
        };
        self.unless_stopped(seen).or_else(|| (seen.instance.instance_type == wanted).then(modified))
    }

    pub(super) fn modify_call(&self) -> Call {
        Call::ModifyType { instance: self.current.instance.clone(), to: self.requested_type() }
    }

    /// Records a failed type change as a failed start, so that the next type is tried.
    pub(super) fn not_modified(&self, code: &str) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        let code = if code == reason::UNANSWERED { reason::TYPE_NOT_MODIFIED } else { code };
        self.start_failed(seen, self.requested_type(), code, false)
    }

    fn start_failed(&self, seen: &InstanceSeen, instance_type: InstanceType, code: &str, again: bool) -> Proposal {
        let ((node, _, instance), attempt) = (self.event_fields(), self.starts_so_far() + 1);
        let (ec2, observed, code) = (self.ec2(seen), self.refusal_evidence(seen, code), code.to_owned());
        record(InstanceStartFailed { node, attempt, instance, instance_type, code, again, ec2, observed })
    }

    /// Evaluates EC2's description of the instance after the start was requested.
    pub(super) fn start_seen(&self) -> Option<Proposal> {
        let Some(seen) = self.description() else { return Some(self.no_description()) };
        let has = &seen.instance.instance_type;
        let expected = self.state.types.get(&self.current.node).is_none_or(|t| t == has);
        match seen.instance.state {
            // This is most likely a stale description from before the stop.
            InstanceState::Running if !expected && seen.at.since(seen.state_since) < SETTLE_AFTER => Some(self.wait(
                Code::INSTANCE_STARTING,
                format!("EC2 reports the instance as running with type {has}"),
                vec![],
            )),
            InstanceState::Running => Some(self.record_started(seen, false)),
            InstanceState::Pending if self.intent_age() > START_TIMEOUT => {
                let found = format!("{} has been pending for {}", seen.instance.id, lasting(self.intent_age()));
                Some(self.parked(Code::INSTANCE_STARTS_NOT, found, STUCK_HOST))
            }
            InstanceState::Pending => Some(self.start_awaited()),
            InstanceState::Terminated | InstanceState::ShuttingDown => Some(self.terminated(seen)),
            InstanceState::Stopped => self.recovery_start(seen).or_else(|| self.fell_back(seen)),
            InstanceState::Stopping | InstanceState::Unrecognized => None,
        }
    }

    /// Detects an accepted start that went from `pending` back to `stopped`. The same type is retried only if the
    /// reason is transient.
    fn fell_back(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let is_refused = matches!(self.intent(), IntentStatus::Refused { .. });
        let fell_back = self.may_have_called() && !is_refused && seen.pending_seen && seen.times >= 2;
        let code = seen.instance.state_reason.as_deref();
        // A reason that describes a stop does not count against the type. Either the instance was stopped in the
        // meantime, or EC2 is repeating the reason for this update's own stop.
        let again = code.is_none_or(|code| may_pass(code) || stopped_by(code).is_some());
        let code = code.unwrap_or(reason::START_DID_NOT_HAPPEN);
        fell_back.then(|| self.start_failed(seen, seen.instance.instance_type.clone(), code, again))
    }

    pub(super) fn start_awaited(&self) -> Proposal {
        let state = self.description().map_or("unknown".to_owned(), |seen| seen.instance.state.to_string());
        let numbers = vec![Measurement::Seconds.of(self.intent_age().as_secs_f64())];
        self.wait(Code::INSTANCE_STARTING, format!("EC2 reports the instance as {state}"), numbers)
    }

    /// Waits for a start with an unknown outcome. The start counts as lost once EC2 has reported `stopped` for long
    /// enough. If another process recorded the intent, the start is retried sooner: a second start is harmless, and
    /// this process may crash as quickly as the previous one did.
    pub(super) fn may_have_started(&self) -> Option<Proposal> {
        let (seen, age) = (self.description()?, self.intent_age());
        let is_stopped = seen.instance.state == InstanceState::Stopped;
        let shows_within = if self.observed.intent.is_some() { SETTLE_AFTER } else { ACT_WINDOW };
        if is_stopped && (age > shows_within || seen.pending_seen) && seen.times >= 2 {
            return None;
        }
        if is_stopped || age <= STOP_TIMEOUT {
            return Some(self.start_awaited());
        }
        let (id, state) = (&seen.instance.id, seen.instance.state);
        let found = format!("{id} is {state}, although its start was requested {} ago", lasting(age));
        Some(self.parked(Code::INSTANCE_STOPS_NOT, found, STUCK_HOST))
    }

    /// Records a failed start. EC2's error code determines whether the same type is retried.
    pub(super) fn not_started(&self, code: &str) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        let code = if code == reason::UNANSWERED { reason::START_DID_NOT_HAPPEN } else { code };
        let has = &seen.instance.instance_type;
        let again = match classify(code) {
            CallClass::Terminal => self.refusal_may_be_stale(has),
            // Invalid credentials affect every type, so keep this type for when they are renewed.
            CallClass::Unauthenticated => true,
            CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity | CallClass::Denied => {
                may_pass(code)
            }
        };
        self.start_failed(seen, has.clone(), code, again)
    }
}
