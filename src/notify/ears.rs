//! Checks whether another worker's process is alive. The result decides only which worker sends a notification.

use std::time::Duration;

use super::standing::Process;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog};
use crate::worker::beat_of;

/// Polls the heartbeats of one process.
pub(super) struct HeartbeatListener {
    to: Process,
    last: Option<Revision>,
    /// When a new heartbeat was last seen, by this process's clock.
    since: Moment,
    looked: Option<Moment>,
}

impl HeartbeatListener {
    pub fn to(process: &Process, now: Moment) -> Self {
        Self { to: process.clone(), last: None, since: now, looked: None }
    }

    pub fn are_to(&self, process: &Process) -> bool {
        self.to == *process
    }

    /// The time since the last new heartbeat, polling at most once per `every`. A failed read resets the timer, because
    /// no heartbeat is visible while the event store is unavailable.
    pub async fn silent_for(&mut self, log: &dyn EventLog, clock: &dyn Clock, every: Duration) -> Duration {
        let now = clock.now();
        if self.looked.is_none_or(|at| now.since(at) >= every) {
            self.looked = Some(now);
            match log.read_last(&self.to.worker.stream()).await {
                Ok(found) => {
                    let beat = beat_of(found.as_ref()).filter(|(incarnation, _)| *incarnation == self.to.incarnation);
                    let beat = beat.map(|(_, revision)| revision);
                    if beat > self.last {
                        (self.last, self.since) = (beat, clock.now());
                    }
                }
                Err(_) => self.since = clock.now(),
            }
        }
        clock.now().since(self.since)
    }
}
