//! Reads the request of a superseding update when the aggregate needs it.

use super::Driver;
use crate::aggregate::History;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::store::read_page;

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

    /// The instance type that the superseding update requests for the current node.
    pub(super) fn superseding_type(&self) -> Option<&InstanceType> {
        self.superseding.0.as_ref()?.1.as_ref()
    }
}
