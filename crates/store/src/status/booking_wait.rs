//! Explains what a booking waits for, if its own stream does not show that.

use crate::domain::reason::Code;
use crate::freeze::frozen;
use crate::ports::{Clock, EventLog, ReadError};
use crate::queue::Queue;
use crate::tracked::Tracked;
use crate::update::booking::Booking;
use crate::views::steps::apply_command;
use crate::views::why::{Why, booking_remedy, scheduled};

/// `None` if a due booking lacks only a worker, or its stream has the whole reason. The texts have no durations, so that
/// they change only with the cause.
pub(super) async fn booking_wait(
    tracked: &Tracked,
    booking: Booking<'_>,
    queue: &Queue,
    has_standing_worker: bool,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Option<Why>, ReadError> {
    let now = clock.wall();
    let cluster = &booking.request.cluster;
    if booking.request.starts_after(now) && !has_standing_worker {
        return Ok(Some(scheduled(booking.due_at).remedy(booking_remedy(cluster, &apply_command(tracked.update)))));
    }
    if booking.request.starts_after(now) || booking.is_missed(now) {
        return Ok(None);
    }

    let limit = format!("it is rejected unless it starts by {:.0}", booking.deadline);
    if let Some((active, _)) = queue.unfinished().into_iter().find(|(_, busy)| busy == cluster) {
        let why = Why::of(Code::CLUSTER_BUSY, format!("waits for update {active} to end; {limit}"));
        return Ok(Some(why.remedy(format!("check that update: `esdb-rollout status {active}`"))));
    }

    let freeze = frozen(log, cluster, now).await?;
    Ok(freeze.map(|freeze| Why::of(Code::FROZEN, format!("{}; {limit}", freeze.told(cluster, now)))))
}
