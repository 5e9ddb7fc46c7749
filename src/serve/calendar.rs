//! Tracks each cluster's bookings, and its updates that may need an operator, for as long as clients keep polling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::on_demand::{OnDemand, on_demand};
use crate::app::attention::Unsettled;
use crate::app::bookings::{Forecast, forecasts};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::index;
use crate::store::waiting::{self, Search};

/// Minimum interval between refreshes, regardless of the number of clients.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum age of a snapshot that is served without waiting.
const MAX_AGE: Duration = Duration::from_secs(5);

pub(super) type Calendars = BTreeMap<ClusterName, ClusterCalendar>;

#[derive(Clone, Default)]
pub(super) struct ClusterCalendar {
    /// In the order of their start.
    pub bookings: Vec<Forecast>,
    pub unsettled: Arc<Unsettled>,
    /// What `unsettled` depends on: the last admission, the end of the index, and the bookings.
    version: Option<(Option<Revision>, Revision, Vec<UpdateId>)>,
}

/// After a failed read, the last values are published again. The cache of the updates reports the outage.
pub(super) fn watch(clusters: Vec<ClusterName>, log: Arc<dyn EventLog>, clock: Arc<dyn Clock>) -> OnDemand<Calendars> {
    let (publisher, cache) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    tokio::spawn(async move {
        let mut calendars = Calendars::new();
        loop {
            publisher.requested().await;

            let started = clock.now();
            if let Err(error) = refresh(&mut calendars, &clusters, &*log, &*clock).await {
                tracing::debug!(%error, "cannot read the bookings and the unsettled updates");
            }
            publisher.publish(started, calendars.clone());
        }
    });
    cache
}

async fn refresh(
    calendars: &mut Calendars,
    clusters: &[ClusterName],
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), ReadError> {
    let (requests, listed) =
        tokio::try_join!(waiting::bookings(log, clock, clusters, Search::Listed), index::end(log))?;
    for cluster in clusters {
        let calendar = calendars.entry(cluster.clone()).or_default();
        calendar.bookings = forecasts(cluster, &requests, None, log, clock).await?;

        let admitted = log.read_last(&cluster.admission_stream()).await?.map(|last| last.revision);
        let booked = calendar.bookings.iter().map(|booking| booking.tracked.update).collect();
        let version = Some((admitted, listed, booked));
        if calendar.version != version {
            calendar.unsettled = Arc::new(Unsettled::read(cluster, None, log, clock).await?);
            calendar.version = version;
        }
    }
    Ok(())
}
