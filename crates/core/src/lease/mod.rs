//! Which worker may act: when a worker counts as silent. No clock is shared between machines.
//!
//! Pure. Knows [`crate::domain`] only.

// A new event or state must be thought about everywhere.
#![deny(clippy::wildcard_enum_match_arm)]

mod compat;
mod elders;

use std::time::Duration;

pub use compat::StoreTime;
pub use elders::Elders;

use crate::domain::ids::{Incarnation, Revision};
use crate::domain::time::Moment;

/// Time between two heartbeats.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(5);

/// A worker without a heartbeat for this long has lost its updates: three beats lost, and an election of 2 s in between.
pub const LEASE: Duration = Duration::from_secs(20);

/// Reads further apart than this count for nothing: between them the store may have been away, or this process asleep. And one heartbeat of
/// ours that is acknowledged vouches for no more than this: before it the store may have taken none from anybody.
const READS_APART_MAX: Duration = Duration::from_secs(10);

/// How long one incarnation of a worker has given no sign of life, as far as that can be known: counted only between one's own
/// successful reads from the leader with one's own heartbeat acknowledged in between, so that a store that takes no writes from
/// anybody proves nothing.
///
/// A read that fails between two such reads takes nothing from them: they agree that nobody beat, and our own heartbeat tells that whoever
/// lives could have. Should the holder live all the same, its next heartbeat ends the silence; and if that comes too late, revisions fence the two.
#[derive(Clone, Debug, Default)]
pub struct Silence {
    watched: Option<Incarnation>,
    last_beat: Option<Revision>,
    last_read: Option<Moment>,
    /// Since when nothing has been counted, and our own heartbeats by then.
    uncounted: Option<(Moment, u64)>,
    silent: Duration,
}

impl Silence {
    /// Takes a successful read of the worker's heartbeat stream: the last event there, if it is of the incarnation in question.
    /// `own_beats` counts this process's own acknowledged heartbeats.
    pub fn read(&mut self, watched: Incarnation, last: Option<(Incarnation, Revision)>, own_beats: u64, now: Moment) {
        if self.watched != Some(watched) {
            // What was counted against another says nothing of this one.
            *self = Silence { watched: Some(watched), ..Silence::default() };
        }
        let beat = last.filter(|(incarnation, _)| *incarnation == watched).map(|(_, revision)| revision);
        if beat > self.last_beat {
            self.last_beat = beat;
            self.silent = Duration::ZERO;
            self.uncounted = None;
        }
        let in_time = self.last_read.replace(now).is_some_and(|at| now.since(at) <= READS_APART_MAX);
        match self.uncounted.filter(|_| in_time) {
            // An interval is counted when a heartbeat of our own was acknowledged within it; until then it goes on.
            Some((since, beats)) if own_beats > beats => self.silent += now.since(since).min(READS_APART_MAX),
            Some(_) => return,
            None => {}
        }
        self.uncounted = Some((now, own_beats));
    }

    /// For how long it has been silent, as far as known.
    pub fn known(&self) -> Duration {
        self.silent
    }

    /// Whether the lease has run out.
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
    fn silence_counts_only_with_own_heartbeats_between_reads() {
        let mut silence = Silence::default();
        for second in (0..60).step_by(2) {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), 0, at(second));
        }
        assert_eq!(silence.known(), Duration::ZERO, "the store took no heartbeat of ours: nothing is known");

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
    fn a_heartbeat_starts_the_count_again() {
        let mut silence = Silence::default();
        for second in 0..18 {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), second / 5, at(second));
        }
        assert!(silence.known() >= Duration::from_secs(10));
        silence.read(HOLDER, Some((HOLDER, Revision(4))), 4, at(18));
        assert_eq!(silence.known(), Duration::ZERO);
    }

    /// Seconds that are known, after reads at these seconds with so many own heartbeats.
    fn known(reads: &[(u64, u64)]) -> u64 {
        let mut silence = Silence::default();
        for (second, own_beats) in reads {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), *own_beats, at(*second));
        }
        silence.known().as_secs()
    }

    /// Nobody knows what was between reads that are far apart; an interval begins anew after them.
    #[test]
    fn reads_too_far_apart_begin_the_interval_anew() {
        assert_eq!(known(&[(0, 0), (12, 0), (15, 1)]), 3, "counted from the later one");
        assert_eq!(known(&[(0, 0), (11, 1)]), 0);
        assert_eq!(known(&[(0, 0), (10, 1)]), 10);
    }

    /// Every other heartbeat of ours is lost, five seconds after it was sent, and so is every other read: a dead worker is found out all the same.
    #[test]
    fn one_own_heartbeat_vouches_for_ten_seconds_at_most() {
        assert_eq!(known(&[(0, 0), (4, 0), (11, 1)]), 10);
        assert_eq!(known(&[(0, 0), (4, 0), (11, 1), (15, 1), (22, 2)]), 20);
        assert_eq!(known(&[(0, 0), (9, 0), (18, 0), (27, 0), (36, 1)]), 10, "the store took none for half a minute");
    }

    #[test]
    fn the_silence_of_one_is_not_held_against_the_next() {
        let mut silence = Silence::default();
        for second in 0..40 {
            silence.read(HOLDER, Some((HOLDER, Revision(3))), second / 5, at(second));
        }
        assert!(silence.expired());
        let next = Incarnation(Uuid::from_u128(2));
        silence.read(next, Some((next, Revision(1))), 8, at(40));
        assert_eq!(silence.known(), Duration::ZERO);
    }

    #[test]
    fn another_incarnation_of_the_same_name_is_no_sign_of_life() {
        let mut silence = Silence::default();
        let newcomer = Incarnation(Uuid::from_u128(2));
        for second in 0..40 {
            silence.read(HOLDER, Some((newcomer, Revision(second))), second / 5, at(second));
        }
        assert!(silence.expired());
    }
}
