//! Finds the requests that are waiting for a worker, as a worker would.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use tokio::time::{Instant, timeout_at};

use crate::checkpoint::Checkpoint;
use crate::codec::CheckpointMoved;
use crate::domain::ids::{ClusterName, Revision, UPDATE_PREFIX, UpdateId};
use crate::index;
use crate::offer::offered;
use crate::ports::{Clock, EventLog, Feed, Position, ReadError, StartFrom, StoredEvent};
use crate::tracked::{Tracked, read_many};

/// The time limit for reading `$all` from the checkpoint. Workers advance that, so there is usually little to read.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of requests that are taken from `$all`. The newest are kept.
const MAX_FROM_LOG: usize = 100;

/// Where to look for requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// The index, which has every request of our clients, and every one that a worker has seen.
    Listed,
    /// Also the requests that a worker is about to list.
    All,
}

/// Requests that may be waiting, oldest first. Their streams tell whether they are.
#[derive(Debug, Default)]
pub struct Candidates {
    requests: Vec<UpdateId>,
    /// Why some may be missing.
    interruption: Option<String>,
}

/// The requests that have neither a lease holder nor an end, oldest first. That includes admitted ones that are queued.
#[derive(Debug, Default)]
pub struct Waiting {
    pub requests: Vec<Tracked>,
    /// Why some may be missing.
    pub gaps: Vec<String>,
}

impl Candidates {
    /// Reads them, and keeps those of `clusters` that wait.
    pub async fn read(
        self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        clusters: &[ClusterName],
    ) -> Result<Waiting, ReadError> {
        let mut waiting = Waiting { requests: Vec::new(), gaps: Vec::from_iter(self.interruption) };
        let mut reads = read_many(log, clock, self.requests);
        while let Some((update, read)) = reads.next().await {
            match read {
                Ok(tracked) if tracked.state().awaits_worker() && clusters.iter().any(|c| tracked.is_for(c)) => {
                    waiting.requests.push(tracked);
                }
                // A stream that refuses reads has been deleted.
                Ok(_) | Err(ReadError::Refused { .. }) => {}
                Err(error @ ReadError::Denied { .. }) => waiting.gaps.push(format!("update {update}: {error}")),
                Err(error @ ReadError::Unavailable { .. }) => return Err(error),
            }
        }
        Ok(waiting)
    }
}

/// The waiting requests of these clusters. In an event store that is not initialised, workers process none.
pub async fn requests(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    search: Search,
) -> Result<Waiting, ReadError> {
    // An unlisted request is looked for before the index is read, because a worker may list it meanwhile.
    let read_offer =
        async { if search == Search::All && log.has_users().await { offered(log).await } else { Ok(None) } };
    let (checkpoint, offer) = futures::join!(Checkpoint::read(log), read_offer);
    let Some(checkpoint) = checkpoint?.record else { return Ok(Waiting::default()) };
    let offer = offer?;

    let mut unlisted = Candidates::default();
    if search == Search::All && !log.has_users().await {
        unlisted = requests_in_log(log, checkpoint.position()).await;
    }
    let (listed, used_offer) =
        futures::join!(index::read_from(log, checkpoint.first_unprocessed()), unless_unused(log, offer));
    let entries = listed?.entries;
    unlisted.requests.extend(used_offer);

    let mut requests = checkpoint.waiting;
    requests.extend(entries.iter().filter(|entry| entry.may_be_for(clusters)).map(|entry| entry.update));
    requests.extend(unlisted.requests);
    let mut seen = BTreeSet::new();
    requests.retain(|update| seen.insert(*update));
    Candidates { requests, interruption: unlisted.interruption }.read(log, clock, clusters).await
}

/// The offered ID, unless its stream is known to be empty, as it nearly always is.
async fn unless_unused(log: &dyn EventLog, offer: Option<UpdateId>) -> Option<UpdateId> {
    let is_unused = matches!(log.read_last(&offer?.stream()).await, Ok(None));
    if is_unused { None } else { offer }
}

/// Those of the [`requests`] that are bookings, in the order in which they start.
pub async fn bookings(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: &[ClusterName],
    search: Search,
) -> Result<Vec<Tracked>, ReadError> {
    Ok(bookings_among(requests(log, clock, clusters, search).await?.requests))
}

pub fn bookings_among(mut requests: Vec<Tracked>) -> Vec<Tracked> {
    requests.retain(|request| request.booking().is_some());
    requests.sort_by_key(|request| request.booking().map(|booking| booking.turn()));
    requests
}

/// Whether a worker that starts from this checkpoint processes a request.
pub async fn is_found(log: &dyn EventLog, checkpoint: &CheckpointMoved, request: &Tracked) -> Result<bool, ReadError> {
    let update = request.update;
    if checkpoint.waiting.contains(&update) {
        return Ok(true);
    }

    let needs_no_entry = if log.has_users().await {
        offered(log).await? == Some(update)
    } else {
        !checkpoint.follows(request.state().request_order)
    };
    if needs_no_entry {
        return Ok(true);
    }
    let listed = index::read_from(log, checkpoint.first_unprocessed()).await?;
    Ok(listed.entries.iter().any(|entry| entry.update == update))
}

/// The requests after a position of `$all` that have neither a lease holder nor an end.
pub async fn requests_in_log(log: &dyn EventLog, after: Position) -> Candidates {
    let mut requests = Vec::new();
    let deadline = Instant::now() + SCAN_TIMEOUT;
    let mut feed = log.subscribe(StartFrom::after(after), &[UPDATE_PREFIX]).await;
    let interruption = loop {
        match timeout_at(deadline, feed.recv()).await {
            Ok(Some(Feed::Event(event))) => track_request(&mut requests, &event),
            Ok(Some(Feed::Looked(_))) => {}
            Ok(Some(Feed::CaughtUp)) => break None,
            Ok(Some(Feed::Reconnecting(why))) => break Some(why),
            Ok(None) => break Some("the subscription ended".to_owned()),
            Err(_) => break Some(format!("reading the log timed out after {} s", SCAN_TIMEOUT.as_secs())),
        }
    };
    Candidates { requests, interruption }
}

fn track_request(requests: &mut Vec<UpdateId>, event: &StoredEvent) {
    let Some(update) = UpdateId::from_stream(&event.stream) else { return };

    // Only the first event of a stream is a request.
    if event.revision == Revision(0) {
        requests.push(update);
    }
    if ["WorkerAssigned", "UpdateRejected", "UpdateCancelled", "UpdateSuperseded"].contains(&&*event.event_type) {
        requests.retain(|request| *request != update);
    }
    if requests.len() > MAX_FROM_LOG {
        requests.remove(0);
    }
}
