//! A current node whose instance EC2 does not know, as happens about an hour after a termination.
//!
//! EC2 can also omit a stopped instance wrongly, which only this update would start again. The node is therefore given
//! up only if the update is both parked for that omission, and cancelled.

use super::{NodeContext, Proposal, Waiting, record};
use crate::domain::reason::{self, Code};
use crate::domain::time::lasting;
use crate::event::{Event, NodeFailed};
use crate::lifecycle::limits::PERSON_AFTER;
use crate::lifecycle::safety;
use crate::lifecycle::state::Step;

impl NodeContext<'_> {
    /// Replaces `next` if that only waits or parks, while EC2 does not know the instance.
    pub(super) fn forgotten(&self, next: &Proposal) -> Option<Proposal> {
        let omitted_since = self.observed.watch.instance_forgotten_since(&self.current.node)?;
        let is_stalled = next.waiting().is_some() || matches!(next.events(), [Event::UpdateParked(_)]);
        if self.description().is_some() || !is_stalled {
            return None;
        }

        let is_cancelled = self.state.cancelled.is_some();
        let is_parked = self.state.is_parked_for_forgotten_instance();
        if is_parked && is_cancelled {
            return Some(self.give_up_forgotten());
        }
        // A node that waits for its stop can be abandoned without EC2, and `outdated_plan` advises that.
        let awaits_its_stop =
            matches!(self.current.step, Step::Selected | Step::Tagged | Step::PriorityLowered | Step::Transferred);
        if awaits_its_stop && !is_cancelled {
            return None;
        }

        let instance = &self.current.instance;
        let omitted_for = self.now.since(omitted_since);
        if !is_parked && omitted_for <= PERSON_AFTER {
            // During a task, this delay would replace the one that tells readers that the node is down.
            let is_recorded = self.operation.task_name().is_none() || self.current.marks.contains_key(&Step::Stopped);
            let waiting =
                self.waiting(Code::DESCRIBING_INSTANCES, format!("EC2 did not return {instance}"), vec![], is_recorded);
            // The worker may be in the wrong region, so another one gets the chance to take over.
            return Some(Proposal::Wait(Waiting { for_another: true, ..waiting }));
        }

        let remedy = format!(
            "confirm that the instance was terminated: `aws ec2 describe-instances --instance-ids {instance}`; if so, \
             end the update, and replace the node: `esdb-rollout cancel {}`",
            self.observed.update
        );
        let found = format!("EC2 has not known {instance} of {} for {}", self.current.node, lasting(omitted_for));
        Some(self.parked(Code::INSTANCE_FORGOTTEN, found, &remedy))
    }

    fn give_up_forgotten(&self) -> Proposal {
        let instance = &self.current.instance;
        let tag = if self.current.fence.is_some() { ", and remove its tag as the next plan says" } else { "" };
        record(NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::INSTANCE_FORGOTTEN.into(),
            remedy: format!(
                "EC2 does not know {instance}, but it may only be stopped, so try to start it: `aws ec2 start-instances \
                 --instance-ids {instance}`{tag}; if it was terminated, replace the node"
            ),
            left_in: "unknown to EC2".into(),
            observed: safety::evidence(&self.cluster),
        })
    }
}
