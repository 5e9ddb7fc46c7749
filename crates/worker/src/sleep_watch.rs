//! Detects a machine suspend. The monotonic clock stands still during one, so that afterwards observations and intents
//! look recent however old they are. The only sign is that the wall clock has gained on the monotonic clock.
//!
//! A forward clock adjustment looks the same, and some virtual machines make one every few seconds. If each restarted
//! the measured durations, no wait would ever end there, so a small jump keeps them.
//!
//! The driver checks after each decision, and again before its call, whether the wall clock has gained over two
//! seconds. If so, it drops that decision, lets its unexecuted intents expire, and repeats its latest polls
//! (`driver/waking.rs`). Only a jump of 10 s or more drops every observation. The session, the guard and the recovery
//! suspension check likewise. A machine suspend between the last check and a call cannot be detected.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;

use crate::domain::time::Moment;
use crate::ports::Clock;

/// The most that the wall clock may gain on the monotonic clock between two checks.
const GAIN_MAX: Duration = Duration::from_secs(2);

/// The smallest jump that counts as a machine suspend. A shorter one is too short for a lease to expire.
const SUSPEND_MIN: Duration = Duration::from_secs(10);

/// How often the clocks are compared between two checks, so that several adjustments do not add up to a suspend.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Both clocks at one time.
#[derive(Clone, Copy)]
pub(crate) struct ClockReading {
    now: Moment,
    wall: jiff::Timestamp,
}

impl ClockReading {
    pub fn of(clock: &dyn Clock) -> Self {
        Self { now: clock.now(), wall: clock.wall() }
    }

    /// Whether the wall clock has jumped since this reading.
    pub fn has_jumped(&self, clock: &dyn Clock) -> bool {
        Self::of(clock).gain_since(*self) > GAIN_MAX
    }

    /// Takes a new reading, and returns what the wall clock has gained since the previous one.
    fn advance(&mut self, clock: &dyn Clock) -> Duration {
        let before = std::mem::replace(self, Self::of(clock));
        self.gain_since(before)
    }

    fn gain_since(self, before: Self) -> Duration {
        let passed = Duration::try_from(self.wall.duration_since(before.wall)).unwrap_or_default();
        passed.saturating_sub(self.now.since(before.now))
    }
}

/// What the wall clock has gained since the last check.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClockJump {
    /// Only small jumps: clock adjustments, or short machine suspends. The latest polls may be older than they look.
    Adjustment(Duration),
    /// At least [`SUSPEND_MIN`] at once, which is taken for a machine suspend. No earlier observation counts.
    Suspend(Duration),
}

struct Readings {
    checked: ClockReading,
    sampled: ClockReading,
    /// The largest gain between two samples since the last check.
    largest_gain: Duration,
}

/// Its clones share the readings, so that one can sample while another checks.
#[derive(Clone)]
pub(crate) struct SleepWatch(Arc<Mutex<Readings>>);

impl SleepWatch {
    pub fn start(clock: &dyn Clock) -> Self {
        let reading = ClockReading::of(clock);
        Self(Arc::new(Mutex::new(Readings { checked: reading, sampled: reading, largest_gain: Duration::ZERO })))
    }

    pub fn check(&self, clock: &dyn Clock) -> Option<ClockJump> {
        let mut readings = self.sample(clock);
        let gain = readings.checked.advance(clock);
        let largest_gain = std::mem::take(&mut readings.largest_gain);

        if largest_gain >= SUSPEND_MIN {
            Some(ClockJump::Suspend(largest_gain))
        } else if gain > GAIN_MAX {
            Some(ClockJump::Adjustment(gain))
        } else {
            None
        }
    }

    pub async fn keep_sampling(self, clock: &dyn Clock) -> Infallible {
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            drop(self.sample(clock));
        }
    }

    /// Samples in a task, until the result is dropped.
    pub fn spawn_sampler(&self, clock: Arc<dyn Clock>) -> JoinSet<Infallible> {
        let watch = self.clone();
        let mut task = JoinSet::new();
        task.spawn(async move { watch.keep_sampling(&*clock).await });
        task
    }

    fn sample(&self, clock: &dyn Clock) -> MutexGuard<'_, Readings> {
        let mut readings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let gain = readings.sampled.advance(clock);
        readings.largest_gain = readings.largest_gain.max(gain);
        readings
    }
}
