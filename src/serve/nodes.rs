//! Polls the nodes of a cluster for their state, while clients request it.

use std::sync::Arc;
use std::time::Duration;

use super::on_demand::{OnDemand, on_demand};
use crate::domain::availability::ClusterPoll;
use crate::ports::Clock;
use crate::worker::ClusterPoller;

/// Minimum interval between polls. It is short enough to show a leader election, which takes one or two seconds.
const REFRESH_INTERVAL: Duration = Duration::from_millis(700);

/// Maximum age of a snapshot that is served without waiting. It is generous, because a stopped node delays every poll.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Time that a request waits for a poll, such as when the page is first opened.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(1500);

/// Starts the task that polls the nodes.
pub(super) fn watch(mut poller: ClusterPoller, clock: Arc<dyn Clock>) -> OnDemand<ClusterPoll> {
    let (publisher, nodes) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    tokio::spawn(async move {
        loop {
            publisher.requested().await;
            let started = clock.now();
            publisher.publish(started, poller.poll(&[], &*clock).await.clone());
        }
    });
    nodes
}
