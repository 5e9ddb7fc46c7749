//! An event store with users, as one who is no admin sees it. The simulator on loopback ports has the complete rules.

use std::sync::Arc;

use esdb_rollout_core::domain::ids::StreamName;
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::{
    AppendError, Appended, EventLog, Expected, Feed, NewEvent, Position, ReadError, StartFrom, StoredEvent,
};
use esdb_rollout_sim::model::{Direction, ReadOutcome, StreamStart};
use esdb_rollout_sim::world::SimWorld;
use serde_json::Value;
use tokio::sync::mpsc;

use crate::Rig;

/// The built-in user `ops`.
pub const OPERATOR: &[&str] = &["$ops"];

/// A user without groups.
pub const APPLICATION: &[&str] = &[];

/// Wraps a client of `world`, for a user in these groups.
pub fn logged_in(log: Arc<dyn EventLog>, world: &SimWorld, groups: &'static [&'static str]) -> Arc<dyn EventLog> {
    Arc::new(LoggedIn { log, world: world.clone(), groups })
}

impl Rig {
    /// A rig on the same world whose event store has users. Call it on a rig that has none.
    pub fn as_user(&self, groups: &'static [&'static str]) -> Rig {
        Rig { log: logged_in(self.log.clone(), &self.world, groups), ..self.share() }
    }
}

struct LoggedIn {
    log: Arc<dyn EventLog>,
    world: SimWorld,
    groups: &'static [&'static str],
}

impl LoggedIn {
    /// Whether the leader's copy of the stream's ACL allows an append. The default ACL allows every one.
    fn may_append(&self, stream: &StreamName) -> bool {
        let (metadata_stream, permission) = match stream.as_str().strip_prefix("$$") {
            Some(_) => (stream.clone(), "$mw"),
            None => (stream.metadata_stream(), "$w"),
        };
        let read = self.world.with(|w| {
            let leader = w.leader()?;
            Some(w.read_stream(leader, false, metadata_stream.as_str(), StreamStart::End, Direction::Backwards, 1))
        });
        let Some(ReadOutcome::Found(page)) = read else { return true };
        let Some(last) = page.records.first() else { return true };

        let metadata: Value = serde_json::from_slice(&last.data).unwrap_or_default();
        let Some(roles) = metadata["$acl"][permission].as_array() else { return true };
        self.groups.iter().any(|group| roles.contains(&Value::from(*group)))
    }

    /// An append that waits for a leader is judged by that leader.
    async fn authorise(&self, stream: &StreamName) -> Result<(), AppendError> {
        if self.world.with(|w| w.leader()).is_none() {
            self.log.read_last(stream).await?;
        }
        if self.may_append(stream) {
            return Ok(());
        }
        Err(AppendError::Denied { stream: stream.clone(), found: "access denied".into() })
    }
}

fn denial(what: &str) -> ReadError {
    ReadError::Denied { what: what.to_owned(), found: "access denied".into() }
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
        self.authorise(stream).await?;
        self.log.append(stream, expected, events).await
    }

    async fn set_max_count(&self, stream: &StreamName, count: u64) -> Result<bool, AppendError> {
        self.authorise(&stream.metadata_stream()).await?;
        self.log.set_max_count(stream, count).await
    }

    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        if ["$settings", "$policies", "$authorization-policy-settings"].contains(&stream.as_str()) {
            return Err(denial(stream.as_str()));
        }
        self.log.read_last(stream).await
    }

    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        Err(denial("$all"))
    }

    async fn read_back(&self, _: &[&str], _: usize, _: usize) -> Result<(Vec<StoredEvent>, usize), ReadError> {
        Err(denial("$all"))
    }

    async fn subscribe(&self, _: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed> {
        panic!("with users, nothing may subscribe to $all, but something does for {prefixes:?}");
    }
}
