//! The canary's sequence, before another voter is selected: measure the leader, elect the canary, and watch it.
//! `election.rs` changes the leader, `priority.rs` favours a voter, and `verdict.rs` measures and judges.
//!
//! Whatever the next step is, a changed priority is restored first unless that step is part of an election.

use std::time::Duration;

use crate::domain::data_loss::CHECK_THE_AGE;
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::event::{ApprovalAwaited, CanaryReplaced, CanarySelected, ElectionPurpose, Event, Gate};
use crate::lifecycle::limits::PERSON_AFTER;
use crate::lifecycle::state::round_ms;
use crate::lifecycle::steps::Proposal;
use crate::update::decide::DecisionContext;
use crate::update::decide::gates::Gated;
use crate::update::{Canary, Decision, resign_by_hand};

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
    pub(in crate::update) fn awaits_canary(&self) -> bool {
        matches!(self.proposal, Proposal::CanaryDue(_))
    }

    /// Whether the canary is being watched as the leader.
    pub(in crate::update) fn canary_leads(&self) -> bool {
        self.awaits_canary() && self.update.canary().is_some_and(|canary| canary.started.is_some())
    }

    /// Selects the canary. The cleanups of its node must have finished.
    pub(in crate::update) fn select_canary(&self) -> Option<Decision> {
        if !self.awaits_canary() {
            return None;
        }
        let member = self.state.member(self.update.due_canary()?)?;
        let instance_type = self.state.types.get(&member.node)?.clone();
        Some(Decision::record(CanarySelected {
            node: member.node.clone(),
            instance_type,
            resign_url: self.resign_url(member),
        }))
    }

    /// The next step of a selected canary, or of what it has left unfinished.
    pub(in crate::update) fn canary_step(&self) -> Option<Decision> {
        if self.update.spec.canary.is_none() || self.state.current.is_some() {
            return None;
        }

        let mut step = match self.next_for_canary() {
            Some(Next::Electing(step)) => step,
            Some(Next::Other(step)) => self.restore_priority().unwrap_or(step),
            None => self.restore_priority()?,
        };

        if let Decision::Wait(waiting) = &mut step {
            // A pause is acknowledged only when the priority is restored, or an alert says that it is not.
            if !self.must_restore_priority() && self.proposal.only_reports() {
                return None;
            }
            // The window counts as closed, and `while_out` is not polled, until the stream has a later delay.
            waiting.delay |= self.state.is_delayed_by_window();
        }
        Some(step)
    }

    /// The canary's next step, apart from the restoration of a priority. An open election comes first.
    fn next_for_canary(&self) -> Option<Next> {
        let undecided = self.update.canary().filter(|canary| canary.is_undecided() && self.awaits_canary());
        let failed = self.update.failed_canary();

        if let Some(step) = self.election_outcome() {
            let has_ended = matches!(step, Decision::Record(_));
            let is_still_needed = undecided.is_some() || failed.is_some();
            return Some(if has_ended || is_still_needed { Next::Electing(step) } else { Next::Other(step) });
        }
        if let Some(canary) = undecided {
            return self.try_canary(canary);
        }
        failed.and_then(|canary| self.replace_canary(canary))
    }

    /// Measures the baseline, makes the canary the leader, and watches it.
    fn try_canary(&self, canary: &Canary) -> Option<Next> {
        if let Some(failure) = self.canary_failure(canary) {
            return Some(Next::Electing(failure));
        }

        let lifecycle = self.lifecycle_context()?;
        let node = &canary.selected.node;
        let leader = self.leader().map(|(member, _)| &member.node);
        // Medians from different machines are not compared.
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
        let mut median_to_record = None;
        if !has_baseline && leader.is_some_and(|leader| self.can_be_baseline(leader, canary)) {
            let Some(median) = self.baseline_median(canary) else {
                return Some(Next::Other(self.measuring(canary)));
            };
            median_to_record = Some(median);
        }

        let resigning = leader.unwrap_or(node);
        match self.blocking_gate(Gated::Election, resigning) {
            Some((_, query @ Decision::Observe(_))) => return Some(Next::Electing(query)),
            Some((_, blocked)) => return Some(Next::Other(blocked)),
            None => {}
        }
        if let Some(blocked) = lifecycle.election_blocked(resigning) {
            return Some(Next::blocked(blocked));
        }

        match median_to_record {
            Some(median) => self.record_baseline(median).map(Next::Other),
            None if has_baseline => self.elect(canary, ElectionPurpose::Canary),
            None => self.elect(canary, ElectionPurpose::Baseline),
        }
    }

    /// Only a leader of another type is a baseline.
    pub(super) fn can_be_baseline(&self, voter: &NodeName, canary: &Canary) -> bool {
        self.state.types.get(voter) != Some(&canary.selected.instance_type)
    }

    /// Records the probe's unrecorded measurement, if there is one, and then `entries` in the same append.
    pub(super) fn record_after_writes(&self, entries: impl IntoIterator<Item = Event>) -> Decision {
        let mut all = Vec::from_iter(self.unrecorded_writes());
        all.extend(entries);
        Decision::Record(all)
    }

    /// The gate that needs a cluster that can fail over, an open window, and every approval.
    pub(in crate::update) fn election_gate(&self, canary: &NodeName) -> Option<Decision> {
        if let Some((found, check)) = self.update.cannot_fail_over() {
            return Some(self.park_elections(found, &check));
        }
        if let Some(not_allowed) = self.lifecycle_context()?.election_not_allowed() {
            return Some(not_allowed.into());
        }
        self.approval(canary)
    }

    /// Requests the approvals that a change of leader needs.
    fn approval(&self, canary: &NodeName) -> Option<Decision> {
        let node = Some(canary.clone());
        if let Some((_, unknown)) = self.state.data_unknown.first() {
            let detail = format!("cannot confirm that {unknown} kept its data; {CHECK_THE_AGE}");
            return Some(Decision::record_event(ApprovalAwaited { gate: Gate::DataUnknown, node, detail }));
        }

        let gate = Gate::BeforeLeader;
        let mut requested_gates = self.state.request.iter().flat_map(|request| request.gates.iter().flatten());
        let is_requested = requested_gates.any(|requested| *requested == gate);
        if !is_requested || self.state.approved.contains(&(gate, node.clone())) {
            return None;
        }
        let detail = format!("the leader resigns next, so that the canary {canary} leads");
        Some(Decision::record_event(ApprovalAwaited { gate, node, detail }))
    }

    /// Makes a failed canary resign. Only the quorum's safety delays that.
    fn replace_canary(&self, canary: &Canary) -> Option<Next> {
        let node = &canary.selected.node;
        if let Some((leader, entry)) = self.leader()
            && leader.node != *node
        {
            let ago = self.signals.canary.leads_since(entry).map_or(Duration::ZERO, |since| self.now.since(since));
            let seconds = (self.observed.wall - ago).duration_since(canary.failed_at).as_secs_f64().max(0.0);
            let replaced = CanaryReplaced { node: leader.node.clone(), seconds: round_ms(seconds) };
            return Some(Next::Electing(Decision::record(replaced)));
        }

        let Some(blocked) = self.lifecycle_context()?.resignation_blocked(node) else {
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
