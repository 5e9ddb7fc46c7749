//! Finds the requests that ended before a worker was assigned. Only the index lists most of them.

use futures::StreamExt;

use crate::app::Warn;
use crate::app::failure::{Failure, skip_unreadable};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::index;
use crate::store::tracked::{Tracked, concurrently, read_many};

/// How warnings and errors refer to these requests.
const REJECTED: &str = "rejected requests";

/// The last events of an update that had a worker.
const ENDS_OF_WORKERS: [&str; 2] = ["UpdateCompleted", "UpdateFailed"];

/// Those of the latest requests for some clusters that were rejected or cancelled without a worker.
pub struct RejectedRequests {
    clusters: Vec<ClusterName>,
    most: usize,
    /// The first entry of the index that has not been read. `None` before the first refresh.
    next_entry: Option<Revision>,
    /// The requests that had neither a worker nor an end when they were last read, oldest first.
    undecided: Vec<UpdateId>,
    /// Newest first.
    pub rejected: Vec<Tracked>,
    /// Whether an earlier request was not examined.
    pub has_earlier: bool,
}

impl RejectedRequests {
    /// Examines the `most` latest requests, and keeps as many of the later ones.
    pub fn new(clusters: Vec<ClusterName>, most: usize) -> Self {
        Self { clusters, most, next_entry: None, undecided: Vec::new(), rejected: Vec::new(), has_earlier: false }
    }

    /// Reads the new entries of the index, and the requests that are still undecided.
    pub async fn refresh(&mut self, log: &dyn EventLog, clock: &dyn Clock, warn: Warn) -> Result<(), Failure> {
        if let Err(error) = self.read_index(log).await {
            return skip_unreadable(error, format!("{REJECTED}: the index"), warn);
        }

        let last_events = self.undecided.iter().map(|update| async move { log.read_last(&update.stream()).await });
        let last_events = concurrently(last_events.collect()).await;
        let mut candidates = Vec::new();
        for (update, last) in self.undecided.iter().zip(last_events) {
            if !matches!(last, Ok(Some(last)) if ENDS_OF_WORKERS.contains(&last.event_type.as_str())) {
                candidates.push(*update);
            }
        }

        let mut undecided = Vec::new();
        let mut reads = read_many(log, clock, candidates);
        while let Some((update, read)) = reads.next().await {
            match read {
                Ok(tracked) if tracked.is_empty() || tracked.state().holder.is_some() => {}
                Ok(tracked) if tracked.state().end.is_none() => undecided.push(update),
                Ok(tracked) => self.add(tracked),
                // The history has been deleted.
                Err(ReadError::Refused { .. }) => {}
                Err(error) => skip_unreadable(error, format!("{REJECTED}: update {update}"), warn)?,
            }
        }
        self.undecided = undecided;
        Ok(())
    }

    async fn read_index(&mut self, log: &dyn EventLog) -> Result<(), ReadError> {
        let listed = match self.next_entry {
            Some(next) => index::read_from(log, next).await?,
            None => index::read_latest(log, (index::PAGE - 1).max((self.most as u64).saturating_add(1))).await?,
        };
        self.next_entry = Some(listed.next);

        for entry in listed.entries {
            if entry.may_be_for(&self.clusters) && !self.undecided.contains(&entry.update) {
                self.undecided.push(entry.update);
            }
        }
        self.has_earlier |= self.undecided.len() > self.most;
        self.undecided.drain(..self.undecided.len().saturating_sub(self.most));
        Ok(())
    }

    fn add(&mut self, tracked: Tracked) {
        let is_known = self.rejected.iter().any(|known| known.update == tracked.update);
        if !is_known && self.clusters.iter().any(|cluster| tracked.is_for(cluster)) {
            self.rejected.insert(0, tracked);
            self.rejected.truncate(self.most);
        }
    }
}
