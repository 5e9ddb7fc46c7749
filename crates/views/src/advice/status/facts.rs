//! What only the screens need beyond the status.

use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

use crate::domain::ids::UpdateId;
use crate::event::{Event, Gate, UpdateRequested};
use crate::lifecycle::state::State;
use crate::recorded::events;
use crate::recorded::leader::RecordedLeaders;
use crate::recorded::why::{Why, held_by_a_person};
use crate::update::History;
use crate::update::booking::Booking;

/// What only the frame needs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShortFacts {
    /// The requested gates that the update has not passed.
    pub gates: Vec<Gate>,
    /// Whether it waits for an approval that `approve` can ask for.
    pub awaits_a_requested_approval: bool,
    pub leaders: RecordedLeaders,
    /// The pause that is in effect, or that no worker has read yet.
    pub pause: Option<Why>,
    /// The request's start time.
    pub not_before: Option<ZonedDateTime>,
    /// The request, while it is a booking.
    pub booked: Option<UpdateRequested>,
    /// What the command knows from other streams, or from its own run.
    pub notes: Vec<String>,
}

impl ShortFacts {
    pub(super) fn of(update: UpdateId, history: &History) -> Self {
        let state = history.state();
        let paused = state.expected_pause().map(|pause| State { paused: Some(pause), ..state.clone() });
        Self {
            gates: upcoming_gates(history),
            awaits_a_requested_approval: state.requested_approval().is_some(),
            leaders: RecordedLeaders::of(history),
            pause: paused.and_then(|paused| held_by_a_person(update, &paused, history.recorded())),
            not_before: start_time(state),
            booked: Booking::of(state).map(|booking| booking.request.clone()),
            notes: Vec::new(),
        }
    }
}

impl super::UpdateStatus {
    /// Shows its start time in this zone.
    #[must_use]
    pub fn in_zone(mut self, zone: TimeZone) -> Self {
        self.short.not_before = self.short.not_before.map(|start| start.with_time_zone(zone));
        self
    }

    /// Its start time, while that is still to come.
    pub fn start_time(&self) -> Option<&ZonedDateTime> {
        self.short.not_before.as_ref().filter(|start| start.timestamp() > self.status.at)
    }
}

fn start_time(state: &State) -> Option<ZonedDateTime> {
    if state.end.is_some() {
        return None;
    }

    let start = state.request.as_ref()?.not_before?;
    Some(start.to_zoned_datetime(TimeZone::UTC))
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
