//! The context in which decisions are made, for the whole update and for the current node.

use std::ops::Deref;

use super::super::action::CallOutcome;
use super::super::event::*;
use super::super::limits::{PERSON_AFTER, UNSEEN_AFTER};
use super::super::measurement::Measurement;
use super::super::observed::{InstanceSeen, Observed};
use super::super::old_streams::refusal_by_text;
use super::super::refusal::Refusal;
use super::super::safety::Scene;
use super::super::spec::{Operation, Spec};
use super::super::state::{InHand, State, Step, round_ms};
use super::parking::parked;
use super::{Proposal, Waiting, waiting_for};
use crate::domain::cluster::MemberEntry;
use crate::domain::ec2::{in_its_words, readable_message};
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::{Moment, lasting};

/// The inputs to a decision about an update that has a plan.
#[derive(Clone, Copy)]
pub(crate) struct UpdateContext<'a> {
    pub state: &'a State,
    pub spec: &'a Spec,
    pub operation: &'a Operation,
    /// Whether the update is rolling back, or is the rollback of a finished update.
    pub is_rollback: bool,
    /// The last refusal in the stream, unless an older worker recorded it.
    pub refusal: Option<&'a Refusal>,
    pub observed: &'a Observed<'a>,
    pub cluster: Scene<'a>,
    pub now: Moment,
}

impl<'a> UpdateContext<'a> {
    /// Returns `None` if the update has no plan.
    pub(crate) fn of(
        state: &'a State,
        spec: &'a Spec,
        refusal: Option<&'a Refusal>,
        observed: &'a Observed<'a>,
        now: Moment,
    ) -> Option<Self> {
        let (plan, watch, max_delay) = (state.plan.as_ref()?, observed.watch, observed.policy.max_replication_delay);
        let (operation, is_rollback) = (&spec.operation, state.goes_back() || spec.rolls_back.is_some());
        Some(Self {
            state,
            spec,
            operation,
            is_rollback,
            refusal,
            observed,
            cluster: Scene { state, plan, watch, max_delay, now },
            now,
        })
    }

    pub(super) fn waiting(&self, code: Code, detail: String, numbers: Vec<Number>, delay: bool) -> Waiting {
        waiting_for(self.state, code, detail, numbers, delay)
    }

    pub(super) fn wait(&self, code: Code, detail: impl Into<String>, numbers: Vec<Number>) -> Proposal {
        Proposal::Wait(self.waiting(code, detail.into(), numbers, false))
    }

    pub(super) fn delayed(&self, code: Code, detail: impl Into<String>, numbers: Vec<Number>) -> Proposal {
        Proposal::Wait(self.waiting(code, detail.into(), numbers, true))
    }

    /// Like [`Self::delayed`], but the delay is attributed to `node` instead of the current node.
    pub(super) fn delayed_by_node(
        &self,
        node: &NodeName,
        code: Code,
        detail: String,
        numbers: Vec<Number>,
    ) -> Proposal {
        Proposal::Wait(Waiting { node: Some(node.clone()), ..self.waiting(code, detail, numbers, true) })
    }

    /// Parks the update, which sends one alert, and waits for an operator.
    pub(super) fn parked(&self, code: Code, found: String, remedy: &str) -> Proposal {
        parked(self.state, code, found, remedy)
    }

    /// EC2's last description of an instance, with its age.
    pub(super) fn ec2_evidence(&self, seen: &InstanceSeen) -> Vec<Evidence> {
        vec![Evidence {
            what: format!("{} is {} as {}", seen.instance.id, seen.instance.state, seen.instance.instance_type),
            by: "ec2".into(),
            age_seconds: round_ms(self.now.since(seen.at).as_secs_f64()),
        }]
    }
}

/// The current node, together with the context of its update.
pub(super) struct NodeContext<'a> {
    pub current: &'a InHand,
    pub update: UpdateContext<'a>,
    /// Why the node must not resign again, if its resignations have restarted other voters.
    pub no_failover: Option<&'a str>,
}

impl<'a> Deref for NodeContext<'a> {
    type Target = UpdateContext<'a>;

    fn deref(&self) -> &UpdateContext<'a> {
        &self.update
    }
}

