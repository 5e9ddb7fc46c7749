//! The public functions and types with which a client reads and writes updates in the event store.

pub use crate::app::admissions::{admissions, queue_wait_in as held_back_in, supersede_wait as awaited_turn};
pub use crate::app::append::{append_command as command, review_failures};
use crate::app::failure::Failure;
pub use crate::app::tracked::read_state;
use crate::app::tracked::{Tracked, no_such_update};
pub use crate::cli::compat::store::{held_back, request, unreadable};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::ports::{Clock, EventLog};
use crate::update::state::{Recorded, State};
use crate::views::progress::Progress;
use crate::views::trouble::{Account, Heard};
use crate::worker::read_update;

/// The events of an update that have been read so far, and the state that they fold to.
#[derive(Clone, Debug)]
pub struct Followed {
    /// The update's id.
    pub update: UpdateId,
    /// The events, oldest first.
    pub history: Vec<Recorded>,
    /// The state after the last event.
    pub state: State,
}

impl Followed {
    /// Creates an instance that has read no events yet.
    pub fn unread(update: UpdateId) -> Self {
        Self { update, history: Vec::new(), state: State::default() }
    }

    /// Reads an update. It is an error if the update does not exist.
    pub async fn read(log: &dyn EventLog, clock: &dyn Clock, update: UpdateId) -> Result<Self, Failure> {
        let mut followed = Self::unread(update);
        followed.read_on(log, clock).await.map_err(|e| Failure::from(e).during(format!("reading update {update}")))?;
        if followed.history.is_empty() {
            return Err(no_such_update(update));
        }
        Ok(followed)
    }

    /// Reads the events that have been appended since the last read, and returns their number.
    pub async fn read_on(&mut self, log: &dyn EventLog, clock: &dyn Clock) -> Result<usize, crate::ports::ReadError> {
        let events = read_update(log, self.update, self.next(), clock.now()).await?;
        let count = events.len();
        self.add(events);
        Ok(count)
    }

    fn next(&self) -> Revision {
        self.state.last_revision().map_or(Revision(0), Revision::next)
    }

    fn add(&mut self, events: Vec<Recorded>) {
        events.iter().for_each(|recorded| self.state.evolve(recorded));
        self.history.extend(events);
    }

    /// Whether the update was requested for `cluster`.
    pub fn is_of(&self, cluster: &ClusterName) -> bool {
        self.state.request.as_ref().is_some_and(|request| &request.cluster == cluster)
    }

    /// Builds the current status. `heard` holds observations from outside the update's stream, such as heartbeats.
    pub fn account(&self, heard: &Heard, clock: &dyn Clock) -> Account {
        Account::of(self.update, &self.state, &self.history, heard, clock.wall())
    }

    /// Returns the update's current progress.
    pub fn progress(&self, clock: &dyn Clock) -> Progress {
        Progress::of(self.update, &self.state, &self.history, clock.wall())
    }
}

impl From<&Tracked> for Followed {
    fn from(tracked: &Tracked) -> Self {
        Self { update: tracked.update, history: tracked.history.recorded().to_vec(), state: tracked.state().clone() }
    }
}
