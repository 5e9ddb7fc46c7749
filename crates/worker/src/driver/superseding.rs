//! Reads what a superseded update and its successor need from each other.

use super::Driver;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::event::AdoptedGroup;
use crate::ports::ReadError;
use crate::store::reads::{fold_aggregate, read_page, recent_admissions};
use crate::update::History;

/// The superseding request, once it has been read.
pub(super) struct SupersedingRequest {
    update: UpdateId,
    /// The instance type that it requests for the current node.
    instance_type: Option<InstanceType>,
}

impl Driver {
    /// Reads the superseding request once.
    pub(super) async fn load_superseding_request(&mut self) {
        let Some(successor) = self.aggregate.superseding_request_needed() else {
            self.superseding = None;
            return;
        };
        let is_known = self.superseding.as_ref().is_some_and(|request| request.update == successor);
        if is_known || self.store_health.seen.away_since.is_some() {
            return;
        }

        match read_page(&*self.worker.log, successor, None, self.now()).await {
            Ok(page) => {
                let history: History = page.events.into_iter().collect();
                let instance_type =
                    self.aggregate.superseding_type(history.update(), &self.handle.policy.allowed_types);
                self.superseding = Some(SupersedingRequest { update: successor, instance_type });
            }
            Err(error) => tracing::debug!(%error, "cannot read the superseding request yet"),
        }
    }

    /// Reads, once, the groups that the superseded update left to this one.
    pub(super) async fn load_groups_to_adopt(&mut self) {
        if matches!(self.signals.groups_to_adopt, Some(Ok(_))) {
            return;
        }
        let Some(request) = &self.aggregate.state().request else { return };
        let Some(superseded) = request.supersedes else { return };

        self.signals.groups_to_adopt = Some(self.groups_left_by(superseded).await.map_err(|error| error.to_string()));
    }

    /// Follows `supersedes` back through unplanned updates. Only the cluster's last planned update can have left a
    /// group: after any later plan, a suspension may be someone else's.
    async fn groups_left_by(&self, mut superseded: UpdateId) -> Result<Vec<AdoptedGroup>, ReadError> {
        let log = &*self.worker.log;
        let admitted = recent_admissions(log, &self.cluster).await?.ever;

        let mut successor = self.update;
        for id in admitted.into_iter().rev().filter(|id| *id != self.update) {
            let update = match fold_aggregate(log, id, self.now()).await {
                Ok(update) => update,
                // Its stream was deleted.
                Err(ReadError::Refused { .. }) => break,
                Err(error) => return Err(error),
            };
            if update.state().plan.is_some() {
                return Ok(update.groups_left_to(successor));
            }

            if id == superseded
                && let Some(request) = &update.state().request
                && let Some(earlier) = request.supersedes
            {
                superseded = earlier;
                successor = id;
            }
        }
        Ok(Vec::new())
    }

    /// The instance type that the superseding update requests for the current node.
    pub(super) fn superseding_type(&self) -> Option<&InstanceType> {
        self.superseding.as_ref()?.instance_type.as_ref()
    }
}
