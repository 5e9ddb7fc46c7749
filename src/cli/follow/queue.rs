//! Says why a followed update has no worker yet, if the updates of other clusters explain that.

use std::time::Duration;

use crate::app::queue::QueueMonitor;
use crate::app::tracked::Tracked;
use crate::cli::output::print::note;
use crate::config::Config;
use crate::domain::reason::{NOT_BEGUN, WAITS_FOR_ROOM};
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog};
use crate::views::plain;
use crate::views::why::Why;

/// A standby usually picks its update up within this time, and then never needs to read the queue.
const STANDBY_DELAY: Duration = Duration::from_secs(5);

pub(super) struct QueueWait {
    monitor: QueueMonitor,
    /// Whether this process is ready to run the update, so that what holds back a standing worker does not matter.
    pub is_standby: bool,
    first_polled_at: Option<Moment>,
}

impl QueueWait {
    pub fn new(config: &Config) -> Self {
        Self { monitor: QueueMonitor::new(config), is_standby: false, first_polled_at: None }
    }

    pub fn why(&self) -> Option<&Why> {
        self.monitor.why.as_ref().filter(|why| !self.is_standby || why.code == WAITS_FOR_ROOM)
    }

    /// Reads the queue, and reports a reason that has changed.
    pub async fn poll(&mut self, log: &dyn EventLog, clock: &dyn Clock, tracked: &Tracked) {
        let first_polled_at = *self.first_polled_at.get_or_insert(clock.now());
        if self.is_standby && clock.now().since(first_polled_at) < STANDBY_DELAY {
            return;
        }
        if self.monitor.poll(log, clock, tracked).await.is_none() {
            return;
        }

        let Some(why) = self.why() else { return };
        match why.code.as_str() {
            NOT_BEGUN => {}
            WAITS_FOR_ROOM => note(&format!("{}; to see those updates: esdb-rollout list", plain(&why.line()))),
            _ => note(&plain(&why.line())),
        }
    }
}
