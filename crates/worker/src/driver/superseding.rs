//! Loads the instance type that a superseding update requests. That type is one more fallback if the current node of
//! the superseded update cannot start for lack of capacity.

use super::Driver;
use crate::domain::ec2::lacks_capacity;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::store::read_page;
use crate::update::plan::check_request;
use crate::update::state::{InHand, fold};

/// The superseding update, and the instance type that it requests for the current node.
#[derive(Default)]
pub(super) struct SupersedingRequest(Option<(UpdateId, Option<InstanceType>)>);

fn is_down_for_capacity(current: &InHand) -> bool {
    current.step.out_of_service()
        && current.started_type.is_none()
        && current.failed_starts.iter().any(|failed| lacks_capacity(&failed.code))
}

impl Driver {
    /// Reads the superseding request once, if the current node is down for lack of capacity.
    pub(super) async fn load_superseding_request(&mut self) {
        let successor = self.aggregate.state().cancelled.as_ref().and_then(|cancel| cancel.superseded_by);
        let Some((successor, current)) =
            successor.zip(self.aggregate.state().in_hand.as_ref().filter(|current| is_down_for_capacity(current)))
        else {
            self.superseding = SupersedingRequest::default();
            return;
        };
        let is_known = self.superseding.0.as_ref().is_some_and(|(known, _)| *known == successor);
        if is_known || self.store_health.seen.away_since.is_some() {
            return;
        }
        match read_page(&*self.worker.log, successor, None, self.now()).await {
            Ok(page) => {
                let allowed = &self.handle.policy.allowed_types;
                let request = fold(page.events.iter().map(|entry| &entry.recorded))
                    .request
                    .filter(|request| check_request(request, allowed).is_empty());
                self.superseding = SupersedingRequest(Some((
                    successor,
                    request.and_then(|request| request.wanted_type(&current.node)),
                )));
            }
            Err(error) => tracing::debug!(%error, "cannot read the superseding request yet"),
        }
    }

    /// The instance type that the superseding update requests for the current node.
    pub(super) fn superseding_type(&self) -> Option<&InstanceType> {
        self.superseding.0.as_ref()?.1.as_ref()
    }
}
