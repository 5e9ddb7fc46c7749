//! Describes a request that has no plan yet.

use super::Why;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::reason::Code;
use crate::lifecycle::state::State;
use crate::text;
use crate::text::line::Text;
use crate::text::suggestion::Suggestion;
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
        return Some(Why::of_reason(bad));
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
        let waits = text!("requested {} ago; starts when update {} has ended", waited(state, now), old);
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
        let detail =
            text!("overdue: it had to start by {}, so the next worker rejects it", Text::time(booking.deadline));
        return Some(
            Why::of(Code::START_MISSED, detail).remedy(text!("to withdraw it: `{}`", Suggestion::Cancel(update))),
        );
    }
    if booking.request.supersedes.is_some() {
        return None;
    }

    let detail = text!("overdue: no worker has picked up the update, which was due at {}", Text::time(booking.due_at));
    Some(Why::of(Code::NO_WORKER, detail).remedy(worker_remedy(update)))
}

pub fn scheduled(start: jiff::Timestamp) -> Why {
    Why::of(Code::NOT_BEFORE, text!("starts at {}", Text::time(start)))
}

/// The time since the request.
fn waited(state: &State, now: jiff::Timestamp) -> String {
    short_seconds(state.requested_at.map_or(0.0, |at| seconds_between(at, now)))
}

pub(super) fn status_remedy(other: UpdateId) -> Text {
    text!("check that update: `{}`", Suggestion::Status(other))
}

pub fn no_worker(id: UpdateId, state: &State, now: jiff::Timestamp) -> Why {
    Why::of(Code::NO_WORKER, format!("no worker has picked up the update; requested {} ago", waited(state, now)))
        .remedy(worker_remedy(id))
}

/// The remedy for a booking of a cluster that has no standing worker.
pub fn booking_remedy(cluster: &ClusterName, update: UpdateId) -> Text {
    text!(
        "no standing worker serves {cluster}, so start one before then: `{}`; or keep this command running: `{}`",
        Suggestion::Bare("worker"),
        Suggestion::Continue(update)
    )
}

fn worker_remedy(update: UpdateId) -> Text {
    text!(
        "start a worker that is configured for this event store and this cluster: `{}`; without a standing worker: `{}`",
        Suggestion::Bare("worker"),
        Suggestion::Continue(update)
    )
}
