//! Changes the type of a stopped instance and starts it, with fallback types. Also performs the recovery start
//! ([`Warrant::RecoveryStart`]) when the event store is unavailable.

use super::backoff::next_start_after;
use super::context::is_state_confirmed;
use super::external_changes::cloudtrail_hint;
use super::intent::IntentStatus;
use super::parking::park;
use super::stop::STUCK_HOST;
use super::{NodeContext, Proposal, record, record_all};
use crate::domain::ec2::{
    CallClass, classify, lacks_capacity, lacks_permission, may_pass, repair_of_start, stopped_by, why_no_start,
};
use crate::domain::ids::InstanceType;
use crate::domain::instance::{HOLD_TAG, InstanceState};
use crate::domain::reason::{self, Code};
use crate::domain::time::{Moment, lasting};
use crate::domain::watch::Threshold;
use crate::event::*;
use crate::lifecycle::action::{Action, Call, Warrant};
use crate::lifecycle::limits::{
    ACT_WINDOW, CALL_TRIES_MAX, CAPACITY_TRIES_MAX, EC2_CALL_TIMEOUT, HELD_MAX, PERSON_AFTER, RECOVERY_START_AFTER,
    RECOVERY_START_AFTER_APPENDS_FAIL, SETTLE_AFTER, START_REFUSALS_MAX, START_TIMEOUT, STOP_TIMEOUT,
};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::state::{FailedStart, RefusedHolder, Step};

/// What follows a failed start, if the next start would use the same type.
enum AfterFailedStart {
    /// Start the instance again now.
    Retry,
    /// Wait for the backoff.
    BackOff,
    /// Alert an operator. The retries continue afterwards.
    Park,
    /// Wait for the backoff. An operator has already been alerted, with the current remedy.
    BackOffParked,
}

