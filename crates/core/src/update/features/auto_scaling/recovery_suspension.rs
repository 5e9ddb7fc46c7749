//! The recovery suspension. While the current node is out of service and the event store has no leader, the lease holder
//! suspends a group again that was resumed from outside. Like the recovery start, it has no intent of its own, and is
//! recorded afterwards.
//!
//! It runs in a background task that `decide` permits in advance. If the worker dies before the record, the processes
//! that the stream does not list as the update's stay suspended.

use crate::domain::auto_scaling::{Group, ProcessNames, protects_members};
use crate::domain::ec2::in_its_words;
use crate::domain::ids::{InstanceId, UpdateId};
use crate::domain::instance::{Instance, InstanceState, is_fence_of};
use crate::domain::time::Moment;
use crate::event::{GroupSuspensionRestored, Outcome};
use crate::lifecycle::action::CallOutcome;
use crate::lifecycle::limits::ACT_WINDOW;

/// These prevent every termination. The update's other processes stay active until an intent can be recorded, so the
/// next lease holder still finds the lift if this one dies first.
const PROCESSES: [&str; 3] = ["HealthCheck", "ReplaceUnhealthy", "Terminate"];

/// Allows recovery suspensions until the next decision. It is given in advance, because a failing call to the event
/// store delays that decision for longer than a group needs to terminate a member.
#[derive(Clone, Debug)]
pub struct SuspensionPermit {
    pub(super) update: UpdateId,
    /// The current node's instance.
    pub instance: InstanceId,
    /// When the permit takes effect. While the event store responds, the next decision comes sooner.
    pub from: Moment,
}

impl SuspensionPermit {
    /// The processes to suspend in a group that was read at `read_at`. `None` if it is protected, or the read is too old.
    pub fn processes(&self, group: &Group, read_at: Moment, now: Moment) -> Option<ProcessNames> {
        if now.since(read_at) > ACT_WINDOW || protects_members(&group.suspended) {
            return None;
        }
        ProcessNames::new(PROCESSES.into_iter().filter(|process| !group.suspended.contains(*process)))
    }

    /// Whether the event store counts as having no leader. `responses` is how many of its voters respond, and how many
    /// it has. `instances` has the current node's instance, if EC2 has just described it.
    pub fn has_no_leader(&self, responses: (u32, u32), leader_reported: bool, instances: &[Instance]) -> bool {
        let (answered, voters) = responses;
        if answered > 0 && !leader_reported {
            return true;
        }

        // A leader without a majority is still reported for seconds, and a member that is down cannot wait that long.
        // But a worker that reaches no majority may just be cut off, and another may have ended the update and resumed
        // the group. EC2 must then show that the update has not finished with its node.
        let reaches_majority = answered > voters / 2;
        !reaches_majority && instances.iter().any(|instance| self.is_still_out(instance))
    }

    fn is_still_out(&self, instance: &Instance) -> bool {
        if instance.id != self.instance {
            return false;
        }
        match instance.fence() {
            Some(tag) => is_fence_of(tag, self.update),
            None => matches!(instance.state, InstanceState::Stopping | InstanceState::Stopped | InstanceState::Pending),
        }
    }
}

/// One call under a [`SuspensionPermit`].
#[derive(Clone, Debug)]
pub struct RecoverySuspension {
    /// The read that found the lift, and when it was sent.
    pub found: (Moment, Group),
    pub processes: ProcessNames,
    pub called_at: jiff::Timestamp,
    /// `None` while the call is in flight.
    pub outcome: Option<CallOutcome>,
}

/// The recovery suspensions of a group that are not in the stream yet.
#[derive(Debug)]
pub(super) struct UnrecordedSuspension {
    /// The read that first found the lift.
    pub found: (Moment, Group),
    pub event: GroupSuspensionRestored,
    pub is_in_flight: bool,
}

impl UnrecordedSuspension {
    /// Adds a call to the `earlier` ones.
    pub fn merged(earlier: Option<Self>, call: RecoverySuspension) -> Self {
        let (found, mut processes) = match earlier {
            Some(earlier) => (earlier.found, earlier.event.processes),
            None => (call.found, Vec::new()),
        };

        let is_in_flight = call.outcome.is_none();
        let (outcome, reason) = match call.outcome {
            None => (Outcome::Unknown, None),
            Some(CallOutcome::Accepted { .. }) => (Outcome::Succeeded, None),
            Some(CallOutcome::Refused { code, message, .. }) => (Outcome::Failed, Some(in_its_words(&code, &message))),
            Some(CallOutcome::Unknown { message }) => (Outcome::Unknown, Some(message)),
        };
        if !is_in_flight && outcome != Outcome::Failed {
            processes.extend_from_slice(call.processes.as_slice());
            processes.sort();
            processes.dedup();
        }

        let (_, group) = &found;
        let event = GroupSuspensionRestored {
            group: group.name.clone(),
            called_at: call.called_at,
            outcome,
            processes,
            reason,
        };
        Self { found, event, is_in_flight }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_may_be_cut_off_needs_proof_that_its_node_is_out() {
        use InstanceState::{Running, Stopped};
        for (answered, leader_reported, state, expected) in [
            (2, true, Stopped, false),
            (2, false, Running, true),
            (1, true, Stopped, true),
            (1, true, Running, false),
            (0, false, Stopped, true),
            (0, false, Running, false),
        ] {
            let (instance, update) = (Instance { state, ..Instance::not_of_ec2() }, UpdateId(uuid::Uuid::nil()));
            let permit = SuspensionPermit { update, instance: instance.id.clone(), from: Moment::default() };
            assert_eq!(
                permit.has_no_leader((answered, 3), leader_reported, &[instance]),
                expected,
                "{answered} {state}"
            );
        }
    }
}
