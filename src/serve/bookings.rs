//! Tracks the bookings that wait, for as long as clients keep polling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::on_demand::{OnDemand, on_demand};
use crate::app::bookings::{Forecast, forecasts};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::waiting::{self, Search};
use crate::views::notice::{Notice, Severity};

/// Minimum interval between refreshes, regardless of the number of clients.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum age of a snapshot that is served without waiting.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Each cluster's bookings, in the order of their start.
pub(super) type Bookings = BTreeMap<ClusterName, Vec<Forecast>>;

/// A booking that has not started.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct BookingView {
    update: UpdateId,
    /// The request in words, such as `resize to m6i.xlarge`.
    what: String,
    /// Its start time or the time of its request, whichever is later.
    #[cfg_attr(test, schemars(with = "crate::domain::time::TimestampSchema"))]
    due_at: jiff::Timestamp,
    by: Option<String>,
    why: Option<String>,
    /// Present if it is due, or will be delayed or rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<Notice>,
}

impl BookingView {
    pub fn of(Forecast { tracked, notice, .. }: &Forecast, clock: &dyn Clock) -> Option<Self> {
        let booking = tracked.booking()?;
        Some(Self {
            update: tracked.update,
            what: tracked.progress(clock).what(),
            due_at: booking.due_at,
            by: booking.request.by.clone(),
            why: booking.request.why.clone(),
            warning: (notice.severity != Severity::Info).then(|| notice.clone()),
        })
    }
}

/// After a failed read, the last bookings are published again. The cache of the updates reports the outage.
pub(super) fn watch(clusters: Vec<ClusterName>, log: Arc<dyn EventLog>, clock: Arc<dyn Clock>) -> OnDemand<Bookings> {
    let (publisher, cache) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    tokio::spawn(async move {
        let mut bookings = Bookings::new();
        loop {
            publisher.requested().await;

            let started = clock.now();
            match read(&clusters, &*log, &*clock).await {
                Ok(read) => bookings = read,
                Err(error) => tracing::debug!(%error, "cannot read the bookings"),
            }
            publisher.publish(started, bookings.clone());
        }
    });
    cache
}

async fn read(clusters: &[ClusterName], log: &dyn EventLog, clock: &dyn Clock) -> Result<Bookings, ReadError> {
    let requests = waiting::bookings(log, clock, clusters, Search::Listed).await?;
    let mut bookings = Bookings::new();
    for cluster in clusters {
        bookings.insert(cluster.clone(), forecasts(cluster, &requests, None, log, clock).await?);
    }
    Ok(bookings)
}
