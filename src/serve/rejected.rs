//! Tracks the requests that were rejected before a worker was assigned.
//!
//! They are read on the first client request, and kept up to date for as long as clients keep polling.

use std::sync::Arc;
use std::time::Duration;

use super::cache::Summary;
use super::on_demand::{OnDemand, on_demand};
use crate::app::rejected_requests::RejectedRequests;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog};
use crate::store::tracked::Tracked;

/// Minimum interval between refreshes, regardless of the number of clients.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of a snapshot that is served without waiting, so that a client that polls every few seconds never waits.
const MAX_AGE: Duration = Duration::from_secs(10);

/// Maximum number of rejected requests to keep.
const MAX_KEPT: usize = 100;

/// Tracks the rejected requests of `clusters`, newest first. The snapshot is `None` if every read so far has failed.
pub(super) fn watch(
    clusters: Vec<ClusterName>,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
) -> OnDemand<Option<Vec<Summary>>> {
    let (publisher, cache) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    tokio::spawn(async move {
        let mut requests = RejectedRequests::new(clusters, MAX_KEPT);
        let mut has_succeeded = false;
        loop {
            publisher.requested().await;

            let started = clock.now();
            match requests.refresh(&*log, &*clock, warn).await {
                Ok(()) => {
                    has_succeeded = true;
                    let summaries = requests.rejected.iter().filter_map(|tracked| summary(tracked, &*clock));
                    publisher.publish(started, Some(summaries.collect()));
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read the rejected requests");
                    if !has_succeeded {
                        publisher.publish(started, None);
                    }
                }
            }
        }
    });
    cache
}

fn warn(text: &str) {
    tracing::warn!("{text}");
}

fn summary(tracked: &Tracked, clock: &dyn Clock) -> Option<Summary> {
    let request = tracked.state().request.as_ref()?;
    Some(Summary::of(&request.cluster, tracked, clock))
}
