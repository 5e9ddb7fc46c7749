//! An update as a reader follows it: with its operation and the added events, which the released [`Followed`] cannot hold.

use crate::aggregate::History;
use crate::cli::failure::Failure;
use crate::cli::store::{Followed, no_such_update};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::state::State;
use crate::views::trouble::{Account, Heard};
use crate::worker::read_entries;

/// The events of an update that have been read so far.
#[derive(Clone, Debug)]
pub(crate) struct Tracked {
    pub update: UpdateId,
    pub history: History,
}

impl Tracked {
    /// An update of which nothing has been read yet.
    pub fn unread(update: UpdateId) -> Self {
        Self { update, history: History::default() }
    }

    /// Reads an update that must exist.
    pub async fn read(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Self, Failure> {
        let mut tracked = Self::unread(update);
        let read = tracked.read_on(log, clock).await;
        match read.map_err(|e| Failure::from(e).during(format!("reading update {update}")))? {
            0 => Err(no_such_update(update)),
            _ => Ok(tracked),
        }
    }

    /// Reads the events that have been appended since, and returns their number.
    pub async fn read_on(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Result<usize, ReadError> {
        let entries = read_entries(log, self.update, self.history.next_revision(), clock.now()).await?;
        let count = entries.len();
        self.history.extend(entries);
        Ok(count)
    }

    pub fn state(&self) -> &State {
        self.history.state()
    }

    /// Whether it was requested for this cluster.
    pub fn is_of(&self, cluster: &ClusterName) -> bool {
        self.state().request.as_ref().is_some_and(|request| &request.cluster == cluster)
    }

    /// Its status now, given what was observed beside its stream.
    pub fn account(&self, heard: &Heard, clock: &dyn Clock) -> Account {
        Account::in_history(self.update, &self.history, heard, clock.wall())
    }
}

impl From<&Tracked> for Followed {
    fn from(tracked: &Tracked) -> Self {
        Self { update: tracked.update, history: tracked.history.recorded().to_vec(), state: tracked.state().clone() }
    }
}
