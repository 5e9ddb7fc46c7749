//! The results of the write probe, whose clients write to a cluster continuously.

use std::fmt;

use super::stored::stored;
use super::words::count;

stored! {
    /// The results of the write probe over a period.
    #[derive(Default)]
    struct ProbedWrites {
        /// The number of acknowledged writes.
        acknowledged: u64,
        /// The longest wait for an acknowledgement, in seconds.
        longest_gap_seconds: f64,
        /// When the write with the longest wait was first sent.
        #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
        longest_gap_since?: jiff::Timestamp,
        /// The number of calls that failed after several attempts.
        errors: u64,
        /// The number of acknowledged events that are missing.
        missing: u64,
        /// The number of events that were stored more than once.
        doubled: u64,
        /// Why the worker's probe has not had a first write acknowledged. Until then, it measures nothing.
        connection_error?: String,
    }
}

impl ProbedWrites {
    /// Adds the results of a later period or another client. Returns whether they contain a new longest wait.
    pub fn add(&mut self, other: &ProbedWrites) -> bool {
        self.acknowledged += other.acknowledged;
        self.errors += other.errors;
        self.missing += other.missing;
        self.doubled += other.doubled;
        if let Some(error) = &other.connection_error {
            self.connection_error = Some(error.clone());
        }
        self.waited(other.longest_gap_seconds, other.longest_gap_since)
    }

    /// Records that a write sent at `since` waited for `seconds`. Returns whether that is the new longest wait.
    pub fn waited(&mut self, seconds: f64, since: Option<jiff::Timestamp>) -> bool {
        let seconds = (seconds * 1000.0).round() / 1000.0;
        let is_longest = seconds > self.longest_gap_seconds;
        if is_longest {
            self.longest_gap_seconds = seconds;
            self.longest_gap_since = since.and_then(|at| jiff::Timestamp::from_millisecond(at.as_millisecond()).ok());
        }
        is_longest
    }

    /// Whether nothing has been recorded.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether there is no result, because no probe could connect.
    pub fn is_unmeasured(&self) -> bool {
        self.connection_error.is_some() && self.acknowledged == 0 && self.longest_gap_seconds == 0.0
    }

    /// Describes any integrity violation: acknowledged events that are missing or duplicated.
    pub fn harm(&self) -> Option<String> {
        let mut violations = Vec::new();
        for (number, what) in [(self.missing, "missing"), (self.doubled, "duplicated")] {
            if number > 0 {
                let events = count(usize::try_from(number).unwrap_or(usize::MAX), "acknowledged event");
                violations.push(format!("{events} {what}"));
            }
        }
        (!violations.is_empty()).then(|| violations.join(", "))
    }
}

/// Formats seconds, rounded up to a tenth: `1.2 s`.
pub fn at_most(seconds: f64) -> String {
    format!("{:.1} s", (seconds * 10.0 - 1e-6).ceil().max(0.0) / 10.0)
}

/// Formats seconds as whole milliseconds: `190 ms`.
pub fn milliseconds(seconds: f64) -> String {
    format!("{:.0} ms", seconds * 1000.0)
}

impl fmt::Display for ProbedWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waited = at_most(self.longest_gap_seconds);
        match (self.acknowledged, &self.connection_error) {
            (_, Some(error)) if self.is_unmeasured() => write!(f, "not measured: {error}")?,
            (0, _) => write!(f, "no write was acknowledged within {waited}")?,
            _ => write!(f, "no write waited longer than {waited}")?,
        }
        if let Some(harm) = self.harm() {
            write!(f, "; {}", harm.to_uppercase())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_merged_and_rounded_up() {
        let mut all = ProbedWrites { acknowledged: 10, longest_gap_seconds: 0.31, ..ProbedWrites::default() };
        assert_eq!(all.to_string(), "no write waited longer than 0.4 s");
        let other = ProbedWrites { acknowledged: 5, longest_gap_seconds: 1.2, errors: 2, ..ProbedWrites::default() };
        assert!(all.add(&other));
        assert!(!all.add(&ProbedWrites { missing: 1, ..ProbedWrites::default() }));
        assert_eq!((all.acknowledged, all.errors), (15, 2));
        assert_eq!(all.to_string(), "no write waited longer than 1.2 s; 1 ACKNOWLEDGED EVENT MISSING");
        let none = ProbedWrites { longest_gap_seconds: 7.0, ..ProbedWrites::default() };
        assert_eq!(none.to_string(), "no write was acknowledged within 7.0 s");
    }
}
