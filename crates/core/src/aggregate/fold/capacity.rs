//! The capacity reservations that were requested, and not yet released. They are for one node at a time.

use super::{Announcement, Folded};
use crate::aggregate::{CapacityReserved, Extension};
use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::update::event::{CapacityRequested, Event};

#[derive(Clone, Debug, Default)]
pub(in crate::aggregate) struct CapacityState {
    /// `None`: nothing is reserved.
    pub node: Option<NodeName>,
    /// Whether that node's turn has ended.
    pub turn_ended: bool,
    pub requests: Vec<ReservationRequest>,
    /// The latest `CapacityReleaseRequested`, and its attempt.
    pub release: Option<(Announcement, u32)>,
}

#[derive(Clone, Debug)]
pub(in crate::aggregate) struct ReservationRequest {
    pub announced: Announcement,
    pub event: CapacityRequested,
    /// Its outcome, and when this process first saw that.
    pub result: Option<(Moment, CapacityReserved)>,
}

impl CapacityState {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        match (folded.event, folded.extension) {
            (Some(Event::CapacityRequested(e)), _) => {
                (self.node, self.turn_ended) = (Some(e.node.clone()), false);
                self.requests.push(ReservationRequest {
                    announced: folded.announcement(),
                    event: e.clone(),
                    result: None,
                });
            }
            (_, Some(Extension::CapacityReserved(e))) => {
                if let Some(request) = self.requests.iter_mut().rfind(|r| r.announced.revision == e.request) {
                    request.result = Some((folded.recorded.seen, e.clone()));
                }
            }
            (Some(Event::CapacityReleaseRequested(e)), _) => self.release = Some((folded.announcement(), e.attempt)),
            (Some(Event::CapacityReleased(_)), _) => *self = Self::default(),
            (Some(event), _) if super::ends_a_turn(event) => self.turn_ended = true,
            _ => {}
        }
    }
}
