//! Follows a call from its recorded intent until its effect is observed or it fails, including retries.

use std::time::Duration;

use super::{NodeContext, Proposal};
use crate::domain::ec2::{CallClass, classify};
use crate::domain::ids::Revision;
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::event::StepDelayed;
use crate::lifecycle::action::{Action, Again, Call, CallOutcome, Warrant};
use crate::lifecycle::limits::{
    ACT_WINDOW, CALL_TRIES_MAX, EC2_CALL_TIMEOUT, LASTING, PERSON_AFTER, SETTLE_AFTER, UNSEEN_AFTER,
};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::CurrentIntent;
use crate::lifecycle::state::Step;
use crate::lifecycle::steps::calls::CallStep;

/// The status of the open intent.
pub(super) enum IntentStatus<'a> {
    /// The intent is acknowledged and within [`ACT_WINDOW`], and the call has not been made.
    MayCall,
    /// The call is in flight or was accepted.
    Called,
    /// The call was refused.
    Refused { code: &'a str, message: &'a str, again: Again, at: Moment },
    /// It is unknown whether the call was made, or what its outcome was. It may be in flight until `settled` is true.
    Unresolved { settled: bool },
}

impl NodeContext<'_> {
    /// Decides the next step after the intent for a call has been recorded.
    pub(super) fn follow_intent(&self, step: &CallStep) -> Proposal {
        if let Some(next) = (step.effect)(self) {
            return next;
        }

        match self.intent() {
            IntentStatus::MayCall => match (step.call)(self) {
                Ok(call) => self.act(call),
                Err(next) => next,
            },
            IntentStatus::Called if self.intent_age() < step.visible_within => (step.awaited)(self),
            IntentStatus::Refused { code, message, again, at } => {
                self.retry_or_fail_refused_call(step, code, message, again, at)
            }
            IntentStatus::Unresolved { settled: false } if !self.may_have_called() => {
                self.wait(Code::STORE_AWAITED, "waiting for the event store to acknowledge the next step", vec![])
            }
            IntentStatus::Called | IntentStatus::Unresolved { .. } => self.resolve_unknown_outcome(step),
        }
    }

    /// Retries a transient error after a backoff. Any other error fails the step.
    fn retry_or_fail_refused_call(
        &self,
        step: &CallStep,
        code: &str,
        message: &str,
        again: Again,
        at: Moment,
    ) -> Proposal {
        let tries = self.current.attempt;
        let may_pass =
            classify(code) == CallClass::Unauthenticated || matches!(again, Again::Soon | Again::WithCapacity);
        if !may_pass || tries >= step.max_attempts {
            return (step.refused)(self, code, message);
        }
        if self.is_aborted() {
            return (step.retry)(self);
        }

        if let Some(waits) = self.unauthenticated(code, at, tries) {
            return waits;
        }
        if self.now.since(at) < self.backoff(tries) {
            let reason = if self.is_node_call() { Code::NODE_REFUSED } else { Code::EC2_REFUSED };
            return self.delayed(reason, format!("{code}: {message}"), vec![Measurement::Attempt.of(f64::from(tries))]);
        }
        (step.retry)(self)
    }

    /// Handles a call that has had no visible effect, and whose outcome is unknown.
    fn resolve_unknown_outcome(&self, step: &CallStep) -> Proposal {
        let never_called = self.never_called();
        if !never_called && let Some(waits) = (step.outcome_unknown)(self) {
            return waits;
        }

        let tries = self.current.attempt;
        let age = match self.own_intent() {
            Some(intent) => self.now.since(intent.first_sent),
            None => self.intent_age(),
        };
        if age < self.backoff(tries) && !self.is_aborted() {
            return self.outcome_awaited();
        }

        // An intent that expired without a call says nothing about whether the next call will fail. While the node is
        // down, such attempts are therefore unlimited.
        let is_down = self.current.step > Step::Stopping && self.current.step.out_of_service();
        if tries < step.max_attempts || (never_called && is_down) {
            return self.with_slow_store_delay((step.retry)(self));
        }

        let code = if self.acknowledged_too_late() {
            reason::STORE_SLOW
        } else if never_called {
            reason::CALLED_OFF
        } else {
            reason::UNANSWERED
        };
        (step.refused)(self, code, "")
    }

    /// Appends a `StepDelayed` event to `next` if the event store was too slow for the previous call, at most once a
    /// minute.
    fn with_slow_store_delay(&self, mut next: Proposal) -> Proposal {
        let is_recorded = self.state.delayed_seen.is_some_and(|at| self.now.since(at) <= LASTING);
        if !self.acknowledged_too_late() || is_recorded {
            return next;
        }

        if let Proposal::Record(facts) = &mut next
            && let Proposal::Wait(waiting) = self.outcome_awaited()
        {
            facts.push(StepDelayed::from(waiting).into());
        }
        next
    }

    fn outcome_awaited(&self) -> Proposal {
        if self.acknowledged_too_late() {
            let seconds = ACT_WINDOW.as_secs();
            let detail = format!(
                "the event store took more than {seconds} s to acknowledge the next step, so the step did not run; \
                 retrying"
            );
            return self.delayed(Code::STORE_SLOW, detail, vec![]);
        }

        let tries = self.current.attempt;
        let numbers = vec![Measurement::Attempt.of(f64::from(tries))];
        if self.never_called() {
            return self.wait(Code::CALLED_OFF, "the call was not made in time; retrying", numbers);
        }

        let (code, detail) = if self.is_node_call() {
            (Code::NODE_UNANSWERED, "the node has not confirmed the request")
        } else {
            (Code::EC2_UNANSWERED, "EC2 has not confirmed the request")
        };
        Proposal::Wait(self.waiting(code, detail.to_owned(), numbers, tries > 1))
    }

    /// Waits until EC2 has described the instance after the call. While the node is in service, a long EC2 outage is
    /// reported by the pre-stop checks instead.
    pub(super) fn await_description_after_call(&self) -> Option<Proposal> {
        let seen = self.description()?;
        let is_described = seen.times > 0 && seen.fence_times > 0;
        let is_reported_elsewhere = !self.current.step.out_of_service() && self.now.since(seen.at) > UNSEEN_AFTER;
        if is_described || is_reported_elsewhere {
            return None;
        }

        Some(match self.observed.fleet_trouble {
            Some(_) => self.no_description(),
            None => self.outcome_awaited(),
        })
    }

    /// Whether the open intent is for a call to the node rather than to EC2.
    fn is_node_call(&self) -> bool {
        matches!(self.current.step, Step::LoweringPriority | Step::Resigning | Step::RestoringPriority)
    }

    /// Whether the update must no longer stop a node that is still in service, for example after a pause or a
    /// cancellation. The call is then dropped without a backoff.
    fn is_aborted(&self) -> bool {
        self.current.step <= Step::Stopping && !self.has_run() && self.must_not_stop()
    }

    /// Waits after a call was refused because of invalid credentials. No call can succeed until they are renewed, and
    /// the first sign of renewal is a successful describe call. The refusal does not count as a failure, but the update
    /// parks if the credentials stay invalid. `None` means that the call can be retried.
    pub(super) fn unauthenticated(&self, code: &str, refused: Moment, tries: u32) -> Option<Proposal> {
        if classify(code) != CallClass::Unauthenticated {
            return None;
        }

        let is_described_since =
            self.observed.fleet_trouble.is_none() && self.description().is_some_and(|seen| seen.at > refused);
        let waited = self.now.since(refused);
        if is_described_since && waited >= self.backoff(tries.min(CALL_TRIES_MAX)) {
            return None;
        }

        let found = format!("EC2 rejected the worker's credentials: {}", self.why_refused(code));
        if waited > PERSON_AFTER {
            let remedy = "renew the credentials in the worker's profile or role, and the update continues \
                automatically; if they are set in the worker's environment, change them there, stop the worker with \
                two SIGTERM signals (one is not enough while a node is down), and start it again";
            return Some(self.parked(Code::CREDENTIALS_REFUSED, found, remedy));
        }
        Some(self.delayed(Code::CREDENTIALS_REFUSED, found, vec![Measurement::Attempt.of(f64::from(tries))]))
    }

    fn act(&self, call: Call) -> Proposal {
        let revision = self.current.intent.as_ref().map_or(Revision(0), |intent| intent.revision);
        Proposal::Act(Action { node: self.node(), call, warrant: Warrant::Intent(revision) })
    }

    pub(super) fn intent_age(&self) -> Duration {
        self.current.intent.as_ref().map_or(Duration::ZERO, |intent| self.now.since(intent.seen))
    }

    /// The open intent, if this worker appended it.
    fn own_intent(&self) -> Option<&CurrentIntent> {
        let open = self.current.intent.as_ref()?.revision;
        self.observed.intent.filter(|intent| intent.revision == open)
    }

    /// Whether the call of the open intent was accepted.
    pub(super) fn accepted(&self) -> bool {
        let called = self.own_intent().and_then(|intent| intent.called.as_ref());
        matches!(called, Some((_, Some(CallOutcome::Accepted { .. }))))
    }

    /// Whether the call may have been made. This is always true for an intent that another process recorded.
    pub(super) fn may_have_called(&self) -> bool {
        self.own_intent().is_none_or(|intent| intent.called.is_some())
    }

    /// Whether the call was not made and its window has expired.
    pub(super) fn never_called(&self) -> bool {
        let Some(intent) = self.own_intent() else { return false };
        intent.called.is_none() && self.now.since(intent.first_sent) > ACT_WINDOW
    }

    /// Whether the call was never made because the event store acknowledged the intent too late.
    fn acknowledged_too_late(&self) -> bool {
        let Some(intent) = self.own_intent() else { return false };
        let was_in_time = intent.acknowledged.is_some_and(|at| at.since(intent.first_sent) <= ACT_WINDOW);
        self.never_called() && !was_in_time
    }

    pub(super) fn intent(&self) -> IntentStatus<'_> {
        let Some(open) = &self.current.intent else { return IntentStatus::Unresolved { settled: true } };
        let Some(intent) = self.own_intent() else {
            // The intent was read from the stream: another process wrote it, or this process no longer tracks it.
            let settled = self.now.since(open.seen) >= ACT_WINDOW + EC2_CALL_TIMEOUT + SETTLE_AFTER;
            return IntentStatus::Unresolved { settled };
        };

        match &intent.called {
            None if self.never_called() => IntentStatus::Unresolved { settled: true },
            None if intent.acknowledged.is_some() => IntentStatus::MayCall,
            None => IntentStatus::Unresolved { settled: false },
            Some((_, None | Some(CallOutcome::Accepted { .. }))) => IntentStatus::Called,
            Some((at, Some(CallOutcome::Refused { code, message, again }))) => {
                IntentStatus::Refused { code, message, again: *again, at: *at }
            }
            Some((at, Some(CallOutcome::Unknown { .. }))) => {
                IntentStatus::Unresolved { settled: self.now.since(*at) >= EC2_CALL_TIMEOUT + SETTLE_AFTER }
            }
        }
    }
}
