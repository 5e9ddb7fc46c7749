//! The gate that keeps an update from stopping voters after an earlier update has found a node without its data. The
//! same cause, such as a wrong `/etc/fstab`, may affect the other nodes too.

use super::Deciding;
use crate::aggregate::codes::STORE_AWAY;
use crate::aggregate::{Decision, GateName};
use crate::domain::data_loss::{DataLoss, describe};
use crate::domain::ids::NodeName;
use crate::update::event::Role;
use crate::update::state::EARLIER_DATA_LOSS;

impl Deciding<'_> {
    /// The losses to record in the plan. `Err`: the wait while they are unknown.
    pub(super) fn earlier_data_losses(&self) -> Result<Vec<DataLoss>, Box<Decision>> {
        self.signals.setup.spec.data_losses().cloned().unwrap_or(Ok(Vec::new())).map_err(|error| {
            Box::new(self.wait(None, STORE_AWAY, format!("cannot read the cluster's earlier updates: {error}")))
        })
    }

    /// The gate. It does not block a read-only replica, the node that lost its data, or a rollback that was requested
    /// after the loss.
    pub(super) fn data_loss(&self, node: &NodeName) -> Option<Decision> {
        self.state.member(node).filter(|member| member.role != Role::ReadOnlyReplica && self.takes_nodes_down())?;
        let rollback_at = self.state.requested_at.filter(|_| self.update.spec.rolls_back.is_some());
        let blocks = |loss: &&DataLoss| loss.node != *node && rollback_at <= Some(loss.at);
        let mut losses = self.update.data_losses.earlier.iter().filter(blocks).peekable();
        losses.peek()?;
        let found = format!("{}; the next node, {node}, is a voter", describe(losses));
        let id = self.observed.update;
        let remedy = format!(
            "check that every node has its volume mounted, also after a start (findmnt, /etc/fstab), then continue: \
             `esdb-rollout retry {id}`; or end the update: `esdb-rollout cancel {id}`"
        );
        Some(self.park(Some(GateName::DataLoss), EARLIER_DATA_LOSS, found, remedy))
    }
}
