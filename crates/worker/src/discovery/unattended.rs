//! Advances the checkpoint without processing commands, for an event store that has no standing worker. Otherwise every
//! search for waiting requests, and the first worker, would have to read the log from its initialisation.

use std::collections::BTreeMap;

use super::checkpoint::{CHECKPOINT_INTERVAL, checkpoint, move_checkpoint};
use super::commands::{can_never_run, end_withdrawn};
use crate::Worker;
use crate::domain::ids::{Revision, UPDATE_PREFIX, UpdateId};
use crate::ports::{Feed, Position, StartFrom, StoredEvent};

/// After one of these events, a worker need not find the request in the log: it has a lease holder, or has ended.
const SETTLING: [&str; 4] = ["WorkerAssigned", "UpdateRejected", "UpdateCancelled", "UpdateSuperseded"];

/// Follows the log, and keeps the checkpoint just before the oldest request that still waits for a worker. It ends
/// those that were withdrawn. Returns when the subscription fails, because the event store may have been replaced.
pub async fn advance_checkpoint(worker: &Worker) {
    let Ok((_, Some(mut stored))) = checkpoint(&*worker.log).await else { return };
    let mut feed = worker.log.subscribe(StartFrom::After(stored), &[UPDATE_PREFIX]).await;
    let mut handled = stored;
    let mut moved = worker.clock.now();
    // Each waiting request, with the position before it.
    let mut waiting: BTreeMap<UpdateId, Position> = BTreeMap::new();

    while let Some(item) = feed.recv().await {
        let is_due = item == Feed::CaughtUp || worker.clock.now().since(moved) >= CHECKPOINT_INTERVAL;
        match item {
            Feed::Event(event) => {
                track_request(worker, &event, handled, &mut waiting).await;
                handled = event.position.unwrap_or(handled);
            }
            Feed::Looked(position) => handled = handled.max(position),
            Feed::CaughtUp => {}
            Feed::Reconnecting(_) => return,
        }

        let safe = waiting.values().copied().min().unwrap_or(handled);
        if is_due && safe > stored {
            moved = worker.clock.now();
            if let Some(position) = move_checkpoint(worker, safe, 0).await {
                stored = position;
            }
        }
    }
}

/// Applies an event to the `waiting` requests, and ends one that it withdraws. `handled` is the position before it.
async fn track_request(
    worker: &Worker,
    event: &StoredEvent,
    handled: Position,
    waiting: &mut BTreeMap<UpdateId, Position>,
) {
    let Some(update) = UpdateId::from_stream(&event.stream) else { return };

    if event.revision == Revision(0) {
        if !can_never_run(worker, update, event.position).await {
            waiting.insert(update, handled);
        }
    } else if SETTLING.contains(&event.event_type.as_str()) {
        waiting.remove(&update);
    } else if event.event_type == "CancelRequested" && waiting.contains_key(&update) {
        let ended = end_withdrawn(worker, update).await;
        if let Err(error) = ended {
            tracing::debug!(%update, ?error, "cannot end the withdrawn request");
        }
    }
}
