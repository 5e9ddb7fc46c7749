//! Loads the instance type that a superseding update requests. If the current node cannot start for lack of capacity
//! while its update is being superseded, that type is tried too.

use super::Driver;
use crate::domain::ec2::lacks_capacity;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::store::read_page;
use crate::update::plan::check_request;
use crate::update::state::{InHand, fold};

/// The superseding update, and the instance type that it requests for the current node.
#[derive(Default)]
pub(super) struct Heir(Option<(UpdateId, Option<InstanceType>)>);

fn finds_no_room(hand: &InHand) -> bool {
    hand.step.out_of_service()
        && hand.started_type.is_none()
        && hand.failed_starts.iter().any(|failed| lacks_capacity(&failed.code))
}

impl Driver {
    /// Reads the superseding request once, if the current node is down for lack of capacity.
    pub(super) async fn ask_the_heir(&mut self) {
        let heir = self.aggregate.state().cancelled.as_ref().and_then(|cancel| cancel.superseded_by);
        let Some((heir, hand)) = heir.zip(self.aggregate.state().in_hand.as_ref().filter(|hand| finds_no_room(hand)))
        else {
            self.heir = Heir::default();
            return;
        };
        let is_known = self.heir.0.as_ref().is_some_and(|(known, _)| *known == heir);
        if is_known || self.reach.seen.away_since.is_some() {
            return;
        }
        match read_page(&*self.worker.log, heir, None, self.now()).await {
            Ok(page) => {
                let allowed = &self.handle.policy.allowed_types;
                let request = fold(page.events.iter().map(|entry| &entry.recorded))
                    .request
                    .filter(|request| check_request(request, allowed).is_empty());
                self.heir = Heir(Some((heir, request.and_then(|request| request.wanted_type(&hand.node)))));
            }
            Err(error) => tracing::debug!(%error, "cannot read the superseding request yet"),
        }
    }

    /// The instance type that the superseding update requests for the current node.
    pub(super) fn type_of_the_heir(&self) -> Option<&InstanceType> {
        self.heir.0.as_ref()?.1.as_ref()
    }
}
