//! Monotonic time as a plain value, so that pure code never reads a clock.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A point on this process's monotonic clock, measured from the start of the process or simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment(pub Duration);

impl Moment {
    /// Time from `earlier` to `self`; zero if `earlier` is later.
    pub fn since(self, earlier: Moment) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// The moment `d` after this one.
    pub fn after(self, d: Duration) -> Moment {
        Moment(self.0 + d)
    }

    /// The moment `d` before this one, or the earliest moment.
    pub(crate) fn before(self, d: Duration) -> Moment {
        Moment(self.0.saturating_sub(d))
    }
}

/// The schema of a [`jiff::Timestamp`], for which `schemars` has none.
#[cfg(feature = "schema")]
#[derive(schemars::JsonSchema)]
#[schemars(inline, transparent, description = "", extend("format" = "date-time"))]
pub struct TimestampSchema(pub String);

/// Formats a duration: `90 s`, `20 min`, `3 h 5 min`.
pub fn lasting(time: Duration) -> String {
    let seconds = time.as_secs();
    match (seconds / 3600, seconds / 60 % 60) {
        (0, 0 | 1) => format!("{seconds} s"),
        (0, minutes) => format!("{minutes} min"),
        (hours, 0) => format!("{hours} h"),
        (hours, minutes) => format!("{hours} h {minutes} min"),
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}s", self.0.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted() {
        for (seconds, text) in
            [(0, "0 s"), (119, "119 s"), (120, "2 min"), (1259, "20 min"), (7200, "2 h"), (11_100, "3 h 5 min")]
        {
            assert_eq!(lasting(Duration::from_secs(seconds)), text);
        }
    }
}
