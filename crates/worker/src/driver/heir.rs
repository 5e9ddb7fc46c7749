//! An update that is to end in favour of another, while its node is down for want of capacity: what the other one wants is tried on that node.

use super::Driver;
use crate::domain::ec2::lacks_capacity;
use crate::domain::ids::{InstanceType, UpdateId};
use crate::store::read_page;
use crate::update::plan::check_request;
use crate::update::state::{InHand, fold};

/// What the update that comes next wants for the node in hand.
#[derive(Default)]
pub(super) struct Heir(Option<(UpdateId, Option<InstanceType>)>);

fn finds_no_room(hand: &InHand) -> bool {
    hand.step.out_of_service()
        && hand.started_type.is_none()
        && hand.failed_starts.iter().any(|failed| lacks_capacity(&failed.code))
}

impl Driver {
    /// Reads the request in whose favour this update is to end, once, where that may help the node in hand.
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
            Err(error) => tracing::debug!(%error, "what the next update wants cannot be read yet"),
        }
    }

    /// The type that the next update wants for the node in hand.
    pub(super) fn type_of_the_heir(&self) -> Option<&InstanceType> {
        self.heir.0.as_ref()?.1.as_ref()
    }
}
