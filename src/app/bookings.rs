//! Says what will become of a cluster's bookings.

use crate::app::Warn;
use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::UpdateRequested;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::freeze::frozen;
use crate::store::reads::read_recent_admissions;
use crate::store::summaries::admitted_since;
use crate::store::tracked::Tracked;
use crate::store::waiting::{self, Search, bookings_among};
use crate::update::booking::Surroundings;
use crate::update::follow_up::Recent;
use crate::views::booking::notice;
use crate::views::notice::Notice;

/// A waiting booking, and what will become of it.
#[derive(Clone, Debug)]
pub(crate) struct Forecast {
    pub tracked: Tracked,
    pub notice: Notice,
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
    let replaced = planned.and_then(|request| request.supersedes);
    let is_kept = |tracked: &&Tracked| tracked.is_for(cluster) && Some(tracked.update) != replaced;
    let bookings = bookings_among(requests.iter().filter(is_kept).cloned().collect());
    let Some(oldest) = bookings.iter().map(|tracked| tracked.state().request_order).min() else {
        return Ok(Vec::new());
    };

    let now = clock.wall();
    let (admitted, admissions, freeze) = tokio::try_join!(
        admitted_since(log, cluster, oldest),
        read_recent_admissions(log, cluster, 1),
        frozen(log, cluster, now)
    )?;
    let active = match Admissions::fold(&admissions).active {
        Some(active) => Some(Tracked::read_unless_refused(log, clock, active).await?),
        None => None,
    };

    let unfinished = Vec::from_iter(bookings.iter().chain(&active).map(Tracked::as_recent));
    let surroundings = Surroundings {
        admitted: &admitted,
        unfinished: Recent(&unfinished),
        active: active.as_ref().map(|active| active.update),
        frozen_until: freeze.map(|freeze| freeze.until),
        planned,
        now,
    };
    let forecast = |tracked: &Tracked| {
        let booking = tracked.booking()?;
        let outlook = booking.outlook(tracked.as_recent(), surroundings);
        Some(Forecast { notice: notice(&tracked.progress(clock), booking, &outlook, now), tracked: tracked.clone() })
    };
    Ok(bookings.iter().filter_map(forecast).collect())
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
            warn(&format!("{cluster} has bookings, which cannot be checked: {error}; to see them: esdb-rollout list"));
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
) -> Vec<String> {
    let read = async {
        let bookings = waiting::bookings(log, clock, std::slice::from_ref(cluster), Search::Listed).await?;
        forecasts(cluster, &bookings, None, log, clock).await
    };
    match Box::pin(read).await {
        Ok(forecasts) => {
            let others = forecasts.iter().filter(|forecast| Some(forecast.tracked.update) != about);
            others.map(|forecast| forecast.notice.advice(clock.wall())).collect()
        }
        Err(error) => vec![format!("cannot read the bookings of {cluster}: {error}; to see them: esdb-rollout list")],
    }
}
