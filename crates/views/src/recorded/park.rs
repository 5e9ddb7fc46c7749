//! The last park of an update whose current node is down. The fold forgets it once the worker retries.

use crate::domain::reason::GROUP_SUSPENSION_LIFTED;
use crate::event::{Event, UpdateParked};
use crate::lifecycle::state::{Recorded, State, Step};
use crate::recorded::events;
use crate::update::History;

pub(crate) struct Park<'a> {
    pub event: &'a UpdateParked,
    /// Whether its cause has been resolved, although the node is still down.
    is_resolved: bool,
}

/// Whether the update has parked while the current node was down, and that node has not rejoined. That lasts while the
/// node boots for the second time, although the worker then needs no operator.
pub(crate) fn is_down_since_a_park(state: &State, history: &[Recorded]) -> bool {
    let is_booting = state.end.is_none() && state.current.as_ref().is_some_and(|node| node.step == Step::Started);
    let of_the_node =
        events(history).rev().map(|(_, event)| event).take_while(|e| !matches!(e, Event::NodeSelected(_)));
    let mut before_the_park = of_the_node.skip_while(|event| !matches!(event, Event::UpdateParked(_)));
    state.was_parked_for_its_node()
        || (is_booting && before_the_park.any(|event| matches!(event, Event::InstanceStarted(_))))
}

/// The last park that occurred while the current node was down.
pub(crate) fn last_park<'a>(state: &State, history: &'a [Recorded]) -> Option<Park<'a>> {
    if !is_down_since_a_park(state, history) {
        return None;
    }

    let mut is_resolved = false;
    for (_, event) in events(history).rev() {
        match event {
            Event::UpdateParked(parked) => {
                return Some(Park {
                    event: parked,
                    is_resolved: is_resolved && parked.code != GROUP_SUSPENSION_LIFTED,
                });
            }
            Event::NodeSelected(_) => return None,
            // The stop or start succeeded, so a different cause keeps the node down from here on.
            Event::InstanceStopped(_) | Event::InstanceStarted(_) => is_resolved = true,
            _ => {}
        }
    }
    None
}

/// The last park, if its cause still keeps the current node down.
pub(crate) fn ongoing_park<'a>(state: &State, history: &'a History) -> Option<&'a UpdateParked> {
    let park = last_park(state, history.recorded())?;
    (!park.is_resolved).then_some(park.event)
}
