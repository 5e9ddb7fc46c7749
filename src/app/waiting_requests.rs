//! Finds the requests that are still waiting for a worker.

use crate::app::Warn;
use crate::app::bookings::notices_among;
use crate::app::failure::{Failure, skip_unreadable};
use crate::app::unfinished::unfinished_update;
use crate::domain::ids::ClusterName;
use crate::event::UpdateRequested;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::checkpoint::is_initialised;
use crate::store::tracked::Tracked;
use crate::store::waiting::{self, Search, Waiting};
use crate::update::admission::is_forgotten;
use crate::views::notice::Notice;
use crate::views::update_notices::queued;
use crate::views::{Suggestion, Text, text};

/// How warnings refer to the waiting requests.
const WAITING: &str = "requests that are waiting for a worker";

/// Returns the requests that are still waiting for a worker, oldest first. That includes admitted ones that are queued.
pub(crate) async fn unassigned_requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    with_warnings(waiting::requests(log, clock, clusters, Search::All).await, warn)
}

/// The requests that a search has found. It warns of any that may be missing.
pub(crate) fn with_warnings(search: Result<Waiting, ReadError>, warn: Warn) -> Result<Vec<Tracked>, Failure> {
    let waiting =
        search.or_else(|error| skip_unreadable(error, WAITING.to_owned(), warn).map(|()| Waiting::default()))?;
    for gap in waiting.gaps {
        warn(&format!("{WAITING} may be missing: {gap}"));
    }
    Ok(waiting.requests)
}

/// The cluster's unfinished update or earlier request, if it precedes a `request` that still waits for a worker.
pub(crate) async fn update_ahead(
    request: &Tracked,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Option<Tracked>, Failure> {
    let state = request.state();
    let Some(UpdateRequested { cluster, supersedes, .. }) = &state.request else { return Ok(None) };
    // A booking waits for whatever is ahead.
    if state.holder.is_some() || state.end.is_some() || request.booking().is_some() {
        return Ok(None);
    }

    if let Some(unfinished) = unfinished_update(log, clock, cluster).await? {
        let is_ahead = unfinished.update != request.update && Some(unfinished.update) != *supersedes;
        return Ok(is_ahead.then_some(unfinished));
    }

    let waiting = unassigned_requests(log, clock, std::slice::from_ref(cluster), |_| ()).await?;
    let mut earlier = waiting.into_iter().take_while(|other| other.update != request.update);
    Ok(earlier.find(|other| will_run(other, clock) && Some(other.update) != *supersedes))
}

/// Whether an unassigned request runs as soon as a worker picks it up: it is neither withdrawn nor a booking.
pub(crate) fn is_queued(request: &Tracked) -> bool {
    request.state().cancelled.is_none() && request.booking().is_none()
}

fn will_run(request: &Tracked, clock: &dyn Clock) -> bool {
    is_queued(request) && !is_forgotten(request.state(), clock.wall())
}

/// The notices about those of these unassigned requests that are queued.
pub(crate) fn queued_notices(unassigned: &[Tracked], clock: &dyn Clock) -> Vec<Notice> {
    let waiting = unassigned.iter().filter(|request| will_run(request, clock));
    let notice = |request: &Tracked| queued(&request.progress(clock), &request.history, clock.wall());
    waiting.map(notice).collect()
}

/// The notices about a cluster's queued requests and its bookings, for a command that has another purpose, such as
/// making a `planned` request. It reports an unreadable event store itself.
pub(crate) async fn queued_requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    cluster: &ClusterName,
    planned: Option<&UpdateRequested>,
    warn: Warn,
) -> Vec<Notice> {
    if let Err(error) = is_initialised(log).await {
        tracing::debug!(%error, "cannot search for {WAITING}");
        return Vec::new();
    }
    match unassigned_requests(log, clock, std::slice::from_ref(cluster), warn).await {
        Ok(unassigned) => {
            let bookings = notices_among(cluster, &unassigned, planned, log, clock, warn).await;
            [queued_notices(&unassigned, clock), bookings].concat()
        }
        Err(error) => {
            warn(&format!("{WAITING} may be missing: {error}"));
            Vec::new()
        }
    }
}

/// Returns whether workers will see a new request, and warns if not. Returns `true` if the read fails.
pub(crate) async fn is_initialized(log: &dyn EventLog, warn: impl Fn(Text)) -> bool {
    // The first write initialises such an event store.
    if log.has_users().await {
        return true;
    }

    match is_initialised(log).await {
        Ok(true) => {}
        Ok(false) => {
            let init = Suggestion::Bare("init");
            warn(text!(
                "the event store is not initialized, so workers will ignore this request. Run `{}` first",
                init
            ));
            return false;
        }
        Err(error) => tracing::debug!(%error, "cannot check whether the event store is initialized"),
    }
    true
}
