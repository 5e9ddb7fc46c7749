//! Explains what an admitted update waits for while it has no worker.
//!
//! No event records a wait in the queue, so its reason is derived from the admissions and the heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::app::failure::Failure;
use crate::app::tracked::Tracked;
use crate::config::{Config, DEFAULT_MAX_CONCURRENT};
use crate::domain::ids::{ClusterName, UpdateId, WorkerName};
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::Number;
use crate::lifecycle::state::State;
use crate::ports::{Clock, EventLog};
use crate::store::heartbeats::standing_workers;
use crate::views::notice::Notice;
use crate::views::trouble::LiveObservations;
use crate::views::update_notices::behind;
use crate::views::why::Why;
use crate::worker::Queue;

/// Maximum number of consecutive failures that are counted for the status message.
const MAX_FAILURES_COUNTED: usize = 20;

/// How often a [`QueueMonitor`] reads the queue.
const MONITOR_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the reason why an admitted update has no worker yet. `None` if only a missing worker explains it.
pub(crate) async fn queue_wait(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
    state: &State,
) -> Result<Option<Why>, Failure> {
    match read_queue(log, config, &[state]).await? {
        Some(mut queue) => queue_wait_in(&mut queue, log, clock, config, update).await,
        None => Ok(None),
    }
}

/// Like [`queue_wait`], for several updates with one read of the queue.
pub(crate) async fn queue_waits(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    updates: &[Tracked],
) -> Result<BTreeMap<UpdateId, Why>, Failure> {
    let states = Vec::from_iter(updates.iter().map(Tracked::state));
    let Some(mut queue) = read_queue(log, config, &states).await? else { return Ok(BTreeMap::new()) };

    let mut waits = BTreeMap::new();
    for Tracked { update, .. } in updates.iter().filter(|tracked| is_unassigned(tracked.state())) {
        if let Some(why) = queue_wait_in(&mut queue, log, clock, config, *update).await? {
            waits.insert(*update, why);
        }
    }
    Ok(waits)
}

fn is_unassigned(state: &State) -> bool {
    state.holder.is_none() && state.end.is_none()
}

/// Reads the admissions of the configured clusters and of these updates' own. `None` if no update waits for a worker.
async fn read_queue(log: &dyn EventLog, config: &Config, states: &[&State]) -> Result<Option<Queue>, Failure> {
    let requests = states.iter().filter(|state| is_unassigned(state)).filter_map(|state| state.request.as_ref());
    let mut clusters = BTreeSet::from_iter(requests.map(|request| &request.cluster));
    if clusters.is_empty() {
        return Ok(None);
    }
    clusters.extend(config.clusters.keys());
    read_admissions(log, Vec::from_iter(clusters.into_iter().cloned())).await.map(Some)
}

/// A stream that is denied or deleted is logged and skipped, as a worker does.
async fn read_admissions(log: &dyn EventLog, clusters: Vec<ClusterName>) -> Result<Queue, Failure> {
    let mut queue = Queue::default();
    queue.read(log, &clusters).await.map_err(|error| Failure::from(error).during("reading the admissions"))?;
    Ok(queue)
}

/// Returns the reason why `update` waits for a worker, according to a `queue` that has already been read.
pub async fn queue_wait_in(
    queue: &mut Queue,
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<Option<Why>, Failure> {
    if queue.ahead_of(update).is_none() {
        return Ok(None);
    }
    let tracked = Tracked::read_if_any(log, clock, update).await?;
    let Some(request) = &tracked.state().request else { return Ok(None) };
    let queued = QueuedUpdate { log, clock, update, is_exempt: tracked.history.update().is_exempt_from_limits() };

    let ahead = queued.ahead_in(queue).await;
    let limit = concurrency_limit(config);
    if let Some(Ahead { first, count }) = &ahead
        && *count >= limit
    {
        let why = waits_for_room(first, *count, "the concurrency limit (max_concurrent_updates) is reached", clock);
        let numbers = vec![number("updates ahead", *count), number("may run", limit)];
        return Ok(Some(Why { numbers, ..why }));
    }
    if let Some(why) = queued.wait_for_review(queue).await? {
        return Ok(Some(why));
    }

    let workers = match standing_workers(log, clock.wall()).await {
        Ok(workers) => workers,
        Err(error) => {
            tracing::debug!(%error, "cannot check whether a worker is running");
            return Ok(None);
        }
    };

    let Some(worker) = workers.into_iter().find(|worker| worker.is_live() && worker.serves(&request.cluster)) else {
        return Ok(None);
    };
    let worker = worker.heartbeat;

    let ahead = if worker.clusters.iter().all(|cluster| config.clusters.contains_key(cluster)) {
        ahead
    } else {
        // The worker also counts the updates of clusters that this configuration lacks.
        let queue = read_admissions(log, worker.clusters).await?;
        if let Some(why) = queued.wait_for_review(&queue).await? {
            return Ok(Some(why));
        }
        queued.ahead_in(&queue).await
    };
    Ok(Some(waits_for_worker(&worker.worker, ahead, clock)))
}

/// The wait of an update that neither this configuration's concurrency limit nor a review blocks.
fn waits_for_worker(name: &WorkerName, ahead: Option<Ahead>, clock: &dyn Clock) -> Why {
    let Some(Ahead { first, count }) = ahead else {
        return Why::of(Code::NOT_BEGUN, format!("worker {name} is running, and has not started the update yet"));
    };

    let why = waits_for_room(&first, count, &format!("worker {name} has a lower concurrency limit"), clock);
    Why { numbers: vec![number("updates ahead", count)], ..why }.remedy(
        "to start sooner, raise the worker's `max_concurrent_updates` and any --max-concurrent-updates, and \
         restart it",
    )
}

struct QueuedUpdate<'a> {
    log: &'a dyn EventLog,
    clock: &'a dyn Clock,
    update: UpdateId,
    is_exempt: bool,
}

