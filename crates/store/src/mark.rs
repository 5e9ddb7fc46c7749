//! The mark in the index, which lets the checkpoint be deleted without a loss.
//!
//! A listed request waits until its own stream has a lease holder or an end. But an index may have requests that precede
//! the initialisation, or that an earlier release has passed, and those must never run. They are rejected once, and a
//! copy of the checkpoint then marks the index. That copy stands in for a checkpoint that has been deleted.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt};
use serde::Deserialize;
use serde_json::json;

use crate::checkpoint::Checkpoint;
use crate::codec::access::event_after;
use crate::codec::{CheckpointMoved, INDEX_MARKED};
use crate::domain::ids::{Revision, UpdateId};
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRejected};
use crate::index;
use crate::locks::append_after_last;
use crate::ports::{AppendError, EventLog, Expected, NewEvent, ReadError, StoredEvent};
use crate::reads::{UNTIMED, fold_update, recent_admissions};
use crate::tracked::CONCURRENT_READS;

fn decode(stored: &StoredEvent) -> Option<CheckpointMoved> {
    if stored.event_type != INDEX_MARKED {
        return None;
    }
    CheckpointMoved::deserialize(&stored.data).ok()
}

/// The checkpoint as it was when the index was marked.
pub(crate) async fn read(log: &dyn EventLog) -> Result<Option<CheckpointMoved>, ReadError> {
    index::find_last(log, decode).await
}

/// [Writes](write) the mark for the stored checkpoint, if there is one.
pub async fn complete(log: &dyn EventLog) -> Result<(), AppendError> {
    let Some(checkpoint) = Checkpoint::read(log).await?.record else { return Ok(()) };
    write(log, &checkpoint).await
}

/// Rejects the listed requests that the `checkpoint` has passed, and marks the index, unless it has a mark.
pub async fn write(log: &dyn EventLog, checkpoint: &CheckpointMoved) -> Result<(), AppendError> {
    if read(log).await?.is_some() {
        return Ok(());
    }

    // An earlier release also ignored the later entries of a request that precedes its position in `$all`.
    let ignores_by_position = checkpoint.next_entry.is_none() || (log.has_users().await && !log.assumes_users());
    let entries = index::read_from(log, Revision(0)).await?.entries;
    let unprocessed = entries.iter().filter(|entry| entry.revision >= checkpoint.first_unprocessed());
    let unprocessed = BTreeSet::from_iter(unprocessed.map(|entry| entry.update));

    let mut updates = BTreeSet::from_iter(entries.iter().map(|entry| entry.update));
    updates.retain(|update| !checkpoint.waiting.contains(update));
    updates.retain(|update| ignores_by_position || !unprocessed.contains(update));
    let reject = |update| reject_if_passed(log, update, unprocessed.contains(&update).then_some(checkpoint));
    futures::stream::iter(updates).map(reject).buffered(CONCURRENT_READS).try_collect::<()>().await?;

    let mark = json!(CheckpointMoved { workers: Vec::new(), ..checkpoint.clone() });
    let stream = index::stream();
    let marking = |last: Option<&StoredEvent>, revision| {
        let is_marked = last.and_then(decode).is_some();
        (!is_marked).then(|| event_after(&stream, revision, INDEX_MARKED, mark.clone()))
    };
    append_after_last(log, &stream, marking).await
}

/// Rejects a request that waits unadmitted. With a `checkpoint`, it must also precede the position of that.
pub async fn reject_if_passed(
    log: &dyn EventLog,
    update: UpdateId,
    checkpoint: Option<&CheckpointMoved>,
) -> Result<(), AppendError> {
    let rejecting = async {
        let state = fold_update(log, update, UNTIMED).await?;
        let is_passed = checkpoint.is_none_or(|checkpoint| checkpoint.follows(state.request_order));
        if !is_passed || !state.awaits_worker() || state.cancelled.is_some() || state.broken.is_some() {
            return Ok(());
        }
        if let Some(request) = &state.request
            && recent_admissions(log, &request.cluster).await?.active == Some(update)
        {
            return Ok(());
        }

        let last = state.last_revision();
        log.append(&update.stream(), Expected::after(last), vec![rejection(update, last)]).await.map(drop)
    };

    match rejecting.await {
        // The mark passes it too.
        Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) => {
            tracing::debug!(%update, %error, "cannot reject a request that workers ignore");
            Ok(())
        }
        result => result,
    }
}

/// It has no worker's metadata, because any process may write it, also beside another.
fn rejection(update: UpdateId, last: Option<Revision>) -> NewEvent {
    let reason = Reason::of(
        Code::ASKED_TOO_EARLY,
        "the request precedes `esdb-rollout init`, or an earlier version has ignored it",
        "",
        "if the change is still needed, request it again",
    );
    let data = json!(UpdateRejected { reasons: vec![reason] });
    let event = event_after(&update.stream(), last, "UpdateRejected", data);
    NewEvent { metadata: json!({ "$correlationId": update.0 }), ..event }
}
