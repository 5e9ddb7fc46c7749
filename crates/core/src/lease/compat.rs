//! Released items that the program itself no longer uses.

use std::time::Duration;

use jiff::Timestamp;

use super::{HEARTBEAT_EVERY, Silence};
use crate::domain::time::Moment;

/// The most by which the event store's clock may outrun the local clock between two heartbeats. This allows for
/// response latency. A larger difference indicates a clock adjustment or a new leader.
const STEP_MAX: Duration = Duration::from_secs(3);

/// Estimates the event store's clock from a process's own heartbeats, to date events that were written before the
/// process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreTime {
    /// The reference heartbeat: when the store wrote it, and when it was acknowledged.
    first: Option<(Timestamp, Moment)>,
    /// When the latest heartbeat was acknowledged.
    last: Moment,
}

impl StoreTime {
    /// Records that a heartbeat of this process was acknowledged.
    pub fn acknowledged(&mut self, at: Moment) {
        self.last = at;
    }

    /// Records the store's timestamp of the heartbeat that was acknowledged at `acknowledged`.
    pub fn written(&mut self, written: Timestamp, acknowledged: Moment) {
        let is_steady = self.first.is_some_and(|(first_written, first_acknowledged)| {
            first_written <= written
                && between(first_written, written) <= acknowledged.since(first_acknowledged) + STEP_MAX
        });
        if !is_steady {
            self.first = Some((written, acknowledged));
        }
    }

    /// The age of an event that the store wrote at `written`. Unknown until a second heartbeat has confirmed the first.
    pub fn age(&self, written: Timestamp, now: Moment) -> Option<Duration> {
        let (first_written, first_acknowledged) = self.first?;
        if self.last <= first_acknowledged {
            return None;
        }
        Some(between(written, first_written) + now.since(first_acknowledged))
    }

    /// The time from another worker's last heartbeat to this process's first heartbeat. Returns `None` until this
    /// process has sent heartbeats for a full interval, in which the other worker would have sent one if it were alive.
    pub fn silent_before(&self, last_beat: Timestamp) -> Option<Duration> {
        let (first_written, first_acknowledged) = self.first?;
        if self.last.since(first_acknowledged) < HEARTBEAT_EVERY {
            return None;
        }
        Some(between(last_beat, first_written))
    }
}

fn between(earlier: Timestamp, later: Timestamp) -> Duration {
    Duration::try_from(later.duration_since(earlier)).unwrap_or_default()
}

impl Silence {
    /// How long the incarnation is known to have gone without a heartbeat.
    pub fn known(&self) -> Duration {
        self.silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    fn at(second: u64) -> Moment {
        Moment(Duration::from_secs(second))
    }

    #[test]
    fn ages_follow_the_stores_clock_once_a_second_heartbeat_confirms_it() {
        let mut time = StoreTime::default();
        assert_eq!((time.age(written(0), at(0)), time.silent_before(written(0))), (None, None));
        time.acknowledged(at(1));
        time.written(written(30), at(1));
        assert_eq!(time.age(written(0), at(2)), None, "one heartbeat is not confirmed");
        time.acknowledged(at(2));
        assert_eq!(time.age(written(0), at(4)), Some(Duration::from_secs(33)));
        assert_eq!(time.silent_before(written(0)), None, "a live worker may be about to send a heartbeat");
        time.written(written(31), at(2));
        time.acknowledged(at(7));
        assert_eq!(time.silent_before(written(0)), Some(Duration::from_secs(30)));
        assert_eq!(time.silent_before(written(35)), Some(Duration::ZERO), "the worker is alive");
        // A step of the leader's clock, or a new leader, starts the estimate again.
        for stepped in [written(3600), written(0)] {
            let mut time = time;
            time.written(stepped, at(7));
            assert_eq!((time.age(written(0), at(13)), time.silent_before(written(0))), (None, None));
        }
    }
}
