//! Finds requests that have no worker: those still waiting, and those rejected before a worker was assigned. Also
//! checks whether a worker is running.
//!
//! No admission stream lists such requests, so they can be found only by reading `$all`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;

use crate::app::Warn;
use crate::app::admissions::admissions;
use crate::app::failure::Failure;
use crate::app::tracked::{Tracked, read_many, skip_unreadable};
use crate::app::trust::Trust;
use crate::app::unfinished::unfinished_update;
use crate::codec::WorkerHeartbeat;
use crate::codec::access::not_reserved;
use crate::domain::ids::{ClusterName, Revision, UPDATE_PREFIX, UpdateId, WORKER_PREFIX, WorkerName};
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested};
use crate::foreground::LISTEN_FOR;
use crate::lifecycle::state::State;
use crate::ports::{Clock, EventLog, Feed, ReadError, StartFrom, StoredEvent};
use crate::views::notice::Notice;
use crate::views::trouble::LiveObservations;
use crate::views::update_notices::queued;
use crate::views::why::Why;
use crate::worker::checkpoint;

/// Time limit for reading `$all` from the checkpoint. A running worker advances the checkpoint, so there is usually
/// little to read.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);

/// How warnings refer to the waiting requests.
const WAITING: &str = "requests that are waiting for a worker";

/// Maximum number of waiting requests to read. The newest are kept.
const MAX_WAITING: usize = 100;

/// Number of events at the end of `$all` that are searched for recent updates.
const RECENT_EVENTS: usize = 10_000;

/// The search for rejected requests goes as far back as a list of updates with this many events each. A resize of four
/// nodes has about 70.
const EVENTS_PER_UPDATE: usize = 100;

/// Returns the updates that have events near the end of `$all`, newest first. The list is empty if the user cannot read
/// `$all`.
pub(crate) async fn recent_updates(log: &dyn EventLog) -> Result<Vec<UpdateId>, Failure> {
    let candidates = recently_written(log, RECENT_EVENTS, |_| true).await;
    candidates.map_err(|error| Failure::from(error).during("reading the most recent events of the event store"))
}

/// The updates with a relevant event among the last `most` events of updates, newest first.
async fn recently_written(
    log: &dyn EventLog,
    most: usize,
    is_relevant: impl Fn(&str) -> bool,
) -> Result<Vec<UpdateId>, ReadError> {
    let events = match log.read_back(&[UPDATE_PREFIX], most, RECENT_EVENTS).await {
        Ok((events, _)) => events,
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            tracing::debug!(%error, "cannot read the most recent events");
            return Ok(Vec::new());
        }
        Err(error @ ReadError::Unavailable { .. }) => return Err(error),
    };

    let mut seen = BTreeSet::new();
    let mut updates = Vec::new();
    for event in &events {
        if is_relevant(&event.event_type)
            && let Some(update) = UpdateId::from_stream(&event.stream)
            && seen.insert(update)
        {
            updates.push(update);
        }
    }
    Ok(updates)
}

/// Whether an event of this type can end a request that has no worker.
pub(crate) fn can_end_unassigned(event_type: &str) -> bool {
    ["UpdateRejected", "UpdateCancelled", "UpdateSuperseded"].contains(&event_type)
}

/// How warnings and errors refer to the rejected requests.
const REJECTED: &str = "rejected requests";

/// Returns up to `most` recent requests that were rejected or cancelled before a worker was assigned, newest first.
pub async fn rejected_requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    most: usize,
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    let candidates = recently_written(log, most.max(10).saturating_mul(EVENTS_PER_UPDATE), can_end_unassigned).await;
    let candidates = candidates.map_err(|error| Failure::from(error).during(format!("reading {REJECTED}")))?;
    rejected_among(candidates, log, clock, clusters, most, warn).await
}

