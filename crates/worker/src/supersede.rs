//! Decides whether a request can be admitted, including one that supersedes its cluster's active update.
//!
//! A superseding request claims the cluster with a `CancelRequested` in the active update's stream. That event names
//! the request, so no state is kept in memory. Only one request can wait in this way; others are rejected.
//!
//! A booking waits where another request would be rejected. If it supersedes the active update, it takes that update's
//! place at once instead, so that nothing runs in between.

use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, NodeName, Revision, UpdateId};
use crate::domain::reason::Code;
use crate::event::{CancelRequested, Event, Reason, UpdateRequested};
use crate::lifecycle::state::{Body, Recorded, State, fold};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::reads::read_update;
use crate::update::Activity;
use crate::update::booking::Booking;

/// The maximum number of claims on one update. A new claim is possible only after the previous request is cancelled.
const CLAIMS_MAX: usize = 32;

/// The admission decision for a request, derived from the streams.
pub(super) enum AdmissionDecision {
    /// The request can be admitted now.
    Admit,
    /// The booking is due, and no update holds or claims its cluster.
    AdmitInTurn,
    /// The booking waits for its start time, or for its cluster.
    Booked,
    /// This update has finished but is still active, so its cluster must be released first.
    AfterRelease(UpdateId),
    /// The request supersedes this update, which has already been asked to finish.
    Wait(UpdateId),
    /// The request cancels a booking, or claims the cluster by cancelling the active update.
    Cancel {
        superseded: UpdateId,
        /// The last revision of its stream, which the append must expect.
        last: Option<Revision>,
    },
    /// The request is rejected for these reasons.
    Reject(Vec<Reason>),
}

/// An update's state, and the requests that have claimed its cluster, oldest first.
#[derive(Default)]
struct WithClaims {
    state: State,
    claims: Vec<UpdateId>,
}

