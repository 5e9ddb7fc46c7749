//! Polls the metrics of restarted nodes, to learn whether they accept their peers' calls.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use crate::concurrent::read_each;
use crate::observer::{PollResult, pause};
use crate::perform::query_node;
use crate::ports::{Clock, ClusterAdmin};
use crate::update::{AcceptedCalls, PeerCallsPoll};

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
        let responses = read_each(&nodes, |(_, address)| query_node(address, admin.has_accepted_a_peer(address)));
        for ((node, _), response) in responses.await {
            let calls = match response {
                Some(Some(true)) => AcceptedCalls::AtLeastOne,
                Some(Some(false)) => AcceptedCalls::NoneYet,
                Some(None) => AcceptedCalls::Unreadable,
                None => continue,
            };
            _ = out.send(PollResult::PeerCalls(node.clone(), sent, calls)).await;
        }
        pause(every, &mut wanted).await;
    }
}
