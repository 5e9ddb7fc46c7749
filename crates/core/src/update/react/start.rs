//! It is stopped: its type, its start, and the return ticket.

use std::time::Duration;

use super::super::action::{Action, Call, Warrant};
use super::super::event::*;
use super::super::limits::{
    ACT_WINDOW, CALL_RETRY_AFTER, CALL_TRIES_MAX, CAPACITY_RETRY_AFTER, CAPACITY_TRIES_MAX, EC2_CALL_TIMEOUT,
    FENCE_FRESH, HELD_MAX, NODE_CALL_TIMEOUT, PERSON_AFTER, SETTLE_AFTER, START_REFUSALS_MAX, START_RETRY_MAX,
    START_TIMEOUT, STOP_TIMEOUT, TICKET_AFTER, TICKET_AFTER_APPENDS_FAIL, spread,
};
use super::super::observed::InstanceSeen;
use super::super::state::{FOREIGN_START, FOREIGN_TYPE, FailedStart, InHand, Step};
use super::call::{IntentStatus, UNANSWERED};
use super::foreign::cloud_trail_shows;
use super::person::park;
use super::stop::STUCK_HOST;
use super::{Hand, Next, number, record};
use crate::domain::ec2::{CallClass, classify, lacks_capacity, may_pass, repair_of_start, stopped_by, why_no_start};
use crate::domain::ids::InstanceType;
use crate::domain::instance::{HOLD_TAG, InstanceState};
use crate::domain::time::{Moment, lasting};

/// Rest between a start that failed and the next with the same type. It grows with the tries where no other type is left.
pub fn next_start_after(hand: &InHand) -> Option<Duration> {
    let last = hand.failed_starts.last()?;
    let tries = hand.failed_starts.iter().filter(|f| f.instance_type == last.instance_type).count();
    let tries = u32::try_from(tries).unwrap_or(u32::MAX);
    let is_last = hand.return_types.last() == Some(&last.instance_type);
    let rest = match classify(&last.code) {
        CallClass::Retry | CallClass::Unknown | CallClass::Wait => CALL_RETRY_AFTER.saturating_mul(tries),
        CallClass::Terminal if last.again => CALL_RETRY_AFTER.saturating_mul(tries),
        CallClass::Capacity | CallClass::Terminal | CallClass::Denied | CallClass::Unauthenticated if is_last => {
            CAPACITY_RETRY_AFTER.saturating_mul(tries)
        }
        CallClass::Capacity | CallClass::Terminal | CallClass::Denied | CallClass::Unauthenticated => {
            CAPACITY_RETRY_AFTER
        }
    };
    Some(spread(rest.min(START_RETRY_MAX), &hand.instance, tries))
}

