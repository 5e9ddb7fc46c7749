//! The last park of an update whose current node is down. The fold forgets it once the worker retries.

use crate::domain::reason::GROUP_SUSPENSION_LIFTED;
use crate::event::{Event, UpdateParked};
use crate::lifecycle::state::{Recorded, State};
use crate::recorded::events;
use crate::update::History;

pub(crate) struct Park<'a> {
    pub event: &'a UpdateParked,
    /// Whether its cause has been resolved, although the node is still down.
    is_resolved: bool,
}

/// The last park that occurred while the current node was down.
pub(crate) fn last_park<'a>(state: &State, history: &'a [Recorded]) -> Option<Park<'a>> {
    if !state.was_parked_for_its_node() {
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
