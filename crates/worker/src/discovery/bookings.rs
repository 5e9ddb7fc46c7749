//! Decides when a booking is read again, and whether a due one may take its free cluster.

use std::time::Duration;

use jiff::Timestamp;

use crate::Worker;
use crate::domain::ids::UpdateId;
use crate::event::UpdateRequested;
use crate::ports::ReadError;
use crate::store::bookings::{Search, waiting};
use crate::store::freeze::frozen;
use crate::update::booking::Booking;

/// The longest sleep of a booking, because the wall clock may be set, or the machine may sleep, meanwhile.
const LONGEST_SLEEP: Duration = Duration::from_mins(1);

/// The time until the booking is due, or else until its limit has passed.
pub(super) fn next_change(booking: Booking<'_>, now: Timestamp) -> Duration {
    let next = match booking.request.not_before {
        Some(start) if start > now => start,
        Some(_) | None => booking.deadline,
    };
    let time_left = Duration::try_from(next.duration_since(now)).unwrap_or_default();
    LONGEST_SLEEP.min(time_left + Duration::from_millis(1))
}

/// Whether a freeze delays the booking. It never delays a rollback.
pub(super) async fn is_frozen(worker: &Worker, request: &UpdateRequested) -> Result<bool, ReadError> {
    if request.spec.rollback_of.is_some() {
        return Ok(false);
    }
    Ok(frozen(&*worker.log, &request.cluster, worker.clock.wall()).await?.is_some())
}

/// Whether another due booking of the cluster has an earlier start time.
pub(super) async fn is_behind_another(
    worker: &Worker,
    update: UpdateId,
    request: &UpdateRequested,
) -> Result<bool, ReadError> {
    let bookings = waiting(&*worker.log, &*worker.clock, std::slice::from_ref(&request.cluster), Search::All).await?;
    let Some(position) = bookings.iter().position(|tracked| tracked.update == update) else { return Ok(false) };

    let now = worker.clock.wall();
    let mut earlier = bookings[..position].iter().filter_map(|tracked| tracked.booking());
    Ok(earlier.any(|other| !other.request.starts_after(now) && !other.is_missed(now)))
}
