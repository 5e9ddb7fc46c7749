//! Parks an update that needs an operator's attention, which sends an alert.

use std::time::Duration;

use super::{Proposal, record, wait};
use crate::domain::reason::{self, Code};
use crate::domain::time::{Moment, lasting};
use crate::event::*;
use crate::lifecycle::limits::{DELAY_CALLS_AFTER, HOLD_CALLS_AFTER};
use crate::lifecycle::state::State;

/// Whether the update is parked with this code.
pub(super) fn is_parked_for(state: &State, code: &str) -> bool {
    state.parked.as_ref().is_some_and(|parked| parked.code == code)
}

/// Whether the last recorded delay has this code.
pub(super) fn is_delayed_for(state: &State, code: &str) -> bool {
    state.delayed.as_ref().is_some_and(|delay| delay.reason == code)
}

pub(super) fn park(code: Code, found: String, remedy: &str) -> Proposal {
    record(UpdateParked { code: code.into(), found, remedy: remedy.into(), gate: None, unresponsive: Vec::new() })
}

/// Parks the update, or waits for an operator if it is already parked with this code.
pub(super) fn parked(state: &State, code: Code, found: String, remedy: &str) -> Proposal {
    // A rollback request makes the recorded remedy obsolete, so the update is parked again after such a request.
    let is_remedy_current = state.parked_at.is_none_or(|parked_at| state.rollback_at < Some(parked_at));
    if is_parked_for(state, code.as_str()) && is_remedy_current {
        return wait(state, code, found, vec![]);
    }
    park(code, found, remedy)
}

/// Parks an update that has been delayed for too long, whatever the cause. The limit is shorter while a node is out of
/// service.
pub(super) fn park_if_delayed_too_long(next: Proposal, state: &State, now: Moment) -> Proposal {
    let Some(waiting) = next.waiting() else { return next };
    let is_intentional = [reason::WINDOW_CLOSED, reason::DWELLING].contains(&waiting.code);
    if !waiting.delay || is_intentional || state.parked.is_some() {
        return next;
    }

    let delayed_for = state.delayed_since().map_or(Duration::ZERO, |since| now.since(since));
    let out_of_service = state.current.as_ref().filter(|current| current.step.out_of_service());
    let limit = if out_of_service.is_some() { DELAY_CALLS_AFTER } else { HOLD_CALLS_AFTER };
    if delayed_for <= limit {
        return next;
    }

    let warning = out_of_service.map(|current| format!("{} is out of service: ", current.node)).unwrap_or_default();
    record(UpdateParked {
        code: waiting.code.into(),
        found: format!("the update has been waiting for {}: {}", lasting(delayed_for), waiting.detail),
        remedy: format!("{warning}fix the cause, and the update continues automatically"),
        gate: None,
        unresponsive: Vec::new(),
    })
}
