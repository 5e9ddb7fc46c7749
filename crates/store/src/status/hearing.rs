//! Tracks the heartbeats of an update's lease holder, for status output and alerts.
//!
//! This module only reports. Workers decide on takeovers themselves, with [`crate::lease`]. An operator is alerted
//! because the update makes no progress until a takeover happens.

use std::time::Duration;

use crate::domain::ids::{Incarnation, Revision, WorkerName};
use crate::domain::time::Moment;
use crate::lease::{Elders, HEARTBEAT_EVERY, LEASE};
use crate::lifecycle::state::{Holder, round_ms};
use crate::views::trouble::{LiveObservations, Restarts};

/// Clock skew can make a heartbeat look old. A worker therefore gets this long to send another heartbeat before it is
/// reported as unresponsive.
const CONFIRMED_AFTER: Duration = HEARTBEAT_EVERY.saturating_add(Duration::from_secs(2));

/// A restarted worker takes over its own update within this time, if it does so at all.
const SELF_TAKEOVER_TIMEOUT: Duration = Duration::from_mins(1);

/// The latest heartbeat in a worker's stream.
#[derive(Clone, Debug)]
pub struct LastBeat {
    /// The process that sent the heartbeat.
    pub incarnation: Incarnation,
    /// The heartbeat's revision in the worker's stream.
    pub revision: Revision,
    /// How long each previous incarnation of the worker has been unresponsive.
    pub elders: Elders,
}

impl LastBeat {
    /// Creates the value from the fields of a stored heartbeat.
    pub fn new(incarnation: Incarnation, revision: Revision, elders: Elders) -> Self {
        Self { incarnation, revision, elders }
    }
}

/// A heartbeat monitor for the worker that holds an update's lease.
#[derive(Clone, Debug)]
pub struct Hearing {
    worker: WorkerName,
    incarnation: Incarnation,
    last: Option<Revision>,
    /// When this monitor last saw a new heartbeat, or started.
    since: Moment,
    /// The wall-clock age of the heartbeat that the first poll found.
    before: Duration,
    /// How long the monitored process had been unresponsive according to a newer process of the same worker, and when
    /// that was read.
    reported_silence: Option<(Duration, Moment)>,
    restarts: Option<Restarts>,
    /// Whether all other writers to the event store stopped at the same time.
    all_writers_stopped: bool,
    /// Whether the worker is an `apply`, which nothing restarts.
    is_foreground: bool,
    /// Whether it has exited and released its lease.
    has_exited: bool,
}

impl Hearing {
    /// Starts monitoring the lease holder.
    pub fn of(holder: &Holder, now: Moment) -> Self {
        Self::of_process(holder.worker.clone(), holder.incarnation, now)
    }

    /// Starts monitoring one incarnation of a worker.
    pub fn of_process(worker: WorkerName, incarnation: Incarnation, now: Moment) -> Self {
        Self {
            worker,
            incarnation,
            last: None,
            since: now,
            before: Duration::ZERO,
            reported_silence: None,
            restarts: None,
            all_writers_stopped: false,
            is_foreground: false,
            has_exited: false,
        }
    }

    /// The monitored worker.
    pub fn worker(&self) -> &WorkerName {
        &self.worker
    }

    /// The monitored process of that worker.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Records the result of a poll: the latest heartbeat in the worker's stream, and its wall-clock age.
    pub fn read(&mut self, beat: Option<LastBeat>, age: Duration, now: Moment) {
        let is_first_poll = self.last.is_none() && self.before.is_zero();
        self.restarts = match &beat {
            Some(beat) if age < LEASE => crash_loop(&beat.elders),
            Some(_) | None => None,
        };

        match beat {
            Some(beat) if beat.incarnation == self.incarnation => {
                self.reported_silence = None;
                if self.last < Some(beat.revision) {
                    self.last = Some(beat.revision);
                    self.since = now;
                    self.before = if is_first_poll { age } else { Duration::ZERO };
                }
            }
            // The worker was restarted, and the new process is expected to take over the lease.
            Some(beat) if age < LEASE => {
                let silent = beat.elders.silent_for(self.incarnation).unwrap_or_else(|| now.since(self.since));
                self.reported_silence = Some((silent + age, now));
            }
            // The lease holder is gone, and no other process with its name is alive.
            Some(_) | None => {
                self.reported_silence = None;
                if is_first_poll {
                    self.before = age.max(LEASE);
                }
            }
        }
    }

