//! Monitors the heartbeats of whichever worker holds an update's lease.

use std::time::Duration;

use crate::domain::time::Moment;
use crate::lifecycle::state::State;
use crate::ports::{Clock, EventLog};
use crate::views::hearing::Hearing;
use crate::views::trouble::LiveObservations;
use crate::worker::listen;

/// The current holder's heartbeats, and when they were last read.
#[derive(Clone, Debug, Default)]
pub(crate) struct HolderMonitor(Option<(Hearing, Moment)>);

impl HolderMonitor {
    /// Returns the holder's health. The same holder's heartbeat is read at most once per `interval`.
    pub async fn poll(
        &mut self,
        log: &dyn EventLog,
        clock: &dyn Clock,
        state: &State,
        interval: Duration,
    ) -> LiveObservations {
        let now = clock.now();
        let holder = match &state.holder {
            Some(holder) if state.end.is_none() => holder,
            Some(_) | None => {
                self.0 = None;
                return LiveObservations::default();
            }
        };
        if self.0.as_ref().is_some_and(|(hearing, _)| hearing.incarnation() != holder.incarnation) {
            self.0 = None;
        }

        let is_due = self.0.as_ref().is_none_or(|(_, read_at)| now.since(*read_at) >= interval);
        let (hearing, read_at) = self.0.get_or_insert_with(|| (Hearing::of(holder, now), now));
        if is_due {
            *read_at = now;
            listen(hearing, log, clock).await;
        }
        hearing.heard(clock.now())
    }

    /// Polls until a holder whose heartbeat is overdue is known to be alive or dead, which takes several seconds.
    pub async fn settle(&mut self, log: &dyn EventLog, clock: &dyn Clock, state: &State) {
        self.poll(log, clock, state, Duration::ZERO).await;
        while self.0.as_ref().is_some_and(|(hearing, _)| hearing.in_doubt(clock.now())) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.poll(log, clock, state, Duration::ZERO).await;
        }
    }
}
