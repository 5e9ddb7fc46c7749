//! A request that supersedes the active update of its cluster. That one is asked to end in its favour by a `CancelRequested` in its stream, which names the
//! request and holds its place: nothing of it is kept in memory. One request can wait like this; others are refused.

use super::store::read_update;
use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, NodeName, Revision, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::{CancelRequested, Event, Reason, UpdateRequested};
use crate::update::state::{Body, Recorded, State, fold};

/// An update may be asked so often to end in favour of a request: each time after the one before was cancelled.
const CLAIMS_MAX: usize = 32;

/// Where a request stands among the updates of its cluster, by what the streams say.
pub(super) enum InLine {
    /// It may be admitted.
    Now,
    /// This update is active and has ended: its cluster is about to be released.
    AfterRelease(UpdateId),
    /// It takes the place of this update, which has been asked to end.
    Next(UpdateId),
    /// It may ask the active update to end in its favour, where that one's stream ends with `last`.
    MayAsk {
        /// The active update.
        active: UpdateId,
        /// Its last event.
        last: Option<Revision>,
    },
    /// It will not be admitted.
    Never(Vec<Reason>),
}

/// An update as its stream says, and the requests in whose favour it was asked to end, the first to ask first.
#[derive(Default)]
struct WithClaims {
    state: State,
    claims: Vec<UpdateId>,
}

