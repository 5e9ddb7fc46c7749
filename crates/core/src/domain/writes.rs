//! What clients see that write to a cluster all the time.

use std::fmt;

use super::stored::stored;
use super::words::count;

stored! {
    /// What became of the writes of such clients, over some time.
    #[derive(Default)]
    #[non_exhaustive]
    struct ProbedWrites {
        /// Writes that were acknowledged.
        acknowledged: u64,
        /// The longest time that one waited for that, seconds.
        longest_gap_seconds: f64,
        /// When that write was sent first.
        longest_gap_since?: jiff::Timestamp,
        /// Calls that failed, each after several tries.
        errors: u64,
        /// Acknowledged events that are gone.
        missing: u64,
        /// Events that stand there more than once.
        doubled: u64,
    }
}

impl ProbedWrites {
    /// Adds what was seen later, or by another client. Says whether a write has waited longer there.
    pub fn add(&mut self, other: &ProbedWrites) -> bool {
        self.acknowledged += other.acknowledged;
        self.errors += other.errors;
        self.missing += other.missing;
        self.doubled += other.doubled;
        self.waited(other.longest_gap_seconds, other.longest_gap_since)
    }

    /// A write that was sent then has waited for so long. Says whether none has waited longer.
    pub fn waited(&mut self, seconds: f64, since: Option<jiff::Timestamp>) -> bool {
        let seconds = (seconds * 1000.0).round() / 1000.0;
        let is_longest = seconds > self.longest_gap_seconds;
        if is_longest {
            let since = since.and_then(|at| jiff::Timestamp::from_millisecond(at.as_millisecond()).ok());
            (self.longest_gap_seconds, self.longest_gap_since) = (seconds, since);
        }
        is_longest
    }

    /// Whether there is anything to tell.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What must never be: acknowledged events that are gone, or stand there twice.
    pub fn harm(&self) -> Option<String> {
        let told = |number: u64, what: &str| {
            (number > 0).then(|| {
                format!("{} {what}", count(usize::try_from(number).unwrap_or(usize::MAX), "acknowledged event"))
            })
        };
        let found = [told(self.missing, "missing"), told(self.doubled, "doubled")];
        let found: Vec<String> = found.into_iter().flatten().collect();
        (!found.is_empty()).then(|| found.join(", "))
    }
}

/// Seconds for people, never less than they were: `1.2 s`.
pub fn at_most(seconds: f64) -> String {
    format!("{:.1} s", (seconds * 10.0 - 1e-6).ceil().max(0.0) / 10.0)
}

impl fmt::Display for ProbedWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waited = at_most(self.longest_gap_seconds);
        match self.acknowledged {
            0 => write!(f, "no write was acknowledged within {waited}")?,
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
    fn what_several_saw_is_told_as_one_and_never_better_than_it_was() {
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
