//! Waits for a worker to accept or reject a request.

use std::time::Duration;

use crate::domain::ids::UpdateId;
use crate::event::Reason;
use crate::lifecycle::state::{End, State};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::tracked::Tracked;

/// Interval between polls for the worker's response.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until a request is rejected, planned or delayed, or until `timeout`. Returns the update as last read.
pub(crate) async fn await_response(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    timeout: Duration,
) -> Result<Tracked, ReadError> {
    let started = clock.now();
    let mut tracked = Tracked::empty(update);
    loop {
        let read = tracked.catch_up(log, clock).await;
        if has_response(tracked.state(), clock) {
            return Ok(tracked);
        }
        if clock.now().since(started) >= timeout {
            return read.map(|_| tracked);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn has_response(state: &State, clock: &dyn Clock) -> bool {
    let starts_later = || state.request.as_ref().is_some_and(|request| request.starts_after(clock.wall()));
    let waits = state.delayed.is_some() || (state.holder.is_some() && starts_later());
    state.end.is_some() || state.plan.is_some() || state.broken.is_some() || waits
}

/// Returns the reasons for which a worker rejected the request, if one did.
pub(crate) fn rejection(state: &State) -> Option<&[Reason]> {
    match &state.end {
        Some(End::Rejected(rejected)) => Some(&rejected.reasons),
        _ => None,
    }
}
