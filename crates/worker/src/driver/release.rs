//! Ends a driver: releases the cluster of a finished update, or sets aside an update whose stream is gone.

use super::{Driver, NextIteration, READ_INTERVAL};
use crate::discovery::{StoreFailure, release};
use crate::domain::reason;

impl Driver {
    /// Releases the cluster and logs the update's result.
    pub(super) async fn finish(&mut self) -> NextIteration {
        match release(&self.worker, self.update, &self.cluster).await {
            Ok(true) => {}
            // Either another worker released the cluster, or the admission stream was deleted. An incremental read
            // would not reveal a deletion, so drop the cached state.
            Ok(false) => self.shared.queue.lock().await.forget(&self.cluster),
            Err(StoreFailure::Unavailable(why) | StoreFailure::Transient(why)) => {
                self.wait_log.log_once(reason::NOT_RELEASED, &why);
                return NextIteration::Sleep(READ_INTERVAL);
            }
            Err(StoreFailure::Permanent(why)) => {
                tracing::error!(why, "cannot release the cluster: no other update of it can start");
                self.shared.queue.lock().await.forget(&self.cluster);
            }
        }

        tracing::info!(verdict = self.aggregate.state().verdict().name(), "update finished");
        NextIteration::Exit
    }

    /// Abandons an update whose stream was deleted, because nothing more can be recorded for it. It may have left a
    /// node out of service, so its cluster stays locked until an operator releases it. Other clusters are unaffected.
    pub(super) async fn abandon_deleted_update(&mut self, found: &str) -> NextIteration {
        if self.aggregate.state().end.is_some() {
            return self.finish().await;
        }

        self.shared.queue.lock().await.put_aside(self.update, true);

        let node =
            self.aggregate.state().current.as_ref().map(|current| format!("{} was {}", current.node, current.step));
        let remedy = format!(
            "check that every instance of the cluster is running, then append UpdateReleased with {{\"update\":\"{}\"}} to {}",
            self.update,
            self.cluster.admission_stream()
        );
        tracing::error!(
            found,
            node,
            remedy,
            "the update cannot continue and may have left a node out of service; no other update of this cluster can start"
        );
        NextIteration::Exit
    }
}
