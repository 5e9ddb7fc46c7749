//! Whether another worker's process is heard. Nothing is decided by it but who tells people.

use std::time::Duration;

use super::standing::Process;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog};
use crate::worker::beat_of;

/// Listens to the heartbeats of one process.
pub(super) struct HeartbeatListener {
    to: Process,
    last: Option<Revision>,
    /// Since when it was not heard, by this process's clock.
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

    /// For how long it has been silent, by looks that are so far apart. While the store does not answer nobody is heard, which proves nothing.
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
