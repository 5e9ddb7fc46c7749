//! Requests that no worker has taken, and those that were refused at once. They stand in no admission stream, and only the whole log tells of
//! them. And whether a worker is there that would take one.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;

use crate::app::Warn;
use crate::app::admissions::admissions;
use crate::app::failure::Failure;
use crate::app::tracked::{Tracked, read_many, skip_unreadable};
use crate::codec::WorkerHeartbeat;
use crate::domain::ids::{ClusterName, Revision, UPDATE_PREFIX, UpdateId, WORKER_PREFIX, WorkerName};
use crate::lease::HEARTBEAT_EVERY;
use crate::ports::{Clock, EventLog, Feed, ReadError, StartFrom};
use crate::update::event::Reason;
use crate::update::state::State;
use crate::views::why::Why;
use crate::worker::checkpoint;

/// So long the log is read. A worker moves the checkpoint on, so that little is left to read where one runs.
const LOOK_FOR: Duration = Duration::from_secs(5);

/// What is looked for, as people are told.
const WHAT: &str = "requests that no worker has taken";

/// Requests that are looked at, the latest.
const LOOKED_AT_MAX: usize = 100;

/// Events at the end of the log among which requests are looked for that are not waited for any more.
const LOOKED_BACK: usize = 10_000;

/// For so long a worker's heartbeat is awaited: two of them, and the time that an append may take.
const HEARD_WITHIN: Duration = HEARTBEAT_EVERY.saturating_mul(2).saturating_add(Duration::from_secs(2));

/// The updates of which the last events of the log tell, the newest first; none where they may not be read.
pub(crate) async fn recent_updates(log: &dyn EventLog) -> Result<Vec<UpdateId>, Failure> {
    let told = lately_told(log, |_| true).await;
    told.map_err(|error| Failure::from(error).during("reading the last events of the store"))
}

async fn lately_told(log: &dyn EventLog, counts: impl Fn(&str) -> bool) -> Result<Vec<UpdateId>, ReadError> {
    let events = match log.read_back(&[UPDATE_PREFIX], LOOKED_BACK, LOOKED_BACK).await {
        Ok((events, _)) => events,
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            tracing::debug!(%error, "the last events cannot be read");
            return Ok(Vec::new());
        }
        Err(error @ ReadError::Unavailable { .. }) => return Err(error),
    };
    let mut seen = BTreeSet::new();
    let told = events.iter().filter(|event| counts(&event.event_type));
    Ok(told.filter_map(|event| UpdateId::from_stream(&event.stream)).filter(|update| seen.insert(*update)).collect())
}

/// Whether an event of this type can end a request that no worker has taken.
pub(crate) fn can_end_unassigned(event_type: &str) -> bool {
    ["UpdateRejected", "UpdateCancelled", "UpdateSuperseded"].contains(&event_type)
}

/// What is looked for then, as people are told.
const REFUSED: &str = "requests that were refused";

/// The requests of these clusters that were refused or cancelled before any worker had taken them, the newest first, as far as the last events of the log tell of
/// them. At most so many.
pub(crate) async fn rejected_requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    most: usize,
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    let told = lately_told(log, can_end_unassigned).await;
    let told = told.map_err(|error| Failure::from(error).during(format!("reading {REFUSED}")))?;
    rejected_among(told, log, clock, clusters, most, warn).await
}

/// Those of these updates of which that is so.
pub(crate) async fn rejected_among(
    told: Vec<UpdateId>,
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    most: usize,
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    let mut found = Vec::new();
    let mut reads = read_many(log, clock, told);
    while found.len() < most
        && let Some((update, read)) = reads.next().await
    {
        let tracked = match read {
            Ok(tracked) => tracked,
            Err(error) => {
                skip_unreadable(error, format!("{REFUSED}: update {update}"), warn)?;
                continue;
            }
        };
        if tracked.state().holder.is_none() && clusters.iter().any(|cluster| tracked.is_for(cluster)) {
            found.push(tracked);
        }
    }
    Ok(found)
}

/// Why nobody would take a request for this cluster now; none where a worker is heard that would, or where nothing can be heard.
pub(crate) async fn missing_worker(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    warn: Warn,
) -> Option<Reason> {
    let unheard = |why: &dyn std::fmt::Display| {
        warn(&format!("whether a worker runs cannot be heard: {why}; see for yourself that one does"));
        None
    };
    let end = match log.end_of_log().await {
        Ok(end) => end,
        Err(error) => return unheard(&error),
    };
    let mut feed = log.subscribe(end.map_or(StartFrom::Beginning, StartFrom::After), &[WORKER_PREFIX]).await;
    let until = clock.now().after(HEARD_WITHIN);
    let mut others = BTreeSet::new();
    let mut interrupted = None;
    loop {
        match tokio::time::timeout(until.since(clock.now()), feed.recv()).await {
            Ok(Some(Feed::Event(event))) => {
                let Ok(beat) = serde_json::from_value::<WorkerHeartbeat>(event.data) else { continue };
                if beat.clusters.contains(cluster) {
                    return None;
                }
                others.insert(beat.worker);
            }
            Ok(Some(Feed::Looked(_) | Feed::CaughtUp)) => {}
            Ok(Some(Feed::Reconnecting(why))) => interrupted = Some(why),
            Ok(None) => return unheard(&"the subscription ended"),
            Err(_) => break,
        }
    }
    if let Some(why) = interrupted {
        return unheard(&why);
    }
    let reason = |code: &str, found: String, remedy: String| {
        let wanted = format!("a worker that runs and has {cluster} in its configuration");
        Some(Reason { code: code.into(), found, wanted, remedy })
    };
    if let Ok((_, None)) = checkpoint(log).await {
        let remedy = "run `esdb-rollout init`, then start a worker: `esdb-rollout worker`";
        return reason("storeNotInitialised", "this store is not prepared for updates".into(), remedy.into());
    }
    if others.is_empty() {
        let found = format!("no worker was heard for {} s", HEARD_WITHIN.as_secs());
        return reason("noWorker", found, "start one where it belongs: `esdb-rollout worker`".into());
    }
    let others: Vec<&str> = others.iter().map(WorkerName::as_str).collect();
    let found = format!("nobody but {}, where {cluster} is not configured", others.join(", "));
    reason("noWorker", found, format!("add [clusters.{cluster}] to the worker's configuration, and restart it"))
}

