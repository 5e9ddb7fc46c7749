//! The canary's sequence, before another voter is selected: measure the leader, elect the canary, and watch it.
//! `election.rs` changes the leader, `priority.rs` favours a voter, and `verdict.rs` measures and judges.
//!
//! Whatever the next step is, a changed priority is restored first unless that step is part of an election.

use crate::aggregate::decide::DecisionContext;
use crate::aggregate::decide::gates::Gated;
use crate::aggregate::{Canary, CanaryReplaced, CanarySelected, Decision, ElectionPurpose, resign_by_hand};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::update::event::{ApprovalAwaited, Gate};
use crate::update::lifecycle::Proposal;
use crate::update::limits::PERSON_AFTER;
use crate::update::state::round_ms;

/// The canary's next step.
pub(super) enum Next {
    /// A step of an election, which needs the changed priority.
    Electing(Decision),
    Other(Decision),
}

impl Next {
    /// The lifecycle's obstacle to a resignation. The priority is kept only during a wait that is not a delay.
    fn blocked(proposal: Proposal) -> Self {
        let is_short = proposal.waiting().is_some_and(|waiting| !waiting.delay);
        if is_short { Self::Electing(proposal.into()) } else { Self::Other(proposal.into()) }
    }
}

impl DecisionContext<'_> {
    /// Whether only the canary keeps the update from continuing.
    pub(in crate::aggregate) fn awaits_canary(&self) -> bool {
        matches!(self.proposal, Proposal::CanaryDue(_))
    }

    /// Whether the canary is being watched as the leader.
    pub(in crate::aggregate) fn canary_leads(&self) -> bool {
        self.awaits_canary() && self.update.canary().is_some_and(|canary| canary.started.is_some())
    }

    /// Selects the canary. The cleanups of its node must have finished.
    pub(in crate::aggregate) fn select_canary(&self) -> Option<Decision> {
        if !self.awaits_canary() {
            return None;
        }
        let member = self.state.member(self.update.due_canary()?)?;
        let (node, instance_type) = (member.node.clone(), self.state.types.get(&member.node)?.clone());
        Some(Decision::record(CanarySelected { node, instance_type, resign_url: self.resign_url(member) }))
    }

    /// The next step of a selected canary, or of what it has left unfinished.
    pub(in crate::aggregate) fn canary_step(&self) -> Option<Decision> {
        if self.update.spec.canary.is_none() || self.state.in_hand.is_some() {
            return None;
        }
        let undecided = self.update.canary().filter(|canary| canary.is_undecided() && self.awaits_canary());
        let next = match (self.election_outcome(), undecided, self.update.failed_canary()) {
            (Some(step @ Decision::Record(_)), ..) | (Some(step), Some(_), _) | (Some(step), _, Some(_)) => {
                Some(Next::Electing(step))
            }
            (Some(wait), None, None) => Some(Next::Other(wait)),
            (None, Some(canary), _) => self.try_canary(canary),
            (None, None, Some(canary)) => self.replace_canary(canary),
            (None, None, None) => None,
        };
        let mut step = match next {
            Some(Next::Electing(step)) => step,
            Some(Next::Other(step)) => self.restore_priority().unwrap_or(step),
            None => self.restore_priority()?,
        };
        // The window counts as closed, and `while_out` is not polled, until the stream has a later delay.
        if let Decision::Wait(waiting) = &mut step {
            waiting.delay |= self.state.is_delayed_by_window();
        }
        // A pause is acknowledged only when the priority is restored, or an alert says that it is not.
        let is_restored = !self.must_restore_priority();
        let yields = matches!(step, Decision::Wait(_)) && is_restored && self.proposal.only_reports();
        (!yields).then_some(step)
    }

    /// Measures the baseline, makes the canary the leader, and watches it.
    fn try_canary(&self, canary: &Canary) -> Option<Next> {
        if let Some(failed) = self.canary_failure(canary) {
            return Some(Next::Electing(failed));
        }
        let (node, lifecycle) = (&canary.selected.node, self.lifecycle()?);
        let leader = self.leader().map(|(member, _)| &member.node);
        let baseline = canary.baseline.as_ref().filter(|baseline| baseline.machine == self.signals.setup.machine);
        if let Some(baseline) = baseline
            && (canary.started.is_some() || leader == Some(node))
        {
            return self.watch_canary(canary, baseline).map(Next::Other);
        }
        if let Some((_, blocked)) = self.blocking_gate(Gated::Baseline, node) {
            return Some(Next::Other(blocked));
        }
        let has_baseline = baseline.is_some() && !self.is_baseline_outdated(canary);
        // Only a leader of another type is a baseline.
        let is_baseline = |leader| self.state.types.get(leader) != Some(&canary.selected.instance_type);
        let measurement = match leader.filter(|leader| !has_baseline && is_baseline(*leader)) {
            Some(_) => match self.baseline_median(canary) {
                None => return Some(Next::Other(self.measuring(canary))),
                median => median,
            },
            None => None,
        };
        let resigning = leader.unwrap_or(node);
        match self.blocking_gate(Gated::Election, resigning) {
            Some((_, query @ Decision::Observe(_))) => return Some(Next::Electing(query)),
            Some((_, blocked)) => return Some(Next::Other(blocked)),
            None => {}
        }
        if let Some(blocked) = lifecycle.election_blocked(resigning) {
            return Some(Next::blocked(blocked));
        }
        match measurement {
            Some(median) => self.record_baseline(median).map(Next::Other),
            None if has_baseline => self.elect(canary, ElectionPurpose::Canary),
            None => self.elect(canary, ElectionPurpose::Baseline),
        }
    }

    /// The gate that needs a cluster that can fail over, an open window, and every approval.
    pub(in crate::aggregate) fn elections_are_allowed(&self, canary: &NodeName) -> Option<Decision> {
        if let Some((found, check)) = self.update.cannot_fail_over() {
            return Some(self.park_elections(found, &check));
        }
        self.lifecycle()?.election_not_allowed().map(Decision::from).or_else(|| self.approval(canary))
    }

    /// Requests the approvals that a change of leader needs.
    fn approval(&self, canary: &NodeName) -> Option<Decision> {
        let node = Some(canary.clone());
        let is_gated =
            self.state.request.iter().flat_map(|r| r.gates.iter().flatten()).any(|g| *g == Gate::BeforeLeader);
        let (gate, detail) = match self.state.data_unknown.first() {
            Some((_, unknown)) => (
                Gate::DataUnknown,
                format!("cannot confirm that {unknown} kept its data; compare its database size with the other nodes'"),
            ),
            None if is_gated && !self.state.approved.contains(&(Gate::BeforeLeader, node.clone())) => {
                (Gate::BeforeLeader, format!("the leader resigns next, so that the canary {canary} leads"))
            }
            None => return None,
        };
        Some(Decision::record_event(ApprovalAwaited { gate, node, detail }))
    }

    /// Makes a failed canary resign. Only the quorum's safety delays that.
    fn replace_canary(&self, canary: &Canary) -> Option<Next> {
        let node = &canary.selected.node;
        if let Some((leader, own)) = self.leader().filter(|(leader, _)| leader.node != *node) {
            let ago = self.signals.canary.leads_since(own).map(|since| self.now.since(since)).unwrap_or_default();
            let seconds = (self.observed.wall - ago).duration_since(canary.failed_at).as_secs_f64().max(0.0);
            let replaced = CanaryReplaced { node: leader.node.clone(), seconds: round_ms(seconds) };
            return Some(Next::Electing(Decision::record(replaced)));
        }
        let Some(blocked) = self.lifecycle()?.resignation_blocked(node) else {
            return self.elect(canary, ElectionPurpose::Recovery);
        };
        let is_overdue = self.state.delayed_since().is_some_and(|since| self.now.since(since) > PERSON_AFTER);
        Some(match blocked {
            Proposal::Wait(waiting) if is_overdue => {
                let found = format!("the canary {node} has failed, and no other voter leads: {}", waiting.detail);
                let (by_hand, _) = resign_by_hand(&canary.selected.resign_url);
                let remedy = format!("fix the cause, and the update continues automatically; {by_hand}");
                Next::Other(self.park(None, Code::CANARY_STILL_LEADS, found, remedy))
            }
            blocked => Next::blocked(blocked),
        })
    }
}
