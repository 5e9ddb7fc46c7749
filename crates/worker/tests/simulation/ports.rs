//! Wraps the simulated ports of one worker. The wrapper injects network faults, worker crashes, pauses and bugs, and
//! reports appends and calls to the checker.

mod calls;
mod ec2;
mod nodes;
mod process;
mod store;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::capacity::Reservation;
use esdb_rollout_core::domain::cluster::View;
use esdb_rollout_core::domain::ids::{Address, InstanceId};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::ports::{ClusterAdmin, EventLog, Fleet};
use esdb_rollout_sim::world::{Random, SimWorld};
use tokio::time::{Instant, sleep, sleep_until};

use crate::bugs::Bug;
use crate::invariants::{Checker, who};
use crate::maintenance::{Hooks, Script};
use crate::preconditions::Hazard;
use crate::scenario::{FaultKind, Planned, Site, Wire};

use calls::{CallFault, Mutation};
pub use nodes::timed_out;
pub use process::{SteppedClock, WorkerProcess};

/// The delay of a call whose sender crashes while it is in flight.
const IN_FLIGHT: Duration = Duration::from_secs(4);

/// The state that all workers of a run share.
pub struct Shared {
    pub cluster: SimWorld,
    pub store: SimWorld,
    pub store_elsewhere: bool,
    pub checker: Mutex<Checker>,
    pub wire: Wire,
    /// Whether network faults are still injected.
    pub faulty: AtomicBool,
    /// The minimum duration of an append while the event store is slow.
    pub appends_take: Mutex<Option<Duration>>,
    /// The offset of the wall clock, in seconds.
    pub clock_offset: Mutex<i64>,
    pub bug: Option<Bug>,
    pub planned: Option<Planned>,
    pub script: Script,
    pub group_access: GroupAccess,
    /// The numbers of appends and of calls so far, as [`Planned`] counts them, indexed by [`Site`].
    pub counted: [AtomicUsize; 2],
}

impl Shared {
    pub fn checker<T>(&self, f: impl FnOnce(&mut Checker) -> T) -> T {
        f(&mut self.checker.lock().unwrap())
    }

    /// Lets the checker observe the current state, then calls `f` with the checker and the cluster.
    pub fn observe<T>(&self, f: impl FnOnce(&mut Checker, &mut esdb_rollout_sim::world::World) -> T) -> T {
        if self.store_elsewhere {
            self.store.with(|store| {
                self.cluster.with(|cluster| {
                    self.checker(|c| {
                        c.observe(cluster, store);
                        f(c, cluster)
                    })
                })
            })
        } else {
            self.cluster.with(|w| {
                self.checker(|c| {
                    c.observe(w, w);
                    f(c, w)
                })
            })
        }
    }

    /// Counts an append or call, and returns the fault planned for it, if any.
    pub fn plan(&self, site: Site) -> Option<FaultKind> {
        let at = self.counted[site as usize].fetch_add(1, Ordering::SeqCst);
        let planned = self.planned?;
        if planned.site != site || planned.at != at {
            return None;
        }

        self.note(format_args!("{:?}", planned.wrong));
        Some(planned.wrong)
    }

    /// When the hazard began, if it applies now.
    pub fn hazard_since(&self, hazard: Hazard) -> Option<Duration> {
        let now = self.cluster.with(|w| w.now());
        self.checker(|c| c.hazard_since(hazard, now))
    }

    /// The same, unless the injected bug is the one that `hides` it.
    fn noticed_since(&self, hazard: Hazard, hides: Bug) -> Option<Duration> {
        if self.bug == Some(hides) { None } else { self.hazard_since(hazard) }
    }

    /// Steps the wall clock of all machines.
    pub fn step_wall_clock(&self, step: impl FnOnce(&mut i64)) {
        let mut clock_offset = self.clock_offset.lock().unwrap();
        step(&mut clock_offset);
        let now = self.cluster.with(|w| w.now());
        self.checker(|c| c.clock_stepped(now, *clock_offset));
    }