impl Hand<'_> {
    /// The type the node is to be started with now.
    pub(super) fn type_to_start(&self) -> InstanceType {
        let types = &self.hand.return_types;
        let last = types.last().unwrap_or(&self.hand.old_type);
        let last = self.as_it_is(last).unwrap_or(last).clone();
        // With another voter gone the quorum hangs by a thread, and only the type that surely starts will do.
        if !self.others_fine() || self.is_elsewhere() {
            return last;
        }
        let usable = |t: &&InstanceType| {
            let fails: Vec<_> = self.failed_as(t).collect();
            let lacking = fails.iter().filter(|f| lacks_capacity(&f.code)).count();
            fails.iter().all(|f| f.again) && lacking < CAPACITY_TRIES_MAX && fails.len() < CALL_TRIES_MAX as usize
        };
        // Somebody else's type is kept while it is there; it is never given, since the return ticket does not name it. So is whatever type it has
        // where it ran, and somebody stopped it since.
        let given_up = self.given_up();
        let is_kept = |has: &&InstanceType| self.hand.foreign_type.as_ref() == Some(has) || self.has_run() && !given_up;
        let kept = self.seen().map(|seen| &seen.instance.instance_type).filter(is_kept);
        let wanted = types.iter().filter(|_| !given_up);
        let of_the_next_update = self.observed.ticket_type.filter(|_| given_up);
        kept.into_iter().chain(of_the_next_update).chain(wanted).find(usable).cloned().unwrap_or(last)
    }

    fn failed_as(&self, t: &InstanceType) -> impl Iterator<Item = &FailedStart> {
        self.hand.failed_starts.iter().filter(move |f| f.instance_type == *t)
    }

    /// Whether a refusal that no repetition cures may be one of what was true before our own stop and change of type, and is not believed yet.
    fn may_judge_by_the_past(&self, t: &InstanceType) -> bool {
        self.failed_as(t).filter(|f| classify(&f.code) == CallClass::Terminal).count() + 1 < START_REFUSALS_MAX
    }

    /// The type that the instance has, whoever gave it that, where it cannot be given the last one: it is started so once after every other
    /// try to change it.
    fn as_it_is(&self, last: &InstanceType) -> Option<&InstanceType> {
        let has = &self.seen()?.instance.instance_type;
        self.hand.failed_starts.last().filter(|f| f.instance_type == *last)?;
        (has != last && self.failed_as(last).count() % 2 == 1).then_some(has)
    }

    /// The fact about a type that somebody else gave the instance, where that is certain: EC2 may go on saying a type of ours for a while.
    fn foreign_type(&self, seen: &InstanceSeen) -> Option<Event> {
        let (hand, found) = (self.hand, &seen.instance.instance_type);
        let ours = hand.return_types.contains(found)
            || [&hand.old_type, &hand.wanted_type].contains(&found)
            || hand.foreign_type.as_ref() == Some(found);
        // What it was seen with since may be that very type.
        let expected = hand.intended_type.as_ref().unwrap_or(&hand.old_type);
        (!ours).then(|| self.differs(FOREIGN_TYPE, found.to_string(), expected.as_str(), self.type_evidence(seen)))
    }

    /// Whether every other voter answers.
    pub(super) fn others_fine(&self) -> bool {
        let answers =
            |silent_since: Option<Moment>| silent_since.is_none_or(|since| self.now.since(since) < NODE_CALL_TIMEOUT);
        let mut others = self.scene.other_voters(&self.hand.node);
        others.all(|n| self.observed.watch.node(n).is_some_and(|track| answers(track.silent_since)))
    }

    /// Whether this worker took the update over after the stop: then another may have started the node, on the return ticket.
    fn is_replacement(&self) -> bool {
        let since = self.state.holder.as_ref().filter(|_| self.observed.took_over_at.is_some());
        since.is_some_and(|holder| self.hand.ticket.is_none_or(|ticket| ticket < holder.revision))
    }

    /// Its instance is stopped: it gets the type that it is to be started with, and is started.
    pub(super) fn stopped(&self) -> Next {
        let Some(seen) = self.seen() else { return self.no_description() };
        if let Some(next) = self.unless_stopped(seen) {
            return next;
        }
        if let Some(next) = self.held(seen) {
            return next;
        }
        if let Some(foreign) = self.foreign_type(seen).filter(|_| self.others_fine()) {
            return Next::Record(vec![foreign]);
        }
        let wanted = self.type_to_start();
        if let Some(last) = self.hand.failed_starts.last().filter(|_| self.hand.step == Step::StartFailed)
            && let Some(next) = self.rest_after_failure(last, &wanted)
        {
            return next;
        }
        let ((node, _, instance), observed) = (self.about(), self.ec2_evidence(seen));
        let (has, is_named) = (&seen.instance.instance_type, self.hand.return_types.contains(&wanted));
        // A type that no stop has named may be given only after a start has failed. A task names none.
        let may_be_given = is_named || self.hand.step == Step::StartFailed;
        if *has == wanted || !may_be_given {
            let (attempt, instance_type) = (self.starts_so_far() + 1, has.clone());
            return record(InstanceStartRequested { node, attempt, instance, instance_type, observed });
        }
        if is_named {
            let (attempt, instance_type) = (self.hand.next_attempt(Step::Modifying), wanted);
            return record(TypeModificationRequested { node, attempt, instance, instance_type, observed });
        }
        // It may be started with the types that its stop names. So the stop is announced once more, with that type. It is stopped already, and no call is made.
        let (attempt, return_types) =
            (self.hand.next_attempt(Step::Stopping), vec![wanted, self.hand.old_type.clone()]);
        let (baseline, process) = (None, None);
        record(InstanceStopRequested { node, attempt, instance, return_types, baseline, process, observed })
    }

    /// What there is to wait for where a person asked that the instance stay stopped, in order to change what EC2 changes of no other. Not while
    /// another voter is silent, nor where nobody wants the change any more.
    fn held(&self, seen: &InstanceSeen) -> Option<Next> {
        let asked = seen.instance.is_held() && self.hand.step == Step::Stopped && !self.given_up();
        let left = HELD_MAX.checked_sub(self.now.since(self.hand.step_seen)).filter(|left| !left.is_zero());
        let left = left.filter(|_| asked && self.others_fine())?;
        let detail = format!(
            "the instance carries the tag {HOLD_TAG}, and stays stopped until you remove it, for {} min at most",
            HELD_MAX.as_secs() / 60
        );
        Some(self.delayed("heldStopped", detail, vec![number("seconds left", left.as_secs_f64())]))
    }

    pub(super) fn starts_so_far(&self) -> u32 {
        u32::try_from(self.hand.failed_starts.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn rest_after_failure(&self, last: &FailedStart, wanted: &InstanceType) -> Option<Next> {
        if &last.instance_type != wanted {
            return None;
        }
        let fails = self.failed_as(wanted).count();
        let tries = u32::try_from(fails).unwrap_or(u32::MAX);
        if let Some(next) = self.unauthenticated(&last.code, last.seen, tries) {
            return Some(next);
        }
        let first = self.failed_as(wanted).next().map_or(last.seen, |f| f.seen);
        let is_last = self.hand.return_types.last() == Some(wanted);
        let numbers = vec![number("failed starts", fails as f64)];
        // With the last type nothing is left but to go on trying: a person is called, at once where no time will cure it, or where several starts
        // found no capacity, whatever the type.
        let lacking = self.hand.failed_starts.iter().filter(|f| lacks_capacity(&f.code)).count();
        let has_no_room = lacks_capacity(&last.code) && lacking >= CAPACITY_TRIES_MAX;
        let calls = is_last && (!last.again || has_no_room || self.now.since(first) > PERSON_AFTER);
        let id = &self.hand.instance;
        let found = format!("{id} does not start as {wanted}: {}", why_no_start(&last.code));
        if calls && self.state.parked.as_ref().is_none_or(|p| p.code != "instanceWillNotStart") {
            let cause = match repair_of_start(&last.code) {
                Some(repair) => format!("{repair}; another type does not help"),
                None => format!(
                    "remove the cause, or give the instance another type and start it: aws ec2 modify-instance-attribute --instance-id {id} \
                     --instance-type Value=TYPE && aws ec2 start-instances --instance-ids {id}"
                ),
            };
            let remedy = format!("the update keeps trying, and goes on once the instance runs; {cause}");
            return Some(park("instanceWillNotStart", found, &remedy));
        }
        if self.now.since(last.seen) >= next_start_after(self.hand)? {
            return None;
        }
        Some(if calls {
            self.wait("instanceWillNotStart", found, numbers)
        } else {
            let detail = format!("{id} did not start as {wanted}: {}", why_no_start(&last.code));
            self.delayed("startFailed", detail, numbers)
        })
    }

    /// The instance runs although no start of ours stands in the stream: the return ticket, a worker before us, or a person.
    pub(super) fn runs_without_us(&self, seen: &InstanceSeen) -> Next {
        // Nobody asked for this start, and EC2 may be saying what was true before the stop.
        if seen.instance.state == InstanceState::Pending || seen.times < 2 {
            let detail = format!("EC2 says {}", seen.instance.state);
            let lasts = self.now.since(self.hand.step_seen) > START_TIMEOUT;
            return Next::Wait(self.waiting("instanceStarting", detail, vec![], lasts));
        }
        self.runs(seen, true)
    }

    /// The instance runs; with which type, and whether that is somebody else's, is told with it.
    fn runs(&self, seen: &InstanceSeen, return_ticket: bool) -> Next {
        let ((node, _, instance), attempt) = (self.about(), self.starts_so_far() + 1);
        let (instance_type, ec2) = (seen.instance.instance_type.clone(), self.ec2(seen));
        let observed = self.ec2_evidence(seen);
        let started = InstanceStarted { node, attempt, instance, instance_type, ec2, return_ticket, observed };
        let foreign = self.foreign_type(seen).or_else(|| self.foreign_start(seen).filter(|_| return_ticket));
        Next::Record(foreign.into_iter().chain([started.into()]).collect())
    }

    /// The fact about a start by somebody else, before the type was changed. This worker has not used the return ticket, and held the update all the
    /// time: whoever else may use it does so only where the holder gives no sign of life.
    fn foreign_start(&self, seen: &InstanceSeen) -> Option<Event> {
        let has = &seen.instance.instance_type;
        let asked_for = self.hand.marks.contains_key(&Step::Starting);
        let by_ticket = self.observed.ticket_called.is_some() || self.is_replacement();
        (!asked_for && !by_ticket && self.hand.return_types.first() != Some(has)).then(|| {
            let unnamed = cloud_trail_shows("started the instance: look for StartInstances");
            let observed = self.ec2_evidence(seen).into_iter().chain([unnamed]).collect();
            self.differs(FOREIGN_START, format!("running as {has}"), "stopped, for its change", observed)
        })
    }

    /// Nothing can be written down, perhaps for want of this very node: it is started as it is. The store has had no leader for 10 s, or has taken nothing in
    /// time for a minute. This right is the node's return ticket. It ends when the node runs again: the next stop may be somebody else's.
    pub(super) fn start_without_store(&self, seen: &InstanceSeen) -> Option<Next> {
        let (store, ticket) = (self.observed.store, self.hand.ticket?);
        let lasts = |since: Option<Moment>, wanted| since.is_some_and(|since| self.now.since(since) >= wanted);
        let is_leaderless = store.leader_reported == Some(false) && lasts(store.away_since, TICKET_AFTER);
        let takes_nothing = lasts(self.observed.appends_fail_since, TICKET_AFTER_APPENDS_FAIL);
        let is_ours = !self.observed.ticket_spent && !self.carries_anothers_tag(seen);
        if seen.instance.state != InstanceState::Stopped || !is_ours || !(is_leaderless || takes_nothing) {
            return None;
        }
        // What was said before our last call proves nothing about what came of it, and what is said once may be what was true a while ago.
        if seen.times < 2 || self.now.since(seen.at) > FENCE_FRESH {
            let detail =
                "the store takes no writes; the instance is started again once EC2 has said twice that it is stopped";
            return Some(self.wait("storeAway", detail, vec![]));
        }
        if self.observed.ticket_called.is_some_and(|at| self.now.since(at) < EC2_CALL_TIMEOUT) {
            let detail = "the store takes no writes; the node is being started again";
            return Some(self.delayed("storeAway", detail, vec![]));
        }
        let call = Call::StartInstance { instance: self.hand.instance.clone() };
        Some(Next::Act(Action { node: self.node(), call, warrant: Warrant::ReturnTicket(ticket) }))
    }

    /// What comes next where EC2 does not say that the instance is stopped; or where the store is gone, so that nothing can be written down.
    fn unless_stopped(&self, seen: &InstanceSeen) -> Option<Next> {
        match seen.instance.state {
            InstanceState::Running | InstanceState::Pending => Some(self.runs_without_us(seen)),
            InstanceState::Terminated | InstanceState::ShuttingDown => Some(self.terminated(seen)),
            InstanceState::Stopping | InstanceState::Unrecognized => Some(self.stops(seen)),
            InstanceState::Stopped => self.start_without_store(seen),
        }
    }

    /// The type that was asked for last.
    fn type_asked_for(&self) -> InstanceType {
        self.hand.intended_type.clone().unwrap_or_else(|| self.type_to_start())
    }

    pub(super) fn type_seen(&self) -> Option<Next> {
        let Some(seen) = self.seen() else { return Some(self.no_description()) };
        let wanted = self.type_asked_for();
        let modified = || {
            let ((node, attempt, instance), instance_type) = (self.about(), wanted.clone());
            let (ec2, return_ticket, observed) = (self.ec2(seen), false, self.ec2_evidence(seen));
            record(TypeModified { node, attempt, instance, instance_type, ec2, return_ticket, observed })
        };
        self.unless_stopped(seen).or_else(|| (seen.instance.instance_type == wanted).then(modified))
    }

    pub(super) fn modify_call(&self) -> Call {
        Call::ModifyType { instance: self.hand.instance.clone(), to: self.type_asked_for() }
    }

    /// The type could not be changed: for the next one this is as if it had not started.
    pub(super) fn not_modified(&self, code: &str) -> Next {
        let Some(seen) = self.seen() else { return self.no_description() };
        let code = if code == UNANSWERED { "typeNotModified" } else { code };
        self.start_failed(seen, self.type_asked_for(), code, false)
    }

    fn start_failed(&self, seen: &InstanceSeen, instance_type: InstanceType, code: &str, again: bool) -> Next {
        let ((node, _, instance), attempt) = (self.about(), self.starts_so_far() + 1);
        let (ec2, observed, code) = (self.ec2(seen), self.refusal_evidence(seen, code), code.to_owned());
        record(InstanceStartFailed { node, attempt, instance, instance_type, code, again, ec2, observed })
    }

    /// What EC2 says of the instance since its start was asked for.
    pub(super) fn start_seen(&self) -> Option<Next> {
        let Some(seen) = self.seen() else { return Some(self.no_description()) };
        let has = &seen.instance.instance_type;
        let expected = self.state.types.get(&self.hand.node).is_none_or(|t| t == has);
        match seen.instance.state {
            // Most likely that is what was true before the stop.
            InstanceState::Running if !expected && seen.at.since(seen.state_since) < SETTLE_AFTER => {
                Some(self.wait("instanceStarting", format!("EC2 says running as {has}"), vec![]))
            }
            InstanceState::Running => Some(self.runs(seen, false)),
            InstanceState::Pending if self.intent_age() > START_TIMEOUT => {
                let found = format!("{} has been pending for {}", seen.instance.id, lasting(self.intent_age()));
                Some(self.parked("instanceStartsNot", found, STUCK_HOST))
            }
            InstanceState::Pending => Some(self.start_awaited()),
            InstanceState::Terminated | InstanceState::ShuttingDown => Some(self.terminated(seen)),
            InstanceState::Stopped => self.start_without_store(seen).or_else(|| self.fell_back(seen)),
            InstanceState::Stopping | InstanceState::Unrecognized => None,
        }
    }

    /// The start was taken, EC2 said `pending`, and says `stopped` again. A reason that does not pass will be there the next time.
    fn fell_back(&self, seen: &InstanceSeen) -> Option<Next> {
        let is_refused = matches!(self.intent(), IntentStatus::Refused { .. });
        let fell_back = self.may_have_called() && !is_refused && seen.pending_seen && seen.times >= 2;
        let code = seen.instance.state_reason.as_deref();
        // Whoever stopped it meanwhile had nothing against the type (and EC2 may be repeating what it said of our own stop).
        let again = code.is_none_or(|code| may_pass(code) || stopped_by(code).is_some());
        let code = code.unwrap_or("startDidNotHappen");
        fell_back.then(|| self.start_failed(seen, seen.instance.instance_type.clone(), code, again))
    }

    pub(super) fn start_awaited(&self) -> Next {
        let said = self.seen().map_or("nothing".to_owned(), |seen| seen.instance.state.to_string());
        let numbers = vec![number("seconds", self.intent_age().as_secs_f64())];
        self.wait("instanceStarting", format!("EC2 says {said}"), numbers)
    }

    /// A start that never showed was lost, once EC2 has said `stopped` for long enough. What another process announced is done again sooner: a second start
    /// does no harm, and this process may live no longer than that one.
    pub(super) fn may_have_started(&self) -> Option<Next> {
        let (seen, age) = (self.seen()?, self.intent_age());
        let is_stopped = seen.instance.state == InstanceState::Stopped;
        let shows_within = if self.observed.intent.is_some() { SETTLE_AFTER } else { ACT_WINDOW };
        if is_stopped && (age > shows_within || seen.pending_seen) && seen.times >= 2 {
            return None;
        }
        if is_stopped || age <= STOP_TIMEOUT {
            return Some(self.start_awaited());
        }
        let (id, state) = (&seen.instance.id, seen.instance.state);
        let found = format!("{id} is {state}, and was to be started {} ago", lasting(age));
        Some(self.parked("instanceStopsNot", found, STUCK_HOST))
    }

    /// The instance did not start. Whether the same type is worth another try follows from EC2's code.
    pub(super) fn not_started(&self, code: &str) -> Next {
        let Some(seen) = self.seen() else { return self.no_description() };
        let code = if code == UNANSWERED { "startDidNotHappen" } else { code };
        let has = &seen.instance.instance_type;
        let again = match classify(code) {
            CallClass::Terminal => self.may_judge_by_the_past(has),
            // Without credentials no type starts: this one is as good as any, once they are back.
            CallClass::Unauthenticated => true,
            CallClass::Retry | CallClass::Unknown | CallClass::Wait | CallClass::Capacity | CallClass::Denied => {
                may_pass(code)
            }
        };
        self.start_failed(seen, has.clone(), code, again)
    }
}
