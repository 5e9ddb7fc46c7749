//! Finds a cluster's unfinished update, and determines whether `apply` may continue it.

use crate::app::admissions::{admissions_without_leader, recent_admissions};
use crate::app::failure::Failure;
use crate::app::trust::is_operators;
use crate::app::waiting_requests::unassigned_requests;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::UpdateRequested;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::store::admission::superseding_update;
use crate::store::status::read_without_leader;
use crate::store::tracked::Tracked;
use crate::update::admission::is_forgotten;

/// How the user of a command can replace an unfinished update that is in its way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replacement {
    Supersede,
    /// `rollback` and `retry` have no `--supersede`.
    CancelFirst,
}

/// Reads an update. If the event store has no leader, the update is read from the nodes that still respond. This is
/// needed because the update may itself have stopped the node that the event store is missing.
pub(crate) async fn read_even_without_leader(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
) -> Result<Tracked, Failure> {
    Ok(read_if_any_even_without_leader(log, clock, update).await?.existing()?)
}

/// Like [`read_even_without_leader`], for a stream that may be empty. Only a leader can confirm that it is.
pub(crate) async fn read_if_any_even_without_leader(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
) -> Result<Tracked, Failure> {
    match Tracked::read_if_any(log, clock, update).await.map_err(Failure::from) {
        Err(failure) if failure.exit() == Exit::Unreachable => {
            let copy = read_without_leader(log, clock, update, Default::default()).await;
            copy.map(|(history, _)| Tracked { update, history }).ok_or(failure)
        }
        read => read,
    }
}

/// Returns the cluster's active update, or the request that is waiting to supersede it.
pub(crate) async fn unfinished_update(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
) -> Result<Option<Tracked>, Failure> {
    let admitted = match recent_admissions(log, cluster, 1).await {
        Ok(admitted) => admitted,
        Err(failure) if failure.exit() == Exit::Unreachable => {
            let Some(active) = admissions_without_leader(log, cluster).await.active else { return Err(failure) };
            let tracked = read_even_without_leader(log, clock, active).await?;
            return Ok(unless_ended(tracked));
        }
        Err(failure) => return Err(failure),
    };

    let Some(&latest) = admitted.ever.last() else { return Ok(None) };
    let superseding = superseding_update(log, clock, latest, cluster).await?;
    let Some(update) = superseding.or(admitted.active) else { return Ok(None) };
    let tracked = read_even_without_leader(log, clock, update).await?;
    Ok(unless_ended(tracked))
}

fn unless_ended(tracked: Tracked) -> Option<Tracked> {
    tracked.state().end.is_none().then_some(tracked)
}

/// Returns the update that `tracked` is waiting to supersede, unless that update has ended.
pub(crate) async fn superseded_update(
    log: &dyn EventLog,
    clock: &dyn Clock,
    tracked: &Tracked,
) -> Result<Option<Tracked>, Failure> {
    let state = tracked.state();
    if state.holder.is_some() {
        return Ok(None);
    }
    let Some(old) = state.request.as_ref().and_then(|request| request.supersedes) else { return Ok(None) };

    let old = Tracked::read_if_any(log, clock, old).await?;
    if old.is_empty() {
        return Ok(None);
    }
    Ok(unless_ended(old))
}

/// Whether an update is cancelled and has no node out of service, so that only its cleanups remain.
pub(crate) fn only_needs_to_end(tracked: &Tracked) -> bool {
    let state = tracked.state();
    state.cancelled.is_some() && state.holder.is_some() && !tracked.history.update().node_is_out_of_service()
}

/// Whether an update does what `request` asks for, or retries that.
pub(crate) fn is_same_request(tracked: &Tracked, request: &UpdateRequested) -> bool {
    tracked.history.update().is_requested_as(request)
}

/// Finds a request that no worker has picked up, for the same plan or for any. Such a request is left behind by
/// `retry` without a worker, or if a process is killed right after submitting it. A worker that is installed later
/// would pick it up and repeat the update.
pub(crate) async fn abandoned_request(
    log: &dyn EventLog,
    clock: &dyn Clock,
    request: &UpdateRequested,
) -> Result<Option<Tracked>, Failure> {
    let waiting = unassigned_requests(log, clock, std::slice::from_ref(&request.cluster), |_| ()).await?;
    for tracked in waiting.into_iter().rev() {
        let state = tracked.state();
        let digest = state.request.as_ref().and_then(|stored| stored.plan_digest.as_ref());
        let has_same_plan = digest.is_none() || digest == request.plan_digest.as_ref();
        let is_equal = state.cancelled.is_none() && has_same_plan && is_same_request(&tracked, request);
        if is_equal && !is_forgotten(state, clock.wall()) && is_operators(log, &tracked).await? {
            return Ok(Some(tracked));
        }
    }
    Ok(None)
}
