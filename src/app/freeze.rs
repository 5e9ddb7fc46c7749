//! Sets and lifts the change freeze of a cluster.

use crate::app::append::append_event;
use crate::app::failure::Failure;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog};
use crate::worker::{CLUSTER_FROZEN, CLUSTER_THAWED, Freeze, Thaw, freeze_stream};

/// Records a change freeze. It replaces any freeze that is in effect.
pub(crate) async fn set_freeze(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    freeze: &Freeze,
) -> Result<(), Failure> {
    append_event(log, clock, &freeze_stream(cluster), CLUSTER_FROZEN, freeze).await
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
