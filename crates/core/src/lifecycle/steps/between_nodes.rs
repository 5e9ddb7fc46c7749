//! The reasons to wait between two nodes, in order of priority. `end.rs` decides when the update is finished, and
//! `select.rs` selects the next node.

use super::end::{end, not_running};
use super::parking::is_delayed_for;
use super::{Halt, Proposal, UpdateContext, record};
use crate::domain::reason::{self, Code};
use crate::event::*;
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::state::round_ms;

impl UpdateContext<'_> {
    pub(super) fn between_nodes(&self) -> Proposal {
        let state = self.state;
        if let Some(parked) = self.outdated_plan() {
            return parked;
        }
        if let Some(end) = end(state, self.observed, self.now) {
            if matches!(end, Event::UpdateCompleted(_))
                && let Some(next) = self.check_result()
            {
                return next;
            }
            return record(end);
        }

        if let Some(failure) = &state.failure
            && state.held()
        {
            let found = format!("{}; the update is on hold, and {}", failure.code, self.describe_down_nodes());
            return self.parked(Code::HELD_AFTER_FAILURE, found, &self.hold_remedy(&failure.code));
        }
        if state.paused.is_some() {
            return self.await_resumption();
        }

        if let Some(changed) = self.changed_between_nodes() {
            return record(changed);
        }
        if let Some(change) = &state.foreign {
            return record(UpdatePaused { by: None, why: Some(self.why_paused(change)) });
        }

        if let Some(next) = self.approval_awaited() {
            return next;
        }
        if let Some(next) = self.takeover_quiet_period() {
            return next;
        }
        if let Some(next) = self.window_closed() {
            return next;
        }
        if let Some(next) = self.delay_between_nodes() {
            return next;
        }
        if let Some(next) = self.check_finished_nodes() {
            return next;
        }

        self.select()
    }

    fn await_resumption(&self) -> Proposal {
        // Even while paused, record that a node was stopped externally, and that it is running again.
        if let Some(stopped) = self.externally_stopped_voter(None) {
            return self.delayed_by_node(&stopped.member.node, Code::OTHER_INSTANCE_OFF, stopped.found, vec![]);
        }
        let was_stopped = is_delayed_for(self.state, reason::OTHER_INSTANCE_OFF);

        let detail = format!("paused; to continue: `esdb-rollout resume {}`", self.observed.update);
        Proposal::Halted(Halt::Resume, self.waiting(Code::PAUSED, detail, vec![], was_stopped))
    }

    /// Waits for the requested delay between nodes. The delay follows every node update, even if that node's result has
    /// since been cleared for a retry.
    fn delay_between_nodes(&self) -> Option<Proposal> {
        if self.state.goes_back() {
            return None;
        }
        let dwell = self.state.request.as_ref()?.dwell_seconds?;
        let previous_node_ended = self.state.turn_ended?;

        // Measured on the monotonic clock, because the wall clock can be set back by hours.
        let waited = self.now.since(previous_node_ended).as_secs_f64();
        if waited < dwell {
            let numbers = vec![Measurement::SecondsLeft.of(round_ms(dwell - waited))];
            return Some(self.delayed(Code::DWELLING, "waiting for the requested delay between nodes", numbers));
        }
        None
    }

    /// Lists the nodes that are down, or reports that every node is running.
    fn describe_down_nodes(&self) -> String {
        let off = not_running(self.state, self.observed, self.now);
        let mut down: Vec<String> = off.iter().map(|node| format!("{node} is not running")).collect();
        for PlannedMember { node, .. } in &self.cluster.plan.members {
            if self.cluster.verdict(node).is_unresponsive() && !off.contains(node) {
                down.push(format!("{node} is not responding"));
            }
        }

        if down.is_empty() { "every node is running".to_owned() } else { down.join(", ") }
    }

    /// The remedy for an update that is on hold after `failure`. If the plan no longer matches the cluster, the only
    /// option is a new update.
    fn hold_remedy(&self, failure: &str) -> String {
        let id = self.observed.update;
        let is_gone = [reason::INSTANCE_TERMINATED, reason::OTHER_INSTANCE_TERMINATED].contains(&failure);
        let first = if is_gone || self.terminated_voters().next().is_some() {
            "replace the node whose instance was terminated before you stop any other node"
        } else if failure == reason::UNEXPECTED_MEMBER {
            "identify the new member before you stop or restart any node"
        } else if failure == reason::INSTANCE_NOT_THE_NODES {
            "correct the node's instance_id and address in the worker's configuration"
        } else {
            return self.retry_remedy(failure);
        };

        format!(
            "{first}; then cancel this update: `esdb-rollout cancel {id}`; after it has ended, update the remaining \
             nodes: `esdb-rollout retry {id}`"
        )
    }

    /// The operator's options after a `failure` that leaves the plan valid.
    fn retry_remedy(&self, failure: &str) -> String {
        let id = self.observed.update;
        let again = match failure {
            reason::DATA_LOST => "to continue once you know why the node's volume was missing",
            reason::CANARY_FAILED => "to try the canary again",
            _ => "to retry the node",
        };
        let roll_back = if self.state.to_roll_back().next().is_some() {
            format!("to return the updated nodes{}: `esdb-rollout rollback {id}`; ", self.state.rollback_target())
        } else {
            String::new()
        };

        format!(
            "{again}: `esdb-rollout retry {id}`; {roll_back}to leave everything as it is: `esdb-rollout cancel {id}`"
        )
    }
}