/// Reads `candidates`, and returns up to `most` that belong to `clusters` and were never assigned to a worker.
pub(crate) async fn rejected_among(
    candidates: Vec<UpdateId>,
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    most: usize,
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    let mut rejected = Vec::new();
    let mut reads = read_many(log, clock, candidates);
    while rejected.len() < most
        && let Some((update, read)) = reads.next().await
    {
        let tracked = match read {
            Ok(tracked) => tracked,
            Err(error) => {
                skip_unreadable(error, format!("{REJECTED}: update {update}"), warn)?;
                continue;
            }
        };
        if tracked.state().holder.is_none() && clusters.iter().any(|cluster| tracked.is_for(cluster)) {
            rejected.push(tracked);
        }
    }
    Ok(rejected)
}

/// The last part of a remedy, which suggests `apply` as the alternative to a standing worker.
const OR_APPLY: &str = "or use `esdb-rollout apply`, and set `standing_worker = false` in the configuration";

/// The result of listening for heartbeats.
pub(super) enum Workers {
    /// A worker accepts requests for the cluster.
    Serving,
    /// No worker accepts requests for the cluster. These are the workers that serve other clusters.
    Others(BTreeSet<WorkerName>),
}

/// Listens until a worker that serves `cluster` sends a heartbeat, or until every running worker would have sent one.
pub(super) async fn listen_for_workers(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
) -> Result<Workers, String> {
    let end = log.end_of_log().await.map_err(|error| error.to_string())?;
    let mut feed = log.subscribe(end.map_or(StartFrom::Beginning, StartFrom::After), &[WORKER_PREFIX]).await;
    let until = clock.now().after(LISTEN_FOR);

    let mut others = BTreeSet::new();
    let mut interrupted = None;
    loop {
        match tokio::time::timeout(until.since(clock.now()), feed.recv()).await {
            Ok(Some(Feed::Event(event))) => {
                let Ok(heartbeat) = serde_json::from_value::<WorkerHeartbeat>(event.data) else { continue };
                if heartbeat.clusters.contains(cluster) {
                    return Ok(Workers::Serving);
                }
                // Omit workers that `apply` started, which serve no cluster.
                if !heartbeat.clusters.is_empty() {
                    others.insert(heartbeat.worker);
                }
            }
            Ok(Some(Feed::Looked(_) | Feed::CaughtUp)) => {}
            Ok(Some(Feed::Reconnecting(why))) => interrupted = Some(why),
            Ok(None) => return Err("the subscription ended".into()),
            Err(_) => break,
        }
    }

    match interrupted {
        Some(why) => Err(why),
        None => Ok(Workers::Others(others)),
    }
}

/// Returns the reason why no worker would pick up a request for `cluster` now.
///
/// Returns `None` if a worker that serves the cluster sends a heartbeat, or if heartbeats cannot be read.
pub async fn missing_worker(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    warn: Warn,
) -> Option<Reason> {
    let others = match listen_for_workers(log, clock, cluster).await {
        Ok(Workers::Serving) => return None,
        Ok(Workers::Others(others)) => others,
        Err(why) => {
            warn(&format!("cannot check whether a worker is running: {why}; verify that one is"));
            return None;
        }
    };

    let reason = |code: Code, found: String, remedy: String| {
        let wanted = format!("a running worker that has {cluster} in its configuration");
        Some(Reason::of(code, found, wanted, remedy))
    };
    if let Ok((_, None)) = checkpoint(log).await {
        let remedy = format!("run `esdb-rollout init`, then start a worker: `esdb-rollout worker`; {OR_APPLY}");
        return reason(Code::STORE_NOT_INITIALISED, "the event store is not initialized".into(), remedy);
    }
    if others.is_empty() {
        let found = format!("no worker heartbeat in {} s", LISTEN_FOR.as_secs());
        return reason(Code::NO_WORKER, found, format!("start a worker: `esdb-rollout worker`; {OR_APPLY}"));
    }
    let others: Vec<&str> = others.iter().map(WorkerName::as_str).collect();
    let found = format!("no running worker has {cluster} in its configuration (running: {})", others.join(", "));
    reason(Code::NO_WORKER, found, format!("add [clusters.{cluster}] to the worker's configuration, and restart it"))
}

