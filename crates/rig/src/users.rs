//! An event store with users, as one of them sees it. The rules are the simulator's.

use std::sync::Arc;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::{
    AppendError, Appended, EventLog, Expected, Feed, NewEvent, Position, ReadError, StartFrom, StoredEvent,
};
use esdb_rollout_sim::world::{Permission, SimWorld, StreamAccess, User};
use tokio::sync::mpsc;

use crate::Rig;

/// The built-in user `ops`.
pub const OPERATOR: &[&str] = &["$ops"];

/// A user without groups.
pub const APPLICATION: &[&str] = &[];

/// Wraps a client of `world`, for a user in these groups.
pub fn logged_in(log: Arc<dyn EventLog>, world: &SimWorld, groups: &[&str]) -> Arc<dyn EventLog> {
    Arc::new(LoggedIn { log, world: world.clone(), user: User::new("user", "", groups) })
}

impl Rig {
    /// A rig on the same world whose event store has users. Call it on a rig that has none.
    pub fn as_user(&self, groups: &[&str]) -> Rig {
        Rig { log: logged_in(self.log.clone(), &self.world, groups), ..self.share() }
    }
}

struct LoggedIn {
    log: Arc<dyn EventLog>,
    world: SimWorld,
    user: User,
}

impl LoggedIn {
    /// Whether the leader allows it. Without a leader, the call itself fails.
    fn may(&self, permission: Permission, stream: &str) -> bool {
        self.world.with(|world| {
            // A node takes a leader's requests shortly before and after it leads, too.
            let acts_as_leader =
                |n: &usize| matches!(world.own_state(*n), NodeState::PreLeader | NodeState::ResigningLeader);
            let Some(n) = world.leader().or_else(|| (0..world.node_count()).find(acts_as_leader)) else { return true };
            StreamAccess { world, n, policies_by_default: false }.allows(&self.user, permission, stream)
        })
    }

    /// An append that waits for a leader is judged by that leader.
    async fn authorise_append(&self, stream: &StreamName) -> Result<(), AppendError> {
        if self.world.with(|w| w.leader()).is_none() {
            self.log.read_last(stream).await?;
        }
        if self.may(Permission::Write, stream.as_str()) {
            return Ok(());
        }
        Err(AppendError::Denied { stream: stream.clone(), found: "access denied".into() })
    }

    /// A read is judged afterwards, because it too may wait for a leader.
    fn authorise_read<T>(&self, stream: &str, read: Result<T, ReadError>) -> Result<T, ReadError> {
        if self.may(Permission::Read, stream) {
            return read;
        }
        Err(ReadError::Denied { what: stream.to_owned(), found: "access denied".into() })
    }
}

impl LogWrapper for LoggedIn {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn has_users(&self) -> bool {
        true
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        self.authorise_append(stream).await?;
        self.log.append(stream, expected, events).await
    }

    async fn set_max_count(&self, stream: &StreamName, count: u64) -> Result<bool, AppendError> {
        self.authorise_append(&stream.metadata_stream()).await?;
        self.log.set_max_count(stream, count).await
    }

    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        self.authorise_read(stream.as_str(), self.log.read(stream, from, max).await)
    }

    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        self.authorise_read(stream.as_str(), self.log.read_last(stream).await)
    }

    async fn read_latest(&self, stream: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        self.authorise_read(stream.as_str(), self.log.read_latest(stream, max).await)
    }

    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        self.authorise_read("$all", self.log.end_of_log().await)
    }

    async fn read_back(
        &self,
        prefixes: &[&str],
        max: usize,
        look_at_most: usize,
    ) -> Result<(Vec<StoredEvent>, usize), ReadError> {
        self.authorise_read("$all", self.log.read_back(prefixes, max, look_at_most).await)
    }

    async fn subscribe(&self, _: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed> {
        panic!("with users, nothing may subscribe to $all, but something does for {prefixes:?}");
    }
}
