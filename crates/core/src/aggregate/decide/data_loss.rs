//! The gate that keeps an update from stopping voters after an earlier update has found a node without its data, or
//! could not verify it. The same cause, such as a wrong `/etc/fstab`, may affect the other nodes too.

use super::DecisionContext;
use crate::aggregate::{Decision, GateName};
use crate::domain::data_loss::Unreviewed;
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, Code};
use crate::update::event::{Event, Role};

impl DecisionContext<'_> {
    /// The findings to record in the proposed plan. `Err`: the wait while they are unknown.
    pub(super) fn earlier_data_losses(&self) -> Result<Unreviewed, Box<Decision>> {
        let read = self.signals.setup.spec.data_losses().cloned().unwrap_or(Ok(Unreviewed::default()));
        let mut earlier = read.map_err(|error| {
            Box::new(self.wait(None, Code::STORE_AWAY, format!("cannot read the cluster's earlier updates: {error}")))
        })?;
        earlier.losses.retain(|loss| !self.is_acknowledged(reason::EARLIER_DATA_LOSS, &loss.node, loss.at));
        earlier.doubts.retain(|doubt| !self.is_acknowledged(reason::EARLIER_DATA_UNKNOWN, &doubt.node, doubt.at));
        Ok(earlier)
    }

    /// Whether the proposed plan waives a finding. The requester cannot have reviewed one that followed the request.
    fn is_acknowledged(&self, code: &str, node: &NodeName, found_at: jiff::Timestamp) -> bool {
        let plans =
            self.proposed().iter().filter_map(|e| if let Event::UpdatePlanned(plan) = e { Some(plan) } else { None });
        let mut waived = plans.flat_map(|plan| &plan.checks).filter(|check| check.waived_by.is_some());
        self.state.requested_at > Some(found_at)
            && waived.any(|check| check.code == code && check.node.as_ref() == Some(node))
    }

    /// The gate. It does not block a read-only replica, the affected node, or a rollback that was requested after the
    /// finding.
    pub(super) fn data_loss(&self, node: &NodeName) -> Option<Decision> {
        self.state.member(node).filter(|member| member.role != Role::ReadOnlyReplica && self.takes_nodes_down())?;
        let rollback_at = self.state.requested_at.filter(|_| self.update.spec.rolls_back.is_some());
        self.update.data_losses.earlier.findings().find(|(of, at)| *of != node && rollback_at <= Some(*at))?;
        self.park_for_review(&format!("the next node, {node}, is a voter"))
    }

    /// The gate before a canary. Its own finding counts too, because a node without its volume must not lead.
    pub(super) fn data_loss_before_canary(&self, canary: &NodeName) -> Option<Decision> {
        self.park_for_review(&format!("the election of the canary {canary} is next"))
    }

    /// Parks before the step `next` if there is any finding. All are named, because a retry reviews them all.
    fn park_for_review(&self, next: &str) -> Option<Decision> {
        let earlier = &self.update.data_losses.earlier;
        earlier.findings().next()?;
        let code = if earlier.losses.is_empty() { Code::EARLIER_DATA_UNKNOWN } else { Code::EARLIER_DATA_LOSS };
        let found = format!("{earlier}; {next}");
        let id = self.observed.update;
        let remedy = format!(
            "check that every node has its volume mounted, also after a start (findmnt, /etc/fstab), then continue: \
             `esdb-rollout retry {id}`; or end the update: `esdb-rollout cancel {id}`"
        );
        Some(self.park(Some(GateName::DataLoss), code, found, remedy))
    }
}