impl NodeContext<'_> {
    /// The type for the next start.
    pub(super) fn type_to_start(&self) -> InstanceType {
        // With another voter down the quorum is at risk, so use the type that is known to start.
        if !self.other_voters_respond() || self.runs_on_other_machine() {
            return self.type_of_last_resort().clone();
        }
        if let Some(kept) = self.type_to_keep()
            && self.is_worth_trying(kept)
        {
            return kept.clone();
        }

        let preferred = if self.is_abandoned() {
            self.observed.recovery_start_type.filter(|superseding| self.is_worth_trying(superseding))
        } else {
            self.current.return_types.iter().find(|wanted| self.is_worth_trying(wanted))
        };
        preferred.unwrap_or_else(|| self.type_of_last_resort()).clone()
    }

    /// The instance's current type, if it takes precedence over the types in the stop intent.
    fn type_to_keep(&self) -> Option<&InstanceType> {
        let current_type = &self.description()?.instance.instance_type;

        // A type that was set externally is kept. The update never changes an instance to such a type, because the stop
        // intent does not list it.
        if self.is_external_type(current_type) {
            return Some(current_type);
        }
        // An instance that was started and then stopped externally also keeps its current type.
        if self.has_run() && !self.is_abandoned() {
            return Some(current_type);
        }
        None
    }

    /// Whether the failed starts with this type leave room for another attempt.
    fn is_worth_trying(&self, instance_type: &InstanceType) -> bool {
        let failures: Vec<_> = self.failed_as(instance_type).collect();
        let without_capacity = failures.iter().filter(|failed| lacks_capacity(&failed.code)).count();
        failures.iter().all(|failed| failed.again)
            && without_capacity < CAPACITY_TRIES_MAX
            && failures.len() < CALL_TRIES_MAX as usize
    }

    /// The type to start when no other may be tried: normally the last one in the stop intent.
    fn type_of_last_resort(&self) -> &InstanceType {
        let last = self.current.return_types.last().unwrap_or(&self.current.old_type);
        self.unchangeable_type(last).unwrap_or(last)
    }

    fn failed_as(&self, instance_type: &InstanceType) -> impl Iterator<Item = &FailedStart> {
        self.current.failed_starts.iter().filter(move |failed| failed.instance_type == *instance_type)
    }

    /// The failed starts since the instance last stopped. The others belong to earlier stops of the same node.
    pub(super) fn failures_since_stop(&self) -> &[FailedStart] {
        let failures = &self.current.failed_starts;
        &failures[failures.len().saturating_sub(self.added.restarts.failures_since_stop)..]
    }

    /// Whether a permanent error should still be retried, because EC2 may have based it on the state before this
    /// update's stop and type change.
    fn refusal_may_be_stale(&self, instance_type: &InstanceType) -> bool {
        let earlier_refusals =
            self.failed_as(instance_type).filter(|failed| classify(&failed.code) == CallClass::Terminal);
        earlier_refusals.count() + 1 < START_REFUSALS_MAX
    }

    /// The instance's current type, if attempts to change it to the `last` type keep failing. After the first failed
    /// attempt, and after every second one from then on, the instance is started once with its current type. This
    /// applies even if that type was set externally. Each stop counts its own attempts.
    fn unchangeable_type(&self, last: &InstanceType) -> Option<&InstanceType> {
        let current_type = &self.description()?.instance.instance_type;
        let failures = self.failures_since_stop();
        let latest_failure = failures.last()?;
        if current_type == last || latest_failure.instance_type != *last {
            return None;
        }

        let attempts = failures.iter().filter(|failed| failed.instance_type == *last).count();
        let is_odd_attempt = attempts % 2 == 1;
        is_odd_attempt.then_some(current_type)
    }

    /// The event for an external type change. Any type that this update uses is ignored, because EC2 may report it
    /// late.
    fn foreign_type(&self, seen: &InstanceSeen) -> Option<Event> {
        let current = self.current;
        let found = &seen.instance.instance_type;
        let is_ours =
            current.return_types.contains(found) || [&current.old_type, &current.wanted_type].contains(&found);
        let is_recorded = self.is_external_type(found);
        if is_ours || is_recorded {
            return None;
        }

        // The type last recorded may already be the external one, so compare with the intended type.
        let expected = current.intended_type.as_ref().unwrap_or(&current.old_type);
        Some(self.unexpected_state(Code::INSTANCE_TYPE, found.to_string(), expected.as_str(), self.type_evidence(seen)))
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
        let Some(holder) = &self.state.holder else { return false };
        self.observed.took_over_at.is_some() && self.current.recovery_start.is_none_or(|stop| stop < holder.revision)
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
        if let Some(foreign) = self.foreign_type(seen)
            && self.other_voters_respond()
        {
            return record(foreign);
        }

        let wanted = self.type_to_start();
        let has_start_failed = self.current.step == Step::StartFailed;
        if has_start_failed
            && let Some(last) = self.current.failed_starts.last()
            && let Some(next) = self.wait_after_failed_start(last, &wanted)
        {
            return next;
        }

        // A type that the stop intent does not list can only be applied after a failed start. A task lists no types.
        let may_be_applied = self.current.return_types.contains(&wanted) || has_start_failed;
        if seen.instance.instance_type == wanted || !may_be_applied {
            return self.request_start(seen);
        }
        if let Some(next) = self.await_first_poll(seen) {
            return next;
        }
        self.request_type_change(seen, wanted)
    }

    fn request_start(&self, seen: &InstanceSeen) -> Proposal {
        record(InstanceStartRequested {
            node: self.node(),
            attempt: self.starts_so_far() + 1,
            instance: self.instance_id(),
            instance_type: seen.instance.instance_type.clone(),
            observed: self.ec2_evidence(seen),
        })
    }

    fn request_type_change(&self, seen: &InstanceSeen, wanted: InstanceType) -> Proposal {
        if self.current.return_types.contains(&wanted) {
            return record(TypeModificationRequested {
                node: self.node(),
                attempt: self.current.next_attempt(Step::Modifying),
                instance: self.instance_id(),
                instance_type: wanted,
                observed: self.ec2_evidence(seen),
            });
        }

        // Only types listed in the stop intent may be applied, so record a new stop intent that lists this one. The
        // instance is already stopped, so no call follows.
        record(InstanceStopRequested {
            node: self.node(),
            attempt: self.current.next_attempt(Step::Stopping),
            instance: self.instance_id(),
            return_types: vec![wanted, self.current.old_type.clone()],
            baseline: None,
            process: None,
            observed: self.ec2_evidence(seen),
            disk: None,
            public_ip: None,
        })
    }

    /// Keeps the instance stopped while it has the hold tag, so that an operator can change attributes that require a
    /// stopped instance.
    fn hold_tag_wait(&self, seen: &InstanceSeen) -> Option<Proposal> {
        if !seen.instance.is_held() || self.current.step != Step::Stopped {
            return None;
        }

        // The tag must not keep the node down for an abandoned change, or while another voter is unresponsive.
        if self.is_abandoned() || !self.other_voters_respond() {
            return None;
        }

        let time_left = HELD_MAX.saturating_sub(self.time_in_step());
        if time_left.is_zero() {
            return None;
        }

        let detail = format!(
            "the instance has the tag {HOLD_TAG}, and stays stopped until you remove it, for at most {} min",
            HELD_MAX.as_secs() / 60
        );
        Some(self.delayed(Code::HELD_STOPPED, detail, vec![Measurement::SecondsLeft.of(time_left.as_secs_f64())]))
    }

    pub(super) fn starts_so_far(&self) -> u32 {
        u32::try_from(self.current.failed_starts.len()).unwrap_or(u32::MAX)
    }

    /// Delays a start as `wanted` after the `last` one has failed. Returns `None` if the start can be requested now.
    pub(super) fn wait_after_failed_start(&self, last: &FailedStart, wanted: &InstanceType) -> Option<Proposal> {
        if last.instance_type != *wanted {
            return None;
        }
        // A new lease holder may have the permissions that its predecessor lacked.
        if self.state.refused_holder() == Some(RefusedHolder::Earlier) {
            return None;
        }

        let failures = self.failed_as(wanted).count();
        let tries = u32::try_from(failures).unwrap_or(u32::MAX);
        if let Some(next) = self.unauthenticated(&last.code, last.seen, tries) {
            return Some(next);
        }

        let numbers = vec![Measurement::FailedStarts.of(failures as f64)];
        match self.judge_failed_start(last) {
            AfterFailedStart::Retry => None,
            AfterFailedStart::BackOff => {
                Some(self.delayed(Code::START_FAILED, self.failed_start_detail(last), numbers))
            }
            AfterFailedStart::Park => {
                Some(park(Code::INSTANCE_WILL_NOT_START, self.cannot_start(last), &self.failed_start_remedy(last)))
            }
            AfterFailedStart::BackOffParked => {
                Some(self.wait(Code::INSTANCE_WILL_NOT_START, self.cannot_start(last), numbers))
            }
        }
    }

    fn judge_failed_start(&self, last: &FailedStart) -> AfterFailedStart {
        let needs_an_operator = self.start_needs_an_operator(last);
        if needs_an_operator && !self.is_parked_for_failed_start(last) {
            return AfterFailedStart::Park;
        }

        let is_due = next_start_after(self.current).is_none_or(|backoff| self.now.since(last.seen) >= backoff);
        if is_due {
            AfterFailedStart::Retry
        } else if needs_an_operator {
            AfterFailedStart::BackOffParked
        } else {
            AfterFailedStart::BackOff
        }
    }

    fn start_needs_an_operator(&self, last: &FailedStart) -> bool {
        if !self.current.is_last_type(&last.instance_type) {
            return false;
        }

        // The last type is retried indefinitely. Park at once if the error is permanent, or if several starts of any
        // type found no capacity.
        let without_capacity = self.current.failed_starts.iter().filter(|failed| lacks_capacity(&failed.code)).count();
        let is_out_of_capacity = lacks_capacity(&last.code) && without_capacity >= CAPACITY_TRIES_MAX;
        if !last.again || is_out_of_capacity {
            return true;
        }

        let first = self.failed_as(&last.instance_type).next().unwrap_or(last);
        self.now.since(first.seen) > PERSON_AFTER
    }

    /// Whether the update is parked with the remedy for this failure, and no rollback has been requested since.
    fn is_parked_for_failed_start(&self, last: &FailedStart) -> bool {
        let Some(parked) = &self.state.parked else { return false };
        parked.code == reason::INSTANCE_WILL_NOT_START
            && parked.remedy == self.failed_start_remedy(last)
            && self.state.rollback_at < self.state.parked_at
    }

    fn cannot_start(&self, last: &FailedStart) -> String {
        format!("{} cannot start as {}: {}", self.current.instance, last.instance_type, self.why_start_failed(last))
    }

    /// EC2's state reason after a start that no poll saw as `pending`, unless it describes a stop. It may be older than
    /// that start, so it is only quoted, and decides nothing.
    fn reason_to_quote(&self, last: &FailedStart) -> Option<&str> {
        if last.code != reason::START_DID_NOT_HAPPEN {
            return None;
        }

        let state_reason = self.description()?.instance.state_reason.as_deref()?;
        if stopped_by(state_reason).is_some() {
            return None;
        }
        Some(state_reason)
    }

    fn why_start_failed(&self, last: &FailedStart) -> String {
        let why = why_no_start(&last.code);
        match self.reason_to_quote(last) {
            Some(state_reason) => format!("{why}; EC2's last reason: {}", why_no_start(state_reason)),
            None => why,
        }
    }

    fn failed_start_remedy(&self, last: &FailedStart) -> String {
        let id = &self.current.instance;
        let code = self.reason_to_quote(last).unwrap_or(&last.code);
        let cause = if self.is_denied_type_change(last) {
            "grant the worker's role ec2:ModifyInstanceAttribute on this instance".to_owned()
        } else if let Some(repair) = repair_of_start(code) {
            format!("{repair}; changing the type will not help")
        } else {
            format!(
                "fix the cause, or change the instance's type and start it: `aws ec2 modify-instance-attribute \
                 --instance-id {id} --instance-type Value=TYPE && aws ec2 start-instances --instance-ids {id}`"
            )
        };
        let remedy = format!("the update keeps retrying, and continues once the instance is running; {cause}");

        // It is compared with the recorded remedy, which has the region.
        self.state.with_region(&remedy)
    }

    /// Whether EC2 denied the change to this failure's type, which the instance therefore does not have.
    fn is_denied_type_change(&self, failure: &FailedStart) -> bool {
        let recorded_type = self.state.types.get(&self.current.node);
        let has_other_type = recorded_type.is_some_and(|recorded| *recorded != failure.instance_type);
        lacks_permission(&failure.code) && has_other_type
    }

    /// Describes a failed start, and the types that remain to be tried.
    fn failed_start_detail(&self, last: &FailedStart) -> String {
        let node = self.node_and_instance();
        let tried = &last.instance_type;
        let mut detail = format!("{node} failed to start as {tried}: {}", self.why_start_failed(last));
        if let Some(repair) = self.reason_to_quote(last).and_then(repair_of_start) {
            detail += &format!("; {repair}");
        }

        let later = self.current.return_types.iter().skip_while(|listed| *listed != tried).skip(1);
        let later: Vec<&str> = later.map(InstanceType::as_str).collect();
        if !self.current.is_last_type(tried) && !later.is_empty() {
            detail += &format!("; if that persists, the node returns as {}", later.join(", or else as "));
        }
        detail
    }

    /// Handles an instance that is running without a recorded start: a recovery start, a previous worker or an operator
    /// started it.
    pub(super) fn started_without_intent(&self, seen: &InstanceSeen) -> Proposal {
        // No start was requested, so this description may be a stale one from before the stop.
        if seen.instance.state == InstanceState::Pending || !is_state_confirmed(seen) {
            let detail = format!("EC2 reports the instance as {}", seen.instance.state);
            let is_overdue = self.time_in_step() > START_TIMEOUT;
            return Proposal::Wait(self.waiting(Code::INSTANCE_STARTING, detail, vec![], is_overdue));
        }
        self.record_started(seen, true)
    }

    /// Records `InstanceStarted`, preceded by any external change of type or external start.
    fn record_started(&self, seen: &InstanceSeen, is_recovery_start: bool) -> Proposal {
        let started = InstanceStarted {
            node: self.node(),
            attempt: self.starts_so_far() + 1,
            instance: self.instance_id(),
            instance_type: seen.instance.instance_type.clone(),
            ec2: self.ec2(seen),
            return_ticket: is_recovery_start,
            observed: self.ec2_evidence(seen),
        };

        if let Some(foreign) = self.foreign_type(seen) {
            return record_all([foreign, started.into()]);
        }
        if is_recovery_start && let Some(foreign) = self.foreign_start(seen) {
            return record_all([foreign, started.into()]);
        }
        record(started)
    }

    /// The event for an external start before the type was changed. A start is external if it cannot have been a
    /// recovery start: this worker made none, and has held the lease since the stop. Other workers make a recovery
    /// start only when the lease holder stops sending heartbeats.
    fn foreign_start(&self, seen: &InstanceSeen) -> Option<Event> {
        let running_type = &seen.instance.instance_type;
        let was_requested = self.has_reached(Step::Starting);
        let may_be_recovery_start = self.observed.recovery_start_called.is_some() || self.is_replacement();
        let has_target_type = self.current.return_types.first() == Some(running_type);
        if was_requested || may_be_recovery_start || has_target_type {
            return None;
        }

        let found = format!("running as {running_type}");
        let mut observed = self.ec2_evidence(seen);
        observed.push(cloudtrail_hint("started the instance: look for StartInstances"));
        Some(self.unexpected_state(Code::INSTANCE_STARTED, found, "stopped, pending its change", observed))
    }

    /// The recovery start: starts the instance unchanged when no event can be appended, possibly because the event
    /// store needs this very node.
    pub(super) fn recovery_start(&self, seen: &InstanceSeen) -> Option<Proposal> {
        let stop_intent = self.current.recovery_start?;
        if seen.instance.state != InstanceState::Stopped || !self.is_store_unavailable() {
            return None;
        }
        // The permission ends when the node runs again, because a later stop may be external.
        if self.observed.recovery_start_spent {
            return None;
        }
        if self.has_other_updates_tag(seen) {
            return None;
        }

        // A description from before the last call does not show that call's outcome, and a single description may be
        // stale.
        if !is_state_confirmed(seen) || !self.is_fresh(seen) {
            let detail = "the event store is not accepting writes; the instance will be started once EC2 has \
                confirmed twice that it is stopped";
            return Some(self.wait(Code::STORE_AWAY, detail, vec![]));
        }
        if self.observed.recovery_start_called.is_some_and(|at| self.now.since(at) < EC2_CALL_TIMEOUT) {
            let detail = "the event store is not accepting writes; starting the node again";
            return Some(self.delayed(Code::STORE_AWAY, detail, vec![]));
        }

        let call = Call::StartInstance { instance: self.instance_id() };
        Some(Proposal::Act(Action { node: self.node(), call, warrant: Warrant::RecoveryStart(stop_intent) }))
    }

    /// Whether the event store has had no leader for 10 s, or has acknowledged nothing in time for a minute.
    fn is_store_unavailable(&self) -> bool {
        let store = self.observed.store;
        let has_lasted = |since: Option<Moment>, limit| since.is_some_and(|since| self.now.since(since) >= limit);

        let is_leaderless = store.leader_reported == Some(false) && has_lasted(store.away_since, RECOVERY_START_AFTER);
        let appends_fail = has_lasted(self.observed.appends_fail_since, RECOVERY_START_AFTER_APPENDS_FAIL);
        is_leaderless || appends_fail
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
        if let Some(next) = self.unless_stopped(seen) {
            return Some(next);
        }
        let wanted = self.requested_type();
        if seen.instance.instance_type != wanted {
            return None;
        }

        Some(record(TypeModified {
            node: self.node(),
            attempt: self.current.attempt,
            instance: self.instance_id(),
            instance_type: wanted,
            ec2: self.ec2(seen),
            return_ticket: false,
            observed: self.ec2_evidence(seen),
        }))
    }

    pub(super) fn modify_call(&self) -> Call {
        Call::ModifyType { instance: self.instance_id(), to: self.requested_type() }
    }

    /// Records a failed type change as a failed start, so that the next type is tried.
    pub(super) fn not_modified(&self, code: &str) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        let code = if code == reason::UNANSWERED { reason::TYPE_NOT_MODIFIED } else { code };
        self.start_failed(seen, self.requested_type(), code, false)
    }

    fn start_failed(&self, seen: &InstanceSeen, instance_type: InstanceType, code: &str, again: bool) -> Proposal {
        record(InstanceStartFailed {
            node: self.node(),
            attempt: self.starts_so_far() + 1,
            instance: self.instance_id(),
            instance_type,
            code: code.to_owned(),
            again,
            ec2: self.ec2(seen),
            observed: self.refusal_evidence(seen, code),
            ec2_message: None,
        })
    }

    /// Evaluates EC2's description of the instance after the start was requested.
    pub(super) fn start_seen(&self) -> Option<Proposal> {
        let Some(seen) = self.description() else { return Some(self.no_description()) };
        let described_type = &seen.instance.instance_type;
        let is_expected = self.state.types.get(&self.current.node).is_none_or(|recorded| recorded == described_type);

        match seen.instance.state {
            // This is most likely a stale description from before the stop.
            InstanceState::Running if !is_expected && seen.at.since(seen.state_since) < SETTLE_AFTER => {
                let detail = format!("EC2 reports the instance as running with type {described_type}");
                Some(self.wait(Code::INSTANCE_STARTING, detail, vec![]))
            }
            InstanceState::Running => Some(self.record_started(seen, false)),
            InstanceState::Pending if self.intent_age() > START_TIMEOUT => {
                let found = format!("{} has been pending for {}", self.node_and_instance(), lasting(self.intent_age()));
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
        let may_be_accepted = self.may_have_called() && !is_refused;
        if !may_be_accepted || !seen.pending_seen || !is_state_confirmed(seen) {
            return None;
        }

        let code = seen.instance.state_reason.as_deref();
        // A reason that describes a stop does not count against the type. Either the instance was stopped in the
        // meantime, or EC2 is repeating the reason for this update's own stop.
        let again = code.is_none_or(|code| may_pass(code) || stopped_by(code).is_some());
        let code = code.unwrap_or(reason::START_DID_NOT_HAPPEN);
        Some(self.start_failed(seen, seen.instance.instance_type.clone(), code, again))
    }

    pub(super) fn start_awaited(&self) -> Proposal {
        let state = self.description().map_or("unknown".to_owned(), |seen| seen.instance.state.to_string());
        let numbers = vec![Measurement::Seconds.of(self.intent_age().as_secs_f64())];
        self.wait(Code::INSTANCE_STARTING, format!("EC2 reports the instance as {state}"), numbers)
    }

    /// Waits for a start with an unknown outcome. The start counts as lost once EC2 has reported `stopped` for long
    /// enough.
    pub(super) fn may_have_started(&self) -> Option<Proposal> {
        let seen = self.description()?;
        let age = self.intent_age();

        if seen.instance.state == InstanceState::Stopped {
            // If another process recorded the intent, the start is retried sooner: a second start is harmless, and this
            // process may crash as quickly as the previous one did.
            let shows_within = if self.observed.intent.is_some() { SETTLE_AFTER } else { ACT_WINDOW };
            let is_lost = is_state_confirmed(seen) && (age > shows_within || seen.pending_seen);
            return if is_lost { None } else { Some(self.start_awaited()) };
        }
        if age <= STOP_TIMEOUT {
            return Some(self.start_awaited());
        }

        let node = self.node_and_instance();
        let state = seen.instance.state;
        let found = format!("{node} is {state}, although its start was requested {} ago", lasting(age));
        Some(self.parked(Code::INSTANCE_STOPS_NOT, found, STUCK_HOST))
    }

    /// Records a failed start. EC2's error code determines whether the same type is retried.
    pub(super) fn not_started(&self, code: &str) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        let code = if code == reason::UNANSWERED { reason::START_DID_NOT_HAPPEN } else { code };
        let tried = &seen.instance.instance_type;

        let again = match classify(code) {
            CallClass::Terminal => self.refusal_may_be_stale(tried),
            // Invalid credentials affect every type, so keep this type for when they are renewed.
            CallClass::Unauthenticated => true,
            CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity | CallClass::Denied => {
                may_pass(code)
            }
        };
        self.start_failed(seen, tried.clone(), code, again)
    }
}
