//! Finds requests that no worker has picked up, and checks whether a worker is running. Warnings go to stderr.

use crate::app::waiting_requests::missing_worker;
pub use crate::cli::compat::store::{never_obeyed, refused, say_if_not_initialised, untaken};
use crate::cli::output::print::note;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog};
use crate::update::event::Reason;

/// Returns the reason why no worker would pick up a request for `cluster` now.
///
/// Returns `None` if a worker for `cluster` is sending heartbeats, or if heartbeats cannot be read.
pub async fn unattended(log: &dyn EventLog, clock: &dyn Clock, cluster: &ClusterName) -> Option<Reason> {
    missing_worker(log, clock, cluster, note).await
}