/// Returns the requests after the checkpoint that are still waiting for a worker, oldest first.
///
/// This includes admitted requests that are queued, but none that lacks a required reservation.
pub(crate) async fn unassigned_requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    let from = match checkpoint(log).await {
        Ok((_, Some(from))) => from,
        // Without a checkpoint, workers process no request. `init` lists the requests that are already in the log.
        Ok((_, None)) => return Ok(Vec::new()),
        Err(error) => {
            skip_unreadable(error, format!("{WAITING}: the checkpoint"), warn)?;
            return Ok(Vec::new());
        }
    };

    let mut requested: Vec<UpdateId> = Vec::new();
    let until = clock.now().after(SCAN_TIMEOUT);
    let mut feed = log.subscribe(StartFrom::After(from), &[UPDATE_PREFIX]).await;
    let interruption = loop {
        match tokio::time::timeout(until.since(clock.now()), feed.recv()).await {
            Ok(Some(Feed::Event(event))) => track_request(&mut requested, &event),
            Ok(Some(Feed::Looked(_))) => {}
            Ok(Some(Feed::CaughtUp)) => break None,
            Ok(Some(Feed::Reconnecting(why))) => break Some(why),
            Ok(None) => break Some("the subscription ended".to_owned()),
            Err(_) => break Some(format!("reading the log timed out after {} s", SCAN_TIMEOUT.as_secs())),
        }
    };
    if let Some(why) = interruption {
        warn(&format!("{WAITING} may be missing: {why}"));
    }

    if requested.is_empty() {
        return Ok(Vec::new());
    }

    let trust = Trust::read(log).await?;
    let mut waiting = Vec::new();
    let mut reads = read_many(log, clock, requested);
    while let Some((update, read)) = reads.next().await {
        let tracked = match read {
            Ok(tracked) => tracked,
            Err(error) => {
                skip_unreadable(error, format!("{WAITING}: update {update}"), warn)?;
                continue;
            }
        };
        let Some(cluster) = clusters.iter().find(|cluster| tracked.is_for(cluster)) else { continue };
        let is_waiting = tracked.state().holder.is_none() && tracked.state().end.is_none();
        if is_waiting && trust.covers(log, update, cluster).await? {
            waiting.push(tracked);
        }
    }
    Ok(waiting)
}

/// Applies an event to the list of requests that may still be waiting, oldest first.
fn track_request(requested: &mut Vec<UpdateId>, event: &StoredEvent) {
    // Only the first event of a stream is a request.
    if event.revision == Revision(0)
        && let Some(update) = UpdateId::from_stream(&event.stream)
    {
        requested.push(update);
    }
    if event.event_type == "WorkerAssigned" || can_end_unassigned(&event.event_type) {
        requested.retain(|update| update.stream() != event.stream);
    }
    if requested.len() > MAX_WAITING {
        requested.remove(0);
    }
}

