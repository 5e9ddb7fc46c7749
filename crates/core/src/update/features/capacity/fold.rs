//! The capacity reservations that were requested and not yet released. Only one node has reservations at a time.

use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::event::{CapacityRequested, CapacityReserved, Event};
use crate::update::fold::{Folded, IntentRecord, ends_a_node_update};

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct CapacityState {
    /// The node that the reservations are for, or `None` if nothing is reserved.
    pub node: Option<NodeName>,
    /// Whether the update of that node has ended.
    pub node_finished: bool,
    pub requests: Vec<ReservationRequest>,
    /// The latest `CapacityReleaseRequested`, and its attempt.
    pub release: Option<(IntentRecord, u32)>,
}

#[derive(Clone, Debug)]
pub(in crate::update) struct ReservationRequest {
    pub announced: IntentRecord,
    pub event: CapacityRequested,
    /// The outcome of the request, and when this process first saw it.
    pub result: Option<(Moment, CapacityReserved)>,
}

impl CapacityState {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        match folded.event {
            Some(Event::CapacityRequested(e)) => {
                self.node = Some(e.node.clone());
                self.node_finished = false;
                self.requests.push(ReservationRequest {
                    announced: folded.intent_record(),
                    event: e.clone(),
                    result: None,
                });
            }
            Some(Event::CapacityReserved(e)) => {
                if let Some(request) = self.requests.iter_mut().rfind(|r| r.announced.revision == e.request) {
                    request.result = Some((folded.recorded.seen, e.clone()));
                }
            }
            Some(Event::CapacityReleaseRequested(e)) => self.release = Some((folded.intent_record(), e.attempt)),
            Some(Event::CapacityReleased(_)) => *self = Self::default(),
            Some(event) if ends_a_node_update(event) => self.node_finished = true,
            _ => {}
        }
    }
}
