//! Tracks the requests that were rejected before a worker was assigned.
//!
//! No other stream lists them. The end of `$all` is read once, on the first client request. A subscription then
//! delivers new rejections for as long as clients keep polling.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;

use super::board::Summary;
use super::on_demand::{OnDemand, on_demand};
use crate::app::failure::Failure;
use crate::app::tracked::Tracked;
use crate::app::waiting_requests::{can_end_unassigned, rejected_among, rejected_requests};
use crate::domain::ids::{ClusterName, UPDATE_PREFIX, UpdateId};
use crate::ports::{Clock, EventLog, Feed, StartFrom};
use crate::views::trouble::Heard;

/// Minimum interval between refreshes, regardless of the number of clients.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Maximum age of a snapshot that is served without waiting, so that a client that polls every few seconds never waits.
const FRESH: Duration = Duration::from_secs(10);

/// Time without a client request after which the subscription is dropped.
const LOOKED_AT: Duration = Duration::from_secs(5 * 60);

/// Maximum number of rejected requests to keep.
const MOST: usize = 100;

/// Tracks the rejected requests of `clusters`, newest first. The snapshot is `None` if every read so far has failed.
pub(super) fn watch(
    clusters: Vec<ClusterName>,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
) -> OnDemand<Option<Vec<Summary>>> {
    let (looker, shown) = on_demand(AGAIN_AFTER, FRESH, clock.clone());
    tokio::spawn(async move {
        let mut listening: Option<Listening> = None;
        let mut has_succeeded = false;
        loop {
            if timeout(LOOKED_AT, looker.asked()).await.is_err() {
                listening = None;
                continue;
            }
            let began = clock.now();
            let looked = async {
                let listening = match &mut listening {
                    Some(listening) => listening,
                    None => listening.insert(Listening::begin(&clusters, &*log, &*clock).await?),
                };
                listening.go_on(&clusters, &*log, &*clock).await?;
                Ok::<_, Failure>(listening.summaries(&*clock))
            };
            match looked.await {
                Ok(summaries) => {
                    has_succeeded = true;
                    looker.show(began, Some(summaries));
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read the rejected requests");
                    if !has_succeeded {
                        looker.show(began, None);
                    }
                }
            }
        }
    });
    shown
}

fn warn(text: &str) {
    tracing::warn!("{text}");
}

struct Listening {
    feed: mpsc::Receiver<Feed>,
    /// Updates that the subscription has reported and that have not been read yet.
    told: Vec<UpdateId>,
    found: Vec<Tracked>,
}

impl Listening {
    async fn begin(clusters: &[ClusterName], log: &dyn EventLog, clock: &dyn Clock) -> Result<Self, Failure> {
        let end = log.end_of_log().await.map_err(Failure::from)?;
        let feed = log.subscribe(end.map_or(StartFrom::Beginning, StartFrom::After), &[UPDATE_PREFIX]).await;
        Ok(Self { feed, told: Vec::new(), found: rejected_requests(log, clock, clusters, MOST, warn).await? })
    }

    async fn go_on(&mut self, clusters: &[ClusterName], log: &dyn EventLog, clock: &dyn Clock) -> Result<(), Failure> {
        while let Ok(item) = self.feed.try_recv() {
            if let Feed::Event(event) = item
                && can_end_unassigned(&event.event_type)
            {
                self.told.extend(UpdateId::from_stream(&event.stream));
            }
        }
        self.told.retain(|update| self.found.iter().all(|found| found.update != *update));
        let mut news =
            rejected_among(self.told.iter().rev().copied().collect(), log, clock, clusters, MOST, warn).await?;
        self.told.clear();
        news.append(&mut self.found);
        news.truncate(MOST);
        self.found = news;
        Ok(())
    }

    fn summaries(&self, clock: &dyn Clock) -> Vec<Summary> {
        let of = |followed: &Tracked| {
            let cluster = &followed.state().request.as_ref()?.cluster;
            Some(Summary::of(cluster, followed.account(&Heard::default(), clock)))
        };
        self.found.iter().filter_map(of).collect()
    }
}
