//! Finds the commands of a single update by polling its stream, for a worker that is scoped to that update.

use std::collections::BTreeSet;
use std::time::Duration;

use super::commands::{Origin, PendingCommand};
use crate::domain::ids::UpdateId;
use crate::{Shared, Worker, WorkerError};

/// The interval between reads of the stream's last event.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Processes the update's request and later commands, as a standing worker would. Never returns.
pub(crate) async fn poll_commands(worker: Worker, shared: Shared, update: UpdateId) -> Result<(), WorkerError> {
    let mut processed = None;
    let mut truncated = BTreeSet::new();
    loop {
        match worker.log.read_last(&update.stream()).await {
            Ok(Some(last)) if Some(last.revision) > processed => {
                let mut pending =
                    PendingCommand::new(update, last.revision, Origin::Scope, Some(shared.clone()), worker.clock.now());
                pending.settle(&worker).await;
                pending.report_truncation(&mut truncated);
                processed = pending.seen;
                // The response may have released the cluster.
                shared.admission_signal.notify_one();
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%update, %error, "cannot read the update's last event"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
