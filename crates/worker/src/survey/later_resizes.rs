//! Reads the updates that a request could overwrite. They may have run while it waited.

use super::SurveyRequest;
use crate::codec::Admissions;
use crate::domain::ids::{NodeTypes, UpdateId};
use crate::event::Reason;
use crate::ports::ReadError;
use crate::store::reads::{UNTIMED, fold_aggregate, read_recent_admissions};
use crate::store::summaries::admitted_since;
use crate::update::Update;
use crate::update::admission::{Admitted, LaterChanges};
use crate::update::follow_up::{Recent, RecentUpdate, overwrite, types_to_compare};

/// The reason to reject a rollback, if it would overwrite a later resize.
pub(super) async fn overwritten_by(for_request: SurveyRequest<'_>) -> Result<Option<Reason>, ReadError> {
    since_undone(for_request, |undone, recent| overwrite(undone, for_request.request, recent)).await
}

/// The updates for the [`LaterChanges`] of a stored request.
pub(super) async fn admitted(for_request: SurveyRequest<'_>) -> Result<Vec<Admitted>, ReadError> {
    let SurveyRequest { request, stored, log, .. } = for_request;
    match stored {
        Some(stored) if LaterChanges::applies_to(request) => {
            admitted_since(log, &request.cluster, stored.state().request_order).await
        }
        Some(_) | None => Ok(Vec::new()),
    }
}

/// The types that the nodes of a rollback or retry must still have, because a later history is gone.
pub(super) async fn types_left(for_request: SurveyRequest<'_>) -> Result<NodeTypes, ReadError> {
    let request = for_request.request;
    let mut types = since_undone(for_request, |undone, recent| types_to_compare(undone, request, recent)).await?;

    let resumes = request.resumes.iter().flatten();
    types.extend(resumes.filter_map(|resumed| Some((resumed.node.clone(), resumed.left_as.clone()?))));
    Ok(types)
}

/// Evaluates a query of the resize that the request rolls back, if any, and of all later updates. An unreadable stream
/// counts as deleted.
async fn since_undone<T: Default>(
    for_request: SurveyRequest<'_>,
    query: impl FnOnce(UpdateId, Recent<'_>) -> T,
) -> Result<T, ReadError> {
    let SurveyRequest { request, spec, log, .. } = for_request;
    let Some(undone) = spec.rollback_of else { return Ok(T::default()) };

    let admissions = read_recent_admissions(log, &request.cluster, usize::MAX).await?;
    let admitted = Admissions::fold(&admissions).ever;
    let mut updates = Vec::new();
    for id in admitted.into_iter().skip_while(|id| *id != undone) {
        match fold_aggregate(log, id, UNTIMED).await {
            Ok(update) => updates.push((id, update)),
            Err(ReadError::Denied { .. } | ReadError::Refused { .. }) => updates.push((id, Update::default())),
            Err(error @ ReadError::Unavailable { .. }) => return Err(error),
        }
    }

    let recent = Vec::from_iter(updates.iter().map(|(id, update)| RecentUpdate { id: *id, update }));
    Ok(query(undone, Recent(&recent)))
}
