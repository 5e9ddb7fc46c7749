//! The gate that keeps an update from stopping voters after an earlier update has found a node without its data, or
//! could not verify it. The same cause, such as a wrong `/etc/fstab`, may affect the other nodes too.
//!
//! A reboot that this update no longer waits for counts as well, because a retry would find the command's work done.

use super::DecisionContext;
use crate::domain::data_loss::{CHECK_THE_AGE, Unreviewed};
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, Code};
use crate::event::{Event, GateName, Role};
use crate::update::Decision;

impl DecisionContext<'_> {
    /// The findings to record in the proposed plan. `Err`: the wait while they are unknown.
    pub(super) fn earlier_data_losses(&self) -> Result<Unreviewed, Box<Decision>> {
        let mut earlier = match self.signals.setup.spec.data_losses().cloned() {
            None => Unreviewed::default(),
            Some(Ok(earlier)) => earlier,
            Some(Err(error)) => {
                let detail = format!("cannot read the cluster's earlier updates: {error}");
                return Err(Box::new(self.wait(None, Code::STORE_AWAY, detail)));
            }
        };

        earlier.losses.retain(|loss| !self.is_acknowledged(reason::EARLIER_DATA_LOSS, &loss.node, loss.at));
        earlier.doubts.retain(|doubt| !self.is_acknowledged(reason::EARLIER_DATA_UNKNOWN, &doubt.node, doubt.at));
        Ok(earlier)
    }

    /// Whether the proposed plan waives a finding.
    fn is_acknowledged(&self, code: &str, node: &NodeName, found_at: jiff::Timestamp) -> bool {
        // The requester cannot have reviewed a finding that followed the request.
        if self.state.requested_at.is_none_or(|requested_at| requested_at <= found_at) {
            return false;
        }

        let plans = self.proposed().iter().filter_map(|event| match event {
            Event::UpdatePlanned(plan) => Some(plan),
            _ => None,
        });
        let mut waived = plans.flat_map(|plan| &plan.checks).filter(|check| check.waived_by.is_some());
        waived.any(|check| check.code == code && check.node.as_ref() == Some(node))
    }

    /// The gate. It does not block a read-only replica, the affected node, or a rollback that was requested after the
    /// finding.
    pub(super) fn data_loss(&self, node: &NodeName) -> Option<Decision> {
        let member = self.state.member(node)?;
        if member.role == Role::ReadOnlyReplica || !self.takes_nodes_down() {
            return None;
        }

        let rollback_at = if self.update.spec.rollback_of.is_some() { self.state.requested_at } else { None };
        let precedes_the_rollback = |found_at| rollback_at.is_some_and(|rollback_at| found_at < rollback_at);
        let unreviewed = self.update.data_losses.at_the_gate(self.observed.update);
        if !unreviewed.findings().any(|(affected, found_at)| affected != node && !precedes_the_rollback(found_at)) {
            return None;
        }

        self.park_for_review(&format!("the next node, {node}, is a voter"))
    }

    /// The gate before a canary. Its own finding counts too, because a node without its volume must not lead.
    pub(super) fn data_loss_before_canary(&self, canary: &NodeName) -> Option<Decision> {
        self.park_for_review(&format!("the election of the canary {canary} is next"))
    }

    /// Parks before the step `next` if there is any finding. All are named, because a retry reviews them all.
    fn park_for_review(&self, next: &str) -> Option<Decision> {
        let id = self.observed.update;
        let earlier = self.update.data_losses.at_the_gate(id);
        let has_findings = earlier.findings().next().is_some();
        if !has_findings {
            return None;
        }

        let code = if earlier.losses.is_empty() { Code::EARLIER_DATA_UNKNOWN } else { Code::EARLIER_DATA_LOSS };
        let found = format!("{earlier}; {next}");
        let age =
            if earlier.doubts.is_empty() { String::new() } else { format!("on a node in doubt, {CHECK_THE_AGE}; ") };
        let remedy = format!(
            "{age}check that every node has its volume mounted, also after a start (findmnt, /etc/fstab), then \
             continue: `esdb-rollout retry {id}`; or end the update: `esdb-rollout cancel {id}`"
        );
        Some(self.park(Some(GateName::DataLoss), code, found, remedy))
    }
}
