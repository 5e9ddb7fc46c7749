//! Decisions while the current node is still in service: transfer leadership, request the stop, or abandon the node.

use std::time::Duration;

use super::pre_stop_checks::Obstacle;
use super::select::{change, with_scarce_types_last};
use super::{Halt, NodeContext, Proposal, record};
use crate::domain::catch_up::Baseline;
use crate::domain::cluster::MemberEntry;
use crate::domain::reason::{self, Code};
use crate::event::operation::NODE_TIMEOUT;
use crate::event::*;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::safety::{self, Blocker};
use crate::lifecycle::state::{NodeUpdate, Step};

/// Why a node is abandoned while it is in service.
pub(super) struct Failure {
    pub code: Code,
    pub remedy: String,
}

impl NodeContext<'_> {
    /// Decides the next step for a node in service. Until the stop, the node can be abandoned without downtime.
    pub(super) fn in_service(&self) -> Proposal {
        let mut next = self.replica_given_up().unwrap_or_else(|| self.take_out_of_service());
        // The node timeout is suspended as long as the last recorded delay says that the window is closed. Record the
        // next wait as a delay too, so that the timeout resumes.
        if let Some(waiting) = next.waiting_mut() {
            waiting.delay |= self.state.is_delayed_by_window();
        }
        next
    }

    /// Decides the stop. Reasons to wait or give up come before a resignation, because that interrupts writes.
    fn take_out_of_service(&self) -> Proposal {
        if self.is_abandoned() {
            return self.fail_in_service(Code::CANCELLED, &self.unchanged_remedy());
        }
        if let Some(next) = self.approval_awaited() {
            return next;
        }
        // Checked before the node timeout, which does not expire during a pause.
        if let Some(paused) = &self.state.paused {
            let who = paused.by.as_deref().unwrap_or("an operator");
            let detail = format!("paused by {who}; to continue: `esdb-rollout resume {}`", self.observed.update);
            return self.wait(Code::PAUSED, detail, vec![]).halted_for(Halt::Resume);
        }
        if let Some(Failure { code, remedy }) = self.abandon_reason() {
            return self.fail_in_service(code, &remedy);
        }

        if let Some(next) = self.outdated_plan() {
            return next;
        }
        if let Some(next) = self.leave_out_unreachable_replica() {
            return next;
        }
        let Some(seen) = self.description() else { return self.no_description() };
        if seen.instance.state.is_gone() {
            return self.fail_in_service(Code::INSTANCE_TERMINATED, &self.terminated_instance_remedy());
        }

        if let Some(next) = self.window_closed() {
            return next;
        }
        if let Some(next) = self.not_described(seen) {
            return next;
        }
        if let Some(next) = self.blocked_by_own_instance(&self.current.node) {
            return next;
        }
        if let Some(next) = self.fenced_by_another() {
            return next;
        }

        let blockers = safety::stop_blockers(&self.cluster, &self.current.node);
        match self.obstacle(&self.current.node, &blockers) {
            Some(Obstacle::Permanent(code, remedy)) => return self.fail_in_service(code, &remedy),
            Some(Obstacle::Transient(next)) => return next,
            None => {}
        }
        if blockers.contains(&Blocker::Leads) {
            return self.transfer_leadership(seen);
        }
        if let Some(first) = blockers.first() {
            return self.blocked(first, "waiting to stop the node");
        }

        if let Some(next) = self.ensure_tagged(seen) {
            return next;
        }
        self.request_stop(seen)
    }

    /// Why the node must be abandoned while it is in service, if it must.
    fn abandon_reason(&self) -> Option<Failure> {
        if let Some(found) = &self.current.stop_refused {
            return Some(self.why_not_stopped(&self.recorded_refusal(found)));
        }
        if let Some(found) = &self.current.fence_refused {
            return Some(self.why_not_tagged(&self.recorded_refusal(found)));
        }
        if let Some(failure) = self.failover_failure() {
            return Some(failure);
        }
        if self.is_timed_out() {
            return Some(Failure { code: Code::NODE_TIMED_OUT, remedy: self.timeout_remedy() });
        }
        None
    }

    /// The intent to stop. It holds all that another worker needs to return the node: the types to start it with, and
    /// the log positions by which to judge its data.
    pub(super) fn request_stop(&self, seen: &InstanceSeen) -> Proposal {
        let Some(request) = &self.state.request else {
            return self.wait(Code::NO_REQUEST, "there is no request", vec![]);
        };
        let NodeUpdate { node, old_type, rolling_back, .. } = self.current;
        let change = change(self.state, self.operation, request, node, seen, old_type, *rolling_back);
        let change = with_scarce_types_last(change, self.state, node, self.now);

        // A node that is stopped a second time keeps the baseline from before its first stop.
        let baseline = if self.has_run() { None } else { self.own_entry().and_then(|own| self.baseline(own)) };

        record(InstanceStopRequested {
            node: self.node(),
            attempt: self.current.next_attempt(Step::Stopping),
            instance: self.instance_id(),
            return_types: change.return_types,
            baseline,
            process: self.own_entry().map(|own| own.process),
            observed: safety::evidence(&self.cluster),
            disk: None,
            public_ip: None,
        })
    }

    /// The log positions of the node and the leader, if the leader's are known.
    fn baseline(&self, own: &MemberEntry) -> Option<Baseline> {
        let samples = self.observed.watch.samples();
        let leader_writer = samples.writer()?;
        let leader_commit = samples.commit()?;
        Some(Baseline { node_writer: own.writer, node_commit: own.last_commit, leader_writer, leader_commit })
    }

    /// Ends the node update while the node is in service. An open intent is left to expire, because its call cannot
    /// stop a node.
    pub(super) fn fail_in_service(&self, code: Code, remedy: &str) -> Proposal {
        if let Some(next) = self.remove_tag(vec![]) {
            return next;
        }
        match self.current.lowered {
            Some(lowered) => self.restore(lowered, 1),
            None => record(self.abandon_event(code, remedy)),
        }
    }

    /// Whether the node's change is no longer wanted: the update was cancelled, has failed, or is rolling back.
    pub(super) fn is_abandoned(&self) -> bool {
        if self.state.cancelled.is_some() {
            return true;
        }
        !self.current.rolling_back && (self.state.failure.is_some() || self.state.rollback.is_some())
    }

    /// The final event for a node that stays in service: the end of a cancelled update, or the node's outcome.
    pub(super) fn abandon_event(&self, code: Code, remedy: &str) -> Event {
        if let Some(cancel) = &self.state.cancelled {
            return self.unconfirmed_catch_up().unwrap_or_else(|| self.end_after_cancel(cancel));
        }

        let observed = safety::evidence(&self.cluster);
        if self.state.rollback.is_some() && !self.current.rolling_back {
            return NodeRolledBack {
                node: self.node(),
                attempt: 1,
                instance_type: self.current.old_type.clone(),
                seconds: self.current.phases(self.observed.wall),
                code: reason::ROLLED_BACK.into(),
                remedy: self.unchanged_remedy(),
                observed,
            }
            .into();
        }

        let left_in = match self.description() {
            Some(seen) => format!("{} as {}", seen.instance.state, seen.instance.instance_type),
            None => "not described".to_owned(),
        };
        NodeFailed { node: self.node(), attempt: 1, code: code.into(), remedy: remedy.into(), left_in, observed }.into()
    }

    /// The final event for an abandoned node after its priority was restored. The cause is derived from the earlier
    /// events.
    pub(super) fn failure_after_restoring(&self) -> Event {
        if let Some(Failure { code, remedy }) = self.abandon_reason().or_else(|| self.transfer_failure()) {
            return self.abandon_event(code, &remedy);
        }

        let blockers = safety::stop_blockers(&self.cluster, &self.current.node);
        if let Some(Obstacle::Permanent(code, remedy)) = self.obstacle(&self.current.node, &blockers) {
            return self.abandon_event(code, &remedy);
        }

        let id = self.observed.update;
        let found = "the node was left unchanged; the preceding events give the reason";
        self.abandon_event(Code::NODE_LET_GO, &format!("{found}: `esdb-rollout history {id}`"))
    }

    pub(super) fn is_timed_out(&self) -> bool {
        let requested_limit = self.state.request.as_ref().and_then(|request| request.node_timeout_seconds);
        let limit = requested_limit.map_or(NODE_TIMEOUT, seconds);

        let spent_in_previous_run = self.resumed().and_then(|resumed| resumed.spent_seconds).unwrap_or_default();
        let counted_until = self.state.still_since.unwrap_or(self.now);
        let spent_in_this_run = counted_until.since(self.current.selected_seen);
        spent_in_this_run.saturating_add(seconds(spent_in_previous_run)) > limit
    }

    /// The suffix for a remedy whose last step is `esdb-rollout retry`.
    pub(super) fn try_again(&self) -> String {
        format!("try again: `esdb-rollout retry {}`", self.observed.update)
    }

    /// The remedy for a node that was left unchanged because of a cancellation or rollback.
    pub(super) fn unchanged_remedy(&self) -> String {
        format!("the node is unchanged; to repeat the update: `esdb-rollout retry {}`", self.observed.update)
    }

    /// The remedy for a node that could not be stopped within the node timeout.
    fn timeout_remedy(&self) -> String {
        let id = self.observed.update;
        let again = self.try_again();
        format!(
            "the node could not be stopped safely within the node timeout; the StepDelayed lines of `esdb-rollout \
             history {id}` give the reason; fix it, then {again}"
        )
    }

    /// This node's entry in the request's `resumes`, which describes a previous run.
    pub(super) fn resumed(&self) -> Option<&ResumedNode> {
        self.state.request.as_ref()?.resumed(&self.current.node)
    }
}

/// Converts seconds from a request without panicking. Planning rejects values out of range, but events can be forged.
fn seconds(number: f64) -> Duration {
    Duration::try_from_secs_f64(number.max(0.0)).unwrap_or(Duration::MAX)
}
