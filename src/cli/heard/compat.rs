//! Released items that the program itself no longer uses.

use super::{Pulse, of_workers};
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog};
use crate::update::state::State;

/// Like [`silence`](super::silence), for several updates in one wait.
pub async fn silences(log: &dyn EventLog, clock: &dyn Clock, states: &[&State]) -> Vec<Option<f64>> {
    of_workers(log, clock, states).await.into_iter().map(|observed| observed.silent).collect()
}

impl Pulse {
    /// Returns the seconds since the last heartbeat, if that is too long for a healthy worker.
    pub fn silent(&self, now: Moment) -> Option<f64> {
        self.0.silent(now)
    }
}
