//! Tells the updates that an operator requested from those that any database user may have written.
//!
//! Workers reject the latter. No command may continue or repeat one either, because an operator would then run a
//! request of another user's choice.

use crate::app::admissions::admissions;
use crate::app::failure::Failure;
use crate::app::tracked::Tracked;
use crate::codec::access::{Restriction, not_reserved};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::ports::EventLog;
use crate::worker::{is_reserved, restriction_if_readable};

/// The event store's restriction, as read once for any number of updates.
pub(crate) struct Trust(Option<Restriction>);

impl Trust {
    pub async fn read(log: &dyn EventLog) -> Result<Self, Failure> {
        Ok(Self(restriction_if_readable(log).await?))
    }

    /// Whether an update is reserved, was admitted, or needs no reservation.
    pub async fn covers(&self, log: &dyn EventLog, update: UpdateId, cluster: &ClusterName) -> Result<bool, Failure> {
        if !self.0.as_ref().is_some_and(|restriction| restriction.requires_reservation(cluster)) {
            return Ok(true);
        }

        // The admissions come first, because a takeover must not depend on the list of reservations.
        if admissions(log, cluster).await?.ever.contains(&update) {
            return Ok(true);
        }
        Ok(is_reserved(log, update).await?)
    }

    /// Refuses an update that is not [covered](Self::covers). One without a cluster cannot run anyway.
    pub async fn require(&self, log: &dyn EventLog, tracked: &Tracked) -> Result<(), Failure> {
        let update = tracked.update;
        let Some(cluster) = tracked.cluster() else { return Ok(()) };
        if self.covers(log, update, cluster).await? {
            return Ok(());
        }

        let reason = not_reserved();
        Err(Failure::refused(format!("update {update}: {}", reason.found)).with_remedy(reason.remedy))
    }
}
