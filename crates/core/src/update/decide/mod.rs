//! The one decision function of an update.
//!
//! The node lifecycle (`lifecycle/steps/`) proposes a step. `stages.rs` ranks that proposal against pending effects,
//! their outcomes, the cleanups, and the gates before a node (`gates.rs`). Most of those are in `features/`. Its four tables
//! are the whole order.

mod account;
mod data_loss;
mod delays;
mod down_members;
mod failover;
pub(super) mod gates;
mod handover;
pub(super) mod intent;
mod leader_priority;
mod license;
mod operation;
mod owner;
mod preconditions;
mod reboot;
mod stages;
mod superseding;
pub(super) mod task;
mod unresponsive;

use std::time::Duration;

use super::features::auto_scaling::without_hold_tag;
use super::fold::{advances_the_node, ends_a_node_update};
use super::{Decision, Directive, Inputs, Polls, Signals, Update};
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::{Event, GateName, PlannedMember, Role, UpdateParked};
use crate::lifecycle::limits::TAKE_OVER_QUIET;
use crate::lifecycle::manual_resignation::resign_url;
use crate::lifecycle::observed::Observed;
use crate::lifecycle::state::{RefusedHolder, State, Step};
use crate::lifecycle::steps::{AddedFacts, Halt, Proposal, UpdateContext, Waiting, propose, waiting_for};

impl Update {
    /// Decides the next step. The result depends only on the stream and on `inputs`, so crash recovery needs no
    /// special code.
    pub fn decide(&self, inputs: &Inputs<'_>, now: Moment) -> Directive {
        let proposal = self.lifecycle_proposal(inputs, now);
        let context = DecisionContext {
            update: self,
            state: &self.state,
            inputs,
            observed: &inputs.observed,
            signals: inputs.signals,
            proposal: &proposal,
            now,
        };
        let Directive { decision, polls, needs_another_worker, can_handle_no_node } = self.next_step(&context);

        let needs_another_worker = match &decision {
            Decision::Wait(Waiting { for_another: true, node, .. }) => node.clone(),
            // The offer stands between the retries too.
            _ if self.state.refused_holder() == Some(RefusedHolder::Present) => {
                self.state.current.as_ref().map(|current| current.node.clone())
            }
            _ => needs_another_worker,
        };

        let decision = context.with_reports(decision);
        Directive { decision, polls, needs_another_worker, can_handle_no_node }
    }

    /// What the node lifecycle would do next, given the facts that only the aggregate knows.
    fn lifecycle_proposal(&self, inputs: &Inputs<'_>, now: Moment) -> Proposal {
        let instances = without_hold_tag(self, &inputs.observed);
        let observed =
            Observed { instances: instances.as_ref().unwrap_or(inputs.observed.instances), ..inputs.observed.clone() };

        let no_failover = self.cannot_fail_over().map(|(found, check)| format!("{found}; {check}"));
        let is_denied_by_peers =
            self.state.current.as_ref().is_some_and(|current| {
                inputs.signals.peer_calls.is_denied_by_peers(&current.node, observed.watch, now)
            });
        let added = AddedFacts {
            refusal: self.current.refusal.as_ref(),
            restarts: self.current.restarts,
            no_failover: no_failover.as_deref(),
            due_canary: self.due_canary(),
            started_command: self.started_command(),
            last_output: self.current_run().and_then(|run| run.output.last()).map(String::as_str),
            expected_version: self.expected_version(&inputs.signals.setup.spec),
            nodes_use_tls: inputs.nodes_use_tls,
            is_denied_by_peers,
        };
        propose(&self.state, &inputs.signals.setup.spec, added, &observed, now)
    }

