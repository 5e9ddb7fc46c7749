//! Polls the nodes of a cluster for their state, while clients request it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::on_demand::{OnDemand, on_demand};
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{Address, InstanceId};
use crate::domain::time::Moment;
use crate::ports::{Clock, Fleet};
use crate::worker::ClusterPoller;

/// Minimum interval between polls. It is short enough to show a leader election, which takes one or two seconds.
const REFRESH_INTERVAL: Duration = Duration::from_millis(700);

/// Maximum age of a snapshot that is served without waiting. It is generous, because a stopped node delays every poll.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Time that a request waits for a poll, such as when the page is first opened.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(1500);

/// Minimum interval between the EC2 calls for the nodes that do not respond.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(10);

/// Time limit of those calls, which delay a poll.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the task that polls the nodes. With a `fleet`, it asks EC2 about those that do not respond.
pub(super) fn watch(
    mut poller: ClusterPoller,
    fleet: Option<Arc<dyn Fleet>>,
    clock: Arc<dyn Clock>,
) -> OnDemand<ClusterPoll> {
    let (publisher, nodes) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    tokio::spawn(async move {
        let mut instances = Instances::default();
        loop {
            publisher.requested().await;
            let started = clock.now();
            poller.poll(&[], &*clock).await;
            if let Some(fleet) = &fleet {
                instances.describe_if_due(&mut poller, &**fleet, started).await;
            }
            publisher.publish(started, instances.added_to(poller.latest()));
        }
    });
    nodes
}

/// The instances of the nodes that do not respond. The poller keeps their states from poll to poll, but not their IDs.
#[derive(Default)]
struct Instances {
    ids: BTreeMap<Address, InstanceId>,
    described_at: Option<Moment>,
}

impl Instances {
    async fn describe_if_due(&mut self, poller: &mut ClusterPoller, fleet: &dyn Fleet, now: Moment) {
        if poller.latest().unresponsive().next().is_none() {
            *self = Self::default();
            return;
        }
        if self.described_at.is_some_and(|at| now.since(at) < DESCRIBE_INTERVAL) {
            return;
        }

        self.described_at = Some(now);
        let result = tokio::time::timeout(DESCRIBE_TIMEOUT, poller.describe_silent(&[], fleet)).await;
        if !matches!(result, Ok(Ok(()))) {
            tracing::debug!(?result, "cannot describe the instances of the unresponsive nodes");
        }
        let described = poller.latest().unresponsive();
        self.ids.extend(described.filter_map(|node| Some((node.address.clone(), node.instance.clone()?))));
    }

    fn added_to(&self, poll: &ClusterPoll) -> ClusterPoll {
        let mut poll = poll.clone();
        for node in poll.nodes.iter_mut().chain(&mut poll.absent).filter(|node| node.instance.is_none()) {
            node.instance = self.ids.get(&node.address).cloned();
        }
        poll
    }
}
