//! What only a terminal's screens need beyond the status: from the history, and from the process that shows them.

use std::time::Duration;

use crate::aggregate::History;
use crate::foreground::BY_APPLY;
use crate::recorded::events;
use crate::recorded::leader::RecordedLeaders;
use crate::update::event::{Event, Gate};

/// What only the short screen needs from the history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShortFacts {
    /// The requested gates that the update has not passed.
    pub gates: Vec<Gate>,
    /// Whether it waits for an approval that `approve` can ask for.
    pub awaits_a_requested_approval: bool,
    pub leaders: RecordedLeaders,
    pub is_paused_by_apply: bool,
    /// Whether this process has already said why it pauses the update.
    pub is_pause_announced: bool,
}

impl ShortFacts {
    pub(super) fn of(history: &History) -> Self {
        let state = history.state();
        Self {
            gates: upcoming_gates(history),
            awaits_a_requested_approval: state.requested_approval().is_some(),
            leaders: RecordedLeaders::of(history),
            is_paused_by_apply: state.paused.as_ref().is_some_and(|pause| pause.by.as_deref() == Some(BY_APPLY)),
            is_pause_announced: false,
        }
    }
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

/// What the process that shows the display knows beyond the stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LiveFacts {
    /// The rest of the wait after a takeover by this process.
    pub continues_in: Option<Duration>,
    pub is_recovering: bool,
}
