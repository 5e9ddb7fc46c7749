//! Whether a worker was watching when a recorded outage began and ended.

use jiff::Timestamp;

use crate::event::Event;
use crate::recorded::events;
use crate::update::{History, Outage};

/// A worker's first poll of a member has timed out within this many seconds of its assignment.
const FIRST_POLL_SECONDS: f64 = 5.0;

fn is_first_poll(at: Timestamp, assigned_at: Timestamp) -> bool {
    at.duration_since(assigned_at).as_secs_f64().abs() <= FIRST_POLL_SECONDS
}

/// Whether a worker found the outage with its first poll, so that it may have begun earlier than recorded.
pub fn began_unwatched(outage: &Outage, history: &History) -> bool {
    events(history.recorded()).any(|(recorded, event)| match event {
        Event::UpdatePlanned(_) => outage.since <= recorded.at,
        Event::WorkerAssigned(_) => is_first_poll(outage.since, recorded.at),
        _ => false,
    })
}

/// Whether a later worker found the outage over with its first poll, so that it may have ended earlier than recorded.
pub fn ended_unwatched(outage: &Outage, history: &History) -> bool {
    let Some(until) = outage.until else { return false };
    let mut takeovers = events(history.recorded())
        .filter(|(recorded, event)| matches!(event, Event::WorkerAssigned(_)) && recorded.at > outage.since);
    takeovers.any(|(recorded, _)| is_first_poll(until, recorded.at))
}
