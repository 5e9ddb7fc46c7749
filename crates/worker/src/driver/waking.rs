//! Discards what a driver knew before its machine slept. It keeps what only this process can record: the outcomes of
//! its calls, its measurements and the outages that it saw.

use super::Driver;

impl Driver {
    /// Whether the machine has slept since the last check. If so, any decision made since then must be dropped.
    pub(super) fn has_woken(&mut self) -> bool {
        let Some(slept) = self.sleep_watch.check(&*self.worker.clock) else { return false };
        tracing::warn!(
            seconds = slept.as_secs(),
            "this machine has slept, or its clock was set forward; polling again"
        );
        self.observations.forget();
        self.signals.forget_observations();
        self.store_health.seen = Default::default();
        // The polls in flight may have been answered before the sleep.
        self.health = Default::default();
        self.groups = Default::default();
        self.permit_suspensions(None);
        self.restart_probe();
        self.intent.expire();
        self.signals.attempts.expire();
        self.reading.invalidate();
        true
    }
}
