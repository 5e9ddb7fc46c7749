//! Paged reads of streams and update histories from the event store.

use std::time::Duration;

use crate::codec::{Admissions, decode};
use crate::domain::ids::{Address, ClusterName, Revision, StreamName, UpdateId};
use crate::domain::time::Moment;
use crate::lifecycle::state::{Recorded, State};
use crate::ports::{Clock, EventLog, ReadError, StoredEvent};
use crate::update::{History, Update};

/// The number of events per read. A whole page is held in memory, and each event can be up to 1 MiB.
const PAGE: usize = 100;

/// The maximum number of events loaded from one stream. An update has a few hundred, so more indicates abuse.
const STREAM_MAX: usize = 50_000;

/// The maximum number of bytes loaded from one stream, about twenty times the size of a large update.
const BYTES_MAX: usize = 16 << 20;

/// The `seen` time for a reader that does not measure how long ago an event was first read.
pub const UNTIMED: Moment = Moment(Duration::ZERO);

/// Reads a stream from revision `from` to its end. Refuses a stream of over 50,000 events or 16 MiB.
pub async fn read_all(log: &dyn EventLog, stream: &StreamName, from: Revision) -> Result<Vec<StoredEvent>, ReadError> {
    let mut events: Vec<StoredEvent> = Vec::new();
    let mut next = from;
    let mut bytes = 0;
    loop {
        let page = log.read(stream, next, PAGE).await?;
        let is_last_page = page.len() != PAGE;
        if let Some(last) = page.last() {
            next = last.revision.next();
        }
        bytes +=
            page.iter().map(|event| event.data.to_string().len() + event.metadata.to_string().len()).sum::<usize>();
        events.extend(page);

        if events.len() > STREAM_MAX || bytes > BYTES_MAX {
            return Err(ReadError::Refused {
                what: stream.to_string(),
                found: format!("more than {STREAM_MAX} events, or {} MiB", BYTES_MAX >> 20),
            });
        }
        if is_last_page {
            return Ok(events);
        }
    }
}

/// How many of a cluster's latest updates a worker reads the admissions of. They fill one page.
pub const RECENT_UPDATES: usize = PAGE / 2 - 1;

/// Reads the end of a cluster's admission stream: enough for the active update and this many of the latest.
pub async fn read_recent_admissions(
    log: &dyn EventLog,
    cluster: &ClusterName,
    updates: usize,
) -> Result<Vec<StoredEvent>, ReadError> {
    let stream = cluster.admission_stream();

    // An update has an admission and a release. With other events in between, the whole stream is read.
    let count = updates.saturating_mul(2).saturating_add(1);
    let mut recent = log.read_latest(&stream, count.min(PAGE)).await?;
    if let Some(last) = recent.last()
        && recent.len() == PAGE
    {
        recent = read_all(log, &stream, Revision(last.revision.next().0.saturating_sub(count as u64))).await?;
    }
    if recent.len() < count || Admissions::fold(&recent).ever.len() >= updates.max(1) {
        return Ok(recent);
    }
    read_all(log, &stream, Revision(0)).await
}

/// The active update of a cluster, and its [`RECENT_UPDATES`].
pub async fn recent_admissions(log: &dyn EventLog, cluster: &ClusterName) -> Result<Admissions, ReadError> {
    let events = read_recent_admissions(log, cluster, RECENT_UPDATES).await?;
    Ok(Admissions::fold(&events))
}

/// Whether the stream of an admitted update has been deleted, softly or permanently.
pub async fn is_deleted(log: &dyn EventLog, update: UpdateId) -> Result<bool, ReadError> {
    match log.read_last(&update.stream()).await {
        Ok(last) => Ok(last.is_none()),
        Err(ReadError::Refused { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Whether a stream was deleted or truncated.
pub async fn has_lost_events(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    match log.read(stream, Revision(0), 1).await {
        Ok(events) => match events.first() {
            Some(first) => Ok(first.revision != Revision(0)),
            None => may_hide_events(log, stream).await,
        },
        // It was deleted permanently.
        Err(ReadError::Refused { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Whether the stream's metadata explains why it reads as empty. A soft delete sets `$tb` too.
async fn may_hide_events(log: &dyn EventLog, stream: &StreamName) -> Result<bool, ReadError> {
    let metadata = match log.read_last(&stream.metadata_stream()).await {
        Ok(Some(last)) => last.data,
        // A requester needs no access to metadata unless the event store uses locks.
        Ok(None) | Err(ReadError::Denied { .. }) => return Ok(false),
        Err(error) => return Err(error),
    };

    Ok(["$tb", "$maxAge"].iter().any(|key| metadata[key].as_u64().is_some_and(|value| value > 0)))
}

/// Folds an update page by page with no size limit, so that a flood of commands in its stream cannot prevent a worker
/// from bringing a node back.
pub async fn fold_update(log: &dyn EventLog, update: UpdateId, seen: Moment) -> Result<State, ReadError> {
    let folded = fold_aggregate(log, update, seen).await?;
    Ok(folded.state().clone())
}

/// Like [`fold_update`], but returns the whole aggregate, including the spec.
pub async fn fold_aggregate(log: &dyn EventLog, update: UpdateId, seen: Moment) -> Result<Update, ReadError> {
    let mut folded = Update::default();
    loop {
        let Page { events, is_last } = read_page(log, update, folded.state().last_revision(), seen).await?;
        for entry in &events {
            folded.evolve(entry);
        }
        if is_last {
            return Ok(folded);
        }
    }
}

/// One page of an update's history.
pub struct Page {
    pub events: Vec<Recorded>,
    /// Whether the page reaches the end of the stream.
    pub is_last: bool,
}

/// Reads the page after revision `last`, marking its events as first seen at `seen`.
pub async fn read_page(
    log: &dyn EventLog,
    update: UpdateId,
    last: Option<Revision>,
    seen: Moment,
) -> Result<Page, ReadError> {
    let page = log.read(&update.stream(), last.map_or(Revision(0), Revision::next), PAGE).await?;
    Ok(Page { events: page.iter().map(|stored| decode(stored, seen)).collect(), is_last: page.len() < PAGE })
}

/// Reads an update's history from revision `from`, marking its events as first seen at `seen`.
pub async fn read_update(
    log: &dyn EventLog,
    update: UpdateId,
    from: Revision,
    seen: Moment,
) -> Result<Vec<Recorded>, ReadError> {
    let events = read_all(log, &update.stream(), from).await?;
    Ok(events.iter().map(|stored| decode(stored, seen)).collect())
}

/// Reads and folds all events of an update.
pub async fn read_history(log: &dyn EventLog, update: UpdateId, seen: Moment) -> Result<History, ReadError> {
    let entries = read_update(log, update, Revision(0), seen).await?;
    Ok(entries.into_iter().collect())
}

/// Reads an update from each node of the event store, without its leader. Returns the longest copy, and the nodes that
/// responded.
pub async fn read_longest_copy(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
) -> Option<(History, Vec<Address>)> {
    let copies = log.read_everywhere(&update.stream()).await;
    let responding = copies.iter().map(|copy| copy.node.clone()).collect();
    let longest = copies.into_iter().map(|copy| copy.events).max_by_key(Vec::len)?;
    if longest.is_empty() {
        return None;
    }

    let history = longest.iter().map(|stored| decode(stored, clock.now())).collect();
    Some((history, responding))
}