/// The updates that a queued one may have to wait for.
struct Ahead {
    /// The oldest. It has no events if its stream cannot be read.
    first: Tracked,
    count: usize,
}

impl QueuedUpdate<'_> {
    async fn ahead_in(&self, queue: &Queue) -> Option<Ahead> {
        let count = queue.ahead_of(self.update)?;
        if self.is_exempt || count == 0 {
            return None;
        }

        let (oldest, _) = *queue.unfinished().first()?;
        let mut first = Tracked::empty(oldest);
        if let Err(error) = first.catch_up(self.log, self.clock).await {
            tracing::debug!(%error, "cannot read the update ahead");
        }
        Some(Ahead { first, count })
    }

    async fn wait_for_review(&self, queue: &Queue) -> Result<Option<Why>, Failure> {
        if self.is_exempt {
            return Ok(None);
        }
        let failed = queue.failures_in_a_row(self.log, self.clock, MAX_FAILURES_COUNTED).await;
        let failed = failed.map_err(|e| Failure::from(e).during("reading the previous updates".to_owned()))?;
        if failed == 0 {
            return Ok(None);
        }

        let detail = "the previous updates failed, and workers that run with --stop-after-failures start no new ones";
        let remedy = "review the failures with `list`, then run: `esdb-rollout resume --after-failures`; if the \
                      workers lack that option, check that one is running";
        let why = Why::of(Code::FAILURES_IN_A_ROW, detail).remedy(remedy);
        Ok(Some(Why { numbers: vec![number("failed", failed)], ..why }))
    }
}

/// The text has no durations, so that it changes only with the queue.
fn waits_for_room(first: &Tracked, count: usize, cause: &str, clock: &dyn Clock) -> Why {
    let overview = first.account(&LiveObservations::default(), clock).progress;
    let what = match &overview.cluster {
        Some(cluster) => format!(" of {cluster} ({}, {})", overview.what(), overview.state_with_rollback()),
        None => String::new(),
    };
    let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
    Why::of(Code::WAITS_FOR_ROOM, format!("queued behind update {}{what}{more}, because {cause}", first.update))
}

fn number(name: &str, value: usize) -> Number {
    Number { name: name.into(), value: value as f64 }
}

fn concurrency_limit(config: &Config) -> usize {
    config.store.as_ref().map_or(DEFAULT_MAX_CONCURRENT, |store| store.max_concurrent_updates)
}

/// Repeats [`queue_wait`] for a command that follows an update.
pub(crate) struct QueueMonitor {
    config: Config,
    read_at: Option<Moment>,
    pub why: Option<Why>,
}

impl QueueMonitor {
    pub fn new(config: &Config) -> Self {
        Self { config: config.clone(), read_at: None, why: None }
    }

    /// Brings `why` up to date, and returns it if it has changed.
    pub async fn poll(&mut self, log: &dyn EventLog, clock: &dyn Clock, tracked: &Tracked) -> Option<&Why> {
        let state = tracked.state();
        if is_unassigned(state) && self.read_at.is_some_and(|at| clock.now().since(at) < MONITOR_INTERVAL) {
            return None;
        }

        self.read_at = Some(clock.now());
        match queue_wait(log, clock, &self.config, tracked.update, state).await {
            Ok(why) if why != self.why => {
                self.why = why;
                return self.why.as_ref();
            }
            Ok(_) => {}
            // The caller reads the update's own stream, and reports an outage from there.
            Err(error) => tracing::debug!(%error, "cannot read what the update is waiting for"),
        }
        None
    }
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
    let mut ahead = match read.await {
        Ok(ahead) => ahead,
        Err(error) => {
            tracing::warn!(%error, "cannot read the other clusters' updates");
            return None;
        }
    };

    ahead.retain(|other| other.state().request.is_some() && other.state().end.is_none());
    let ahead = Vec::from_iter(ahead.iter().map(|other| other.account(&LiveObservations::default(), clock).progress));
    behind(&ahead, concurrency_limit(config))
}
