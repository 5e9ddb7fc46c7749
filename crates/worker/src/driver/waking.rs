//! Discards what a driver can no longer rely on after its wall clock has jumped. It always keeps what only this process
//! can record: the outcomes of its calls, its measurements and the outages that it saw.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::Driver;
use crate::domain::watch::ANSWER_MAX_AGE;
use crate::sleep_watch::ClockJump;

impl Driver {
    /// Checks for a clock jump since the last check, discards what it has made unreliable, and returns the jump.
    ///
    /// The machine may have been suspended during the jump, while the cluster changed. A decision made since the last
    /// check may then rest on outdated observations, so the caller must drop it.
    pub(super) async fn reset_after_clock_jump(&mut self) -> Option<ClockJump> {
        let jump = self.sleep_watch.check(&*self.worker.clock)?;

        self.intent.expire();
        self.signals.attempts.expire();
        self.reading.invalidate();

        let (ClockJump::Adjustment(gain) | ClockJump::Suspend(gain)) = jump;
        self.discard_probe_interval_across(gain);

        match jump {
            ClockJump::Adjustment(gain) => self.repeat_polls(gain).await,
            ClockJump::Suspend(slept) => self.forget_observations(slept),
        }
        Some(jump)
    }

    /// Replaces the latest polls, and keeps every duration. It waits for the responses, because a decision would take
    /// a node without a recent one for unresponsive.
    async fn repeat_polls(&mut self, gain: Duration) {
        tracing::debug!(seconds = gain.as_secs(), "the wall clock has stepped forward; polling again");
        self.drain_observations();
        self.observations.repeat_polls(self.now());
        self.signals.age_polls(gain);
        self.groups.repeat_polls();
        self.restart_probe_interval();

        // By then, a response that has not been replaced is too old for a stop.
        let deadline = Instant::now() + ANSWER_MAX_AGE + Duration::from_millis(1);
        while self.observations.has_outdated_polls()
            && let Ok(Some(result)) = timeout_at(deadline, self.observations.next()).await
        {
            self.absorb(result);
        }
    }

    fn forget_observations(&mut self, slept: Duration) {
        tracing::warn!(
            seconds = slept.as_secs(),
            "this machine has slept, or its clock was set forward; polling again"
        );
        self.observations.forget();
        self.signals.forget_observations();
        self.store_health.seen = Default::default();
        // The polls in flight may have been answered before the machine suspend.
        self.health = Default::default();
        self.groups = Default::default();
        self.permit_suspensions(None);
        self.restart_probe();
    }
}
