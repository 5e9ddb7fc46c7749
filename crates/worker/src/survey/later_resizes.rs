//! Reads the resizes that a rollback could overwrite. They may have run while its request was waiting for a worker.

use super::SurveyRequest;
use crate::codec::Admissions;
use crate::event::Reason;
use crate::ports::ReadError;
use crate::store::reads::{UNTIMED, fold_aggregate, read_recent_admissions};
use crate::update::follow_up::{Recent, RecentUpdate, overwrite};

/// The reason to reject a rollback, if it would overwrite a later resize. An unreadable stream proves nothing.
pub(super) async fn overwritten_by(for_request: SurveyRequest<'_>) -> Result<Option<Reason>, ReadError> {
    let SurveyRequest { request, spec, log } = for_request;
    let Some(undone) = spec.rolls_back else { return Ok(None) };

    let admissions = read_recent_admissions(log, &request.cluster, usize::MAX).await?;
    let admitted = Admissions::fold(&admissions).ever;
    let mut updates = Vec::new();
    for id in admitted.into_iter().skip_while(|id| *id != undone) {
        match fold_aggregate(log, id, UNTIMED).await {
            Ok(update) => updates.push((id, update)),
            Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
                tracing::warn!(%error, "cannot check whether the rollback would overwrite this update");
            }
            Err(error @ ReadError::Unavailable { .. }) => return Err(error),
        }
    }

    let recent = Vec::from_iter(updates.iter().map(|(id, update)| RecentUpdate { id: *id, update }));
    Ok(overwrite(undone, request, Recent(&recent)))
}
