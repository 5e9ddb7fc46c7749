//! Sets and lifts the change freeze of a cluster.

use crate::app::append::append_event;
use crate::app::failure::Failure;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog, ReadError};
use crate::worker::{CLUSTER_FROZEN, CLUSTER_THAWED, Freeze, Thaw, freeze_stream, frozen};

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
    let previous = frozen(log, cluster, clock.wall()).await.inspect_err(warn).ok().flatten();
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