    /// Records whether all other writers stopped at the same time, which means that the event store rejects writes.
    pub fn fell_silent_with_all_others(&mut self, did: bool) {
        self.all_writers_stopped = did;
    }

    /// Records whether the last heartbeat was that of an `apply`, and whether that `apply` released its lease with it.
    pub fn set_foreground(&mut self, is_foreground: bool, has_released: bool) {
        self.is_foreground = is_foreground;
        self.has_exited = is_foreground && has_released;
    }

    /// Records a failed poll. This resets the timer, because no heartbeat is visible while the event store is
    /// unavailable.
    pub fn read_failed(&mut self, now: Moment) {
        self.since = now;
        self.before = Duration::ZERO;
        self.reported_silence = None;
    }

    /// The seconds since the last heartbeat, or `None` if the worker may still be alive.
    pub fn silent(&self, now: Moment) -> Option<f64> {
        let (silent, is_confirmed) = match self.reported_silence {
            Some((silent, at)) => {
                let silent = silent + now.since(at);
                (silent, silent >= SELF_TAKEOVER_TIMEOUT)
            }
            None => {
                let monitored = now.since(self.since);
                let silent = self.before + monitored;
                let has_expired = silent >= LEASE && monitored >= CONFIRMED_AFTER;
                (silent, self.has_exited || has_expired)
            }
        };
        is_confirmed.then(|| round_ms(silent.as_secs_f64()))
    }

    /// Whether the last heartbeat looks expired, but the worker has not been monitored long enough to confirm that.
    pub fn in_doubt(&self, now: Moment) -> bool {
        self.reported_silence.is_none() && self.before >= LEASE && self.silent(now).is_none()
    }

    /// The monitor's findings at `now`.
    pub fn heard(&self, now: Moment) -> LiveObservations {
        let silent = self.silent(now);
        let mut heard = LiveObservations::default();
        if self.all_writers_stopped && !self.has_exited {
            heard.store_away = silent;
            return heard;
        }

        heard.silent = silent;
        heard.restarts = self.restarts;
        heard.is_foreground = self.is_foreground;
        heard.has_exited = self.has_exited;
        heard.is_overdue = self.before >= CONFIRMED_AFTER;
        heard
    }
}

/// Only restarts within this period are counted.
const CRASH_LOOP_WINDOW: Duration = Duration::from_mins(10);

/// This many restarts are a crash loop rather than a deployment.
const CRASH_LOOP_RESTARTS: usize = 5;

/// A process that ran for longer than this is considered stable.
const STABLE_UPTIME: Duration = Duration::from_mins(1);

