//! What the facts of features mean for the lifecycle. The aggregate folds the rest of them.

use super::{Recorded, State};
use crate::domain::reason;
use crate::event::{Event, Gate, Outcome};

impl State {
    /// Applies a feature's fact, which is legal in any state. Returns false for any other event.
    ///
    /// The match has no wildcard, so that each new event type must be decided here.
    pub(super) fn evolve_feature(&mut self, recorded: &Recorded, event: &Event) -> bool {
        let is_parked_as = |code: &str| self.parked.as_ref().is_some_and(|parked| parked.code == code);
        let is_progress = match event {
            Event::CanaryFailed(failed) => {
                self.fail(reason::CANARY_FAILED, &failed.remedy, recorded.revision);
                // A retry causes new elections, which need a new approval.
                self.approved.remove(&(Gate::BeforeLeader, Some(failed.node.clone())));
                true
            }
            Event::ElectionEnded(ended) => {
                if ended.outcome == Outcome::Succeeded {
                    self.elections = self.elections.saturating_add(1);
                }
                false
            }
            Event::ReplicaLeftOut(left_out) => {
                if left_out.skipped {
                    self.leave_out(&left_out.node, &left_out.condition());
                }
                false
            }
            Event::ScavengeRequested(_) => is_parked_as(reason::CATCH_UP_STALLED),
            Event::PeerCallsAccepted(_) => is_parked_as(reason::PEER_CALLS_DENIED),
            Event::CanarySelected(_)
            | Event::LeaderMeasured(_)
            | Event::CanaryStarted(_)
            | Event::CanaryPassed(_)
            | Event::CanaryReplaced(_)
            | Event::ElectionRequested(_)
            | Event::ElectionPriorityRestored(_) => true,
            Event::HookStarted(_)
            | Event::HookEnded(_)
            | Event::HookSkipped(_)
            | Event::HealthChanged(_)
            | Event::RestartAwaited(_)
            | Event::RestartSeen(_)
            | Event::RestartNotSeen(_)
            | Event::ScavengeStarted(_)
            | Event::ScavengeEnded(_)
            | Event::TaskStopRequested(_)
            | Event::CapacityReserved(_)
            | Event::ElectionPriorityRequested(_)
            | Event::FailoverFailed(_)
            | Event::PeerCallsDenied(_)
            | Event::GroupObserved(_)
            | Event::GroupSuspendRequested(_)
            | Event::GroupSuspended(_)
            | Event::GroupSuspensionLifted(_)
            | Event::GroupResumeRequested(_)
            | Event::GroupResumed(_)
            | Event::GroupLeftSuspended(_)
            | Event::GroupSuspensionRestored(_)
            | Event::MemberDown(_)
            | Event::MemberUp(_)
            | Event::QuorumLost(_)
            | Event::QuorumRestored(_) => false,

            Event::UpdateRequested(_)
            | Event::PauseRequested(_)
            | Event::ResumeRequested(_)
            | Event::CancelRequested(_)
            | Event::RollbackRequested(_)
            | Event::RetryRequested(_)
            | Event::ApprovalGranted(_)
            | Event::CheckWaived(_)
            | Event::WorkerAssigned(_)
            | Event::UpdateAccepted(_)
            | Event::UpdateRejected(_)
            | Event::UpdatePlanned(_)
            | Event::CommandRefused(_)
            | Event::NodeSelected(_)
            | Event::NodeSkipped(_)
            | Event::PriorityLoweringRequested(_)
            | Event::PriorityLowered(_)
            | Event::ResignationRequested(_)
            | Event::LeadershipTransferred(_)
            | Event::InstanceStopRequested(_)
            | Event::InstanceStopped(_)
            | Event::TypeModificationRequested(_)
            | Event::TypeModified(_)
            | Event::InstanceStartRequested(_)
            | Event::InstanceStarted(_)
            | Event::InstanceStartFailed(_)
            | Event::InstanceRebootRequested(_)
            | Event::InstanceRebooted(_)
            | Event::TaskStarted(_)
            | Event::TaskEnded(_)
            | Event::CapacityRequested(_)
            | Event::CapacityReleaseRequested(_)
            | Event::CapacityReleased(_)
            | Event::TagRequested(_)
            | Event::Tagged(_)
            | Event::Untagged(_)
            | Event::NodeRejoined(_)
            | Event::CaughtUp(_)
            | Event::ForeignChangeSeen(_)
            | Event::PriorityRestorationRequested(_)
            | Event::PriorityRestored(_)
            | Event::NodeUpdated(_)
            | Event::NodeRolledBack(_)
            | Event::NodeFailed(_)
            | Event::StepDelayed(_)
            | Event::WritesProbed(_)
            | Event::ApprovalAwaited(_)
            | Event::UpdatePaused(_)
            | Event::UpdateResumed(_)
            | Event::UpdateParked(_)
            | Event::UpdateCompleted(_)
            | Event::UpdateFailed(_)
            | Event::UpdateCancelled(_)
            | Event::UpdateSuperseded(_) => return false,
        };

        if is_progress && self.broken.is_none() {
            self.delayed = None;
            self.unpark();
            self.track_suspension(recorded.seen);
        }
        true
    }
}
