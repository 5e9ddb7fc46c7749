//! Polls the metrics of restarted nodes, to learn whether they and their peers accept each other's calls.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use crate::concurrent::read_each;
use crate::domain::ids::Address;
use crate::observer::{PollResult, pause};
use crate::perform::query_node;
use crate::ports::{Clock, ClusterAdmin, NodeError};
use crate::update::{MetricsRead, PeerCallsPoll};

/// Runs the poll that is `wanted`, until the task is aborted. A node that does not respond gives no result.
pub(crate) async fn watch_peer_calls(
    mut wanted: watch::Receiver<Option<PeerCallsPoll>>,
    admin: Arc<dyn ClusterAdmin>,
    clock: Arc<dyn Clock>,
    out: mpsc::Sender<PollResult>,
) {
    loop {
        let poll = wanted.borrow_and_update().clone();
        let Some(PeerCallsPoll { nodes, every }) = poll else {
            if wanted.changed().await.is_err() {
                return;
            }
            continue;
        };

        let sent = clock.now();
        let responses = read_each(&nodes, |(_, address)| query_node(address, read_metrics(&*admin, address)));
        for ((node, _), response) in responses.await {
            if let Some(read) = response {
                _ = out.send(PollResult::PeerCalls(node.clone(), sent, read)).await;
            }
        }
        pause(every, &mut wanted).await;
    }
}

/// Fails only if the node was not reached, which says nothing about its metrics.
async fn read_metrics(admin: &dyn ClusterAdmin, node: &Address) -> Result<MetricsRead, NodeError> {
    match admin.gossip_calls(node).await {
        Ok(Some(calls)) => Ok(MetricsRead::Counted(calls)),
        Ok(None) => Ok(MetricsRead::Absent),
        Err(error @ (NodeError::Status { .. } | NodeError::Other { .. })) => {
            tracing::debug!(%error, "cannot read the node's metrics");
            Ok(MetricsRead::Failed)
        }
        Err(error @ (NodeError::Refused { .. } | NodeError::TimedOut { .. } | NodeError::Tls { .. })) => Err(error),
    }
}
