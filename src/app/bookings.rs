//! Says what will become of a cluster's bookings.

use crate::app::Warn;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::UpdateRequested;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::calendar::Calendar;
use crate::store::tracked::Tracked;
use crate::store::waiting::{self, Search};
use crate::update::booking::Outlook;
use crate::views::booking::{self, notice};
use crate::views::notice::Notice;
use crate::views::{Suggestion, Text, text};

/// A waiting booking, and what will become of it.
#[derive(Clone, Debug)]
pub(crate) struct Forecast {
    pub tracked: Tracked,
    pub notice: Notice,
    pub outlook: Outlook,
}

/// The forecasts for the bookings among the `requests` of a cluster, in the order of their start. A `planned` request
/// counts as made now.
pub(crate) async fn forecasts(
    cluster: &ClusterName,
    requests: &[Tracked],
    planned: Option<&UpdateRequested>,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<Forecast>, ReadError> {
    if !requests.iter().any(|tracked| tracked.is_for(cluster) && tracked.booking().is_some()) {
        return Ok(Vec::new());
    }

    let calendar = Box::pin(Calendar::among(cluster, requests, planned, log, clock)).await?;
    let forecast = |(tracked, outlook): (Tracked, _)| {
        let notice = notice(&tracked.progress(clock), tracked.booking()?, &outlook, clock.wall(), &clock.zone());
        Some(Forecast { notice, outlook, tracked })
    };
    Ok(calendar.bookings.into_iter().filter_map(forecast).collect())
}

/// The same for all bookings of the cluster.
pub(crate) async fn read_forecasts(
    cluster: &ClusterName,
    planned: Option<&UpdateRequested>,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<Forecast>, ReadError> {
    let bookings = waiting::bookings(log, clock, std::slice::from_ref(cluster), Search::Listed).await?;
    forecasts(cluster, &bookings, planned, log, clock).await
}

/// The notice that a booking will be rejected because of an unplanned change.
pub(crate) async fn overwrite_notice(
    tracked: &Tracked,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Option<Notice>, ReadError> {
    let Some(booking) = tracked.booking() else { return Ok(None) };
    let calendar = Calendar::read(&booking.request.cluster, log, clock).await?;
    Ok(match calendar.outlook(tracked.update) {
        Some(outlook @ (Outlook::Overwrites(_) | Outlook::Overtaken)) => {
            Some(notice(&tracked.progress(clock), booking, outlook, clock.wall(), &clock.zone()))
        }
        Some(_) | None => None,
    })
}

/// Names a booking, or the active update.
pub(crate) fn subject(tracked: &Tracked, clock: &dyn Clock) -> String {
    let progress = tracked.progress(clock);
    match tracked.booking() {
        Some(booked) => booking::subject(&progress, booked, clock.wall(), clock.zone()),
        None => format!("unfinished {} ({})", progress.what(), tracked.update),
    }
}

/// The notices of [`forecasts`], for a command that has another purpose.
pub(crate) async fn notices_among(
    cluster: &ClusterName,
    requests: &[Tracked],
    planned: Option<&UpdateRequested>,
    log: &dyn EventLog,
    clock: &dyn Clock,
    warn: Warn,
) -> Vec<Notice> {
    match Box::pin(forecasts(cluster, requests, planned, log, clock)).await {
        Ok(forecasts) => forecasts.into_iter().map(|forecast| forecast.notice).collect(),
        Err(error) => {
            warn(&format!("{cluster} has bookings, which cannot be checked: {error}; `list` shows them"));
            Vec::new()
        }
    }
}

/// One line for each of the cluster's bookings, other than the update that the command is `about`.
pub(crate) async fn booking_lines(
    cluster: &ClusterName,
    about: Option<UpdateId>,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Vec<Text> {
    match Box::pin(read_forecasts(cluster, None, log, clock)).await {
        Ok(forecasts) => {
            let others = forecasts.iter().filter(|forecast| Some(forecast.tracked.update) != about);
            others.map(|forecast| forecast.notice.advice(clock.wall())).collect()
        }
        Err(error) => {
            vec![text!("cannot read the bookings of {cluster}: {error}; to see them: {}", Suggestion::Bare("list"))]
        }
    }
}
