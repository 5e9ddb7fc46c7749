//! Parks an update that needs an operator's attention, which sends an alert.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::{DELAY_CALLS_AFTER, HOLD_CALLS_AFTER};
use super::super::state::State;
use super::{Proposal, record, wait};
use crate::domain::reason::{self, Code};
use crate::domain::time::{Moment, lasting};

pub(super) fn park(code: Code, found: String, remedy: &str) -> Proposal {
    record(UpdateParked { code: code.into(), found, remedy: remedy.into() })
}

/// Parks the update, or waits for an operator if it is already parked with this code. A rollback request makes the
/// recorded remedy obsolete, so the update is parked again after such a request.
pub(super) fn parked(state: &State, code: Code, found: String, remedy: &str) -> Proposal {
    match &state.parked {
        Some(p) if p.code == code.as_str() && state.parked_at.is_none_or(|at| state.rollback_at < Some(at)) => {
            wait(state, code, found, vec![])
        }
        Some(_) | None => park(code, found, remedy),
    }
}

/// Parks an update that has been delayed for too long, whatever the cause. The limit is shorter while a node is out of
/// service.
pub(super) fn park_if_delayed_too_long(next: Proposal, state: &State, now: Moment) -> Proposal {
    let Some(waiting) = next.waiting() else { return next };
    let held = state.delayed_since().map_or(Duration::ZERO, |since| now.since(since));
    let out = state.in_hand.as_ref().filter(|current| current.step.out_of_service());
    let is_long = held > if out.is_some() { DELAY_CALLS_AFTER } else { HOLD_CALLS_AFTER };
    let is_intentional = [reason::WINDOW_CLOSED, reason::DWELLING].contains(&waiting.code);
    if !waiting.delay || is_intentional || !is_long || state.parked.is_some() {
        return next;
    }
    let out = out.map(|current| format!("{} is out of service: ", current.node)).unwrap_or_default();
    let found = format!("the update has been waiting for {}: {}", lasting(held), waiting.detail);
    let remedy = format!("{out}fix the cause, and the update continues automatically");
    record(UpdateParked { code: waiting.code.into(), found, remedy })
}
