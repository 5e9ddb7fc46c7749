//! A worker's process: its identity, its faults and its clock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::ports::{Clock, SystemClock};
use esdb_rollout_sim::world::Random;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Shared;
use crate::scenario::Side;

/// Extends a fault to last at least `for_` from now, so overlapping faults end with the later one.
fn extend(until: &Mutex<Instant>, for_: Duration) {
    let mut until = until.lock().unwrap();
    *until = (*until).max(Instant::now() + for_);
}

/// One incarnation of a worker, or the session of an `apply`.
pub struct WorkerProcess {
    pub incarnation: Incarnation,
    seed: u64,
    /// Whether this is the session of an `apply`, and not a worker.
    pub is_session: bool,
    faults: Arc<ProcessFaults>,
    pub(super) random: Mutex<Random>,
}

impl WorkerProcess {
    pub fn new(seed: u64, worker: usize, number: u32, is_session: bool) -> Arc<Self> {
        let now = Instant::now();
        let faults = ProcessFaults {
            dead: AtomicBool::new(false),
            died: Notify::new(),
            paused_until: Mutex::new(now),
            sleeps: Mutex::default(),
            cut_until: Default::default(),
            silent_until: Mutex::new(now),
            healed: Notify::new(),
        };
        Self::with(seed, worker, number, is_session, Arc::new(faults))
    }

    /// A worker in the same operating system process.
    pub fn sibling(&self, number: u32) -> Arc<Self> {
        Self::with(self.seed, self.slot(), number, false, self.faults.clone())
    }

    fn with(seed: u64, worker: usize, number: u32, is_session: bool, faults: Arc<ProcessFaults>) -> Arc<Self> {
        // The id encodes the slot and the number, so that `slot` and the trace can recover them.
        let incarnation = Incarnation(uuid::Uuid::from_u128(((worker as u128 + 1) << 16) | u128::from(number)));
        let random = Mutex::new(Random::named(seed, &format!("wire {worker} {number}")));
        Arc::new(Self { incarnation, seed, is_session, faults, random })
    }

    /// The index among the scenario's workers.
    pub fn slot(&self) -> usize {
        (self.incarnation.0.as_u128() >> 16) as usize - 1
    }
}

impl std::ops::Deref for WorkerProcess {
    type Target = ProcessFaults;

    fn deref(&self) -> &ProcessFaults {
        &self.faults
    }
}

/// The faults of one operating system process.
pub struct ProcessFaults {
    dead: AtomicBool,
    pub died: Notify,
    pub(super) paused_until: Mutex<Instant>,
    pub sleeps: Mutex<crate::sleeps::Sleeps>,
    /// Indexed by [`Side`].
    cut_until: [Mutex<Option<Instant>>; 3],
    /// Until when its subscription delivers nothing.
    pub(super) silent_until: Mutex<Instant>,
    pub(super) healed: Notify,
}

impl ProcessFaults {
    pub fn is_dead(&self) -> bool {
        self.dead.load(Ordering::SeqCst)
    }

    /// Kills the process: it sends nothing more, even if some of its tasks still run.
    pub fn end(&self) {
        self.dead.store(true, Ordering::SeqCst);
    }

    pub fn pause(&self, for_: Duration) {
        extend(&self.paused_until, for_);
    }

    pub fn cut_off(&self, side: Side, for_: Duration) {
        let mut until = self.cut_until[side as usize].lock().unwrap();
        *until = (*until).max(Some(Instant::now() + for_));
    }

    pub fn silence(&self, for_: Duration) {
        extend(&self.silent_until, for_);
    }

    /// Ends all faults of this process.
    pub fn heal(&self) {
        let now = Instant::now();
        for until in [&self.paused_until, &self.silent_until] {
            let mut until = until.lock().unwrap();
            *until = now.min(*until);
        }
        for until in &self.cut_until {
            let mut until = until.lock().unwrap();
            *until = Some(now).min(*until);
        }
        self.sleeps.lock().unwrap().wake();
        self.healed.notify_waiters();
    }

    pub fn is_paused(&self) -> bool {
        *self.paused_until.lock().unwrap() > Instant::now()
    }

    pub fn is_cut(&self, side: Side) -> bool {
        self.was_cut(side, Duration::ZERO)
    }

    /// Whether it is cut off, or was until less than `within` ago.
    pub fn was_cut(&self, side: Side, within: Duration) -> bool {
        self.cut_until[side as usize].lock().unwrap().is_some_and(|until| until + within > Instant::now())
    }
}

/// The worker's clock: monotonic time that excludes its machine's sleeps, and a wall clock that can be stepped.
pub struct SteppedClock {
    pub shared: Arc<Shared>,
    pub process: Arc<WorkerProcess>,
    pub inner: SystemClock,
}

impl Clock for SteppedClock {
    fn now(&self) -> Moment {
        let elapsed = self.inner.now().0;
        let slept = self.process.sleeps.lock().unwrap().total_since(Instant::now() - elapsed);
        Moment(elapsed.saturating_sub(slept))
    }

    fn wall(&self) -> jiff::Timestamp {
        let offset = jiff::SignedDuration::from_secs(*self.shared.clock_offset.lock().unwrap());
        // A timer that fires during a sleep must not reveal it.
        self.inner.wall() + offset - self.process.sleeps.lock().unwrap().current().unwrap_or_default()
    }
}
