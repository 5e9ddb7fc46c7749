//! A reboot as the task of a node. As with every EC2 call, success is observed: the node must run a new process.

use std::time::Duration;

use super::DecisionContext;
use super::intent::EffectStatus;
use super::task::{OpenTask, RunEnd};
use crate::domain::ids::NodeName;
use crate::lifecycle::action::{Again, CallOutcome};
use crate::update::{Decision, EffectReport};

/// The time allowed for a reboot. EC2 forces the reboot if the system has not shut down after four minutes. The call is
/// not repeated earlier, because the second reboot could then happen after the node's update has ended.
const REBOOTS_WITHIN: Duration = Duration::from_mins(10);

pub(super) fn not_restarted(node: &NodeName) -> String {
    format!("EC2 accepted the reboot, but {node} did not restart")
}

impl DecisionContext<'_> {
    pub(super) fn reboot_step(&self, task: OpenTask<'_>) -> Decision {
        let (called_at, accepted) = match self.effect_status(task.run.announced) {
            EffectStatus::Finished(at, EffectReport::Call(CallOutcome::Refused { code, message, again })) => {
                return match again {
                    Again::Never => self.end_task(task, RunEnd::failed(code).with_output(vec![message.clone()])),
                    Again::Soon | Again::WithCapacity | Again::AfterMending => self.retry_later(task, at, code),
                };
            }
            EffectStatus::Finished(at, report) => {
                (at, matches!(report, EffectReport::Call(CallOutcome::Accepted { .. })))
            }
            _ => (task.run.announced.seen, false),
        };

        let node = &task.current.node;
        let has_restarted = self.has_restarted(task.current);
        let end = if has_restarted && !accepted && !task.run.node_responded {
            // A node that did not respond before may have been restarted from outside, or may only have hung.
            self.interrupted("it is unknown whether EC2 received the call, and the node was already unresponsive")
        } else if has_restarted {
            RunEnd::succeeded()
        } else if self.now.since(called_at) < REBOOTS_WITHIN {
            return self.task_waits(task, if accepted { "is in progress" } else { "may be in progress" });
        } else if !accepted {
            self.interrupted("it is unknown whether EC2 received the call, and no new process has responded")
        } else if self.own_entry(node).is_some() {
            RunEnd::failed(not_restarted(node))
        } else {
            // The node is down, so assume that it rebooted: a large database may be slow to start. If the old process
            // responds after all, the node's update fails at that point.
            RunEnd::succeeded()
        };
        self.end_task(task, end)
    }
}
