//! What is for a person to see: it is told, and where it lasts somebody is called.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::{DELAY_CALLS_AFTER, HOLD_CALLS_AFTER};
use super::super::state::{DWELLING, State, WINDOW_CLOSED};
use super::{Next, record, wait};
use crate::domain::time::{Moment, lasting};

pub(super) fn park(code: &str, found: String, remedy: &str) -> Next {
    record(UpdateParked { code: code.into(), found, remedy: remedy.into() })
}

/// Calls a person, once, and waits for what they do. A rollback outdates the remedy, so it is recorded again then.
pub(super) fn parked(state: &State, code: &'static str, found: String, remedy: &str) -> Next {
    match &state.parked {
        Some(p) if p.code == code && state.parked_at.is_none_or(|at| state.rollback_at < Some(at)) => {
            wait(state, code, found, vec![])
        }
        Some(_) | None => park(code, found, remedy),
    }
}

/// What has held the update up for long is for a person to see, whatever it is. While a node is out of service it is sooner long than while all serve.
pub(super) fn held_for_long(next: Next, state: &State, now: Moment) -> Next {
    let Next::Wait(waiting) = &next else { return next };
    let held = state.delayed_seen.filter(|_| state.delayed.is_some()).map_or(Duration::ZERO, |since| now.since(since));
    let out = state.in_hand.as_ref().filter(|hand| hand.step.out_of_service());
    let is_long = held > if out.is_some() { DELAY_CALLS_AFTER } else { HOLD_CALLS_AFTER };
    let is_asked_for = [WINDOW_CLOSED, DWELLING].contains(&waiting.code);
    if !waiting.delay || is_asked_for || !is_long || state.parked.is_some() {
        return next;
    }
    let out = out.map(|hand| format!("{} is out of service: ", hand.node)).unwrap_or_default();
    let found = format!("the update has waited for {}: {}", lasting(held), waiting.detail);
    park(waiting.code, found, &format!("{out}repair the cause, and the update goes on by itself"))
}
