//! The fields that were added to `WritesProbed`.

use crate::domain::stored::stored;

stored! {
    /// Added to `WritesProbed`: the interval that the worker's own probe measured.
    #[derive(Copy)]
    struct ProbeInterval {
        /// Start of the interval.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        measured_from: jiff::Timestamp,
        /// End of the interval.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        measured_until: jiff::Timestamp,
    }
}

impl ProbeInterval {
    /// Creates an interval, rounded to whole milliseconds like event timestamps.
    pub fn new(from: jiff::Timestamp, until: jiff::Timestamp) -> Self {
        let rounded = |at: jiff::Timestamp| jiff::Timestamp::from_millisecond(at.as_millisecond()).unwrap_or(at);
        Self { measured_from: rounded(from), measured_until: rounded(until) }
    }
}
