//! Reads what a superseded update and its successor need from each other.

use super::Driver;
use crate::aggregate::History;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::ports::ReadError;
use crate::store::{fold_aggregate, read_page};

/// The superseding update, and the instance type that it requests for the current node.
#[derive(Default)]
pub(super) struct SupersedingRequest(Option<(UpdateId, Option<InstanceType>)>);

impl Driver {
    /// Reads the superseding request once.
    pub(super) async fn load_superseding_request(&mut self) {
        let Some(successor) = self.aggregate.superseding_request_needed() else {
            self.superseding = SupersedingRequest::default();
            return;
        };
        let is_known = self.superseding.0.as_ref().is_some_and(|(known, _)| *known == successor);
        if is_known || self.store_health.seen.away_since.is_some() {
            return;
        }
        match read_page(&*self.worker.log, successor, None, self.now()).await {
            Ok(page) => {
                let history: History = page.events.into_iter().collect();
                let wanted = self.aggregate.superseding_type(history.update(), &self.handle.policy.allowed_types);
                self.superseding = SupersedingRequest(Some((successor, wanted)));
            }
            Err(error) => tracing::debug!(%error, "cannot read the superseding request yet"),
        }
    }

    /// Reads, once, the groups that the superseded update left to this one.
    pub(super) async fn load_groups_to_adopt(&mut self) {
        let superseded = self.aggregate.state().request.as_ref().and_then(|request| request.supersedes);
        let Some(superseded) = superseded.filter(|_| !matches!(self.signals.groups_to_adopt, Some(Ok(_)))) else {
            return;
        };
        self.signals.groups_to_adopt = Some(match fold_aggregate(&*self.worker.log, superseded, self.now()).await {
            Ok(update) => Ok(update.groups_left_to(self.update)),
            // Its stream was deleted.
            Err(ReadError::Refused { .. }) => Ok(Vec::new()),
            Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => Err(error.to_string()),
        });
    }

    /// The instance type that the superseding update requests for the current node.
    pub(super) fn superseding_type(&self) -> Option<&InstanceType> {
        self.superseding.0.as_ref()?.1.as_ref()
    }
}
