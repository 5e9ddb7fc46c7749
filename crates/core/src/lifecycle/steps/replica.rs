//! Gives up a read-only replica that was already down before its stop, and that the restart has not repaired. Such a
//! replica would otherwise block a cancellation or a rollback indefinitely. No other node is ever given up
//! before it has rejoined. An unreachable replica is not stopped, and can be left out.

use super::context::NodeContext;
use super::parking::is_parked_for;
use super::{Proposal, record};
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::verdict::MemberVerdict;
use crate::event::old_streams::was_unreachable_by_text;
use crate::event::{Event, NodeFailed};
use crate::lifecycle::limits::DELAY_CALLS_AFTER;
use crate::lifecycle::safety;
use crate::lifecycle::state::Step;

impl NodeContext<'_> {
    /// Replaces `next` if only an operator could still bring such a replica back.
    pub(super) fn give_up_replica(&self, next: &Proposal) -> Option<Proposal> {
        let state = self.state;
        let is_change_unwanted = self.is_rollback || self.is_abandoned();
        if !self.current.may_be_given_up() || !is_change_unwanted || state.broken.is_some() {
            return None;
        }

        // Its peers may show that the restart has repaired it, or that an older worker stopped it while it served.
        let node = &self.current.node;
        if self.cluster.verdict(node) == MemberVerdict::Unreachable || was_unreachable_by_text(self.cluster.plan, node)
        {
            return None;
        }

        // The replica responds, and only the leader keeps the worker from confirming that it has caught up.
        if self.unplanned_leader().is_some() {
            return None;
        }

        // A cancellation leaves no instance stopped that was running.
        let member = state.member(node)?;
        let was_running = member.instance_state == Some(InstanceState::Running);
        if self.current.step == Step::StartFailed && was_running && !self.is_rollback && state.rollback.is_none() {
            return None;
        }

        if !self.needs_an_operator(next) {
            return None;
        }
        Some(self.remove_tag(vec![]).unwrap_or_else(|| self.replica_not_repaired()))
    }

    /// Whether `next` parks the update, waits while it is parked, or is a delay that has lasted too long.
    fn needs_an_operator(&self, next: &Proposal) -> bool {
        match next.waiting() {
            Some(waiting) if waiting.delay => {
                self.state.delayed_since().is_some_and(|at| self.now.since(at) > DELAY_CALLS_AFTER)
            }
            Some(waiting) => is_parked_for(self.state, waiting.code),
            None => matches!(next.events(), [Event::UpdateParked(_)]),
        }
    }

    /// Ends the node update of a replica that was given up, once its tag is removed.
    pub(super) fn replica_given_up(&self) -> Option<Proposal> {
        let was_tried = self.has_reached(Step::Started) || self.has_reached(Step::StartFailed);
        (self.current.is_replica_that_was_down() && was_tried).then(|| self.replica_not_repaired())
    }

    /// Ends the node update of a replica that became unreachable before its stop. The gate for failed replicas holds
    /// back the result until an operator agrees.
    pub(super) fn leave_out_unreachable_replica(&self) -> Option<Proposal> {
        let node = &self.current.node;
        let member = self.state.member(node)?;
        if self.cluster.absent_replica(member) != Some(MemberVerdict::Unreachable) {
            return None;
        }

        let remedy = format!("the replica {node} was unreachable, and was left out");
        Some(self.fail_in_service(Code::REPLICA_LEFT_OUT, &remedy))
    }

    fn replica_not_repaired(&self) -> Proposal {
        let Some(seen) = self.description() else { return self.no_description() };
        let node = &self.current.node;
        record(NodeFailed {
            node: self.node(),
            attempt: 1,
            code: reason::REPLICA_LEFT_OUT.into(),
            remedy: format!("the replica {node} was already down, and could not be restarted; repair or replace it"),
            left_in: format!("{} as {}, and not in service", seen.instance.state, seen.instance.instance_type),
            observed: safety::evidence(&self.cluster),
        })
    }
}
