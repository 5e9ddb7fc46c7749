//! Reads the data losses and doubts that bind a cluster's next update.

use crate::codec::Admissions;
use crate::domain::data_loss::Unreviewed;
use crate::domain::ids::ClusterName;
use crate::plan::ResolvedSpec;
use crate::ports::{EventLog, ReadError};
use crate::store::reads::{RECENT_UPDATES, UNTIMED, fold_aggregate, read_recent_admissions};

/// Adds the losses to `spec`, unless it has them already.
pub(crate) async fn load_data_losses(spec: &mut ResolvedSpec, cluster: &ClusterName, log: &dyn EventLog) {
    if !matches!(spec.data_losses(), Some(Ok(_))) {
        spec.set_data_losses(unreviewed(cluster, log).await.map_err(|error| error.to_string()));
    }
}

/// The last planned update knows them all, because its plan lists the earlier ones.
async fn unreviewed(cluster: &ClusterName, log: &dyn EventLog) -> Result<Unreviewed, ReadError> {
    for updates in [RECENT_UPDATES, usize::MAX] {
        let admissions = read_recent_admissions(log, cluster, updates).await?;
        let admitted = Admissions::fold(&admissions).ever;
        for id in admitted.iter().rev() {
            match fold_aggregate(log, *id, UNTIMED).await {
                Ok(update) if update.state().plan.is_some() => return Ok(update.unreviewed_data_losses(*id)),
                // The update was not planned, or its stream was deleted.
                Ok(_) | Err(ReadError::Refused { .. }) => {}
                Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => return Err(error),
            }
        }

        let has_seen_every_update = admitted.len() < updates;
        if has_seen_every_update {
            break;
        }
    }
    Ok(Unreviewed::default())
}
