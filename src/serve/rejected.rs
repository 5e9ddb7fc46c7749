//! Tracks the requests that were rejected before a worker was assigned.
//!
//! No stream lists these requests, so the end of `$all` is read once, on the first client request. A subscription then
//! delivers new rejections for as long as clients keep polling.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;

use super::cache::Summary;
use super::on_demand::{OnDemand, on_demand};
use crate::app::failure::Failure;
use crate::app::tracked::Tracked;
use crate::app::waiting_requests::{can_end_unassigned, rejected_among, rejected_requests};
use crate::domain::ids::{ClusterName, UPDATE_PREFIX, UpdateId};
use crate::ports::{Clock, EventLog, Feed, StartFrom};
use crate::views::trouble::LiveObservations;

/// Minimum interval between refreshes, regardless of the number of clients.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of a snapshot that is served without waiting, so that a client that polls every few seconds never waits.
const MAX_AGE: Duration = Duration::from_secs(10);

/// Time without a client request after which the subscription is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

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
        let mut subscription: Option<Subscription> = None;
        let mut has_succeeded = false;
        loop {
            if timeout(IDLE_TIMEOUT, publisher.requested()).await.is_err() {
                subscription = None;
                continue;
            }

            let started = clock.now();
            let result = async {
                let subscription = match &mut subscription {
                    Some(subscription) => subscription,
                    None => subscription.insert(Subscription::open(&clusters, &*log, &*clock).await?),
                };
                subscription.refresh(&clusters, &*log, &*clock).await?;
                Ok::<_, Failure>(subscription.summaries(&*clock))
            };

            match result.await {
                Ok(summaries) => {
                    has_succeeded = true;
                    publisher.publish(started, Some(summaries));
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

struct Subscription {
    feed: mpsc::Receiver<Feed>,
    /// Updates that the subscription has reported and that have not been read yet.
    pending: Vec<UpdateId>,
    /// Newest first.
    rejected: Vec<Tracked>,
}

impl Subscription {
    async fn open(clusters: &[ClusterName], log: &dyn EventLog, clock: &dyn Clock) -> Result<Self, Failure> {
        let end = log.end_of_log().await.map_err(Failure::from)?;
        let feed = log.subscribe(end.map_or(StartFrom::Beginning, StartFrom::After), &[UPDATE_PREFIX]).await;
        let rejected = rejected_requests(log, clock, clusters, MAX_KEPT, warn).await?;
        Ok(Self { feed, pending: Vec::new(), rejected })
    }

    async fn refresh(
        &mut self,
        clusters: &[ClusterName],
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<(), Failure> {
        while let Ok(item) = self.feed.try_recv() {
            if let Feed::Event(event) = item
                && can_end_unassigned(&event.event_type)
                && let Some(update) = UpdateId::from_stream(&event.stream)
            {
                self.pending.push(update);
            }
        }
        self.pending.retain(|update| self.rejected.iter().all(|known| known.update != *update));

        let candidates = self.pending.iter().rev().copied().collect();
        let mut newest = rejected_among(candidates, log, clock, clusters, MAX_KEPT, warn).await?;
        self.pending.clear();

        newest.append(&mut self.rejected);
        newest.truncate(MAX_KEPT);
        self.rejected = newest;
        Ok(())
    }

    fn summaries(&self, clock: &dyn Clock) -> Vec<Summary> {
        let summarize = |tracked: &Tracked| {
            let request = tracked.state().request.as_ref()?;
            Some(Summary::of(&request.cluster, tracked.account(&LiveObservations::default(), clock)))
        };
        self.rejected.iter().filter_map(summarize).collect()
    }
}
