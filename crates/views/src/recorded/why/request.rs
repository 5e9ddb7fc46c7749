//! Describes a request that has no plan yet.

use super::Why;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason::Code;
use crate::lifecycle::state::State;
use crate::text::commands::apply_command;
use crate::text::{seconds_between, short_seconds};
use crate::update::booking::Booking;

pub(super) fn not_started(update: UpdateId, state: &State, now: jiff::Timestamp) -> Option<Why> {
    if state.plan.is_some() {
        return None;
    }
    if state.last.is_none() {
        return Some(Why::of(Code::NO_REQUEST, "the update's stream is empty"));
    }
    if let Some(bad) = &state.bad_request {
        return Some(Why::with_stored_code(&bad.code, bad.found.as_str()).remedy(bad.remedy.as_str()));
    }

    if let Some(booking) = Booking::of(state)
        && let Some(why) = booked(update, booking, now)
    {
        return Some(why);
    }

    let request = state.request.as_ref();
    if state.holder.is_none() {
        // Only the superseded update's own stream shows whether it has ended.
        let Some(old) = request.and_then(|r| r.supersedes) else { return Some(no_worker(update, state, now)) };
        let waits = format!("requested {} ago; starts when update {old} has ended", waited(state, now));
        return Some(Why::of(Code::WAITS_FOR_SUPERSEDED, waits).remedy(status_remedy(old)));
    }

    let not_before = request.and_then(|r| r.not_before).filter(|at| *at > now);
    Some(match not_before {
        Some(at) => scheduled(at),
        None => Why::of(Code::SURVEYING, "inspecting the cluster and its instances"),
    })
}

/// `None` for a due booking that supersedes an update, which it may be waiting for.
fn booked(update: UpdateId, booking: Booking<'_>, now: jiff::Timestamp) -> Option<Why> {
    if booking.request.starts_after(now) {
        return Some(scheduled(booking.due_at));
    }
    if booking.is_missed(now) {
        let detail = format!("overdue: it had to start by {:.0}, so the next worker rejects it", booking.deadline);
        return Some(
            Why::of(Code::START_MISSED, detail).remedy(format!("to withdraw it: `esdb-rollout cancel {update}`")),
        );
    }
    if booking.request.supersedes.is_some() {
        return None;
    }

    let detail = format!("overdue: no worker has picked up the update, which was due at {:.0}", booking.due_at);
    Some(Why::of(Code::NO_WORKER, detail).remedy(worker_remedy(&apply_command(update))))
}

pub fn scheduled(start: jiff::Timestamp) -> Why {
    Why::of(Code::NOT_BEFORE, format!("starts at {start}"))
}

/// The time since the request.
fn waited(state: &State, now: jiff::Timestamp) -> String {
    short_seconds(state.requested_at.map_or(0.0, |at| seconds_between(at, now)))
}

pub(super) fn status_remedy(other: UpdateId) -> String {
    format!("check that update: `esdb-rollout status {other}`")
}

pub fn no_worker(id: UpdateId, state: &State, now: jiff::Timestamp) -> Why {
    Why::of(Code::NO_WORKER, format!("no worker has picked up the update; requested {} ago", waited(state, now)))
        .remedy(worker_remedy(&apply_command(id)))
}

/// The remedy for a booking of a cluster that has no standing worker.
pub fn booking_remedy(cluster: &ClusterName, apply: &str) -> String {
    format!(
        "no standing worker serves {cluster}, so start one before then: `esdb-rollout worker`; or keep this command \
         running: `{apply}`"
    )
}

pub(crate) fn worker_remedy(apply: &str) -> String {
    format!(
        "start a worker that is configured for this event store and this cluster: `esdb-rollout worker`; without a \
         standing worker: `{apply}`"
    )
}