impl NodeContext<'_> {
    pub(super) fn propose(&self) -> Proposal {
        let step = self.current.step;
        if !step.out_of_service()
            && step != Step::CaughtUp
            && let Some(next) = self.takeover_quiet_period()
        {
            return next;
        }
        let next = self.replaced().unwrap_or_else(|| self.decide_step());
        if let Some(gives_up) = self.give_up_replica(&next) {
            return gives_up;
        }
        if next.waiting().is_some() && step.out_of_service() && step < Step::Started {
            return self.escalate_if_undescribed(next);
        }
        next
    }

    /// Escalates a wait while the node is down and EC2 is not describing its instance: records the delay, offers the
    /// update to a worker that can reach EC2, and parks if the problem persists.
    fn escalate_if_undescribed(&self, original: Proposal) -> Proposal {
        let trouble = self.observed.fleet_trouble;
        let why = trouble.map_or("EC2 no longer describes its instance", |t| &t.why);
        // Count from the takeover at the earliest, because this worker was not polling before it.
        let held = self.state.holder.as_ref().map_or(self.current.step_seen, |holder| holder.seen);
        let since = self.description().map_or(held, |seen| seen.at).max(held).max(self.current.step_seen);
        let age = self.now.since(since);
        if age <= UNSEEN_AFTER {
            return original;
        }
        let is_parked = self.state.parked.is_some();
        if age > PERSON_AFTER && !is_parked {
            let (node, id) = (&self.current.node, &self.current.instance);
            let found =
                format!("{node} is out of service, and EC2 has not described its instance for {}: {why}", lasting(age));
            let remedy = format!(
                "check the worker's credentials and its connection to EC2; the update continues automatically once \
                 this command works on the worker's machine: `aws ec2 describe-instances --instance-ids {id}`"
            );
            return self.parked(Code::INSTANCE_UNSEEN, found, &remedy);
        }
        let numbers = vec![Measurement::Seconds.of(age.as_secs_f64())];
        let mut next = if is_parked { original } else { self.delayed(Code::DESCRIBING_INSTANCES, why, numbers) };
        if let Some(waiting) = next.waiting_mut() {
            waiting.for_another = trouble.is_some();
        }
        next
    }

    /// Whether this update has taken the instance down: the stop is recorded as complete, or EC2 reports it.
    pub(super) fn is_down(&self) -> bool {
        let stopped = self.description().is_some_and(|seen| seen.instance.state == InstanceState::Stopped);
        self.current.step.out_of_service() && (self.current.step > Step::Stopping || stopped)
    }

    /// Builds a `ForeignChangeSeen` event: the node is not in the state that this update set or requested.
    pub(super) fn unexpected_state(&self, what: Code, found: String, expected: &str, observed: Vec<Evidence>) -> Event {
        let (node, attempt, expected) = (self.node(), self.current.attempt, expected.to_owned());
        ForeignChangeSeen { node, attempt, what: what.into(), found, expected, observed }.into()
    }

    /// Records that the instance was not stopped or not tagged.
    pub(super) fn record_refusal(
        &self,
        what: Code,
        refusal: Refusal,
        expected: &str,
        observed: Vec<Evidence>,
    ) -> Proposal {
        Proposal::Record(vec![self.unexpected_state(what, refusal.to_string(), expected, observed)], Some(refusal))
    }

    /// The refusal that the state holds as the text `found`.
    pub(super) fn recorded_refusal(&self, found: &str) -> Refusal {
        self.refusal.cloned().unwrap_or_else(|| refusal_by_text(found))
    }

    pub(super) fn node(&self) -> NodeName {
        self.current.node.clone()
    }

    /// The leading fields of every instance event: node, attempt and instance id.
    pub(super) fn event_fields(&self) -> (NodeName, u32, InstanceId) {
        (self.node(), self.current.attempt, self.current.instance.clone())
    }

    /// The node's own gossip entry, if it is recent.
    pub(super) fn own_entry(&self) -> Option<&MemberEntry> {
        self.observed.watch.node(&self.current.node).and_then(|t| t.own(self.now))
    }

    /// EC2's last description of the node's instance.
    pub(super) fn description(&self) -> Option<&InstanceSeen> {
        self.observed.instances.get(&self.current.instance)
    }

    pub(super) fn ec2(&self, seen: &InstanceSeen) -> Ec2Word {
        let request_id = match self.observed.intent.and_then(|i| i.called.as_ref()) {
            Some((_, Some(CallOutcome::Accepted { request_id }))) => request_id.clone(),
            Some((_, Some(CallOutcome::Refused { .. } | CallOutcome::Unknown { .. }) | None)) | None => None,
        };
        Ec2Word { state: seen.instance.state, reason: seen.instance.state_reason.clone(), request_id }
    }

    /// EC2's code and message for the last refused call, or only the code if this worker did not receive the message.
    pub(super) fn why_refused(&self, code: &str) -> String {
        in_its_words(code, refusal_message(self.observed, code).unwrap_or_default())
    }

    /// Evidence for a refused call or failed start: EC2's reason, if it gave one, followed by the instance's state.
    pub(super) fn refusal_evidence(&self, seen: &InstanceSeen, code: &str) -> Vec<Evidence> {
        let error = ec2_message(self.observed, &seen.instance.id, code).map(|message| Evidence {
            what: format!("{code}: {message}"),
            by: "ec2".into(),
            age_seconds: 0.0,
        });
        error.into_iter().chain(self.ec2_evidence(seen)).collect()
    }

    pub(super) fn no_description(&self) -> Proposal {
        match self.observed.fleet_trouble {
            Some(trouble) => self.delayed(Code::DESCRIBING_INSTANCES, &trouble.why, vec![]),
            None => self.wait(Code::DESCRIBING_INSTANCES, "EC2 has not described the instance yet", vec![]),
        }
    }
}

/// The message of this worker's last call, if EC2 refused that call with `code`.
fn refusal_message<'a>(observed: &Observed<'a>, code: &str) -> Option<&'a str> {
    match observed.intent?.called.as_ref()? {
        (_, Some(CallOutcome::Refused { code: refused, message, .. })) if refused == code => Some(message),
        _ => None,
    }
}

/// EC2's message for an error code: from the refused call, or else from the instance's last state transition.
pub(crate) fn ec2_message(observed: &Observed<'_>, instance: &InstanceId, code: &str) -> Option<String> {
    refusal_message(observed, code).and_then(|message| readable_message(code, message)).or_else(|| {
        let instance = &observed.instances.get(instance)?.instance;
        let reason = instance.transition_reason.as_ref().filter(|_| instance.state_reason.as_deref() == Some(code))?;
        readable_message(code, reason)
    })
}
