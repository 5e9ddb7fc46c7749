//! The measurements that a wait reports. A stored [`Number`] identifies its measurement by a name that never changes.

use super::state::round_ms;
use crate::event::Number;

/// What a [`Number`] measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measurement {
    /// How long the wait has lasted.
    Seconds,
    /// How long the wait will still last.
    SecondsLeft,
    /// The time that the refreshes span.
    SecondsSpanned,
    /// A node's replication lag.
    SecondsBehind,
    /// A node's index lag.
    IndexSecondsBehind,
    /// The data that a node has yet to replicate.
    BytesBehind,
    /// The attempt of a call, from 1.
    Attempt,
    /// How often an instance has failed to start.
    FailedStarts,
    /// How often a node has refreshed its gossip entry.
    Refreshes,
    /// How many reasons there are to doubt the leader agreement. Only older workers record it.
    Doubts,
}

impl Measurement {
    const ALL: [Self; 10] = [
        Self::Seconds,
        Self::SecondsLeft,
        Self::SecondsSpanned,
        Self::SecondsBehind,
        Self::IndexSecondsBehind,
        Self::BytesBehind,
        Self::Attempt,
        Self::FailedStarts,
        Self::Refreshes,
        Self::Doubts,
    ];

    fn stored_name(self) -> &'static str {
        match self {
            Self::Seconds => "seconds",
            Self::SecondsLeft => "seconds left",
            Self::SecondsSpanned => "seconds spanned",
            Self::SecondsBehind => "seconds behind",
            Self::IndexSecondsBehind => "seconds behind in the index",
            Self::BytesBehind => "bytes behind",
            Self::Attempt => "try",
            Self::FailedStarts => "failed starts",
            Self::Refreshes => "refreshes",
            Self::Doubts => "doubts",
        }
    }

    /// The measurement with this stored name, if this version knows it.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|measurement| measurement.stored_name() == name)
    }

    /// The value of this measurement among `numbers`.
    pub fn find_in(self, numbers: &[Number]) -> Option<f64> {
        numbers.iter().find(|number| number.name == self.stored_name()).map(|number| number.value)
    }

    /// A value of this measurement, rounded to three decimals.
    pub fn of(self, value: f64) -> Number {
        Number { name: self.stored_name().to_owned(), value: round_ms(value) }
    }
}
