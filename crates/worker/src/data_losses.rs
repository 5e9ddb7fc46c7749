//! Reads what binds a cluster's next update: the data losses and doubts of its earlier ones or, before its first plan,
//! the other names in the event store.

use crate::codec::{Admissions, decode_admission};
use crate::domain::data_loss::Unreviewed;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::AdmissionEvent;
use crate::plan::ResolvedSpec;
use crate::ports::{Clock, EventLog, ReadError, StoredEvent};
use crate::store::names::planned_names;
use crate::store::reads::{RECENT_UPDATES, UNTIMED, fold_aggregate, read_recent_admissions};

/// Adds both to `spec`, unless it has them already. If either read fails, the losses are unknown, so a worker waits.
pub(crate) async fn load_earlier_updates(
    spec: &mut ResolvedSpec,
    cluster: &ClusterName,
    log: &dyn EventLog,
    clock: &dyn Clock,
) {
    if matches!(spec.data_losses(), Some(Ok(_))) {
        return;
    }

    let read = async {
        let losses = unreviewed(cluster, log).await?;
        if losses.is_none() {
            spec.set_planned_names(Box::pin(planned_names(log, clock, &[])).await?);
        }
        Ok(losses.unwrap_or_default())
    };
    let losses = read.await.map_err(|error: ReadError| error.to_string());
    spec.set_data_losses(losses);
}

/// The last planned update knows them all, because its plan lists the earlier ones. `None` if there is none.
async fn unreviewed(cluster: &ClusterName, log: &dyn EventLog) -> Result<Option<Unreviewed>, ReadError> {
    for updates in [RECENT_UPDATES, usize::MAX] {
        let admissions = read_recent_admissions(log, cluster, updates).await?;
        let admitted = Admissions::fold(&admissions).ever;
        for id in admitted.iter().rev() {
            match fold_aggregate(log, *id, UNTIMED).await {
                Ok(update) if update.state().plan.is_some() => return Ok(Some(update.unreviewed_data_losses(*id))),
                // The update was not planned, or its stream was deleted.
                Ok(_) | Err(ReadError::Refused { .. }) => {}
                Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => return Err(error),
            }
            if let Some(unreviewed) = released_with(*id, &admissions) {
                return Ok(Some(unreviewed));
            }
        }

        let has_seen_every_update = admitted.len() < updates;
        if has_seen_every_update {
            break;
        }
    }
    Ok(None)
}

/// The findings in an update's release. One that an operator or an older worker appended has none.
fn released_with(update: UpdateId, admissions: &[StoredEvent]) -> Option<Unreviewed> {
    admissions.iter().rev().find_map(|stored| match decode_admission(stored)? {
        AdmissionEvent::UpdateReleased(release) if release.update == update => release.unreviewed,
        AdmissionEvent::UpdateReleased(_) | AdmissionEvent::UpdateAdmitted(_) => None,
    })
}