    /// Adds a line to the trace.
    pub fn note(&self, what: impl std::fmt::Display) {
        let now = self.cluster.with(|w| w.now());
        self.checker(|c| c.note(now, what));
    }
}

/// Recent instance descriptions, with their times.
type Described = Vec<(Instant, Vec<Instance>)>;

/// Recent lists of capacity reservations, with their times.
type Reserved = Vec<(Instant, Vec<Reservation>)>;

/// A worker's ports.
#[derive(Clone)]
pub struct FaultyPorts {
    pub shared: Arc<Shared>,
    pub process: Arc<WorkerProcess>,
    /// Whether the worker's role may start instances before the repair.
    pub may_start: bool,
    pub log: Arc<dyn EventLog>,
    pub admin: Arc<dyn ClusterAdmin>,
    pub fleet: Arc<dyn Fleet>,
    /// A client of the cluster, for the write probe.
    pub client: Arc<dyn EventLog>,
    /// The hooks of this worker's configuration.
    pub hooks: Hooks,
    /// The instance that the worker runs on, if it is one of the cluster's.
    pub runs_on: Option<InstanceId>,
    /// The source of stale instance descriptions.
    pub described: Arc<Mutex<Described>>,
    /// The source of stale reservation lists.
    pub reserved: Arc<Mutex<Reserved>>,
    /// The last good gossip view of each node, for bugs that reuse it.
    pub views: Arc<Mutex<BTreeMap<Address, View>>>,
    /// Maps the ids that a bug substituted to the ids that the worker generated.
    pub own_ids: Arc<Mutex<BTreeMap<uuid::Uuid, uuid::Uuid>>>,
}

impl FaultyPorts {
    /// Draws from this worker's random number generator.
    pub fn draw<T>(&self, f: impl FnOnce(&mut Random) -> T) -> T {
        f(&mut self.process.random.lock().unwrap())
    }

    /// Draws whether the fault with this rate occurs now. None does after the repair.
    pub fn chance(&self, percent: impl Fn(&Wire) -> u32) -> bool {
        let percent = percent(&self.shared.wire);
        percent > 0 && self.shared.faulty.load(Ordering::SeqCst) && self.draw(|r| r.percent(percent))
    }

    /// Like [`Self::chance`], and draws a delay in this range of milliseconds if the fault occurs.
    fn chance_of_delay(&self, percent: impl Fn(&Wire) -> u32, from: u64, to: u64) -> Option<Duration> {
        if self.chance(percent) { Some(self.draw(|r| r.millis(from, to))) } else { None }
    }

    /// Crashes the worker here, with the scenario's crash probability.
    pub async fn may_die(&self, moment: &str) {
        if self.process.is_dead() {
            std::future::pending::<()>().await;
        }

        let permille = u64::from(self.shared.wire.crash_permille);
        if permille > 0 && self.shared.faulty.load(Ordering::SeqCst) && self.draw(|r| r.below(1000) < permille) {
            self.die(moment).await;
        }
    }

    /// Crashes the worker. It never returns.
    pub async fn die(&self, moment: &str) {
        self.shared.note(format_args!("{} dies {moment}", who(self.process.incarnation)));
        self.process.end();
        self.process.died.notify_one();
        std::future::pending::<()>().await;
    }

    /// Delivers a response, after the scenario's latency and after any pause of the worker.
    pub async fn deliver<T>(&self, answer: T) -> T {
        let slow = self.shared.wire.slow_ms;
        if slow > 0 && self.shared.faulty.load(Ordering::SeqCst) {
            let late = self.draw(|r| r.millis(0, slow));
            sleep(late).await;
        }

        loop {
            let until = *self.process.paused_until.lock().unwrap();
            if until <= Instant::now() {
                return answer;
            }
            tokio::select! {
                () = sleep_until(until) => {}
                () = self.process.healed.notified() => {}
            }
        }
    }
}
