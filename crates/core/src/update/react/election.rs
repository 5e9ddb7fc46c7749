//! The waits before a leader is made to resign between two nodes, which a canary needs.

use super::super::safety;
use super::parking::park_if_delayed_too_long;
use super::{Proposal, UpdateContext};
use crate::domain::ids::NodeName;

impl UpdateContext<'_> {
    /// Waits for a pending approval, and for the maintenance window.
    pub(crate) fn election_not_allowed(&self) -> Option<Proposal> {
        self.approval_awaited().or_else(|| self.window_closed())
    }

    /// Waits until `leader` can resign without endangering the quorum.
    pub(crate) fn resignation_blocked(&self, leader: &NodeName) -> Option<Proposal> {
        self.takeover_quiet_period().or_else(|| {
            let blockers = safety::resign_blockers(&self.cluster, leader);
            let mut next = self.blocked(blockers.first()?, "waiting to transfer leadership");
            // The wait for a voter that is down is not one of those that end within seconds.
            if let Proposal::Wait(waiting) = &mut next {
                waiting.delay |= self.cluster.other_voters(leader).any(|voter| self.cluster.is_down(voter));
            }
            Some(next)
        })
    }

    /// Like [`Self::resignation_blocked`], and also waits after another voter's restart. Parks after a long delay.
    pub(crate) fn election_blocked(&self, leader: &NodeName) -> Option<Proposal> {
        let waits = self.resignation_blocked(leader).or_else(|| self.restarted_beside(leader, "the resignation of"))?;
        Some(park_if_delayed_too_long(waits, self.state, self.now))
    }
}
