//! Reads the data losses that bind a cluster's next update.

use crate::aggregate::ResolvedSpec;
use crate::codec::decode_admission;
use crate::domain::data_loss::DataLoss;
use crate::domain::ids::{ClusterName, Revision};
use crate::domain::time::Moment;
use crate::ports::{EventLog, ReadError};
use crate::store::{fold_aggregate, read_all};
use crate::update::event::AdmissionEvent;

/// Adds the losses to `spec`, unless it has them already.
pub(crate) async fn load_data_losses(spec: &mut ResolvedSpec, cluster: &ClusterName, log: &dyn EventLog) {
    if !matches!(spec.data_losses(), Some(Ok(_))) {
        spec.set_data_losses(unreviewed(cluster, log).await.map_err(|error| error.to_string()));
    }
}

/// The last planned update knows them all, because its plan lists the earlier ones.
async fn unreviewed(cluster: &ClusterName, log: &dyn EventLog) -> Result<Vec<DataLoss>, ReadError> {
    for stored in read_all(log, &cluster.admission_stream(), Revision(0)).await?.iter().rev() {
        let Some(AdmissionEvent::UpdateAdmitted(admitted)) = decode_admission(stored) else { continue };
        match fold_aggregate(log, admitted.update, Moment::default()).await {
            Ok(update) if update.state().plan.is_some() => return Ok(update.unreviewed_data_losses(admitted.update)),
            // The update was not planned, or its stream was deleted.
            Ok(_) | Err(ReadError::Refused { .. }) => {}
            Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => return Err(error),
        }
    }
    Ok(Vec::new())
}
