//! Reads the update's stream through the rig's own port, and waits for events.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Revision;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::lifecycle::state::Recorded;
use esdb_rollout_store::reads::read_update;
use tokio::time::{Instant, sleep};

use super::{Rig, Snapshot};

/// The longest wait for an event.
const EVENT_TIMEOUT: Duration = Duration::from_hours(1);

/// The interval between the reads of that wait, and between the attempts of one read.
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// How often a read is tried before the test fails.
const READ_ATTEMPTS: u32 = 200;

impl Rig {
    /// Reads the update's stream.
    pub async fn read(&self) -> Snapshot {
        let mut snapshot = Snapshot::empty(self);
        self.refresh(&mut snapshot).await;
        snapshot
    }

    /// Waits for an event of this type, and returns the stream.
    pub async fn read_after(&self, event_type: &str) -> Snapshot {
        self.read_after_count(event_type, 1).await
    }

    /// Waits until the stream has `times` events of this type.
    pub async fn until(&self, event_type: &str, times: usize) {
        self.read_after_count(event_type, times).await;
    }

    /// Waits until the update has ended, which must happen within `limit`.
    pub async fn until_end(&self, limit: Duration) -> Snapshot {
        let started = self.clock.now();
        let mut snapshot = self.read().await;
        while snapshot.state().end.is_none() {
            if self.clock.now().since(started) > limit {
                snapshot.fail(&format!("the update did not end within {limit:?}"));
            }
            sleep(Duration::from_secs(1)).await;
            self.refresh(&mut snapshot).await;
        }
        snapshot
    }

    async fn read_after_count(&self, event_type: &str, times: usize) -> Snapshot {
        let started = Instant::now();
        let mut snapshot = self.read().await;
        let mut count = snapshot.count(event_type);
        while count < times {
            if started.elapsed() > EVENT_TIMEOUT {
                snapshot.fail(&format!("timed out waiting for {event_type}: found {count} of {times}"));
            }
            sleep(READ_INTERVAL).await;
            if self.refresh(&mut snapshot).await {
                count = snapshot.count(event_type);
            }
        }
        snapshot
    }

    /// Adds the new events to `snapshot`, and returns whether there were any.
    pub async fn refresh(&self, snapshot: &mut Snapshot) -> bool {
        let new = self.read_from(snapshot.next_revision()).await;
        let has_grown = !new.is_empty();
        snapshot.history.extend(new);
        has_grown
    }

    async fn read_from(&self, from: Revision) -> Vec<Recorded> {
        let mut attempts = 0;
        loop {
            self.monitor.assert_safe();
            attempts += 1;
            match read_update(&*self.log, self.update, from, Moment::default()).await {
                Ok(entries) => return entries,
                Err(error) if attempts == READ_ATTEMPTS => panic!("the history cannot be read: {error}"),
                Err(_) => sleep(READ_INTERVAL).await,
            }
        }
    }
}
