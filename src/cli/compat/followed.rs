//! The released types that hold an update which a client has read.

use crate::app::failure::Failure;
use crate::app::tracked::{Tracked, no_such_update};
use crate::cli::queries::heard::{ObservedUpdate, observe, read_from_nodes};
use crate::config::Config;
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
        for recorded in &events {
            self.state.evolve(recorded);
        }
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

/// An update together with the observations made when it was read.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HeardUpdate {
    /// The update's history and state.
    pub followed: Followed,
    /// The observations that are not in the update's history.
    pub heard: Heard,
    /// Whether the event store has a leader. If not, the history was read from the nodes that still respond.
    pub is_led: bool,
    leader_problem: Option<String>,
    tracked: Tracked,
}

impl HeardUpdate {
    /// Returns the update's status for display.
    pub fn account(&self, clock: &dyn Clock) -> Account {
        self.tracked.account(&self.heard, clock)
    }

    /// Checks that the update was read from the event store's leader.
    ///
    /// # Errors
    /// Fails with [`Exit::Unreachable`](crate::exit::Exit::Unreachable) if the event store has no leader.
    pub fn says_whether_led(&self) -> Result<(), Failure> {
        let problem = self.leader_problem.as_deref().unwrap_or("the event store is unavailable");
        if self.is_led { Ok(()) } else { Err(read_from_nodes(problem)) }
    }
}

/// Reads an update and its observations from the event store's leader. If there has been no leader for longer than an
/// election takes, reads them from the remaining nodes.
pub async fn told(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<HeardUpdate, Failure> {
    let ObservedUpdate { tracked, heard, leader_problem, .. } = observe(log, clock, config, update).await?;
    Ok(HeardUpdate {
        followed: Followed::from(&tracked),
        heard,
        is_led: leader_problem.is_none(),
        leader_problem,
        tracked,
    })
}
