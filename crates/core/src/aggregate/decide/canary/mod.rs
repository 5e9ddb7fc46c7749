//! The canary: the first resized voter is made the leader, and compared with the previous one, before another voter is
//! selected. `election.rs` changes the leader, `priority.rs` favours a voter, and `verdict.rs` measures and judges.
//!
//! Whatever the next step is, a changed priority is restored first unless that step is part of an election.

mod election;
mod priority;
mod verdict;

use super::Deciding;
use crate::aggregate::codes::CANARY;
use crate::aggregate::{Canary, CanaryReplaced, CanarySelected, Decision, ElectionPurpose, Update, resign_by_hand};
use crate::domain::reason;
use crate::update::event::{ApprovalAwaited, Event, Gate};
use crate::update::limits::PERSON_AFTER;
use crate::update::react::{Proposal, Waiting, waiting};
use crate::update::state::{WINDOW_CLOSED, round_ms};

/// The canary's next step.
enum Next {
    /// A step of an election, which needs the changed priority.
    Electing(Decision),
    Other(Decision),
}

impl Next {
    /// An obstacle to an election. The priority is kept only during a wait that normally ends within seconds.
    fn blocked(decision: Decision) -> Self {
        match decision {
            Decision::Observe(_) | Decision::Wait(Waiting { delay: false, code: reason::AGREEMENT_AWAITED, .. }) => {
                Self::Electing(decision)
            }
            Decision::Wait(Waiting { delay: false, code: reason::VOTER_NOT_READY | reason::TOOK_OVER, .. }) => {
                Self::Electing(decision)
            }
            decision => Self::Other(decision),
        }
    }
}

/// Whether an event only acknowledges a command or reports an external change, so that no canary delays it.
fn only_reports(event: &Event) -> bool {
    matches!(
        event,
        Event::UpdatePaused(_) | Event::UpdateResumed(_) | Event::CommandRefused(_) | Event::ForeignChangeSeen(_)
    )
}

impl Update {
    /// Replaces the lifecycle's proposal with a wait while a canary is due.
    pub(super) fn held_for_canary(&self, proposal: Proposal) -> Proposal {
        let Some(node) = self.due_canary() else { return proposal };
        let (code, detail) = match (&proposal, proposal.events().first(), self.state.paused.is_some()) {
            (_, Some(Event::UpdateCompleted(_)), true) => {
                (reason::PAUSED, format!("paused before the canary {node} has passed"))
            }
            (Proposal::Done(_), ..) | (_, Some(Event::UpdateFailed(_)), _) | (.., true) => return proposal,
            (_, Some(event), _) if only_reports(event) => return proposal,
            _ => (CANARY, format!("{node} is tried as the leader")),
        };
        Proposal::Wait(waiting(&self.state, code, detail, vec![], false))
    }
}

impl Deciding<'_> {
    /// Whether only the canary keeps the update from continuing.
    pub(super) fn awaits_canary(&self) -> bool {
        matches!(self.proposal, Proposal::Wait(Waiting { code: CANARY, .. }))
    }

    /// Whether the canary is being watched as the leader.
    pub(super) fn canary_leads(&self) -> bool {
        self.awaits_canary() && self.update.canary().is_some_and(|canary| canary.started.is_some())
    }

    /// Selects the canary. The cleanups of its node must have finished.
    pub(super) fn select_canary(&self) -> Option<Decision> {
        let member = self.state.member(self.update.due_canary().filter(|_| self.awaits_canary())?)?;
        let (node, instance_type) = (member.node.clone(), self.state.types.get(&member.node)?.clone());
        Some(Decision::record(CanarySelected { node, instance_type, resign_url: self.resign_url(member) }))
    }

    /// The next step of a selected canary, or of what it has left unfinished.
    pub(super) fn canary_step(&self) -> Option<Decision> {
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
            waiting.delay |= self.state.delayed.as_ref().is_some_and(|delay| delay.reason == WINDOW_CLOSED);
        }
        // A pause is acknowledged only when the priority is restored, or an alert says that it is not.
        let is_restored = !self.must_restore_priority();
        let yields =
            matches!(step, Decision::Wait(_)) && is_restored && self.proposed().first().is_some_and(only_reports);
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
        if let Some(baseline) = baseline.filter(|_| canary.started.is_some() || leader == Some(node)) {
            return self.watch_canary(canary, baseline).map(Next::Other);
        }
        // The canary's own finding counts too, because a node without its volume must not lead.
        let unreviewed = || self.park_for_review(&format!("the election of the canary {node} is next"));
        let no_failover = || self.update.cannot_fail_over().map(|(found, check)| self.park_elections(found, &check));
        if let Some(parked) = unreviewed().or_else(no_failover) {
            return Some(Next::Other(parked));
        }
        if let Some(waits) = lifecycle.election_not_allowed().map(Decision::from).or_else(|| self.approval(canary)) {
            return Some(Next::Other(waits));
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
        let gates = self.lift_blocks().or_else(|| self.freeze()).or_else(|| self.hooks_are_configured(node));
        let gates = gates.or_else(|| Some(self.unmet_precondition(leader.unwrap_or(node))?.1));
        let gates = gates.or_else(|| self.write_gap()).or_else(|| self.health(node));
        if let Some(blocked) = gates.or_else(|| lifecycle.election_blocked(leader.unwrap_or(node)).map(Decision::from))
        {
            return Some(Next::blocked(blocked));
        }
        match measurement {
            Some(median) => self.record_baseline(median).map(Next::Other),
            None if has_baseline => self.elect(canary, ElectionPurpose::Canary),
            None => self.elect(canary, ElectionPurpose::Baseline),
        }
    }

    /// Requests the approvals that a change of leader needs.
    fn approval(&self, canary: &Canary) -> Option<Decision> {
        let node = Some(canary.selected.node.clone());
        let is_gated =
            self.state.request.iter().flat_map(|r| r.gates.iter().flatten()).any(|g| *g == Gate::BeforeLeader);
        let (gate, detail) = match self.state.data_unknown.first() {
            Some((_, unknown)) => (
                Gate::DataUnknown,
                format!("cannot confirm that {unknown} kept its data; compare its database size with the other nodes'"),
            ),
            None if is_gated && !self.state.approved.contains(&(Gate::BeforeLeader, node.clone())) => (
                Gate::BeforeLeader,
                format!("the leader resigns next, so that the canary {} leads", canary.selected.node),
            ),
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
        let is_overdue = self.state.delayed.is_some()
            && self.state.delayed_seen.is_some_and(|since| self.now.since(since) > PERSON_AFTER);
        Some(match blocked {
            Proposal::Wait(waiting) if is_overdue => {
                let found = format!("the canary {node} has failed, and no other voter leads: {}", waiting.detail);
                let (by_hand, _) = resign_by_hand(&canary.selected.resign_url);
                let remedy = format!("fix the cause, and the update continues automatically; {by_hand}");
                Next::Other(self.park(None, reason::CANARY_STILL_LEADS, found, remedy))
            }
            blocked => Next::blocked(blocked.into()),
        })
    }
}
