//! The clock port. It only reads the time: the worker sleeps with `tokio::time`, which a simulation can pause.

use jiff::tz::TimeZone;

use crate::domain::time::Moment;

/// A source of monotonic and wall-clock time.
pub trait Clock: Send + Sync {
    /// The monotonic clock of this process.
    fn now(&self) -> Moment;
    /// The wall clock, for display and event timestamps. It also affects decisions where the monotonic clock cannot
    /// serve:
    ///
    /// - times that operators specify, such as maintenance windows, `notBefore`, freezes and waiver expiry;
    /// - times exchanged with AWS, such as scheduled events and the expiry of credentials and reservations;
    /// - the age of what another process may have recorded, such as a heartbeat, a command's intent or a canary's
    ///   baseline;
    /// - detecting a machine suspend, or a clock that differs from those of AWS and the nodes.
    fn wall(&self) -> jiff::Timestamp;
    /// The time zone in which a start time or the end of a freeze is shown. What is stored or sent is always in UTC.
    fn zone(&self) -> TimeZone {
        TimeZone::UTC
    }
}

/// The system clock. Elapsed time comes from tokio's clock, so pausing the runtime pauses it too.
#[derive(Clone, Debug)]
pub struct SystemClock {
    start: tokio::time::Instant,
    /// A fixed wall-clock time for `start`. If `None`, the system's wall clock is read, including any adjustments.
    wall_at_start: Option<jiff::Timestamp>,
    zone: TimeZone,
}

impl SystemClock {
    /// Creates a clock that starts at zero and uses the system's wall clock.
    pub fn start() -> Self {
        Self { start: tokio::time::Instant::now(), wall_at_start: None, zone: TimeZone::UTC }
    }

    /// Creates a clock that starts at zero, with its wall clock set to `wall`.
    pub fn start_at(wall: jiff::Timestamp) -> Self {
        Self { wall_at_start: Some(wall), ..Self::start() }
    }

    #[must_use]
    pub fn in_zone(self, zone: TimeZone) -> Self {
        Self { zone, ..self }
    }
}

impl Clock for SystemClock {
    fn zone(&self) -> TimeZone {
        self.zone.clone()
    }

    fn now(&self) -> Moment {
        Moment(self.start.elapsed())
    }

    #[expect(clippy::disallowed_methods, reason = "this is the only place that reads the system's wall clock")]
    fn wall(&self) -> jiff::Timestamp {
        match self.wall_at_start {
            Some(wall_at_start) => wall_at_start + self.start.elapsed(),
            None => jiff::Timestamp::now(),
        }
    }
}
