//! Sets and lifts the change freeze of a cluster.

use crate::app::Warn;
use crate::app::append::append_event;
use crate::app::failure::Failure;
use crate::app::names::configured_clusters;
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::heartbeats::was_served;
use crate::store::streams::freeze_stream;
use crate::worker::{CLUSTER_FROZEN, CLUSTER_THAWED, Freeze, Thaw, frozen};

/// Refuses a cluster that neither the configuration nor the event store knows, because its freeze would block nothing.
/// A freeze is urgent, so a failure to find that out is only a warning.
pub(crate) async fn require_known_cluster(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    cluster: &ClusterName,
    warn: Warn,
) -> Result<(), Failure> {
    if config.clusters.is_empty() || config.clusters.contains_key(cluster) {
        return Ok(());
    }
    match is_in_store(log, clock, cluster).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::usage(format!(
            "nothing was frozen: cluster {cluster} is not configured, and has no update or worker in this event store"
        ))
        .with_remedy(format!(
            "use --cluster with one of {}, or name the configuration of {cluster} with --config",
            configured_clusters(config)
        ))),
        Err(error) => {
            warn(&format!(
                "warning: cluster {cluster} is not configured, and this may not be its event store, so the freeze may \
                 block nothing: {error}"
            ));
            Ok(())
        }
    }
}

/// Whether an admission or a heartbeat has the cluster's name.
async fn is_in_store(log: &dyn EventLog, clock: &dyn Clock, cluster: &ClusterName) -> Result<bool, String> {
    let last_admission = log.read_last(&cluster.admission_stream()).await.map_err(|error| error.to_string())?;
    if last_admission.is_some() {
        return Ok(true);
    }

    was_served(log, cluster, clock.wall()).await.map_err(|error| error.to_string())
}

/// Records a change freeze. It replaces any freeze that is in effect.
pub(crate) async fn set_freeze(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    freeze: &Freeze,
) -> Result<(), Failure> {
    append_event(log, clock, &freeze_stream(cluster), CLUSTER_FROZEN, freeze).await
}

/// Like [`set_freeze`], and returns the previous freeze if the new one shortens it.
///
/// A freeze is urgent, so the new one is set even if the previous one cannot be read. The read error is passed to
/// `warn`.
pub(crate) async fn replace_freeze(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    freeze: &Freeze,
    warn: impl FnOnce(&ReadError),
) -> Result<Option<Freeze>, Failure> {
    let previous = match frozen(log, cluster, clock.wall()).await {
        Ok(previous) => previous,
        Err(error) => {
            warn(&error);
            None
        }
    };

    set_freeze(log, clock, cluster, freeze).await?;
    Ok(previous.filter(|previous| previous.until > freeze.until))
}

/// Ends a change freeze early.
pub(crate) async fn lift_freeze(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    thaw: &Thaw,
) -> Result<(), Failure> {
    append_event(log, clock, &freeze_stream(cluster), CLUSTER_THAWED, thaw).await
}
