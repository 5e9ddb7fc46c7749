//! Reading the store.

use crate::aggregate::{Entry, History, Update};
use crate::codec::decode;
use crate::domain::ids::{Revision, StreamName, UpdateId};
use crate::domain::time::Moment;
use crate::ports::{EventLog, ReadError, StoredEvent};
use crate::update::state::{Recorded, State};

/// Events asked for at once: the store takes up to 1 MiB each, and all of a page is held.
const PAGE: usize = 100;

/// Events of one stream that this program is willing to hold: an update has a few hundred; more is no history but an attack.
const STREAM_MAX: usize = 50_000;

/// Bytes of one stream that this program is willing to hold; a large update has one of them in twenty.
const BYTES_MAX: usize = 16 << 20;

/// A stream from `from` on, page by page.
pub async fn read_all(log: &dyn EventLog, stream: &StreamName, from: Revision) -> Result<Vec<StoredEvent>, ReadError> {
    let mut events: Vec<StoredEvent> = Vec::new();
    let mut next = from;
    let mut bytes = 0;
    loop {
        let page = log.read(stream, next, PAGE).await?;
        let full = page.len() == PAGE;
        if let Some(last) = page.last() {
            next = last.revision.next();
        }
        bytes += page.iter().map(|e| e.data.to_string().len() + e.metadata.to_string().len()).sum::<usize>();
        events.extend(page);
        if events.len() > STREAM_MAX || bytes > BYTES_MAX {
            return Err(ReadError::Refused {
                what: stream.to_string(),
                found: format!("more than {STREAM_MAX} events, or {} MiB", BYTES_MAX >> 20),
            });
        }
        if !full {
            return Ok(events);
        }
    }
}

/// Folds an update page by page, so that a flood of commands in its stream cannot keep a worker from bringing its node back.
pub(super) async fn fold_update(log: &dyn EventLog, update: UpdateId, seen: Moment) -> Result<State, ReadError> {
    Ok(fold_aggregate(log, update, seen).await?.state().clone())
}

/// The same, with the update's spec.
pub(super) async fn fold_aggregate(log: &dyn EventLog, update: UpdateId, seen: Moment) -> Result<Update, ReadError> {
    let mut folded = Update::default();
    loop {
        let Page { events, is_last } = read_page(log, update, folded.state().last_revision(), seen).await?;
        events.iter().for_each(|entry| folded.evolve(entry));
        if is_last {
            return Ok(folded);
        }
    }
}

/// A part of a history.
pub(super) struct Page {
    /// Its events, in order.
    pub events: Vec<Entry>,
    /// Whether nothing came after it.
    pub is_last: bool,
}

/// The next events of an update after the last that is known, as first seen at `seen`.
pub(super) async fn read_page(
    log: &dyn EventLog,
    update: UpdateId,
    last: Option<Revision>,
    seen: Moment,
) -> Result<Page, ReadError> {
    let page = log.read(&update.stream(), last.map_or(Revision(0), Revision::next), PAGE).await?;
    Ok(Page { events: page.iter().map(|stored| Entry::decode(stored, seen)).collect(), is_last: page.len() < PAGE })
}

/// The history of an update from `from` on, as first seen at `seen`.
pub async fn read_update(
    log: &dyn EventLog,
    update: UpdateId,
    from: Revision,
    seen: Moment,
) -> Result<Vec<Recorded>, ReadError> {
    Ok(read_all(log, &update.stream(), from).await?.iter().map(|e| decode(e, seen)).collect())
}

/// The events of an update from `from` on, with the added fields and types, as first seen at `seen`.
pub async fn read_entries(
    log: &dyn EventLog,
    update: UpdateId,
    from: Revision,
    seen: Moment,
) -> Result<Vec<Entry>, ReadError> {
    Ok(read_all(log, &update.stream(), from).await?.iter().map(|stored| Entry::decode(stored, seen)).collect())
}

/// All events of an update, and their fold.
pub async fn read_history(log: &dyn EventLog, update: UpdateId, seen: Moment) -> Result<History, ReadError> {
    Ok(read_entries(log, update, Revision(0), seen).await?.into_iter().collect())
}
