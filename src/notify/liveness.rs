//! Checks whether another worker's process is alive. The result decides only which worker sends a notification.

use std::time::Duration;

use super::snapshot::WorkerProcess;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog};
use crate::worker::beat_of;

/// Polls the heartbeats of one process.
pub(super) struct LivenessCheck {
    to: WorkerProcess,
    last: Option<Revision>,
    /// When a new heartbeat was last seen, by this process's clock.
    since: Moment,
    last_poll: Option<Moment>,
}

impl LivenessCheck {
    pub fn to(process: &WorkerProcess, now: Moment) -> Self {
        Self { to: process.clone(), last: None, since: now, last_poll: None }
    }

    pub fn is_for(&self, process: &WorkerProcess) -> bool {
        self.to == *process
    }

    /// The time since the last new heartbeat, polling at most once per `interval`. A failed read resets the timer,
    /// because no heartbeat is visible while the event store is unavailable.
    pub async fn silent_for(&mut self, log: &dyn EventLog, clock: &dyn Clock, interval: Duration) -> Duration {
        let now = clock.now();
        if self.last_poll.is_none_or(|at| now.since(at) >= interval) {
            self.last_poll = Some(now);
            match log.read_last(&self.to.worker.stream()).await {
                Ok(last_event) => {
                    if let Some((incarnation, revision)) = beat_of(last_event.as_ref())
                        && incarnation == self.to.incarnation
                        && Some(revision) > self.last
                    {
                        self.last = Some(revision);
                        self.since = clock.now();
                    }
                }
                Err(_) => self.since = clock.now(),
            }
        }
        clock.now().since(self.since)
    }
}
