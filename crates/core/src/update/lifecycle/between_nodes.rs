//! The reasons to wait between two nodes, in order of priority. `end.rs` decides when the update is finished, and
//! `select.rs` selects the next node.

use super::super::event::*;
use super::super::measurement::Measurement;
use super::super::state::round_ms;
use super::end::{end, not_running};
use super::{Halt, Proposal, UpdateContext, record};
use crate::domain::reason::{self, Code};

impl UpdateContext<'_> {
    pub(super) fn between_nodes(&self) -> Proposal {
        if let Some(parked) = self.outdated_plan() {
            return parked;
        }
        let (state, observed) = (self.state, self.observed);
        if let Some(end) = end(state, observed, self.now) {
            let check = if matches!(end, Event::UpdateCompleted(_)) { self.check_result() } else { None };
            return check.unwrap_or_else(|| record(end));
        }
        if let Some(failure) = &state.failure
            && state.held()
        {
            let found = format!("{}; the update is on hold, and {}", failure.code, self.describe_down_nodes());
            return self.parked(Code::HELD_AFTER_FAILURE, found, &self.hold_remedy(&failure.code));
        }
        if let Some(paused) = &state.paused {
            let by = paused.by.as_ref().map(|b| format!(" by {b}")).unwrap_or_default();
            let detail = format!("paused{by}; to continue: `esdb-rollout resume {}`", observed.update);
            // Even while paused, record that a node was stopped externally, and that it is running again.
            if let Some((member, found)) = self.externally_stopped_voter(None) {
                return self.delayed_by_node(&member.node, Code::OTHER_INSTANCE_OFF, found, vec![]);
            }
            let was_stopped = state.delayed.as_ref().is_some_and(|delay| delay.reason == reason::OTHER_INSTANCE_OFF);
            return Proposal::Halted(Halt::Resume, self.waiting(Code::PAUSED, detail, vec![], was_stopped));
        }
        if let Some(changed) = self.changed_between_nodes() {
            return record(changed);
        }
        if let Some(change) = &state.foreign {
            return record(UpdatePaused { by: None, why: Some(self.why_paused(change)) });
        }
        let waits = self.approval_awaited().or_else(|| self.takeover_quiet_period()).or_else(|| self.window_closed());
        waits
            .or_else(|| self.delay_between_nodes())
            .or_else(|| self.check_finished_nodes())
            .unwrap_or_else(|| self.select())
    }

    /// Waits for the requested delay between nodes. The delay follows every node update, even if that node's result has
    /// since been cleared for a retry.
    fn delay_between_nodes(&self) -> Option<Proposal> {
        if self.state.goes_back() {
            return None;
        }
        let dwell = self.state.request.as_ref()?.dwell_seconds?;
        // Measured on the monotonic clock, because the wall clock can be set back by hours.
        let waited = self.now.since(self.state.turn_ended?).as_secs_f64();
        let left = vec![Measurement::SecondsLeft.of(round_ms(dwell - waited))];
        (waited < dwell).then(|| self.delayed(Code::DWELLING, "waiting for the requested delay between nodes", left))
    }

    /// Lists the nodes that are down, or reports that every node is running.
    fn describe_down_nodes(&self) -> String {
        let off = not_running(self.state, self.observed, self.now);
        let silent = self
            .cluster
            .plan
            .members
            .iter()
            .map(|m| &m.node)
            .filter(|n| self.cluster.verdict(n).is_unresponsive() && !off.contains(n));
        let off = off.iter().map(|n| format!("{n} is not running"));
        let down: Vec<String> = off.chain(silent.map(|n| format!("{n} is not responding"))).collect();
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
            let again = match failure {
                reason::DATA_LOST => "to continue once you know why the node's volume was missing",
                reason::CANARY_FAILED => "to try the canary again",
                _ => "to retry the node",
            };
            let back = self.state.to_roll_back().next().map(|_| {
                format!("to return the updated nodes{}: `esdb-rollout rollback {id}`; ", self.state.rollback_target())
            });
            return format!(
                "{again}: `esdb-rollout retry {id}`; {}to leave everything as it is: `esdb-rollout cancel {id}`",
                back.unwrap_or_default()
            );
        };
        format!(
            "{first}; then cancel this update: `esdb-rollout cancel {id}`; after it has ended, update the remaining \
             nodes: `esdb-rollout retry {id}`"
        )
    }
}
