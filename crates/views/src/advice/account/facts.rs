//! What only a terminal's screens need beyond the status: from the history, and from the process that shows them.

use std::time::Duration;

use crate::aggregate::{History, Operation};
use crate::domain::ec2::lacks_capacity;
use crate::foreground::BY_APPLY;
use crate::recorded::events;
use crate::recorded::leader::RecordedLeaders;
use crate::update::event::{Event, Gate, UpdateRequested};

/// What only the short screen needs from the history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShortFacts {
    /// The requested gates that the update has not passed.
    pub gates: Vec<Gate>,
    pub sold_out: Option<SoldOut>,
    /// Whether it waits for an approval that `approve` can ask for.
    pub awaits_a_requested_approval: bool,
    pub leaders: RecordedLeaders,
    pub is_paused_by_apply: bool,
    /// Whether this process has already said why it pauses the update.
    pub is_pause_announced: bool,
}

/// A resize that has failed because EC2 had no capacity for the new type.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SoldOut {
    pub cause: String,
    /// The same request, with other types to try.
    pub command: String,
}

impl ShortFacts {
    pub(super) fn of(history: &History) -> Self {
        let state = history.state();
        Self {
            gates: upcoming_gates(history),
            sold_out: SoldOut::of(history),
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

impl SoldOut {
    fn of(history: &History) -> Option<Self> {
        let state = history.state();
        let spec = history.update().spec();
        let failure = state.failure.as_ref()?;
        let is_resize = spec.operation == Operation::Resize && spec.rolls_back.is_none();
        let ended_without_capacity = state.end.is_some() && lacks_capacity(&failure.code);
        if !is_resize || !ended_without_capacity || state.rollback_failed {
            return None;
        }

        let mut earlier = events(history.recorded()).rev().filter(|(recorded, _)| recorded.revision < failure.revision);
        let node = earlier.find_map(|(_, event)| match event {
            Event::InstanceStartFailed(start) => Some(&start.node),
            _ => None,
        })?;
        let member = state.member(node)?;
        let request = state.request.as_ref()?;

        let has_fallbacks = request.fallback_types.as_ref().is_some_and(|types| !types.is_empty());
        let fallbacks = if has_fallbacks { " or a fallback type" } else { "" };
        let zone = member.zone.as_ref().map(|zone| format!(" in {zone}")).unwrap_or_default();
        let with_other_types = UpdateRequested { fallback_types: Some(vec!["TYPE".into()]), ..request.clone() };
        Some(Self {
            cause: format!("EC2 had no capacity for {}{fallbacks}{zone} [{}]", member.new_type, failure.code),
            command: spec.apply_command(&with_other_types),
        })
    }
}

/// What the process that shows the display knows beyond the stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LiveFacts {
    /// The rest of the wait after a takeover by this process.
    pub continues_in: Option<Duration>,
    pub is_recovering: bool,
}
