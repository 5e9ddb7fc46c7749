//! Reads a cluster's admission stream, and explains why a superseding request has not started.

use crate::app::failure::Failure;
use crate::app::tracked::Tracked;
use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::lifecycle::state::State;
use crate::ports::{Clock, EventLog};
use crate::store::reads::{is_deleted, read_all, read_recent_admissions};
use crate::views::why::{Why, awaiting_predecessor, why};

/// Reads a cluster's admission stream, which lists its past updates and the active one.
pub async fn admissions(log: &dyn EventLog, cluster: &ClusterName) -> Result<Admissions, Failure> {
    match read_all(log, &cluster.admission_stream(), Revision(0)).await {
        Ok(events) => Ok(Admissions::fold(&events)),
        Err(error) => Err(Failure::from(error).during(format!("reading the updates of {cluster}"))),
    }
}

/// Like [`admissions`], but reads only as much as is needed for the active update and this many of the latest.
pub(crate) async fn recent_admissions(
    log: &dyn EventLog,
    cluster: &ClusterName,
    updates: usize,
) -> Result<Admissions, Failure> {
    match read_recent_admissions(log, cluster, updates).await {
        Ok(events) => Ok(Admissions::fold(&events)),
        Err(error) => Err(Failure::from(error).during(format!("reading the updates of {cluster}"))),
    }
}

/// How many deleted updates are passed over in search of earlier ones.
pub(crate) const DELETED_MAX: usize = 25;

/// The cluster's last admitted update whose stream has not been deleted.
pub(crate) async fn latest_kept(log: &dyn EventLog, cluster: &ClusterName) -> Result<Option<UpdateId>, Failure> {
    let admitted = recent_admissions(log, cluster, DELETED_MAX + 1).await?;
    for update in admitted.ever.into_iter().rev() {
        match is_deleted(log, update).await {
            Ok(true) => {}
            Ok(false) => return Ok(Some(update)),
            Err(error) => return Err(Failure::from(error).during(format!("reading update {update}"))),
        }
    }
    Ok(None)
}

/// Reads a cluster's admissions while the event store has no leader, from the node with the longest copy.
pub(crate) async fn admissions_without_leader(log: &dyn EventLog, cluster: &ClusterName) -> Admissions {
    let copies = log.read_everywhere(&cluster.admission_stream()).await;
    let longest = copies.into_iter().map(|copy| copy.events).max_by_key(Vec::len);
    longest.map(|events| Admissions::fold(&events)).unwrap_or_default()
}

/// For a request that supersedes another update, returns the reason why it cannot start yet.
pub async fn supersede_wait(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    state: &State,
) -> Result<Option<Why>, Failure> {
    Ok(supersede_status(log, clock, update, state).await?.map(|status| status.why))
}

/// Why a superseding request has not started.
pub(crate) struct SupersedeStatus {
    pub why: Why,
    pub predecessor: Option<PredecessorStatus>,
}

/// The status of the active update, which must end first. Unlike a [`Why`], it does not change with time.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PredecessorStatus {
    is_cancelled: bool,
    /// The code of what it is waiting for.
    waits_for: Option<String>,
}

/// Like [`supersede_wait`], with the status of the update that must end first.
pub(crate) async fn supersede_status(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    state: &State,
) -> Result<Option<SupersedeStatus>, Failure> {
    if state.holder.is_some() || state.end.is_some() {
        return Ok(None);
    }
    let Some(request) = &state.request else { return Ok(None) };
    if request.supersedes.is_none() {
        return Ok(None);
    }

    let admitted = recent_admissions(log, &request.cluster, 1).await?;
    let active = match admitted.active {
        // The stream of the active update may have been deleted.
        Some(active) if active != update => Some(Tracked::read_if_any(log, clock, active).await?),
        Some(_) | None => None,
    };

    let now = clock.wall();
    let active = active.as_ref().map(|active| (active.update, active.state(), &active.history));
    let predecessor = active.map(|(update, state, history)| PredecessorStatus {
        is_cancelled: state.cancelled.is_some(),
        waits_for: why(update, state, history, now).map(|why| why.code),
    });
    Ok(awaiting_predecessor(state, active, now).map(|why| SupersedeStatus { why, predecessor }))
}
