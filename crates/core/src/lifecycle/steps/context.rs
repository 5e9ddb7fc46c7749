//! The context in which decisions are made, for the whole update and for the current node.

use std::ops::Deref;
use std::time::Duration;

use super::parking::parked;
use super::{AddedFacts, Proposal, Waiting, waiting_for};
use crate::domain::cluster::MemberEntry;
use crate::domain::ec2::{in_its_words, readable_message};
use crate::domain::ids::{InstanceId, InstanceType, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::{Moment, lasting};
use crate::domain::watch::NodeTrack;
use crate::event::old_streams::refusal_by_text;
use crate::event::*;
use crate::event::{Operation, Refusal, Spec};
use crate::lifecycle::action::CallOutcome;
use crate::lifecycle::limits::{PERSON_AFTER, UNSEEN_AFTER};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::{InstanceSeen, Observed};
use crate::lifecycle::safety::PreStopInput;
use crate::lifecycle::state::{NodeUpdate, State, Step, round_ms};

/// The inputs to a decision about an update that has a plan.
#[derive(Clone, Copy)]
pub(crate) struct UpdateContext<'a> {
    pub state: &'a State,
    pub operation: &'a Operation,
    /// Whether the update is rolling back, or is the rollback of a finished update.
    pub is_rollback: bool,
    /// The last refusal in the stream, unless an older worker recorded it.
    pub refusal: Option<&'a Refusal>,
    pub observed: &'a Observed<'a>,
    pub cluster: PreStopInput<'a>,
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
        let plan = state.plan.as_ref()?;
        Some(Self {
            state,
            operation: &spec.operation,
            is_rollback: state.goes_back() || spec.rollback_of.is_some(),
            refusal,
            observed,
            cluster: PreStopInput {
                state,
                plan,
                watch: observed.watch,
                max_delay: observed.policy.max_replication_delay,
                now,
            },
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
    pub current: &'a NodeUpdate,
    pub update: UpdateContext<'a>,
    pub added: AddedFacts<'a>,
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
        if let Some(forgotten) = self.forgotten(&next) {
            return forgotten;
        }
        if let Some(gives_up) = self.give_up_replica(&next) {
            return gives_up;
        }

        let awaits_start = step.out_of_service() && step < Step::Started;
        if awaits_start && next.waiting().is_some() {
            return self.escalate_if_undescribed(next);
        }
        next
    }

    /// Escalates a wait while the node is down and EC2 is not describing its instance: records the delay, offers the
    /// update to a worker that can reach EC2, and parks if the problem persists.
    fn escalate_if_undescribed(&self, original: Proposal) -> Proposal {
        let age = self.time_undescribed();
        if age <= UNSEEN_AFTER {
            return original;
        }

        let trouble = self.observed.fleet_trouble;
        let why = trouble.map_or("EC2 no longer describes its instance", |trouble| &trouble.why);
        let is_parked = self.state.parked.is_some();
        if age > PERSON_AFTER && !is_parked {
            let node = &self.current.node;
            let id = &self.current.instance;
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

    /// How long the current step has gone without a description of the instance.
    fn time_undescribed(&self) -> Duration {
        let mut since = self.current.step_seen;
        // Count from the takeover at the earliest, because this worker was not polling before it.
        if let Some(holder) = &self.state.holder {
            since = since.max(holder.seen);
        }
        if let Some(seen) = self.description() {
            since = since.max(seen.at);
        }
        self.now.since(since)
    }

    /// Whether this update has taken the instance down: the stop is recorded as complete, or EC2 reports it.
    pub(super) fn is_down(&self) -> bool {
        let stopped = self.description().is_some_and(|seen| seen.instance.state == InstanceState::Stopped);
        self.current.step.out_of_service() && (self.current.step > Step::Stopping || stopped)
    }

    /// Builds a `ForeignChangeSeen` event: the node is not in the state that this update set or requested.
    pub(super) fn unexpected_state(&self, what: Code, found: String, expected: &str, observed: Vec<Evidence>) -> Event {
        self.foreign_change(what, found, expected, observed).into()
    }

    fn foreign_change(&self, what: Code, found: String, expected: &str, observed: Vec<Evidence>) -> ForeignChangeSeen {
        ForeignChangeSeen {
            node: self.node(),
            attempt: self.current.attempt,
            what: what.into(),
            found,
            expected: expected.to_owned(),
            observed,
            refusal: None,
        }
    }

    /// Records that the instance was not stopped or not tagged.
    pub(super) fn record_refusal(
        &self,
        what: Code,
        refusal: Refusal,
        expected: &str,
        observed: Vec<Evidence>,
    ) -> Proposal {
        let change = self.foreign_change(what, refusal.to_string(), expected, observed);
        let change = ForeignChangeSeen { refusal: Some(refusal), ..change };
        Proposal::Record(vec![change.into()])
    }

    /// The refusal that the state holds as the text `found`.
    pub(super) fn recorded_refusal(&self, found: &str) -> Refusal {
        self.refusal.cloned().unwrap_or_else(|| refusal_by_text(found))
    }

    pub(super) fn node(&self) -> NodeName {
        self.current.node.clone()
    }

    pub(super) fn instance_id(&self) -> InstanceId {
        self.current.instance.clone()
    }

    /// How long the node has been in its current step.
    pub(super) fn time_in_step(&self) -> Duration {
        self.now.since(self.current.step_seen)
    }

    /// Whether the node is in `step`, or has been in it before.
    pub(super) fn has_reached(&self, step: Step) -> bool {
        self.current.marks.contains_key(&step)
    }

    /// Whether the gossip entry is from the process that ran before the node's stop or task.
    pub(super) fn is_old_process(&self, entry: &MemberEntry) -> bool {
        Some(entry.process) == self.current.process_before
    }

    /// Whether this is the type that the instance was given outside this update.
    pub(super) fn is_external_type(&self, instance_type: &InstanceType) -> bool {
        self.current.foreign_type.as_ref() == Some(instance_type)
    }

    /// What this worker's polls of the node have shown.
    pub(super) fn track(&self) -> Option<&NodeTrack> {
        self.observed.watch.node(&self.current.node)
    }

    /// The node's own gossip entry, if it is recent.
    pub(super) fn own_entry(&self) -> Option<&MemberEntry> {
        self.track()?.own(self.now)
    }

    /// EC2's last description of the node's instance.
    pub(super) fn description(&self) -> Option<&InstanceSeen> {
        self.observed.instances.get(&self.current.instance)
    }

    pub(super) fn ec2(&self, seen: &InstanceSeen) -> Ec2Word {
        let request_id = match self.observed.intent.and_then(|intent| intent.called.as_ref()) {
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
        let mut evidence = Vec::new();
        if let Some(message) = ec2_message(self.observed, &seen.instance.id, code) {
            evidence.push(Evidence { what: format!("{code}: {message}"), by: "ec2".into(), age_seconds: 0.0 });
        }
        evidence.extend(self.ec2_evidence(seen));
        evidence
    }

    pub(super) fn no_description(&self) -> Proposal {
        match self.observed.fleet_trouble {
            Some(trouble) => self.delayed(Code::DESCRIBING_INSTANCES, &trouble.why, vec![]),
            None => self.wait(Code::DESCRIBING_INSTANCES, "EC2 has not described the instance yet", vec![]),
        }
    }
}

/// Whether EC2 has reported the instance's state twice in a row. A single description may be stale.
pub(super) fn is_state_confirmed(seen: &InstanceSeen) -> bool {
    seen.times >= 2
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
    if let Some(message) = refusal_message(observed, code)
        && let Some(readable) = readable_message(code, message)
    {
        return Some(readable);
    }

    let instance = &observed.instances.get(instance)?.instance;
    if instance.state_reason.as_deref() != Some(code) {
        return None;
    }
    let reason = instance.transition_reason.as_ref()?;
    readable_message(code, reason)
}