/// Reads an update and its claims. The result is empty if the stream is missing or permanently unreadable.
async fn read(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<WithClaims, ReadError> {
    match read_update(log, update, Revision(0), clock.now()).await {
        Ok(history) => Ok(WithClaims { claims: history.iter().filter_map(claim).collect(), state: fold(&history) }),
        Err(ReadError::Refused { .. }) => Ok(WithClaims::default()),
        Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => Err(error),
    }
}

/// The request that claims the cluster with this event.
pub(super) fn claim(recorded: &Recorded) -> Option<UpdateId> {
    let Body::Event(event) = &recorded.body else { return None };
    let Event::CancelRequested(CancelRequested { superseded_by, .. }) = &**event else { return None };
    *superseded_by
}

/// Returns the update that supersedes update `of`: the first request that claimed it and is still waiting to start.
///
/// # Errors
/// Fails if the event store is unavailable or denies a read.
pub async fn superseding_update(
    log: &dyn EventLog,
    clock: &dyn Clock,
    of: UpdateId,
    cluster: &ClusterName,
) -> Result<Option<UpdateId>, ReadError> {
    let WithClaims { claims, .. } = read(log, clock, of).await?;
    superseding_among(log, clock, of, &claims, cluster).await
}

async fn superseding_among(
    log: &dyn EventLog,
    clock: &dyn Clock,
    of: UpdateId,
    claims: &[UpdateId],
    cluster: &ClusterName,
) -> Result<Option<UpdateId>, ReadError> {
    for claimant in claims.iter().take(CLAIMS_MAX) {
        let WithClaims { state, .. } = read(log, clock, *claimant).await?;
        let supersedes =
            state.request.is_some_and(|request| request.cluster == *cluster && request.supersedes == Some(of));
        let is_waiting = state.holder.is_none() && state.end.is_none() && state.cancelled.is_none();
        // A truncated stream is never admitted.
        if supersedes && is_waiting && !state.is_truncated {
            return Ok(Some(*claimant));
        }
    }
    Ok(None)
}

/// Decides on the admission of a request. `invalid` contains its validation errors.
///
/// # Errors
/// Fails if the event store is unavailable or denies a read.
pub(super) async fn decide_admission(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    request: &UpdateRequested,
    invalid: &[Reason],
    admissions: &Admissions,
) -> Result<AdmissionDecision, ReadError> {
    let cluster = &request.cluster;
    let mut reasons = invalid.to_vec();
    let mut target = None;
    if let Some(old) = request.supersedes {
        let previous = read(log, clock, old).await?;
        reasons.extend(invalid_target(update, cluster, old, previous.state.request.as_ref()));
        target = Some((old, previous));
    }
    // The plan would reject these too late: after a cancellation, or when the booking is due.
    if !reasons.is_empty() && (target.is_some() || request.is_booking()) {
        return Ok(AdmissionDecision::Reject(reasons));
    }

    let cancellation_of_booking = match &target {
        Some((old, previous)) if Booking::of(&previous.state).is_some() && admissions.active != Some(*old) => {
            Some(AdmissionDecision::Cancel { superseded: *old, last: previous.state.last_revision() })
        }
        Some(_) | None => None,
    };

    Ok(match occupancy(log, clock, update, request, target, admissions).await? {
        Occupancy::Decided(decision) => decision,
        Occupancy::Busy(reason) if !request.is_booking() => AdmissionDecision::Reject(vec![reason]),
        Occupancy::Busy(_) => cancellation_of_booking.unwrap_or(AdmissionDecision::Booked),
        Occupancy::Free => cancellation_of_booking.unwrap_or_else(|| in_a_free_cluster(request, clock)),
    })
}

fn in_a_free_cluster(request: &UpdateRequested, clock: &dyn Clock) -> AdmissionDecision {
    if request.starts_after(clock.wall()) {
        AdmissionDecision::Booked
    } else if request.is_booking() {
        AdmissionDecision::AdmitInTurn
    } else {
        AdmissionDecision::Admit
    }
}

/// What the cluster's latest update means for a request.
enum Occupancy {
    Free,
    /// Another update holds the cluster, or has claimed it.
    Busy(Reason),
    /// The request supersedes that update, or that update must be released first.
    Decided(AdmissionDecision),
}

/// `target` is the update that the request supersedes.
async fn occupancy(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    request: &UpdateRequested,
    target: Option<(UpdateId, WithClaims)>,
    admissions: &Admissions,
) -> Result<Occupancy, ReadError> {
    let cluster = &request.cluster;

    // Check the latest update even if it is released, because a claim on it lasts until the claimant is admitted.
    let Some(newest) = admissions.active.or(admissions.ever.last().copied()) else { return Ok(Occupancy::Free) };
    let WithClaims { state, claims } = match target {
        Some((old, previous)) if old == newest => previous,
        Some(_) | None => read(log, clock, newest).await?,
    };
    let superseding = superseding_among(log, clock, newest, &claims, cluster).await?;

    if superseding.is_some_and(|superseding| superseding != update) {
        return Ok(Occupancy::Busy(busy(cluster, newest, superseding)));
    }
    if admissions.active.is_none() {
        return Ok(if superseding.is_some() { Occupancy::Decided(AdmissionDecision::Admit) } else { Occupancy::Free });
    }
    if state.end.is_some() {
        return Ok(Occupancy::Decided(AdmissionDecision::AfterRelease(newest)));
    }
    if superseding.is_some() {
        return Ok(Occupancy::Decided(AdmissionDecision::Wait(newest)));
    }
    if request.supersedes != Some(newest) || claims.len() >= CLAIMS_MAX {
        return Ok(Occupancy::Busy(busy(cluster, newest, None)));
    }
    Ok(Occupancy::Decided(match rollback_dropped(newest, &state, request) {
        Some(reason) => AdmissionDecision::Reject(vec![reason]),
        None => AdmissionDecision::Cancel { superseded: newest, last: state.last_revision() },
    }))
}

/// Checks that `old` is another update of the same cluster. `old_request` is the request that created `old`, or `None`
/// if there is no such request.
fn invalid_target(
    update: UpdateId,
    cluster: &ClusterName,
    old: UpdateId,
    old_request: Option<&UpdateRequested>,
) -> Option<Reason> {
    let (code, found) = match old_request {
        _ if old == update => (Code::SUPERSEDES_ITSELF, "the update is set to supersede itself".to_owned()),
        None => (Code::SUPERSEDES_UNKNOWN, format!("there is no update {old} in this event store")),
        Some(old_request) if old_request.cluster != *cluster => {
            (Code::SUPERSEDES_OTHER_CLUSTER, format!("update {old} belongs to cluster {}", old_request.cluster))
        }
        Some(_) => return None,
    };
    Some(Reason::of(
        code,
        found,
        format!("the active update of cluster {cluster}"),
        "find the active update's id with `list` and resubmit with it (`supersedes`, `start --supersede ID`), or omit it if no update is active",
    ))
}

/// Returns a rejection reason if `request` would interrupt the rollback of update `old` and leave out a node that the
/// rollback has not restored yet.
pub fn rollback_dropped(old: UpdateId, previous: &State, request: &UpdateRequested) -> Option<Reason> {
    if previous.rollback.is_none() || previous.cancelled.is_some() || previous.end.is_some() {
        return None;
    }

    let current_node = previous
        .current
        .as_ref()
        .filter(|current| !current.rolling_back && Activity::of(current).is_under_way())
        .map(|current| &current.node);
    let unrestored = previous.to_roll_back().chain(current_node);
    let is_requested = |node: &NodeName| request.nodes.as_ref().is_none_or(|nodes| nodes.contains(node));
    let left_out: Vec<&str> = unrestored.filter(|node| !is_requested(node)).map(NodeName::as_str).collect();
    if left_out.is_empty() {
        return None;
    }

    let found = format!("update {old} is being rolled back, and has not yet restored {}", left_out.join(", "));
    let remedy = format!(
        "resubmit after the rollback finishes: `esdb-rollout watch {old}`; or cancel the rollback first: \
         `esdb-rollout cancel {old}`"
    );
    Some(Reason::of(Code::SUPERSEDES_ROLLBACK, found, "a request that includes these nodes", remedy))
}

fn busy(cluster: &ClusterName, active: UpdateId, superseding: Option<UpdateId>) -> Reason {
    let (found, remedy) = match superseding {
        Some(superseding) => (
            format!("update {superseding} of cluster {cluster} is waiting to supersede update {active}"),
            format!("wait for it, or cancel it and resubmit: `esdb-rollout cancel {superseding}`"),
        ),
        None => (
            format!("update {active} of cluster {cluster} has not finished"),
            format!(
                "first check its status: `esdb-rollout status {active}`; then continue or wait for it, \
                 cancel it, or replace it by adding `--supersede {active}` (the request field `supersedes`)"
            ),
        ),
    };
    Reason::of(Code::CLUSTER_BUSY, found, "one update per cluster at a time", remedy)
}
