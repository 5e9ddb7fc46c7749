//! The index of requests. An entry follows its request, so nothing in the index lapses. A second entry is harmless.

use crate::codec::access::Listing;
use crate::domain::ids::{ClusterName, INDEX_STREAM, Revision, StreamName, UpdateId};
use crate::locks::append_after_last;
use crate::ports::{AppendError, EventLog, Expected, NewEvent, ReadError, StoredEvent};

/// The number of entries per read. They are small.
pub const PAGE: u64 = 500;

#[derive(Clone, Debug)]
pub struct Entry {
    pub revision: Revision,
    pub update: UpdateId,
    pub cluster: Option<ClusterName>,
}

impl Entry {
    /// Whether the request may be for one of these clusters. Not every entry names its cluster.
    pub fn may_be_for(&self, clusters: &[ClusterName]) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| clusters.contains(cluster))
    }
}

/// The entries from some revision to the end of the index.
pub struct Entries {
    pub entries: Vec<Entry>,
    /// The revision of the next entry.
    pub next: Revision,
}

impl Entries {
    fn extend(&mut self, page: &[StoredEvent]) {
        for event in page {
            self.next = event.revision.next();
            if let Some(Listing { update, cluster }) = Listing::decode(event) {
                self.entries.push(Entry { revision: event.revision, update, cluster });
            }
        }
    }
}

pub fn stream() -> StreamName {
    INDEX_STREAM.into()
}

/// Adds a request, whatever its stream contains. `cluster` is `None` if the request is unreadable.
pub async fn list(log: &dyn EventLog, update: UpdateId, cluster: Option<&ClusterName>) -> Result<(), AppendError> {
    let listing = Listing { update, cluster: cluster.cloned() };
    append_after_last(log, &stream(), |last, _| entry_after(last, &listing)).await
}

/// Like [`list`], for a caller that has already read the `last` entry.
pub(crate) async fn list_after(
    log: &dyn EventLog,
    last: Option<&StoredEvent>,
    update: UpdateId,
    cluster: &ClusterName,
) -> Result<(), AppendError> {
    let listing = Listing { update, cluster: Some(cluster.clone()) };
    let Some(entry) = entry_after(last, &listing) else { return Ok(()) };

    match log.append(&stream(), Expected::after(last.map(|last| last.revision)), vec![entry]).await {
        Ok(_) => Ok(()),
        Err(AppendError::Conflict { .. }) => list(log, update, Some(cluster)).await,
        Err(error) => Err(error),
    }
}

/// The entry to append, unless it would repeat the `last` one.
fn entry_after(last: Option<&StoredEvent>, listing: &Listing) -> Option<NewEvent> {
    if last.and_then(Listing::decode).as_ref() == Some(listing) {
        return None;
    }
    Some(listing.encode(&stream(), last.map(|last| last.revision)))
}

pub(crate) async fn last_entry(log: &dyn EventLog) -> Result<Option<StoredEvent>, ReadError> {
    log.read_last(&stream()).await
}

/// The revision of the next entry.
pub async fn end(log: &dyn EventLog) -> Result<Revision, ReadError> {
    let last = last_entry(log).await?;
    Ok(last.map_or(Revision(0), |last| last.revision.next()))
}

pub async fn read_from(log: &dyn EventLog, from: Revision) -> Result<Entries, ReadError> {
    let mut read = Entries { entries: Vec::new(), next: from };
    loop {
        let page = log.read(&stream(), read.next, PAGE as usize).await?;
        read.extend(&page);
        if page.len() < PAGE as usize {
            return Ok(read);
        }
    }
}

/// The last `count` entries, oldest first.
pub async fn read_latest(log: &dyn EventLog, count: u64) -> Result<Entries, ReadError> {
    if count > PAGE {
        return read_from(log, Revision(end(log).await?.0.saturating_sub(count))).await;
    }
    let mut read = Entries { entries: Vec::new(), next: Revision(0) };
    read.extend(&log.read_latest(&stream(), count as usize).await?);
    Ok(read)
}

pub async fn contains(log: &dyn EventLog, update: UpdateId) -> Result<bool, ReadError> {
    let its_entry = |event: &StoredEvent| Listing::decode(event).filter(|listing| listing.update == update);
    Ok(find_last(log, its_entry).await?.is_some())
}

/// Searches the index from its end, where a request usually is.
pub(crate) async fn find_last<T>(
    log: &dyn EventLog,
    find: impl Fn(&StoredEvent) -> Option<T>,
) -> Result<Option<T>, ReadError> {
    let Some(last) = last_entry(log).await? else { return Ok(None) };
    let mut found = find(&last);
    let mut end = last.revision.0;
    while found.is_none() && end > 0 {
        let start = end.saturating_sub(PAGE);
        let page = log.read(&stream(), Revision(start), (end - start) as usize).await?;
        found = page.iter().rev().find_map(&find);
        end = start;
    }
    Ok(found)
}