    fn next_step(&self, context: &DecisionContext<'_>) -> Directive {
        let without_polls = |decision, can_handle_no_node| Directive {
            decision,
            polls: Polls::default(),
            needs_another_worker: None,
            can_handle_no_node,
        };
        if let Some(decision) = context.refusal_of_the_worker() {
            return without_polls(decision, true);
        }
        if self.state.plan.is_none() || self.state.end.is_some() || matches!(context.proposal, Proposal::Done(_)) {
            return without_polls(context.step_without_stages(), false);
        }

        // The polls depend on how far the next node gets, so the gates are evaluated before any stage.
        let gates = context.gates();
        let polls = Polls {
            survey_older_than: context.survey_poll(&gates),
            health: context.health_poll(&gates),
            probe: context.probe_rate(&gates),
            groups: context.group_poll(&gates),
            next_node_is_ready: gates.reached(GateName::Capacity),
            fresh_workloads: context.needs_fresh_workloads(),
            peer_calls: context.peer_calls_poll(),
        };
        let needs_another_worker = context.node_left_drained(&gates).cloned();

        let (decision, can_handle_no_node) = context.corrected(context.run_stages(&gates));
        Directive { decision, polls, needs_another_worker, can_handle_no_node }
    }
}

/// Everything that one decision reads. Each feature adds its steps as methods, so none can keep state of its own.
pub(super) struct DecisionContext<'a> {
    pub update: &'a Update,
    pub state: &'a State,
    pub inputs: &'a Inputs<'a>,
    pub observed: &'a Observed<'a>,
    pub signals: &'a Signals,
    /// What the node lifecycle would do next.
    pub proposal: &'a Proposal,
    pub now: Moment,
}

