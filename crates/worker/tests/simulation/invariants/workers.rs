//! Follows whether the event store and EC2 serve each worker. That determines when a takeover is due (L2), and when a
//! recovery start is allowed.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::lifecycle::action::Call;
use uuid::Uuid;

use super::{ACT_WINDOW, Checker, Entry, NOTICED_WITHIN, holder_of, who};

/// Appends must have failed for this long before a recovery start.
const RECOVERY_AFTER: Duration = Duration::from_secs(10);

/// A dead worker's update must be taken over once the event store has served another worker for this long. It allows
/// for the 20 s lease, up to 6 s because expiry is measured between heartbeats, and as much again for lost requests. In
/// 1000 seeds the typical time was 21 s and the longest 46 s.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(60);

/// If the event store has a leader, a recovery start is allowed once no append was acknowledged in time for this long.
const RECOVERY_AFTER_WITH_LEADER: Duration = Duration::from_secs(60);

/// Two times for one worker: its last response from the event store about an update, and the end of its last outage
/// that was long enough to allow a recovery start.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoreContact {
    pub(super) last: Duration,
    outage_ended: Option<Duration>,
}

impl StoreContact {
    /// Records a response. A gap of at least `min_outage` before it was an outage.
    fn again(&mut self, at: Duration, min_outage: Duration) {
        if at.saturating_sub(self.last) >= min_outage {
            self.outage_ended = Some(at);
        }
        self.last = at;
    }

    /// Whether an outage that allows a recovery start is in progress or has just ended. The latter counts because a
    /// worker decides on slightly old information.
    fn was_unavailable(&self, now: Duration, min_outage: Duration) -> bool {
        let just_now = self.outage_ended.is_some_and(|until| now.saturating_sub(until) < NOTICED_WITHIN);
        now.saturating_sub(self.last) >= min_outage || just_now
    }
}

/// A kind of request to the event store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreRequest {
    Append,
    Read,
}

impl Checker {
    /// Records the start of a worker, and the node `on` whose machine it runs.
    pub fn comes_up(&mut self, who: Incarnation, at: Duration, on: Option<usize>) {
        self.came_up.insert(who, at);
        if let Some(n) = on {
            self.runs_on.insert(who, n);
        }
    }

    /// Records that the event store responded to a worker's append to, or incremental read of, an update's stream.
    pub fn acknowledges(&mut self, who: Incarnation, update: Uuid, at: Duration) {
        let since_up = self.no_contact(who);
        self.store_contact.entry((who, update)).or_insert(since_up).again(at, RECOVERY_AFTER);
    }

    /// Records how long an append took, or that it failed. The event store counts as fast enough for a call only after
    /// two timely appends in a row.
    pub fn writes(&mut self, who: Incarnation, update: Uuid, at: Duration, took: Option<Duration>) {
        let in_time = took.is_some_and(|took| took <= ACT_WINDOW);
        let before = self.in_time.insert((who, update), in_time);
        if in_time && before != Some(false) {
            self.is_served(who, update, at);
        }
    }

    /// The same for a heartbeat.
    pub fn beats(&mut self, who: Incarnation, at: Duration, took: Option<Duration>) {
        let since_up = self.no_contact(who);
        let (served, was_in_time) = self.heartbeats.entry(who).or_insert((since_up, false));
        let is_in_time = took.is_some_and(|took| took <= ACT_WINDOW);
        if is_in_time && *was_in_time {
            served.again(at, RECOVERY_AFTER_WITH_LEADER);
        }
        *was_in_time = is_in_time;
    }

    /// Whether the event store has been too slow for this worker's heartbeats, or has refused them, for a minute.
    pub(super) fn have_heartbeats_failed(&self, who: Incarnation, now: Duration) -> bool {
        let served = self.heartbeats.get(&who).map_or_else(|| self.no_contact(who), |(served, _)| *served);
        served.was_unavailable(now, RECOVERY_AFTER_WITH_LEADER)
    }

    /// The contact of a worker that the event store has never served.
    fn no_contact(&self, who: Incarnation) -> StoreContact {
        StoreContact { last: self.came_up.get(&who).copied().unwrap_or_default(), outage_ended: None }
    }

