//! Released functions that read and write the event store. Each delegates to the application layer.

use crate::app::append::{append_request, encode};
use crate::app::failure::Failure;
use crate::app::queue::queue_wait;
use crate::app::tracked::skip_unreadable;
use crate::app::waiting_requests::{is_initialized, rejected_requests, unassigned_requests, why_ignored};
use crate::cli::output::print::note;
use crate::cli::queries::store::Followed;
use crate::config::Config;
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::Event;
use crate::update::state::{Recorded, State, fold};
use crate::views::why::Why;
use crate::worker::read_update;

/// Starts an update by writing `commands`, its request and any waivers, to a new stream in one append.
pub async fn request(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    commands: &[Event],
) -> Result<(), Failure> {
    let events = commands.iter().map(|command| encode(command, update, clock)).collect::<Result<Vec<_>, _>>()?;
    append_request(log, update, &events).await
}

/// Warns on stderr that the event store denied or refused the read of `what`, so that the caller can skip it.
///
/// # Errors
/// The event store is unavailable.
pub fn unreadable(error: ReadError, what: String) -> Result<(), Failure> {
    skip_unreadable(error, what, note)
}

/// Returns the reason why an admitted update has no worker yet: the concurrency limit, or consecutive failures.
pub async fn held_back(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    followed: &Followed,
) -> Result<Option<Why>, Failure> {
    queue_wait(log, clock, config, followed.update, &followed.state).await
}

/// Returns up to `most` recent requests that were rejected or cancelled before a worker was assigned, newest first.
pub async fn refused(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    most: usize,
) -> Result<Vec<Followed>, Failure> {
    Ok(rejected_requests(log, clock, clusters, most, note).await?.iter().map(Followed::from).collect())
}

/// Returns the requests for `clusters` that are still waiting for a worker, oldest first.
pub async fn untaken(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
) -> Result<Vec<Followed>, Failure> {
    Ok(unassigned_requests(log, clock, clusters, note).await?.iter().map(Followed::from).collect())
}

/// Warns on stderr if `init` has not been run on this event store.
pub async fn say_if_not_initialised(log: &dyn EventLog) {
    is_initialized(log, note).await;
}

/// Returns the reason why no worker will ever process a request, or `None` if one still can.
pub async fn never_obeyed(log: &dyn EventLog, followed: &Followed) -> Result<Option<Why>, Failure> {
    why_ignored(log, followed.update, &followed.state).await
}

/// Reads all events of an update, and returns them with the state that they fold to.
pub async fn read_state(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
) -> Result<(Vec<Recorded>, State), Failure> {
    let history = read_update(log, update, Revision(0), clock.now())
        .await
        .map_err(|e| Failure::from(e).during(format!("reading update {update}")))?;
    let state = fold(&history);
    Ok((history, state))
}
