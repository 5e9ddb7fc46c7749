//! Reads a cluster's admission stream, and explains why a requested update has not started.

use crate::app::Warn;
use crate::app::failure::Failure;
use crate::app::tracked::Tracked;
use crate::codec::Admissions;
use crate::config::{Config, DEFAULT_MAX_CONCURRENT};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::reason::Code;
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::Number;
use crate::update::state::State;
use crate::views::notice::Notice;
use crate::views::trouble::Heard;
use crate::views::update_notices::behind;
use crate::views::why::{Why, awaiting_predecessor, why_in};
use crate::worker::{Queue, read_all, read_recent_admissions};

/// Reads a cluster's admission stream, which lists its past updates and the active one.
pub async fn admissions(log: &dyn EventLog, cluster: &ClusterName) -> Result<Admissions, Failure> {
    let events = read_all(log, &cluster.admission_stream(), Revision(0)).await;
    events
        .map(|e| Admissions::fold(&e))
        .map_err(|e| Failure::from(e).during(format!("reading the updates of {cluster}")))
}

/// Like [`admissions`], but reads only as much as is needed for the active update and this many of the latest.
pub(crate) async fn recent_admissions(
    log: &dyn EventLog,
    cluster: &ClusterName,
    updates: usize,
) -> Result<Admissions, Failure> {
    let read = read_recent_admissions(log, cluster, updates).await.map(|events| Admissions::fold(&events));
    read.map_err(|e| Failure::from(e).during(format!("reading the updates of {cluster}")))
}

/// Reads a cluster's admissions while the event store has no leader, from the node with the longest copy.
pub(crate) async fn admissions_without_leader(log: &dyn EventLog, cluster: &ClusterName) -> Admissions {
    let copies = log.read_everywhere(&cluster.admission_stream()).await;
    let longest = copies.into_iter().map(|copy| copy.events).max_by_key(Vec::len);
    longest.map(|events| Admissions::fold(&events)).unwrap_or_default()
}

/// Maximum number of consecutive failures that are counted for the status message.
const MAX_FAILURES_COUNTED: usize = 20;

/// Returns the reason why an admitted update has no worker yet: the concurrency limit, or consecutive failures.
pub(crate) async fn queue_wait(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
    state: &State,
    warn: Warn,
) -> Result<Option<Why>, Failure> {
    if state.holder.is_some() || state.end.is_some() {
        return Ok(None);
    }
    let mut queue = Queue::default();
    match queue.read(log, config.clusters.keys()).await {
        Ok(()) => {}
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            warn(&format!("cannot determine what the update is waiting for: {error}"));
            return Ok(None);
        }
        Err(error @ ReadError::Unavailable { .. }) => {
            return Err(Failure::from(error).during("reading the admissions".to_owned()));
        }
    }
    queue_wait_in(&mut queue, log, clock, config, update).await
}

/// Returns the reason why `update` waits for a worker, according to a `queue` that has already been read.
pub async fn queue_wait_in(
    queue: &mut Queue,
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<Option<Why>, Failure> {
    let Some(ahead) = queue.ahead_of(update) else { return Ok(None) };
    let limit = concurrency_limit(config);
    let number = |name: &str, n: usize| Number { name: name.into(), value: n as f64 };
    if ahead >= limit {
        let detail = "queued behind other updates, because the concurrency limit (max_concurrent_updates) is reached";
        let numbers = vec![number("updates ahead", ahead), number("may run", limit)];
        return Ok(Some(Why { numbers, ..Why::of(Code::WAITS_FOR_ROOM, detail) }));
    }
    let failed = queue.failures_in_a_row(log, clock, MAX_FAILURES_COUNTED).await;
    let failed = failed.map_err(|e| Failure::from(e).during("reading the previous updates".to_owned()))?;
    let detail = "no worker has picked up the update; the previous updates failed, and workers that run with \
                  --stop-after-failures start no new ones";
    let remedy = "review the failures with `list`, then run: `esdb-rollout resume --after-failures`";
    let why = Why::of(Code::FAILURES_IN_A_ROW, detail).remedy(remedy);
    Ok((failed > 0).then(|| Why { numbers: vec![number("failed", failed)], ..why }))
}

fn concurrency_limit(config: &Config) -> usize {
    config.store.as_ref().map_or(DEFAULT_MAX_CONCURRENT, |store| store.max_concurrent_updates)
}

/// The notice that a new update of `cluster` would be queued behind those of other clusters. It accompanies a plan,
/// which reports an unreadable event store itself.
pub(crate) async fn updates_ahead(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    cluster: &ClusterName,
) -> Option<Notice> {
    let others = Vec::from_iter(config.clusters.keys().filter(|other| *other != cluster).cloned());
    let read = async {
        let mut queue = Queue::default();
        queue.read(log, &others).await?;
        let unfinished = queue.unfinished().into_iter().map(|(update, _)| Tracked::read_if_any(log, clock, update));
        futures::future::try_join_all(unfinished).await
    };
    let mut ahead =
        read.await.inspect_err(|error| tracing::warn!(%error, "cannot read the other clusters' updates")).ok()?;
    ahead.retain(|other| other.state().request.is_some() && other.state().end.is_none());
    let ahead = Vec::from_iter(ahead.iter().map(|other| other.account(&Heard::default(), clock).progress));
    behind(&ahead, concurrency_limit(config))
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
    /// Whether the active update is being cancelled, and the code of what it is waiting for. Unlike `why`, this does
    /// not change with time.
    pub predecessor: Option<(bool, Option<String>)>,
}

/// Like [`supersede_wait`], with the status of the update that must end first.
pub(crate) async fn supersede_status(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    state: &State,
) -> Result<Option<SupersedeStatus>, Failure> {
    let waits = state.holder.is_none() && state.end.is_none();
    let Some(request) = state.request.as_ref().filter(|r| waits && r.supersedes.is_some()) else { return Ok(None) };
    let active = match recent_admissions(log, &request.cluster, 1).await?.active.filter(|active| *active != update) {
        // The stream of the active update may have been deleted.
        Some(active) => Some(Tracked::read_if_any(log, clock, active).await?),
        None => None,
    };
    let (active, now) = (active.as_ref().map(|active| (active.update, active.state(), &active.history)), clock.wall());
    let predecessor = active.map(|(update, state, history)| {
        (state.cancelled.is_some(), why_in(update, state, history, now).map(|why| why.code))
    });
    Ok(awaiting_predecessor(state, active, now).map(|why| SupersedeStatus { why, predecessor }))
}