/// Detects a crash loop from the previous incarnations that a worker's latest heartbeat lists.
fn crash_loop(elders: &Elders) -> Option<Restarts> {
    let mut silences: Vec<Duration> = elders.iter().map(|(_, silence)| silence).collect();
    silences.sort();

    // Walk back from the current process until one is found that was stable.
    let mut times = 0;
    let mut period = Duration::ZERO;
    let mut longest_uptime = Duration::ZERO;
    for silence in silences.into_iter().take_while(|silence| *silence <= CRASH_LOOP_WINDOW) {
        let uptime = silence.saturating_sub(period);
        if uptime > STABLE_UPTIME {
            break;
        }
        // The first interval belongs to the current process, which is still running.
        if times > 0 {
            longest_uptime = longest_uptime.max(uptime);
        }
        times += 1;
        period = silence;
    }

    if times < CRASH_LOOP_RESTARTS {
        return None;
    }
    Some(Restarts { times, within: period.as_secs_f64(), lived: longest_uptime.as_secs_f64() })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const HOLDER: Incarnation = Incarnation(Uuid::from_u128(1));

    fn at(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    fn hearing() -> Hearing {
        Hearing::of_process("w1".into(), HOLDER, at(0))
    }

    fn holder_beat(revision: u64) -> Option<LastBeat> {
        Some(LastBeat::new(HOLDER, Revision(revision), Elders::default()))
    }

    /// A heartbeat of process `number`. `silent` lists its previous incarnations and their seconds without a heartbeat.
    fn successor_beat(number: u128, silent: &[(u128, u64)]) -> Option<LastBeat> {
        let elders = silent.iter().map(|(who, s)| (Incarnation(Uuid::from_u128(*who)), Duration::from_secs(*s)));
        Some(LastBeat::new(Incarnation(Uuid::from_u128(number)), Revision(99), Elders::carried(elders)))
    }

    #[test]
    fn a_worker_that_sends_heartbeats_is_alive_despite_clock_skew() {
        let mut hearing = hearing();
        for second in 0..60 {
            hearing.read(holder_beat(second / 5), Duration::from_hours(1), at(second));
            assert_eq!(hearing.silent(at(second)), None, "after {second} s");
        }
        assert!(hearing.silent(at(60 + LEASE.as_secs())).is_some());
    }

    #[test]
    fn an_old_heartbeat_is_reported_only_after_confirmation() {
        let old = Duration::from_mins(5);
        let mut hearing = hearing();
        hearing.read(holder_beat(3), old, at(0));
        assert!(hearing.in_doubt(at(6)) && hearing.silent(at(6)).is_none());
        hearing.read(holder_beat(3), old, at(7));
        assert_eq!((hearing.in_doubt(at(7)), hearing.silent(at(7))), (false, Some(307.0)));
        hearing.read(holder_beat(4), Duration::ZERO, at(8));
        assert_eq!((hearing.in_doubt(at(30)), hearing.silent(at(27))), (false, None));
    }

    #[test]
    fn a_restarted_worker_gets_time_to_take_over_its_update() {
        let mut hearing = hearing();
        hearing.read(successor_beat(2, &[(1, 25)]), Duration::from_secs(2), at(0));
        assert_eq!((hearing.silent(at(0)), hearing.in_doubt(at(0))), (None, false));
        hearing.read(successor_beat(2, &[(1, 70)]), Duration::from_secs(2), at(45));
        assert_eq!(hearing.silent(at(45)), Some(72.0), "the new process has not taken the update over");
        // If the new process has exited too, no worker is left.
        hearing.read(successor_beat(2, &[(1, 70)]), Duration::from_secs(90), at(135));
        assert!(hearing.silent(at(135)).is_some());
    }

    #[test]
    fn a_crash_loop_is_distinguished_from_ordinary_restarts() {
        let ends_every = |seconds: u64, times: u128| {
            let mut hearing = hearing();
            let elders: Vec<(u128, u64)> = (1..=times).map(|n| (n, 5 + seconds * (n as u64 - 1))).collect();
            hearing.read(successor_beat(times + 1, &elders), Duration::from_secs(1), at(0));
            hearing.heard(at(0)).restarts
        };
        let restarts = ends_every(11, 20).expect("the worker exits every 11 s");
        assert_eq!((restarts.times, restarts.within, restarts.lived), (20, 214.0, 11.0));
        assert_eq!(ends_every(11, 3), None, "three restarts may be a deployment");
        assert_eq!(ends_every(300, 20), None, "the worker makes progress between restarts");
    }

    #[test]
    fn a_store_outage_resets_the_timer() {
        let mut hearing = hearing();
        hearing.read(holder_beat(3), Duration::from_mins(5), at(0));
        hearing.read_failed(at(30));
        assert_eq!(hearing.silent(at(49)), None);
        hearing.read(holder_beat(3), Duration::from_secs(330), at(49));
        assert_eq!(hearing.silent(at(50)), Some(20.0));
    }
}
