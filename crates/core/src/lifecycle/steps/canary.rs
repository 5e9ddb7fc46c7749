//! The lifecycle's part in a canary: it waits for the verdict, and says when a leader may resign between two nodes.

use super::parking::park_if_delayed_too_long;
use super::{Halt, Proposal, UpdateContext, wait, waiting_for};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::event::Event;
use crate::lifecycle::safety;
use crate::lifecycle::state::State;

/// Replaces `next` with a wait, unless it may happen before the canary `node` has passed.
pub(super) fn wait_for_canary(next: Proposal, state: &State, node: &NodeName) -> Proposal {
    let is_paused = state.paused.is_some();
    if is_paused && matches!(next.events(), [Event::UpdateCompleted(_), ..]) {
        let detail = format!("paused before the canary {node} has passed");
        return wait(state, Code::PAUSED, detail, vec![]).halted_for(Halt::Resume);
    }

    let is_over = matches!(next, Proposal::Done(_)) || matches!(next.events(), [Event::UpdateFailed(_), ..]);
    if is_paused || is_over || next.only_reports() {
        return next;
    }
    Proposal::CanaryDue(waiting_for(state, Code::CANARY, format!("{node} is tried as the leader"), vec![], false))
}

impl UpdateContext<'_> {
    /// Waits for a pending approval, and for the maintenance window.
    pub(crate) fn election_not_allowed(&self) -> Option<Proposal> {
        self.approval_awaited().or_else(|| self.window_closed())
    }

    /// Waits until `leader` can resign without endangering the quorum. A wait that is not a delay normally ends
    /// within seconds.
    pub(crate) fn resignation_blocked(&self, leader: &NodeName) -> Option<Proposal> {
        if let Some(next) = self.takeover_quiet_period() {
            return Some(next);
        }

        let blockers = safety::resign_blockers(&self.cluster, leader);
        let first = blockers.first()?;
        let mut next = self.blocked(first, "waiting to transfer leadership");

        // The wait for a voter that is down is not one of those that end within seconds.
        if let Proposal::Wait(waiting) = &mut next
            && self.cluster.other_voters(leader).any(|voter| self.cluster.verdict(voter).is_unresponsive())
        {
            waiting.delay = true;
        }
        Some(next)
    }

    /// Like [`Self::resignation_blocked`], and also waits after another voter's restart. Parks after a long delay.
    pub(crate) fn election_blocked(&self, leader: &NodeName) -> Option<Proposal> {
        let waits =
            self.resignation_blocked(leader).or_else(|| self.blocked_by_voter_restart(leader, "the resignation of"))?;
        Some(park_if_delayed_too_long(waits, self.state, self.now))
    }
}
