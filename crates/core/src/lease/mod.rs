//! Lease expiry: decides when a worker without heartbeats loses its updates. No clock is shared between machines.
//!
//! This module is pure and depends only on [`crate::domain`].

// Adding an event or a state must force a review of every match.
#![deny(clippy::wildcard_enum_match_arm)]

mod incarnations;

use std::time::Duration;

pub use incarnations::Elders;

use crate::domain::ids::{Incarnation, Revision};
use crate::domain::time::Moment;

/// The heartbeat interval.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(5);

/// The lease duration. A worker without a heartbeat for this long loses its updates. This allows for three lost
/// heartbeats and a 2 s leader election.
pub const LEASE: Duration = Duration::from_secs(20);

/// The longest interval between two reads that counts towards lease expiry. During a longer interval, the event store
/// may have been unavailable or this process suspended. For the same reason, each acknowledged heartbeat of this
/// process adds at most this much time to another worker's expiry timer.
const READS_APART_MAX: Duration = Duration::from_secs(10);

/// A worker that has sent no heartbeat for this long has missed one.
const MISSED_HEARTBEAT_AFTER: Duration = HEARTBEAT_EVERY.saturating_add(Duration::from_millis(2500));

/// Whether a newly started process may take over without waiting for a full lease. It may while a node is down, because
/// the process may be in a crash loop, in two cases:
///
/// - The holder is a previous incarnation of this worker, and has missed a heartbeat. `as_predecessor` is its silence.
/// - By the event store's clock, the lease had expired before this process's first heartbeat. `before_start` is the
///   holder's silence until then.
pub fn expires_early(node_is_down: bool, as_predecessor: Option<Duration>, before_start: Option<Duration>) -> bool {
    node_is_down && (as_predecessor >= Some(MISSED_HEARTBEAT_AFTER) || before_start >= Some(LEASE))
}

/// The lease expiry timer for one incarnation of a worker.
///
/// Time counts only between two successful reads from the event store's leader, and only if a heartbeat of this process
/// was acknowledged between them. An outage of the store therefore never expires a lease.
///
/// A failed read in between does not matter: the two reads show that the holder sent no heartbeat, and this process's
/// own heartbeat shows that the store was accepting them. If the holder is alive anyway, its next heartbeat resets the
/// timer. If that heartbeat arrives too late, expected revisions still let only one of the two workers act.
#[derive(Clone, Debug, Default)]
pub struct Silence {
    watched: Option<Incarnation>,
    last_beat: Option<Revision>,
    last_read: Option<Moment>,
    /// The start of the interval that has not been counted yet, and this process's heartbeat count at that time.
    uncounted: Option<(Moment, u64)>,
    silent: Duration,
}

impl Silence {
    /// Records a successful read of the worker's heartbeat stream. `last` is the stream's last event, which counts only
    /// if it is from `watched`. `own_beats` is the number of this process's acknowledged heartbeats.
    pub fn read(&mut self, watched: Incarnation, last: Option<(Incarnation, Revision)>, own_beats: u64, now: Moment) {
        if self.watched != Some(watched) {
            // Time counted for another incarnation does not apply to this one.
            *self = Silence { watched: Some(watched), ..Silence::default() };
        }

        let beat = last.filter(|(incarnation, _)| *incarnation == watched).map(|(_, revision)| revision);
        if beat > self.last_beat {
            self.last_beat = beat;
            self.silent = Duration::ZERO;
            self.uncounted = None;
        }

        let is_in_time = self.last_read.is_some_and(|at| now.since(at) <= READS_APART_MAX);
        self.last_read = Some(now);

        if is_in_time && let Some((since, own_beats_then)) = self.uncounted {
            // The interval stays open until a heartbeat of this process is acknowledged within it.
            if own_beats <= own_beats_then {
                return;
            }
            self.silent += now.since(since).min(READS_APART_MAX);
        }
        self.uncounted = Some((now, own_beats));
    }

    /// Whether the lease has expired.
    pub fn expired(&self) -> bool {
        self.silent >= LEASE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    const HOLDER: Incarnation = Incarnation(Uuid::from_u128(1));

    fn at(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    #[test]
    fn time_counts_only_with_own_heartbeats_between_reads() {
        let mut silence = Silence::default();
        for second in (0..60).step_by(2) {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), 0, at(second));
        }
        assert_eq!(silence.silent, Duration::ZERO, "no own heartbeat was acknowledged, so no time counts");

        let mut silence = Silence::default();
        let mut second = 0;
        while !silence.expired() {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), second / 5, at(second));
            second += 1;
            assert!(second < 40);
        }
        assert!(second >= 20, "expired after {second} s");
    }

    #[test]
    fn a_heartbeat_resets_the_timer() {
        let mut silence = Silence::default();
        for second in 0..18 {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), second / 5, at(second));
        }
        assert!(silence.silent >= Duration::from_secs(10));
        silence.read(HOLDER, Some((HOLDER, Revision(4))), 4, at(18));
        assert_eq!(silence.silent, Duration::ZERO);
    }

    /// The counted seconds after these reads, given as (second, own heartbeats).
    fn known(reads: &[(u64, u64)]) -> u64 {
        let mut silence = Silence::default();
        for (second, own_beats) in reads {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), *own_beats, at(*second));
        }
        silence.silent.as_secs()
    }

    /// Nothing is known about the time between reads that are too far apart.
    #[test]
    fn reads_too_far_apart_restart_the_interval() {
        assert_eq!(known(&[(0, 0), (12, 0), (15, 1)]), 3, "counted from the later one");
        assert_eq!(known(&[(0, 0), (11, 1)]), 0);
        assert_eq!(known(&[(0, 0), (10, 1)]), 10);
    }

    /// A dead worker is detected even if every second read and every second own heartbeat fails after five seconds.
    #[test]
    fn one_own_heartbeat_counts_for_at_most_ten_seconds() {
        assert_eq!(known(&[(0, 0), (4, 0), (11, 1)]), 10);
        assert_eq!(known(&[(0, 0), (4, 0), (11, 1), (15, 1), (22, 2)]), 20);
        assert_eq!(
            known(&[(0, 0), (9, 0), (18, 0), (27, 0), (36, 1)]),
            10,
            "the store accepted no heartbeat for half a minute"
        );
    }

    #[test]
    fn a_new_holder_resets_the_timer() {
        let mut silence = Silence::default();
        for second in 0..40 {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), second / 5, at(second));
        }
        assert!(silence.expired());
        let next = Incarnation(Uuid::from_u128(2));
        silence.read(next, Some((next, Revision(1))), 8, at(40));
        assert_eq!(silence.silent, Duration::ZERO);
    }

    #[test]
    fn another_incarnation_does_not_renew_the_lease() {
        let mut silence = Silence::default();
        let newcomer = Incarnation(Uuid::from_u128(2));
        for second in 0..40 {
            silence.read(HOLDER, Some((newcomer, Revision(second))), second / 5, at(second));
        }
        assert!(silence.expired());
    }
}
