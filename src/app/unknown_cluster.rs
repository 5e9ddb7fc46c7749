//! Tells a mistyped cluster name from a cluster that has no update.

use crate::app::admissions::recent_admissions;
use crate::app::failure::Failure;
use crate::app::names::configured_clusters;
use crate::app::waiting_requests::unassigned_requests;
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog};
use crate::store::heartbeats::was_served;
use crate::views::plain;

/// The message for a cluster that neither the configuration nor the event store knows.
pub(crate) async fn unknown_cluster(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    cluster: &ClusterName,
) -> Result<Option<String>, Failure> {
    let requests = unassigned_requests(log, clock, std::slice::from_ref(cluster), |warning| tracing::debug!(warning));
    // The requests are read before the admissions, because a worker may admit one meanwhile.
    let is_known = config.clusters.is_empty()
        || config.clusters.contains_key(cluster)
        || !Box::pin(requests).await?.is_empty()
        || recent_admissions(log, cluster, 1).await?.last.is_some()
        || was_served(log, cluster, clock.wall()).await == Ok(true);
    if is_known {
        return Ok(None);
    }
    Ok(Some(plain(&format!(
        "cluster {cluster} is not configured, and has no updates in this event store; use --cluster with one of {}",
        configured_clusters(config)
    ))))
}