/// The cluster's unfinished update or earlier request, if it precedes a `request` that still waits for a worker.
pub(crate) async fn update_ahead(
    request: &Tracked,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Option<Tracked>, Failure> {
    let state = request.state();
    let Some(UpdateRequested { cluster, supersedes, .. }) = &state.request else { return Ok(None) };
    if state.holder.is_some() || state.end.is_some() {
        return Ok(None);
    }

    if let Some(unfinished) = unfinished_update(log, clock, cluster).await? {
        let is_ahead = unfinished.update != request.update && Some(unfinished.update) != *supersedes;
        return Ok(is_ahead.then_some(unfinished));
    }

    let waiting = unassigned_requests(log, clock, std::slice::from_ref(cluster), |_| ()).await?;
    let mut earlier = waiting.into_iter().take_while(|other| other.update != request.update);
    Ok(earlier.find(|other| other.state().cancelled.is_none() && Some(other.update) != *supersedes))
}

/// The notices about these unassigned requests, except those that were withdrawn.
pub(crate) fn queued_notices(unassigned: &[Tracked], clock: &dyn Clock) -> Vec<Notice> {
    let waiting = unassigned.iter().filter(|request| request.state().cancelled.is_none());
    let notice = |request: &Tracked| {
        queued(&request.account(&LiveObservations::default(), clock).progress, &request.history, clock.wall())
    };
    waiting.map(notice).collect()
}

/// The notices about a cluster's waiting requests, for a command that has another purpose. It reports an unreadable
/// event store itself.
pub(crate) async fn queued_requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    warn: Warn,
) -> Vec<Notice> {
    if let Err(error) = log.end_of_log().await {
        tracing::debug!(%error, "cannot search for {WAITING}");
        return Vec::new();
    }
    match unassigned_requests(log, clock, std::slice::from_ref(cluster), warn).await {
        Ok(unassigned) => queued_notices(&unassigned, clock),
        Err(error) => {
            warn(&format!("{WAITING} may be missing: {error}"));
            Vec::new()
        }
    }
}

/// Returns whether `init` has been run on the event store, and warns if not. Returns `true` if the read fails.
pub(crate) async fn is_initialized(log: &dyn EventLog, warn: Warn) -> bool {
    match checkpoint(log).await {
        Ok((_, Some(_))) => {}
        Ok((_, None)) => {
            warn(
                "the event store is not initialized, so workers will ignore this request. Run `esdb-rollout init` \
                 first",
            );
            return false;
        }
        Err(error) => tracing::debug!(%error, "cannot check whether the event store is initialized"),
    }
    true
}

/// Returns the reason why no worker will ever process a request, or `None` if one still can.
pub(crate) async fn why_ignored(log: &dyn EventLog, update: UpdateId, state: &State) -> Result<Option<Why>, Failure> {
    let Some(request) = state.request.as_ref() else { return Ok(None) };
    if state.holder.is_some() || state.end.is_some() {
        return Ok(None);
    }
    if state.cancelled.is_some() {
        return Ok(Some(Why::of(
            Code::CANCELLING,
            "the request was cancelled before a worker picked it up, and will never run",
        )));
    }

    let checkpoint = match checkpoint(log).await {
        Ok((_, checkpoint)) => checkpoint,
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            tracing::debug!(%error, "cannot check whether a worker will process the request");
            return Ok(None);
        }
        Err(error @ ReadError::Unavailable { .. }) => {
            return Err(Failure::from(error).during("reading the checkpoint".to_owned()));
        }
    };
    let Some(checkpoint) = checkpoint else {
        let detail = "the event store is not initialized, so no worker will process this request";
        let remedy = "run `esdb-rollout init`, start a worker, and submit the request again";
        return Ok(Some(Why::of(Code::STORE_NOT_INITIALISED, detail).remedy(remedy)));
    };

    let admitted = admissions(log, &request.cluster).await?;
    if admitted.ever.contains(&update) {
        return Ok(None);
    }

    if !Trust::read(log).await?.covers(log, update, &request.cluster).await? {
        let reason = not_reserved();
        return Ok(Some(Why::of(Code::NOT_RESERVED, reason.found).remedy(reason.remedy)));
    }

    let events = log.read(&update.stream(), Revision(0), 1).await;
    let events = events.map_err(|error| Failure::from(error).during(format!("reading update {update}")))?;
    let request_position = events.first().and_then(|event| event.position);
    if request_position.is_some_and(|position| position <= checkpoint) {
        let detail = format!(
            "no worker will process this request, because it was submitted before `esdb-rollout init` or while \
             no running worker had {} in its configuration",
            request.cluster
        );
        let remedy = "start a worker that has this cluster, and submit the request again";
        return Ok(Some(Why::of(Code::ASKED_TOO_EARLY, detail).remedy(remedy)));
    }
    Ok(None)
}