/// The requests of these clusters that stand after the checkpoint and that no worker has taken or answered, the oldest first. Among
/// them are those that were admitted and wait for their turn.
pub(crate) async fn unassigned_requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    let from = match checkpoint(log).await {
        Ok((_, Some(from))) => from,
        // Without a checkpoint nothing is obeyed, and `init` lists what stands in the log.
        Ok((_, None)) => return Ok(Vec::new()),
        Err(error) => return skip_unreadable(error, format!("{WHAT}: the checkpoint"), warn).map(|()| Vec::new()),
    };
    let mut asked: Vec<UpdateId> = Vec::new();
    let until = clock.now().after(LOOK_FOR);
    let mut feed = log.subscribe(StartFrom::After(from), &[UPDATE_PREFIX]).await;
    let unsaid = loop {
        match tokio::time::timeout(until.since(clock.now()), feed.recv()).await {
            Ok(Some(Feed::Event(event))) => {
                // What stands further on in a stream was asked for at its beginning.
                let update = UpdateId::from_stream(&event.stream).filter(|_| event.revision == Revision(0));
                asked.extend(update);
                if asked.len() > LOOKED_AT_MAX {
                    asked.remove(0);
                }
            }
            Ok(Some(Feed::Looked(_))) => {}
            Ok(Some(Feed::CaughtUp)) => break None,
            Ok(Some(Feed::Reconnecting(why))) => break Some(why),
            Ok(None) => break Some("the subscription ended".to_owned()),
            Err(_) => break Some(format!("the log could not be read to its end within {} s", LOOK_FOR.as_secs())),
        }
    };
    if let Some(why) = unsaid {
        warn(&format!("{WHAT} may be missing: {why}"));
    }
    let mut found = Vec::new();
    let mut reads = read_many(log, clock, asked);
    while let Some((update, read)) = reads.next().await {
        let tracked = match read {
            Ok(tracked) => tracked,
            Err(error) => {
                skip_unreadable(error, format!("{WHAT}: update {update}"), warn)?;
                continue;
            }
        };
        let of_these = clusters.iter().any(|cluster| tracked.is_for(cluster));
        if of_these && tracked.state().holder.is_none() && tracked.state().end.is_none() {
            found.push(tracked);
        }
    }
    Ok(found)
}

/// The same, and says whether a worker may obey.
pub(crate) async fn is_initialized(log: &dyn EventLog, warn: Warn) -> bool {
    match checkpoint(log).await {
        Ok((_, Some(_))) => {}
        Ok((_, None)) => {
            warn(
                "this store is not prepared: no worker obeys what is asked for before `esdb-rollout init`. Run that first",
            );
            return false;
        }
        Err(error) => tracing::debug!(%error, "whether the store was initialised cannot be read"),
    }
    true
}

/// Why no worker will ever obey a request, as the checkpoint says; none where one may.
pub(crate) async fn why_ignored(log: &dyn EventLog, update: UpdateId, state: &State) -> Result<Option<Why>, Failure> {
    let Some(request) = state.request.as_ref() else { return Ok(None) };
    if state.holder.is_some() || state.end.is_some() {
        return Ok(None);
    }
    let why = |code: &str, detail: &str, remedy: &str| Ok(Some(Why::new(code, detail).remedy(remedy)));
    let checkpoint = match checkpoint(log).await {
        Ok((_, checkpoint)) => checkpoint,
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            tracing::debug!(%error, "whether it will be obeyed cannot be read");
            return Ok(None);
        }
        Err(error @ ReadError::Unavailable { .. }) => {
            return Err(Failure::from(error).during("reading the checkpoint".to_owned()));
        }
    };
    let Some(checkpoint) = checkpoint else {
        return why(
            "storeNotInitialised",
            "the store is not prepared, so no worker will obey this",
            "run `esdb-rollout init`, start a worker, and ask again",
        );
    };
    if admissions(log, &request.cluster).await?.ever.contains(&update) {
        return Ok(None);
    }
    let first = log.read(&update.stream(), Revision(0), 1).await;
    let first = first.map_err(|e| Failure::from(e).during(format!("reading update {}", update)))?;
    if first.first().and_then(|event| event.position).is_some_and(|at| at <= checkpoint) {
        return why(
            "askedTooEarly",
            &format!(
                "no worker will obey it: it was asked for before `esdb-rollout init`, or while no running worker had {} in its configuration",
                request.cluster
            ),
            "start a worker that has it, and ask again",
        );
    }
    Ok(None)
}
