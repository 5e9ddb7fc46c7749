//! Tracks a worker's previous incarnations across restarts, so that a crash loop can be detected and reported.

use std::collections::BTreeMap;
use std::time::Duration;

use super::READS_APART_MAX;
use crate::domain::ids::Incarnation;

/// The number of incarnations remembered. If a worker restarts every second, twenty incarnations pass before the lease
/// of the first expires.
const INCARNATIONS_MAX: usize = 50;

/// The previous incarnations of a worker, with the time since each one's last heartbeat.
///
/// Every heartbeat includes this list, and the next incarnation continues from it. Two consecutive heartbeats in the
/// stream prove that no other incarnation sent a heartbeat in between. The time between the two, by the event store's
/// clock, counts for at most 10 s, because the store may have been unavailable during a longer gap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Elders(BTreeMap<Incarnation, Duration>);

impl Elders {
    /// Restores the list from a heartbeat.
    pub fn carried(silent: impl IntoIterator<Item = (Incarnation, Duration)>) -> Self {
        Self(silent.into_iter().take(INCARNATIONS_MAX).collect())
    }

    /// Records a heartbeat from another incarnation.
    pub fn beat(&mut self, incarnation: Incarnation) {
        self.0.insert(incarnation, Duration::ZERO);
        while self.0.len() > INCARNATIONS_MAX {
            let longest = self.0.iter().max_by_key(|(_, silent)| **silent).map(|(incarnation, _)| *incarnation);
            if let Some(longest) = longest {
                self.0.remove(&longest);
            }
        }
    }

    /// Records the time between two consecutive heartbeats, during which the listed incarnations sent no heartbeat.
    pub fn passed(&mut self, between: Duration) {
        for silent in self.0.values_mut() {
            *silent += between.min(READS_APART_MAX);
        }
    }

    /// The time since the last heartbeat of `incarnation`, if it is in the list.
    pub fn silent_for(&self, incarnation: Incarnation) -> Option<Duration> {
        self.0.get(&incarnation).copied()
    }

    /// Each incarnation with the time since its last heartbeat.
    pub fn iter(&self) -> impl Iterator<Item = (Incarnation, Duration)> {
        self.0.iter().map(|(incarnation, silent)| (*incarnation, *silent))
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn incarnation(n: u128) -> Incarnation {
        Incarnation(Uuid::from_u128(n))
    }

    /// Each incarnation runs for seven seconds and passes its list on.
    #[test]
    fn time_accumulates_across_incarnations_shorter_than_a_lease() {
        let mut previous = Elders::default();
        previous.beat(incarnation(0));
        for run in 1..=3 {
            previous.passed(Duration::from_secs(2));
            previous.passed(Duration::from_secs(5));
            previous = Elders::carried(previous.iter());
            previous.beat(incarnation(run));
        }
        let silent = |n| previous.silent_for(incarnation(n)).map(|d| d.as_secs());
        assert_eq!([0, 1, 2, 3, 4].map(silent), [Some(21), Some(14), Some(7), Some(0), None]);
        // The event store may have been unavailable for an hour.
        previous.passed(Duration::from_hours(1));
        assert_eq!(previous.silent_for(incarnation(3)), Some(Duration::from_secs(10)));
        previous.beat(incarnation(0));
        assert_eq!(previous.silent_for(incarnation(0)), Some(Duration::ZERO), "the incarnation is alive");
        for n in 10..100 {
            previous.beat(incarnation(n));
        }
        assert_eq!(previous.iter().count(), INCARNATIONS_MAX);
    }
}
