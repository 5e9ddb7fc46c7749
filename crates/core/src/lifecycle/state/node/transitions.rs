//! The legal transitions of a node update.

use crate::domain::reason;
use crate::event::*;
use crate::lifecycle::state::{NodeUpdate, Step};

impl NodeUpdate {
    /// Whether `event` is legal in the current step. The facts of a recovery start need no intent.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only facts about the current node are passed in")]
    pub(super) fn may_be_followed_by(&self, event: &Event) -> bool {
        let at = self.step;
        let is_lowered = self.lowered.is_some();
        let is_tagged = self.fence.is_some();
        // A node that has rejoined is cleaned up if a cancelled update cannot confirm its catch-up.
        let may_clean_up = !at.out_of_service() || at == Step::Rejoined;

        match event {
            Event::PriorityLoweringRequested(_) | Event::ResignationRequested(_) => at < Step::Stopping,
            Event::PriorityLowered(_) => at == Step::LoweringPriority,
            Event::LeadershipTransferred(_) => at == Step::Resigning,
            Event::PriorityRestorationRequested(_) => is_lowered && may_clean_up,
            Event::PriorityRestored(_) => is_lowered,
            // Tags are not changed while the update waits for the node to return.
            Event::TagRequested(e) if e.remove => is_tagged && (may_clean_up || self.may_be_given_up()),
            Event::TagRequested(_) => at < Step::Stopping,
            Event::Tagged(_) => is_tagged && at == Step::Tagging,
            Event::Untagged(_) => is_tagged && !at.out_of_service(),
            // A node that starts but does not rejoin is stopped again to restore it. A node that fails to start may
            // need a new stop intent that lists another type.
            Event::InstanceStopRequested(_) => {
                at <= Step::Stopping || matches!(at, Step::StartFailed | Step::Started | Step::Rejoined)
            }
            Event::InstanceStopped(_) => at == Step::Stopping,
            Event::TypeModificationRequested(_) | Event::InstanceStartRequested(_) => {
                matches!(at, Step::Stopped | Step::Modifying | Step::Modified | Step::Starting | Step::StartFailed)
            }
            Event::TypeModified(e) => at == Step::Modifying || e.return_ticket,
            Event::InstanceStarted(e) => at == Step::Starting || e.return_ticket,
            Event::InstanceStartFailed(_) => matches!(at, Step::Starting | Step::Modifying),
            // A reboot is requested again only if the previous intent had no recorded outcome.
            Event::InstanceRebootRequested(_) => match at {
                Step::Started | Step::Rejoined => !self.rebooted,
                step => step == Step::Rebooting,
            },
            Event::InstanceRebooted(_) => at == Step::Rebooting,
            Event::TaskStarted(_) => at < Step::Stopping || at == Step::Task,
            Event::TaskEnded(_) => at == Step::Task,
            Event::NodeRejoined(_) => matches!(at, Step::Started | Step::Rejoined),
            Event::CaughtUp(_) => at == Step::Rejoined,
            Event::NodeUpdated(_) => at == Step::CaughtUp && !is_lowered && !is_tagged,
            // A node that was never stopped is already in its original state.
            Event::NodeRolledBack(_) => {
                let serves = at < Step::Stopping || matches!(at, Step::CaughtUp | Step::RestoringPriority);
                serves && !is_lowered && !is_tagged
            }
            // No call in flight can revive a terminated instance, and its tag disappears with it.
            Event::NodeFailed(e) => {
                let settled = (self.intent.is_none() || at < Step::Stopping) && !is_tagged;
                settled || reason::is_instance_gone(&e.code) || reason::is_of_another_cluster(&e.code)
            }
            _ => true,
        }
    }
}
