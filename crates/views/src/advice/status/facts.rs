//! What only the screens need beyond the status.

use jiff::ZonedDateTime;

use crate::domain::ids::UpdateId;
use crate::event::{Event, Gate, UpdateRequested};
use crate::lifecycle::state::State;
use crate::recorded::events;
use crate::recorded::leader::RecordedLeaders;
use crate::recorded::why::{Why, held_by_a_person};
use crate::text::audience::Audience;
use crate::text::line::Text;
use crate::update::History;
use crate::update::booking::Booking;

/// What only the frame needs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShortFacts {
    /// The requested gates that the update has not passed.
    pub gates: Vec<Gate>,
    pub leaders: RecordedLeaders,
    /// The pause that is in effect, or that no worker has read yet.
    pub pause: Option<Why>,
    /// The request's start time.
    pub not_before: Option<ZonedDateTime>,
    /// The request, while it is a booking.
    pub booked: Option<UpdateRequested>,
    /// What the command knows from other streams, or from its own run.
    pub notes: Vec<Text>,
}

impl ShortFacts {
    pub(super) fn of(update: UpdateId, history: &History, audience: &Audience) -> Self {
        let state = history.state();
        let paused = state.expected_pause().map(|pause| State { paused: Some(pause), ..state.clone() });
        Self {
            gates: upcoming_gates(history),
            leaders: RecordedLeaders::of(history),
            pause: paused.and_then(|paused| held_by_a_person(update, &paused, history.recorded())),
            not_before: start_time(state, audience),
            booked: Booking::of(state).map(|booking| booking.request.clone()),
            notes: Vec::new(),
        }
    }
}

impl super::UpdateStatus {
    /// Its start time, while that is still to come.
    pub fn start_time(&self) -> Option<&ZonedDateTime> {
        self.short.not_before.as_ref().filter(|start| start.timestamp() > self.status.at)
    }
}

fn start_time(state: &State, audience: &Audience) -> Option<ZonedDateTime> {
    if state.end.is_some() {
        return None;
    }

    let start = state.request.as_ref()?.not_before?;
    Some(start.to_zoned_datetime(audience.zone()))
}

fn upcoming_gates(history: &History) -> Vec<Gate> {
    let state = history.state();
    if state.end.is_some() || state.awaited.is_some() || state.cancelled.is_some() || state.goes_back() {
        return Vec::new();
    }

    let was_reached = |gate: Gate| {
        events(history.recorded()).any(|(_, event)| matches!(event, Event::ApprovalAwaited(e) if e.gate == gate))
    };
    let requested = state.request.iter().flat_map(|request| request.gates.iter().flatten());
    requested.copied().filter(|gate| *gate == Gate::EachNode || !was_reached(*gate)).collect()
}
