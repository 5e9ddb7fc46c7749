//! The steps of a node update.

use std::fmt;

/// The current step of a node update. Each `…ing` step is an intent whose outcome is pending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The node is selected, and still in service.
    #[default]
    Selected,
    LoweringPriority,
    PriorityLowered,
    Resigning,
    /// Another node has become the leader.
    Transferred,
    Tagging,
    Tagged,
    /// The instance is being stopped. From this step on, the node counts as out of service.
    Stopping,
    Stopped,
    Modifying,
    Modified,
    Starting,
    StartFailed,
    Started,
    /// A reboot, command or scavenge runs in place of the stop. The node may serve throughout.
    Task,
    /// The instance is being rebooted because its node is unresponsive.
    Rebooting,
    /// The node is responding.
    Rejoined,
    /// The node has caught up, and is back in service.
    CaughtUp,
    RestoringPriority,
    /// The fencing tag is being removed, after the node has caught up or because it is being abandoned.
    Untagging,
}

impl Step {
    /// Whether this update has the node out of service in this step. That includes every task.
    pub(crate) fn out_of_service(self) -> bool {
        self >= Step::Stopping && self < Step::CaughtUp
    }

    /// The step's name in messages, events and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Step::Selected => "selected",
            Step::LoweringPriority => "lowering priority",
            Step::PriorityLowered => "priority lowered",
            Step::Resigning => "resigning",
            Step::Transferred => "follows",
            Step::Tagging => "tagging",
            Step::Tagged => "tagged",
            Step::Stopping => "stopping",
            Step::Stopped => "stopped",
            Step::Modifying => "changing type",
            Step::Modified => "type changed",
            Step::Starting => "starting",
            Step::StartFailed => "start failed",
            Step::Started => "booting",
            // Stored delays have this name for a task too.
            Step::Task | Step::Rebooting => "rebooting",
            Step::Rejoined => "catching up",
            Step::CaughtUp => "caught up",
            Step::RestoringPriority => "restoring priority",
            Step::Untagging => "removing the tag",
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
