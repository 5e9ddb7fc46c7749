//! The gates before a node's selection and stop, and before a canary's steps, as one ordered table. The first gate that
//! blocks decides the next step.
//!
//! Each row names the steps that it blocks. `retry` overrides only the gate at which the update is parked. A node's
//! approvals (`--gates`) and the window are not in the table: the lifecycle halts for them.

use std::time::Duration;

use self::Gated::{Baseline, Continuation, Election, Selection, Stop};
use super::{DecisionContext, parked_at};
use crate::domain::catch_up::{NotCaughtUp, level};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::{Event, GateName, StepDelayed};
use crate::lifecycle::observed::Observed;
use crate::lifecycle::state::Step;
use crate::lifecycle::steps::{disrupts_a_node, held_by_checks};
use crate::update::fold::advances_the_node;
use crate::update::{Decision, Query};

/// A step that gates can block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::update) enum Gated {
    /// The selection of the next node.
    Selection,
    /// Continuing with the current node, after its drain or reservation was undone while the update waited.
    Continuation,
    /// Each step towards the current node's stop or task.
    Stop,
    /// Anything that a canary does before it leads, starting with measuring the baseline. The node is the canary.
    Baseline,
    /// Recording the baseline, and each election but a failed canary's. The node is the leader, or else the canary.
    Election,
}

/// Returns `None` if the node passes, and otherwise the step to take instead.
type GateCheck = fn(&DecisionContext<'_>, &NodeName) -> Option<Decision>;

/// Read-only gates come first, because a reservation costs money and a drain takes the node out of use.
const GATES: &[(GateName, &[Gated], GateCheck)] = &[
    (GateName::GroupLifted, &[Election], |d, _| d.lifted_suspension_gate()),
    (GateName::Freeze, &[Selection, Election], |d, _| d.freeze()),
    (GateName::HooksMissing, &[Election], |d, _| d.blocked_by_missing_hooks(d.update.due_canary()?)),
    (GateName::ReplicaFailed, &[Selection], |d, node| d.failed_replicas(node)),
    (GateName::Clock, &[Selection, Stop, Election], |d, _| d.clock()),
    (GateName::Credentials, &[Selection, Stop, Election], |d, node| d.credentials(node)),
    (GateName::Checks, &[Selection, Continuation], |d, node| d.starting_voter(node).or_else(|| d.checks())),
    (GateName::DataLoss, &[Selection], |d, node| d.data_loss(node)),
    (GateName::DataLoss, &[Baseline], |d, canary| d.data_loss_before_canary(canary)),
    (GateName::PeerCalls, &[Selection, Baseline], |d, node| d.peer_calls_gate(node)),
    (GateName::Canary, &[Baseline], |d, canary| d.election_gate(canary)),
    (GateName::ClusterSize, &[Selection, Stop, Election], |d, node| d.cluster_size(node)),
    (GateName::HooksMissing, &[Selection, Continuation], |d, node| d.blocked_by_missing_command(node)),
    (GateName::HooksMissing, &[Selection, Continuation], |d, node| d.blocked_by_missing_hooks(node)),
    (GateName::WriteGap, &[Selection, Election], |d, _| d.write_gap()),
    (GateName::WhileOut, &[Selection], |d, node| d.health(node)),
    (GateName::WhileOut, &[Election], |d, _| d.health(d.update.due_canary()?)),
    (GateName::GroupSuspension, &[Selection], |d, node| d.group_gate(node)),
    (GateName::Capacity, &[Selection, Continuation], |d, node| d.capacity_before_selection(node)),
    (GateName::BeforeNode, &[Selection, Continuation], |d, node| d.before_node(node)),
];

/// The gates before `step`, in order.
fn gates_before(step: Gated) -> impl Iterator<Item = (GateName, GateCheck)> {
    GATES.iter().filter(move |(_, steps, _)| steps.contains(&step)).map(|(name, _, check)| (*name, *check))
}

/// A survey is stale after this time.
const SURVEY_MAX_AGE: Duration = Duration::from_mins(1);

/// The survey is repeated at half its maximum age, so that selecting a node never has to wait for a new survey.
const SURVEY_EVERY: Duration = Duration::from_secs(30);

/// A node's reservation and drain are undone when the node has not been ready for this long.
pub(in crate::update) const PREPARED_FOR: Duration = Duration::from_mins(1);

/// How far the proposed node got through the gates.
pub(in crate::update) struct Gates<'a> {
    /// `None`: the lifecycle proposes neither to select a node, nor to continue with one that must pass gates again.
    pub node: Option<&'a NodeName>,
    blocked: Option<(GateName, Decision)>,
}