    /// Records that the event store serves a worker well enough to bring a node back.
    pub(super) fn is_served(&mut self, who: Incarnation, update: Uuid, at: Duration) {
        let since_up = self.no_contact(who);
        self.written.entry((who, update)).or_insert(since_up).again(at, RECOVERY_AFTER_WITH_LEADER);
    }

    /// Records whether some worker can reach the event store and EC2, and whether the lease holder is alive.
    pub fn set_worker_availability(&mut self, worker_can_act: bool, holder_alive: bool) {
        self.worker_can_act = worker_can_act;
        self.holder_alive = holder_alive;
    }

    /// Records whether the event store responded to a worker's request.
    pub fn answers(&mut self, who: Incarnation, asked: StoreRequest, served: bool) {
        if served {
            self.unserved.remove(&(who, asked));
        } else {
            self.unserved.insert((who, asked));
        }
    }

    /// Whether the event store responded to the worker's last append and last read.
    pub fn serves(&self, worker: Incarnation) -> bool {
        ![StoreRequest::Append, StoreRequest::Read].iter().any(|asked| self.unserved.contains(&(worker, *asked)))
    }

    /// L2: checks the takeover time. `workers` were alive, not paused and connected to the event store for `passed`.
    pub fn may_take_over(&mut self, now: Duration, workers: impl Iterator<Item = Incarnation>, passed: Duration) {
        let history = self.history();
        if self.holder_alive || holder_of(history).is_none() || history.iter().any(Entry::is_end) {
            return self.idle_for.clear();
        }

        for worker in workers {
            let awaits_lost_read = self.lost_read_until.get(&worker).is_some_and(|until| now < *until);
            if !self.serves(worker) || awaits_lost_read {
                continue;
            }

            let idle = self.idle_for.entry(worker).or_default();
            *idle += passed;
            if *idle > TAKEOVER_WITHIN {
                let seconds = std::mem::take(idle).as_secs();
                let what = format!(
                    "{} has not taken over a dead worker's update, although served for {seconds} s",
                    who(worker)
                );
                self.violation("L2", now, what);
            }
        }
    }

    /// Records a lost read. While the lease holder is dead, a lost read delays the takeover.
    ///
    /// The worker is not served until that read times out, even if the store responds to another of its reads
    /// meanwhile.
    pub fn read_fails(&mut self, who: Incarnation, now: Duration, timeout: Duration) {
        let until = self.lost_read_until.entry(who).or_default();
        *until = (*until).max(now + timeout);
        if !self.holder_alive {
            self.start_may_wait(now);
        }
    }

    pub fn worker_dies(&mut self, now: Duration) {
        self.start_may_wait(now);
    }

    /// Restarts the time limit for the start of each stopped node (S6), because a fault has delayed the workers.
    fn start_may_wait(&mut self, now: Duration) {
        for node in &mut self.nodes {
            if node.startable_since.is_some() {
                node.startable_since = Some(now);
            }
        }
    }

    /// Records that an EC2 request was refused, returned incorrect data, or had an unknown outcome.
    pub fn ec2_fails(&mut self, now: Duration, call: Option<&Call>) {
        let started = match call {
            Some(Call::StartInstance { instance }) => self.of_instance(&instance.0),
            Some(_) | None => None,
        };
        self.start_may_wait(now);
        if let Some(n) = started {
            self.nodes[n].start_failed = true;
        }
    }

    /// Whether this worker has been unable to append for long enough to allow a recovery start.
    pub(super) fn may_recovery_start(&self, me: Incarnation, now: Duration) -> bool {
        let key = (me, self.active.unwrap_or_default());
        let since_up = self.no_contact(me);
        let responses = self.store_contact.get(&key).unwrap_or(&since_up);
        let timely_appends = self.written.get(&key).unwrap_or(&since_up);
        responses.was_unavailable(now, RECOVERY_AFTER)
            || timely_appends.was_unavailable(now, RECOVERY_AFTER_WITH_LEADER)
    }
}