/// Empty where there is no such stream, or none that can be read.
async fn read(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<WithClaims, ReadError> {
    match read_update(log, update, Revision(0), clock.now()).await {
        Ok(history) => Ok(WithClaims { claims: history.iter().filter_map(claim).collect(), state: fold(&history) }),
        Err(ReadError::Refused { .. }) => Ok(WithClaims::default()),
        Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => Err(error),
    }
}

fn claim(recorded: &Recorded) -> Option<UpdateId> {
    let Body::Event(event) = &recorded.body else { return None };
    let Event::CancelRequested(CancelRequested { superseded_by, .. }) = &**event else { return None };
    *superseded_by
}

/// The request that takes the place of an update once that has ended: the first that asked for it and is still wanted.
///
/// # Errors
/// The store does not answer.
pub async fn heir(
    log: &dyn EventLog,
    clock: &dyn Clock,
    of: UpdateId,
    cluster: &ClusterName,
) -> Result<Option<UpdateId>, ReadError> {
    heir_among(log, clock, of, &read(log, clock, of).await?.claims, cluster).await
}

async fn heir_among(
    log: &dyn EventLog,
    clock: &dyn Clock,
    of: UpdateId,
    claims: &[UpdateId],
    cluster: &ClusterName,
) -> Result<Option<UpdateId>, ReadError> {
    for claimant in claims.iter().take(CLAIMS_MAX) {
        let WithClaims { state, .. } = read(log, clock, *claimant).await?;
        let asked = state.request.is_some_and(|r| r.cluster == *cluster && r.supersedes == Some(of));
        if asked && state.holder.is_none() && state.end.is_none() && state.cancelled.is_none() {
            return Ok(Some(*claimant));
        }
    }
    Ok(None)
}

/// Where a request stands. `invalid` is what its validation found.
///
/// # Errors
/// The store does not answer.
pub(super) async fn place_in_line(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    request: &UpdateRequested,
    invalid: &[Reason],
    admissions: &Admissions,
) -> Result<InLine, ReadError> {
    let cluster = &request.cluster;
    let mut named = None;
    if let Some(old) = request.supersedes {
        // Refused before anything is asked to end for it.
        let mut reasons = invalid.to_vec();
        let theirs = read(log, clock, old).await?;
        reasons.extend(unfit(update, cluster, old, theirs.state.request.as_ref()));
        if !reasons.is_empty() {
            return Ok(InLine::Never(reasons));
        }
        named = Some((old, theirs));
    }
    // The place of an update is its heir's, also between its release and the heir's admission.
    let Some(newest) = admissions.active.or(admissions.ever.last().copied()) else { return Ok(InLine::Now) };
    let WithClaims { state, claims } = match named {
        Some((old, theirs)) if old == newest => theirs,
        Some(_) | None => read(log, clock, newest).await?,
    };
    let heir = heir_among(log, clock, newest, &claims, cluster).await?;
    if heir.is_some_and(|heir| heir != update) {
        return Ok(InLine::Never(vec![busy(cluster, newest, heir)]));
    }
    if admissions.active.is_none() {
        return Ok(InLine::Now);
    }
    if state.end.is_some() {
        return Ok(InLine::AfterRelease(newest));
    }
    if heir.is_some() {
        return Ok(InLine::Next(newest));
    }
    if request.supersedes != Some(newest) || claims.len() >= CLAIMS_MAX {
        return Ok(InLine::Never(vec![busy(cluster, newest, None)]));
    }
    Ok(match rollback_dropped(newest, &state, request) {
        Some(reason) => InLine::Never(vec![reason]),
        None => InLine::MayAsk { active: newest, last: state.last_revision() },
    })
}

/// What is wrong with superseding the update `old`, whatever is active. `of` is its request, if there is one.
fn unfit(update: UpdateId, cluster: &ClusterName, old: UpdateId, of: Option<&UpdateRequested>) -> Option<Reason> {
    let (code, found) = match of {
        _ if old == update => ("supersedesItself", "the update names itself as the one to supersede".to_owned()),
        None => ("supersedesUnknown", format!("there is no update {old} in this store")),
        Some(of) if of.cluster != *cluster => {
            ("supersedesOtherCluster", format!("update {old} is one of cluster {}", of.cluster))
        }
        Some(_) => return None,
    };
    Some(Reason {
        code: code.into(),
        found,
        wanted: format!("the active update of cluster {cluster}"),
        remedy:
            "look for its id with `list`, and ask again with that (`supersedes`, `start --supersede ID`), or without it where none is active"
                .into(),
    })
}

/// Why a request may not supersede an update that is being rolled back: some nodes would be left changed, although a person wants them as they were,
/// and the request does not change them either.
pub fn rollback_dropped(old: UpdateId, theirs: &State, request: &UpdateRequested) -> Option<Reason> {
    if theirs.rollback.is_none() || theirs.cancelled.is_some() || theirs.end.is_some() {
        return None;
    }
    let hand = theirs.in_hand.iter().filter(|hand| !hand.rolling_back && hand.step.out_of_service()).map(|h| &h.node);
    let named = |node: &NodeName| request.nodes.as_ref().is_none_or(|nodes| nodes.contains(node));
    let left: Vec<&str> = theirs.to_roll_back().chain(hand).filter(|n| !named(n)).map(NodeName::as_str).collect();
    (!left.is_empty()).then(|| Reason {
        code: "supersedesRollback".into(),
        found: format!("update {old} is being rolled back, and has yet to bring back {}", left.join(", ")),
        wanted: "a request that names these nodes as well".into(),
        remedy: format!(
            "ask again once it has ended: `esdb-rollout watch {old}`; or give the rollback up first: `esdb-rollout cancel {old}`"
        ),
    })
}

fn busy(cluster: &ClusterName, active: UpdateId, heir: Option<UpdateId>) -> Reason {
    let (found, remedy) = match heir {
        Some(heir) => (
            format!("update {heir} of cluster {cluster} waits to take the place of update {active}"),
            format!("wait for it; or cancel it, and ask again: `esdb-rollout cancel {heir}`"),
        ),
        None => (
            format!("update {active} of cluster {cluster} has not ended"),
            format!(
                "wait for it, cancel it, or name it in `supersedes` (`start --supersede {active}`): `esdb-rollout status {active}`"
            ),
        ),
    };
    Reason { code: "clusterBusy".into(), found, wanted: "one update of a cluster at a time".into(), remedy }
}