impl DecisionContext<'_> {
    /// Whether the next step must wait for the cleanups of the previous node.
    pub(super) fn needs_cleanups(&self, gates: &gates::Gates<'_>) -> bool {
        gates.node.is_some() || self.ends_the_update() || self.awaits_canary()
    }

    /// An outcome or observation that is not in the stream yet. Returns `None` while the store is unavailable, because
    /// a failing append takes seconds and would delay the start of a stopped node.
    fn unrecorded_outcome(&self) -> Option<Event> {
        if self.observed.store.away_since.is_some() {
            return None;
        }
        self.hook_outcome()
            .or_else(|| self.reservation_outcome())
            .or_else(|| self.failover_failure())
            .or_else(|| self.write_gap_violation())
            .or_else(|| self.health_change())
            .or_else(|| self.peer_calls_change())
    }

    pub(super) fn lifecycle_context(&self) -> Option<UpdateContext<'_>> {
        UpdateContext::of(self.state, &self.update.spec, None, self.observed, self.now)
    }

    /// The events that the lifecycle proposes.
    pub(super) fn proposed(&self) -> &[Event] {
        self.proposal.events()
    }

    /// The node that the lifecycle proposes to select.
    pub(super) fn selected_node(&self) -> Option<&NodeName> {
        self.proposed().iter().find_map(|event| match event {
            Event::NodeSelected(selected) => Some(&selected.node),
            _ => None,
        })
    }

    /// The current node, if the lifecycle proposes to continue with it after its drain or reservation was undone.
    pub(super) fn resumed_node(&self) -> Option<&NodeName> {
        let resumes = self.update.current.is_unprepared && self.proposed().iter().any(advances_the_node);
        if resumes { self.state.current.as_ref().map(|current| &current.node) } else { None }
    }

    /// Whether the update is paused, outside its window or parked for a precondition, while the current node is in
    /// service with nothing outstanding. That may last for days.
    pub(super) fn waits_with_a_serving_node(&self) -> bool {
        let is_before_the_stop = self.state.current.as_ref().is_some_and(|current| current.step < Step::Stopping);
        if !is_before_the_stop || self.update.awaited_restart().is_some() {
            return false;
        }

        let is_halted = match self.proposal {
            Proposal::Halted(halt, _) => *halt == Halt::Window || self.state.paused.is_some(),
            _ => false,
        };
        is_halted || self.is_parked_before_the_stop() || self.expired_credentials().is_some()
    }

    pub(super) fn ends_the_node_update(&self) -> bool {
        self.proposed().iter().any(ends_a_node_update)
    }

    pub(super) fn ends_the_update(&self) -> bool {
        self.proposed().iter().any(Event::ends_the_update) || self.ends_without_the_task()
    }

    pub(super) fn completes(&self) -> bool {
        self.proposed().iter().any(|event| matches!(event, Event::UpdateCompleted(_)))
    }

    /// Whether the update is cancelled or being rolled back.
    pub(super) fn is_cancelled_or_rolling_back(&self) -> bool {
        self.state.cancelled.is_some() || self.state.rollback.is_some()
    }

    /// The node's current entry in its own gossip.
    pub(super) fn own_entry(&self, node: &NodeName) -> Option<&MemberEntry> {
        self.observed.watch.node(node)?.own(self.now)
    }

    /// The voters that respond, each with its own entry.
    pub(super) fn responding_voters(&self) -> impl Iterator<Item = (&PlannedMember, &MemberEntry)> {
        let members = self.state.plan.iter().flat_map(|plan| &plan.members);
        let voters = members.filter(|member| member.role != Role::ReadOnlyReplica);
        voters.filter_map(|member| Some((member, self.own_entry(&member.node)?)))
    }

    /// The voter that reports itself as the leader in the highest epoch.
    pub(super) fn leader(&self) -> Option<(&PlannedMember, &MemberEntry)> {
        let leaders = self.responding_voters().filter(|(_, entry)| entry.state == NodeState::Leader);
        leaders.max_by_key(|(_, entry)| entry.epoch)
    }

    /// The URL to which a POST makes this member resign.
    pub(super) fn resign_url(&self, member: &PlannedMember) -> String {
        resign_url(&member.address, self.inputs.nodes_use_tls)
    }

    /// The node's own gossip entry, if it was requested after `moment`. A response to an earlier request may describe
    /// the node before `moment`, even if it arrived later.
    pub(super) fn own_entry_since(&self, node: &NodeName, moment: Moment) -> Option<&MemberEntry> {
        let requested = self.observed.watch.node(node)?.view_requested_at?;
        if requested > moment { self.own_entry(node) } else { None }
    }

    /// Whether a call from the previous lease holder may still be in flight.
    pub(super) fn took_over_recently(&self) -> bool {
        self.observed.took_over_at.is_some_and(|at| self.now.since(at) < TAKE_OVER_QUIET)
    }

    pub(super) fn waiting(&self, node: Option<&NodeName>, code: Code, detail: String, delay: bool) -> Waiting {
        let waiting = waiting_for(self.state, code, detail, vec![], delay);
        Waiting { node: node.cloned().or(waiting.node), ..waiting }
    }

    /// A wait that is not recorded in the stream.
    pub(super) fn wait(&self, node: Option<&NodeName>, code: Code, detail: String) -> Decision {
        Decision::Wait(self.waiting(node, code, detail, false))
    }

    /// A wait that is recorded as `StepDelayed`.
    pub(super) fn delay(&self, node: Option<&NodeName>, code: Code, detail: String) -> Decision {
        Decision::Wait(self.waiting(node, code, detail, true))
    }

    /// A wait for a command or hook that this worker's configuration lacks. The update is offered to other workers.
    pub(super) fn offer_lease(&self, node: &NodeName, code: Code, detail: String) -> Decision {
        Decision::Wait(Waiting { for_another: true, ..self.waiting(Some(node), code, detail, true) })
    }

    /// Whether the recorded delay has this code and has lasted longer than `duration`.
    pub(super) fn delayed_for(&self, code: Code, duration: Duration) -> bool {
        let is_recorded = self.state.delayed.as_ref().is_some_and(|delayed| delayed.reason == code.as_str());
        is_recorded && self.state.delayed_seen.is_some_and(|at| self.now.since(at) > duration)
    }

    pub(super) fn is_parked(&self, gate: Option<GateName>, code: Code) -> bool {
        self.state.parked.as_ref().is_some_and(|parked| parked.code == code.as_str())
            && self.update.parked_gate() == gate
    }

    /// Parks the update, which sends an alert. Waits instead if it is already parked with this gate and code.
    pub(super) fn park(&self, gate: Option<GateName>, code: Code, found: String, remedy: String) -> Decision {
        if self.is_parked(gate, code) {
            return self.wait(None, code, found);
        }
        Decision::record(parked_at(
            gate,
            UpdateParked { code: code.into(), found, remedy, gate: None, unresponsive: Vec::new() },
        ))
    }
}

pub(super) fn parked_at(gate: Option<GateName>, parked: UpdateParked) -> Event {
    UpdateParked { gate, ..parked }.into()
}
