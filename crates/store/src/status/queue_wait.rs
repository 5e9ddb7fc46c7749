//! Explains what an admitted update waits for while it has no worker.
//!
//! No event records a wait in the queue, so its reason is derived from the admissions and the heartbeats.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::Mutex;

use super::Scope;
use crate::domain::ids::{UpdateId, WorkerName};
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::Number;
use crate::heartbeats::StandingWorker;
use crate::ports::{Clock, EventLog, ReadError};
use crate::queue::Queue;
use crate::tracked::Tracked;
use crate::views::why::Why;
use crate::views::{Suggestion, text};

/// Maximum number of consecutive failures that are counted for the status message.
const MAX_FAILURES_COUNTED: usize = 20;

/// The admissions of the configured clusters. The readers of several updates share them, because each needs them all.
#[derive(Debug, Default)]
pub(super) struct SharedQueue(Mutex<(Queue, Option<Moment>)>);

impl SharedQueue {
    /// Reads the queue, unless a read within `max_age` has the update.
    pub async fn read(
        &self,
        tracked: &Tracked,
        scope: &Scope,
        max_age: Duration,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Queue, ReadError> {
        let (queue, read_at) = &mut *self.0.lock().await;
        let is_recent = read_at.is_some_and(|at| clock.now().since(at) < max_age);
        if !is_recent || queue.ahead_of(tracked.update).is_none() {
            let clusters = BTreeSet::from_iter(scope.clusters.iter().chain(tracked.cluster()).cloned());
            queue.read(log, &Vec::from_iter(clusters)).await?;
            *read_at = Some(clock.now());
        }
        Ok(queue.clone())
    }
}

/// Why an admitted update has no worker yet, although `worker` may be running. `None` if it is not admitted, or only a
/// missing worker explains that.
pub(super) async fn queue_wait(
    tracked: &Tracked,
    queue: &Queue,
    worker: Option<&StandingWorker>,
    scope: &Scope,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Option<Why>, ReadError> {
    let update = tracked.update;
    if queue.ahead_of(update).is_none() {
        return Ok(None);
    }
    let queued = QueuedUpdate { log, clock, update, is_exempt: tracked.history.update().is_exempt_from_limits() };

    let ahead = queued.ahead_in(queue).await;
    let limit = scope.max_concurrent_updates;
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

    let Some(StandingWorker { heartbeat: worker, .. }) = worker else { return Ok(None) };
    let ahead = if worker.clusters.iter().all(|cluster| scope.clusters.contains(cluster)) {
        ahead
    } else {
        // The worker also counts the updates of clusters that this configuration lacks.
        let mut queue = Queue::default();
        queue.read(log, &worker.clusters).await?;
        if let Some(why) = queued.wait_for_review(&queue).await? {
            return Ok(Some(why));
        }
        queued.ahead_in(&queue).await
    };
    Ok(Some(waits_for_worker(&worker.worker, ahead, clock)))
}

/// The wait of a request beside a running worker, if nothing holds it back.
pub(super) fn not_begun(worker: &WorkerName) -> Why {
    Why::of(Code::NOT_BEGUN, format!("worker {worker} is running, and has not started the update yet"))
}

/// The wait of an update that neither this configuration's concurrency limit nor a review blocks.
fn waits_for_worker(name: &WorkerName, ahead: Option<Ahead>, clock: &dyn Clock) -> Why {
    let Some(Ahead { first, count }) = ahead else { return not_begun(name) };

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

    async fn wait_for_review(&self, queue: &Queue) -> Result<Option<Why>, ReadError> {
        if self.is_exempt {
            return Ok(None);
        }
        let failed = queue.failures_in_a_row(self.log, self.clock, MAX_FAILURES_COUNTED).await?;
        if failed == 0 {
            return Ok(None);
        }

        let detail = "the previous updates failed, and workers that run with --stop-after-failures start no new ones";
        let remedy = text!(
            "review the failures with `list`, then run: `{}`; if the workers lack that option, check that one is running",
            Suggestion::Bare("resume --after-failures")
        );
        let why = Why::of(Code::FAILURES_IN_A_ROW, detail).remedy(remedy);
        Ok(Some(Why { numbers: vec![number("failed", failed)], ..why }))
    }
}

/// The text has no durations, so that it changes only with the queue.
fn waits_for_room(first: &Tracked, count: usize, cause: &str, clock: &dyn Clock) -> Why {
    let overview = first.progress(clock);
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
