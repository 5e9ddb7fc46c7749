//! Detects that this machine has slept. The monotonic clock stands still meanwhile, so that observations and intents
//! look recent however old they are. A wall clock that is set forward has the same effect, which is harmless.

use std::time::Duration;

use crate::domain::time::Moment;
use crate::ports::Clock;

/// The most that the wall clock may gain on the monotonic clock between two checks.
const GAIN_MAX: Duration = Duration::from_secs(2);

/// Both clocks at the last check.
pub(crate) struct SleepWatch {
    now: Moment,
    wall: jiff::Timestamp,
}

impl SleepWatch {
    pub fn start(clock: &dyn Clock) -> Self {
        Self { now: clock.now(), wall: clock.wall() }
    }

    /// How long the machine has slept since the last check, if it has.
    pub fn check(&mut self, clock: &dyn Clock) -> Option<Duration> {
        let before = std::mem::replace(self, Self::start(clock));
        let passed = Duration::try_from(self.wall.duration_since(before.wall)).ok()?;
        passed.checked_sub(self.now.since(before.now)).filter(|gain| *gain > GAIN_MAX)
    }
}
