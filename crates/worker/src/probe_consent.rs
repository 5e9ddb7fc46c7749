//! Finds out whether a write probe would append the first of our events to a cluster that is not the event store.

use futures::future;

use crate::domain::ids::{CHECKPOINT_STREAM, ClusterName, WorkerName};
use crate::ports::{EventLog, ReadError};
use crate::probe::{WRITES_PREFIX, name_of_worker, writes_stream};

/// How many of the latest events are searched for the streams of other probes.
const LOOK_BACK: usize = 200;

/// Whether the cluster behind `client` has none of our events, as far as the probe of this `worker` can tell.
///
/// # Errors
/// Fails if one of our streams cannot be read, and no other is found.
pub async fn probe_needs_consent(
    client: &dyn EventLog,
    cluster: &ClusterName,
    worker: &WorkerName,
) -> Result<bool, ReadError> {
    let streams = [writes_stream(&name_of_worker(worker)), cluster.admission_stream(), CHECKPOINT_STREAM.into()];
    let read_named = future::join_all(streams.iter().map(|stream| client.read_last(stream)));
    let (named, recent) = future::join(read_named, client.read_back(&[WRITES_PREFIX], 1, LOOK_BACK)).await;

    // A probe's user need not be allowed to read `$all`.
    let has_recent_writes = recent.is_ok_and(|(events, _)| !events.is_empty());
    if has_recent_writes || named.iter().any(|last| matches!(last, Ok(Some(_)))) {
        return Ok(false);
    }
    match named.into_iter().find_map(Result::err) {
        Some(error) => Err(error),
        None => Ok(true),
    }
}