impl Gates<'_> {
    /// Whether the node has passed every gate before this one.
    pub fn reached(&self, gate: GateName) -> bool {
        let position = |gate| gates_before(Selection).position(|(name, _)| name == gate);
        self.node.is_some() && self.blocked.as_ref().is_none_or(|(at, _)| position(*at) >= position(gate))
    }

    /// Whether the node has passed every gate.
    pub fn are_open(&self) -> bool {
        self.node.is_some() && self.blocked.is_none()
    }

    /// Whether the cluster is frozen, or its freeze cannot be read.
    pub fn is_frozen(&self) -> bool {
        matches!(self.blocked, Some((GateName::Freeze, _))) && self.query().is_none()
    }

    /// The read that the blocking gate needs before it can decide.
    pub fn query(&self) -> Option<Query> {
        match self.blocker() {
            Some(Decision::Observe(query)) => Some(query.clone()),
            _ => None,
        }
    }

    /// The step that the blocking gate takes instead.
    pub fn blocker(&self) -> Option<&Decision> {
        self.blocked.as_ref().map(|(_, decision)| decision)
    }
}

impl DecisionContext<'_> {
    pub(super) fn gates(&self) -> Gates<'_> {
        if let Some((node, blocked)) = self.blocked_before_the_stop() {
            return Gates { node: Some(node), blocked: Some(blocked) };
        }

        let node = self.selected_node().or(self.resumed_node());
        let step = if self.state.current.is_none() { Selection } else { Continuation };
        Gates { node, blocked: node.and_then(|node| self.blocking_gate(step, node)) }
    }

    /// The first gate that blocks `step`, and the step to take instead.
    pub(in crate::update) fn blocking_gate(&self, step: Gated, node: &NodeName) -> Option<(GateName, Decision)> {
        gates_before(step).find_map(|(gate, check)| Some((gate, check(self, node)?)))
    }

    /// The same for the current node, if the proposal leads to its first stop or its task. A further stop recovers the
    /// node, and so does the repetition of a task that has left it down.
    pub(in crate::update) fn blocked_before_the_stop(&self) -> Option<(&NodeName, (GateName, Decision))> {
        let current = self.state.current.as_ref()?;
        if current.step > Step::Stopping || current.started_type.is_some() {
            return None;
        }

        let is_left_down = self.update.task.may_have_run && self.own_entry(&current.node).is_none();
        if is_left_down || !self.proposed().iter().any(advances_the_node) {
            return None;
        }

        let blocked = self.blocking_gate(Stop, &current.node)?;
        Some((&current.node, blocked))
    }

    pub(super) fn is_parked_before_the_stop(&self) -> bool {
        self.blocked_before_the_stop().is_some_and(|(_, (gate, _))| self.update.parked_gate() == Some(gate))
    }

    pub(in crate::update) fn is_overridden(&self, gate: GateName) -> bool {
        self.update.overrides.has(gate)
    }

    /// Whether to undo the reservation and drain of this node, which has not been selected.
    pub(in crate::update) fn is_abandoned(&self, node: &NodeName, gates: &Gates<'_>) -> bool {
        let held_since = self.state.holder.as_ref().map_or(self.now, |holder| holder.seen);
        let ready_at = self.signals.next_node_ready_at.map_or(held_since, |at| at.max(held_since));
        let is_stale = !gates.reached(GateName::Capacity) && self.now.since(ready_at) > PREPARED_FOR;

        // `stands_still` counts only if no node is proposed, because the `windowClosed` delay is not cleared when the
        // window opens. It can stay recorded until a node is selected.
        let is_halted = (gates.node.is_none() && self.state.stands_still()) || gates.is_frozen();
        let is_another_node_next = gates.node.is_some_and(|next| next != node);

        is_stale || is_halted || is_another_node_next
    }

    /// The freeze gate. It does not block a rollback, whether of this update or of a finished one.
    pub(super) fn freeze(&self) -> Option<Decision> {
        if self.update.is_rollback() {
            return None;
        }

        let freeze = match &self.signals.freeze {
            None => return Some(Decision::Observe(Query::Freeze)),
            Some(Err(error)) => {
                let detail = format!("cannot read the cluster's change freeze: {error}");
                return Some(self.wait(None, Code::STORE_AWAY, detail));
            }
            Some(Ok(None)) => return None,
            Some(Ok(Some(freeze))) => freeze,
        };

        let waiting = self.waiting(None, Code::FROZEN, freeze.description.clone(), false);
        let is_recorded = self.update.delays.freeze == Some(freeze.revision);
        if is_recorded {
            return Some(Decision::Wait(waiting));
        }
        Some(Decision::record(StepDelayed { freeze_revision: Some(freeze.revision), ..waiting.into() }))
    }

    /// The plan's checks are repeated before each step that touches a serving node.
    pub(super) fn checks(&self) -> Option<Decision> {
        if !disrupts_a_node(self.state, self.proposed()) {
            return None;
        }

        let fresh = self.inputs.survey.filter(|(at, _)| self.now.since(*at) <= SURVEY_MAX_AGE);
        let observed = Observed { survey: fresh.map(|(_, survey)| survey), ..self.observed.clone() };
        let unanswered_for = self.inputs.survey_unanswered_for;
        let next = held_by_checks(self.state, &self.signals.setup.spec, &observed, unanswered_for, self.now)?;

        if let [Event::UpdateParked(parked)] = next.events() {
            return Some(Decision::record(parked_at(Some(GateName::Checks), parked.clone())));
        }
        Some(next.into())
    }

    /// Returns a moment if a survey is needed: any survey made before that moment must be repeated. A survey is needed
    /// before a node is touched, and is also made in advance while the previous node catches up.
    pub(super) fn survey_poll(&self, gates: &Gates<'_>) -> Option<Moment> {
        let aged = self.now.before(SURVEY_EVERY);
        // A survey that EC2 rejects at the expiry would still fail the checks once the credentials have been replaced.
        let awaits_credentials = matches!(gates.blocked, Some((GateName::Credentials, _)));
        if disrupts_a_node(self.state, self.proposed()) && !gates.is_frozen() && !awaits_credentials {
            return Some(aged);
        }

        let current = self.state.current.as_ref()?;
        if current.step < Step::Rejoined {
            return None;
        }
        if self.state.goes_back() || self.state.remaining().next().is_none() {
            return None;
        }

        let watch = self.observed.watch;
        let is_level = watch.node(&current.node).is_some_and(|track| {
            let level = level(track, watch.samples(), self.observed.policy.max_replication_delay, self.now);
            matches!(level, Ok(()) | Err(NotCaughtUp::Confirming { .. }))
        });

        // Survey when the node rejoins. Survey again when it has caught up, if the first survey is old by then.
        let after_rejoining = (current.step == Step::Rejoined).then_some(current.step_seen);
        let after_catching_up = is_level.then_some(aged);
        after_rejoining.max(after_catching_up)
    }
}
