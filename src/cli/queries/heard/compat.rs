//! Released items that the program itself no longer uses.

use super::of_workers;
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog};
use crate::update::state::{Holder, State};
use crate::views::hearing::Hearing;
use crate::views::trouble::Heard;
use crate::worker::listen;

/// Like [`silence`](super::silence), for several updates in one wait.
pub async fn silences(log: &dyn EventLog, clock: &dyn Clock, states: &[&State]) -> Vec<Option<f64>> {
    of_workers(log, clock, states).await.into_iter().map(|observed| observed.silent).collect()
}

/// A heartbeat monitor for the worker that holds an update's lease.
#[derive(Debug)]
pub struct Pulse(Hearing);

impl Pulse {
    /// Starts monitoring `holder`.
    pub fn of(holder: &Holder, now: Moment) -> Self {
        Self(Hearing::of(holder, now))
    }

    /// Whether this monitors the given incarnation of the lease holder.
    pub fn is_of(&self, holder: &Holder) -> bool {
        self.0.incarnation() == holder.incarnation
    }

    /// Reads the latest heartbeat.
    pub async fn look(&mut self, log: &dyn EventLog, clock: &dyn Clock) {
        listen(&mut self.0, log, clock).await;
    }

    /// Returns the worker's health: whether it is unresponsive, and whether it is restarting repeatedly.
    pub fn heard(&self, now: Moment) -> Heard {
        self.0.heard(now)
    }

    /// Returns the seconds since the last heartbeat, if that is too long for a healthy worker.
    pub fn silent(&self, now: Moment) -> Option<f64> {
        self.0.silent(now)
    }
}
