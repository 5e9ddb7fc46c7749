//! Wraps the simulated ports of one worker. The wrapper injects network faults, worker crashes, pauses and bugs, and
//! reports appends and calls to the checker.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::auto_scaling::{
    AttachedVolume, Group, GroupAccess, InstanceRefresh, LaunchSource, LoadBalancer, ProcessNames, ScheduledAction,
    StatusByInstance, TargetStates,
};
use esdb_rollout_core::domain::capacity::{Reservation, WantedPlace};
use esdb_rollout_core::domain::cluster::{NodeState, ReplicaSubscription, View};
use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::domain::ec2::classify;
use esdb_rollout_core::domain::environment::{AwsAccount, CredentialsState, WRONG_ACCOUNT};
use esdb_rollout_core::domain::ids::{Address, Incarnation, InstanceId, InstanceType, Revision, StreamName, UpdateId};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::domain::usage::Usage;
use esdb_rollout_core::ports::*;
use esdb_rollout_core::update::action::Call;
use esdb_rollout_sim::world::{Random, SimWorld};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::bugs::Bug;
use crate::invariants::{Checker, START, StoreRequest, who};
use crate::maintenance::{Hooks, Script};
use crate::preconditions::{CREDENTIALS_LAST, Hazard};
use crate::scenario::{EC2_CODES, FaultKind, Planned, Side, Site, UNKNOWN_OUTCOME_CODES, Wire};

/// The event store client's timeout for one request.
const CALL_BUDGET: Duration = Duration::from_secs(5);

/// How long the client repeats a request that is denied.
const DENIED_AFTER: Duration = Duration::from_millis(700);

/// The longest delay of a late append.
const APPENDS_LATE: Duration = Duration::from_secs(12);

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
    /// The numbers of appends and of calls so far, as [`Planned`] counts them.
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
        let wrong = self.planned.filter(|p| p.site == site && p.at == at)?.wrong;
        self.note(format_args!("{wrong:?}"));
        Some(wrong)
    }

    /// When the hazard began, if it applies now.
    pub fn hazard_since(&self, hazard: Hazard) -> Option<Duration> {
        let now = self.cluster.with(|w| w.now());
        self.checker(|c| c.hazard_since(hazard, now))
    }

    /// The same, unless the injected bug is the one that `hides` it.
    fn noticed_since(&self, hazard: Hazard, hides: Bug) -> Option<Duration> {
        self.hazard_since(hazard).filter(|_| self.bug != Some(hides))
    }

    /// Steps the wall clock of all machines.
    pub fn step_wall_clock(&self, step: impl FnOnce(&mut i64)) {
        let mut clock_offset = self.clock_offset.lock().unwrap();
        step(&mut clock_offset);
        let now = self.cluster.with(|w| w.now());
        self.checker(|c| c.clock_stepped(now, *clock_offset));
    }

    pub fn note(&self, what: impl std::fmt::Display) {
        let now = self.cluster.with(|w| w.now());
        self.checker(|c| c.note(now, what));
    }
}

/// Extends a fault to last at least `for_` from now, so overlapping faults end with the later one.
fn lasts(until: &Mutex<Instant>, for_: Duration) {
    let mut until = until.lock().unwrap();
    *until = (*until).max(Instant::now() + for_);
}

/// One incarnation of a worker, or the session of an `apply`.
pub struct WorkerProcess {
    pub incarnation: Incarnation,
    seed: u64,
    pub is_session: bool,
    faults: Arc<ProcessFaults>,
    random: Mutex<Random>,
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
        Self::with(seed, (worker, number), is_session, Arc::new(faults))
    }

    /// A worker in the same operating system process.
    pub fn sibling(&self, number: u32) -> Arc<Self> {
        Self::with(self.seed, (self.slot(), number), false, self.faults.clone())
    }

    fn with(seed: u64, (worker, number): (usize, u32), is_session: bool, faults: Arc<ProcessFaults>) -> Arc<Self> {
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
    paused_until: Mutex<Instant>,
    pub sleeps: Mutex<crate::sleeps::Sleeps>,
    cut_until: [Mutex<Option<Instant>>; 3],
    silent_until: Mutex<Instant>,
    healed: Notify,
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
        lasts(&self.paused_until, for_);
    }

    pub fn cut_off(&self, side: Side, for_: Duration) {
        let mut until = self.cut_until[side as usize].lock().unwrap();
        *until = (*until).max(Some(Instant::now() + for_));
    }

    pub fn silence(&self, for_: Duration) {
        lasts(&self.silent_until, for_);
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

    pub fn was_cut(&self, side: Side, within: Duration) -> bool {
        self.cut_until[side as usize].lock().unwrap().is_some_and(|until| until + within > Instant::now())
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
    pub life: Arc<WorkerProcess>,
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
    pub fn draw<T>(&self, f: impl FnOnce(&mut Random) -> T) -> T {
        f(&mut self.life.random.lock().unwrap())
    }

    pub fn chance(&self, percent: impl Fn(&Wire) -> u32) -> bool {
        let percent = percent(&self.shared.wire);
        percent > 0 && self.shared.faulty.load(Ordering::SeqCst) && self.draw(|r| r.percent(percent))
    }

    /// Crashes the worker here, with the scenario's crash probability.
    pub async fn may_die(&self, where_: &str) {
        if self.life.is_dead() {
            std::future::pending::<()>().await;
        }
        let permille = u64::from(self.shared.wire.crash_permille);
        if permille > 0 && self.shared.faulty.load(Ordering::SeqCst) && self.draw(|r| r.below(1000) < permille) {
            self.die(where_).await;
        }
    }

    pub async fn die(&self, where_: &str) {
        self.shared.note(format_args!("{} dies {where_}", who(self.life.incarnation)));
        self.life.end();
        self.life.died.notify_one();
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
            let until = *self.life.paused_until.lock().unwrap();
            if until <= Instant::now() {
                return answer;
            }
            tokio::select! {
                () = sleep_until(until) => {}
                () = self.life.healed.notified() => {}
            }
        }
    }

    fn index_of(&self, node: &Address) -> usize {
        let found = self.shared.cluster.with(|w| (0..w.node_count()).find(|n| w.address(*n) == node));
        found.expect("a node of the cluster")
    }

    fn is_cut_from(&self, node: &Address) -> bool {
        self.life.is_cut(Side::Nodes) || self.shared.checker(|c| c.is_unreachable_at(node))
    }

    fn of_update(stream: &StreamName) -> Option<uuid::Uuid> {
        stream.as_str().strip_prefix("clusterUpdate-").and_then(|u| u.parse().ok())
    }

    fn acknowledged(&self, stream: &StreamName) {
        if let Some(update) = Self::of_update(stream) {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.acknowledges(self.life.incarnation, update, now));
        }
    }

    /// Reports to the checker that an append to an update's stream has returned.
    fn came_back(&self, stream: &StreamName, taken: bool, after: Duration) {
        if let Some(update) = Self::of_update(stream) {
            let now = self.shared.cluster.with(|w| w.now());
            self.shared.checker(|c| c.writes(self.life.incarnation, update, now, taken.then_some(after)));
        }
    }

    fn served(&self, asked: StoreRequest, served: bool) {
        self.shared.checker(|c| c.answers(self.life.incarnation, asked, served));
    }

    fn counted(stream: &StreamName) -> bool {
        ["clusterUpdate-", "updatedCluster-", "updateWorkerCheckpoint"].iter().any(|of| stream.as_str().starts_with(of))
    }

    async fn read_fails<T>(&self, what: &str) -> Result<(), Result<T, ReadError>> {
        if self.life.is_cut(Side::Store) {
            sleep(Duration::from_secs(5)).await;
        } else if self.shared.denies_reads() {
            self.served(StoreRequest::Read, false);
            sleep(DENIED_AFTER).await;
            return Err(Err(ReadError::Denied { what: what.to_owned(), found: "access denied".into() }));
        } else if self.chance(|w| w.read_lost) {
            self.served(StoreRequest::Read, false);
            let now = self.shared.cluster.with(|w| w.now());
            let after = self.draw(|r| r.millis(1, 5000));
            self.shared.checker(|c| c.read_fails(self.life.incarnation, now, after));
            sleep(after).await;
        } else {
            return Ok(());
        }
        Err(Err(ReadError::Unavailable { what: what.to_owned(), found: "no response".into() }))
    }

    async fn appended(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let unknown = || AppendError::Unknown { stream: stream.clone(), found: "no response".into() };
        let now = self.shared.cluster.with(|w| w.now());
        self.shared.checker(|c| events.iter().for_each(|e| c.sends(e.id, &e.event_type, self.life.incarnation, now)));
        if self.life.is_cut(Side::Store) {
            sleep(Duration::from_secs(5)).await;
            return Err(AppendError::Unavailable { stream: stream.clone(), found: "no response".into() });
        }
        if self.shared.denies_append(stream) {
            sleep(DENIED_AFTER).await;
            return Err(AppendError::Denied { stream: stream.clone(), found: "access denied".into() });
        }
        let planned = if Self::counted(stream) { self.shared.plan(Site::Append) } else { None };
        match planned {
            Some(FaultKind::CrashBefore) => self.die("before an append").await,
            Some(FaultKind::RequestLost) => {
                sleep(Duration::from_secs(5)).await;
                return Err(unknown());
            }
            Some(_) | None => {}
        }
        if self.chance(|w| w.append_lost) {
            let after = self.draw(|r| r.millis(1, 5000));
            sleep(after).await;
            return Err(unknown());
        }
        let slow = *self.shared.appends_take.lock().unwrap();
        let slow = slow
            .filter(|_| self.shared.faulty.load(Ordering::SeqCst))
            .map(|least| self.draw(|r| r.millis(least.as_millis() as u64, 2 * least.as_millis() as u64)));
        // An append that was sent arrives even if the sender crashes.
        let (log, to, ports) = (self.log.clone(), stream.clone(), self.clone());
        let late = self.chance(|w| w.append_late).then(|| self.draw(|r| r.millis(1, APPENDS_LATE.as_millis() as u64)));
        let late = if planned == Some(FaultKind::Late) { Some(Duration::from_secs(7)) } else { late };
        let again = match planned {
            Some(FaultKind::Twice(after)) => Some(Duration::from_millis(after)),
            Some(_) | None => self.chance(|w| w.append_twice).then_some(Duration::ZERO),
        };
        let sent = tokio::spawn(async move {
            sleep(late.or(slow).unwrap_or_default()).await;
            let first = log.append(&to, expected, events.clone()).await;
            if let Some(after) = again {
                let once_more = async move {
                    let again = log.append(&to, expected, events).await;
                    ports.shared.note(format_args!("sent twice: {again:?}"));
                };
                if after.is_zero() {
                    once_more.await;
                } else {
                    tokio::spawn(async move {
                        sleep(after).await;
                        once_more.await;
                    });
                }
            }
            first
        });
        if late.is_some() {
            sleep(Duration::from_secs(5)).await;
            return Err(unknown());
        }
        let Ok(answer) = timeout(CALL_BUDGET, sent).await else { return Err(unknown()) };
        let answer = answer.expect("an append does not panic");
        match planned {
            Some(FaultKind::CrashAfter) => self.die("after an append").await,
            Some(FaultKind::ResponseLost) => {
                sleep(Duration::from_secs(5)).await;
                return Err(unknown());
            }
            Some(_) | None => {}
        }
        if self.chance(|w| w.append_response_lost) {
            let after = self.draw(|r| r.millis(1, 4000));
            sleep(after).await;
            return Err(unknown());
        }
        if answer.is_ok() {
            self.acknowledged(stream);
        }
        answer
    }

    /// Makes a mutating call with faults, and reports it to the checker as it is sent.
    async fn calls<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        call: Mutation,
        effect: impl Fn() -> F + Send + 'static,
        refusal: impl Fn(FaultKind) -> T,
        faults: impl Fn(&Self) -> CallFault<T>,
    ) -> T {
        self.may_die(&format!("before: {call}")).await;
        let planned = self.shared.plan(Site::Call);
        if planned == Some(FaultKind::CrashBefore) {
            self.die(&format!("before: {call}")).await;
        }
        let me = self.life.incarnation;
        self.shared.observe(|checker, world| match &call {
            Mutation::Call(call) => checker.call(world, me, call),
            Mutation::StartScavenge(n) => checker.starts_scavenge(world.now(), me, *n, &call),
        });
        let what = call.to_string();
        if planned.is_some() {
            self.ec2_fails(call.released());
        }
        let fault = match planned {
            None | Some(FaultKind::CrashBefore | FaultKind::CrashAfter) => faults(self),
            Some(FaultKind::CrashDuring) => {
                self.shared.note(format_args!("{} dies meanwhile", who(me)));
                self.life.end();
                CallFault::Late(IN_FLIGHT)
            }
            Some(
                wrong @ (FaultKind::Transient
                | FaultKind::Capacity
                | FaultKind::Unsettled
                | FaultKind::Unauthorized
                | FaultKind::Credentials
                | FaultKind::Permanent
                | FaultKind::ErrorWithoutEffect),
            ) => CallFault::Refused(refusal(wrong)),
            Some(FaultKind::ErrorAfterEffect) => {
                CallFault::ResponseLost(refusal(FaultKind::ErrorAfterEffect), Duration::ZERO)
            }
            Some(FaultKind::ResponseLost) => CallFault::Late(Duration::ZERO),
            Some(FaultKind::Late) => CallFault::Late(Duration::from_millis(9_900)),
            Some(FaultKind::RequestLost) => CallFault::Lost,
            Some(FaultKind::Twice(after)) => CallFault::Twice(Duration::from_millis(after)),
        };
        let answer = match fault {
            CallFault::None => tokio::spawn(effect()).await.expect("a call does not panic"),
            CallFault::Twice(after) => {
                let answer = tokio::spawn(effect()).await.expect("a call does not panic");
                let shared = self.shared.clone();
                tokio::spawn(async move {
                    sleep(after).await;
                    shared.note(format_args!("arrives once more: {what}"));
                    effect().await;
                });
                answer
            }
            CallFault::Lost => {
                self.shared.note(format_args!("lost: {what}"));
                self.shared.checker(|c| call.released().map(|call| c.refused(call)));
                std::future::pending().await
            }
            CallFault::Refused(error) => {
                self.shared.note(format_args!("refused: {what}"));
                self.shared.checker(|c| call.released().map(|call| c.refused(call)));
                error
            }
            CallFault::ResponseLost(error, after) => {
                let done = tokio::spawn(effect());
                sleep(after).await;
                drop(done.await);
                self.shared.note(format_args!("response lost: {what}"));
                error
            }
            CallFault::Late(after) => {
                let shared = self.shared.clone();
                tokio::spawn(async move {
                    sleep(after).await;
                    shared.note(format_args!("arrives late: {what}"));
                    effect().await;
                });
                std::future::pending().await
            }
        };
        self.may_die(&format!("after: {call}")).await;
        if planned == Some(FaultKind::CrashAfter) {
            self.die(&format!("after: {call}")).await;
        }
        self.deliver(answer).await
    }

    async fn fleet_call(&self, call: Call) -> Result<Done, FleetError> {
        let fleet = self.fleet.clone();
        let name = match &call {
            Call::StopInstance { .. } => "StopInstances",
            Call::ModifyType { .. } => "ModifyInstanceAttribute",
            Call::StartInstance { .. } => "StartInstances",
            Call::RebootInstance { .. } => "RebootInstances",
            Call::Tag { .. } => "CreateTags",
            Call::Untag { .. } => "DeleteTags",
            Call::SetPriority { .. } | Call::Resign { .. } => "not an EC2 call",
        };
        let (again, shared) = (call.clone(), self.shared.clone());
        let effect = move || {
            let (fleet, call, shared) = (fleet.clone(), again.clone(), shared.clone());
            async move {
                match call {
                    Call::StopInstance { instance } => fleet.stop(&instance).await,
                    Call::ModifyType { instance, to } => fleet.modify_type(&instance, &to).await,
                    Call::StartInstance { instance } => fleet.start(&instance).await,
                    Call::RebootInstance { instance } => {
                        let done = fleet.reboot(&instance).await?;
                        shared.observe(|checker, world| checker.rebooted(world, &instance));
                        Ok(done)
                    }
                    Call::Tag { instance, value } => fleet.tag(&instance, &value).await,
                    Call::Untag { instance, value } => fleet.untag(&instance, &value).await,
                    Call::SetPriority { .. } | Call::Resign { .. } => Ok(Done { request_id: None }),
                }
            }
        };
        let error = |code: &str, class: CallClass| {
            let message = "injected fault".into();
            Err(FleetError { call: name.into(), class, code: code.into(), message, request_id: None })
        };
        let refusal = |wrong| {
            let code = match wrong {
                FaultKind::Capacity => "InsufficientInstanceCapacity",
                FaultKind::Unsettled => "IncorrectInstanceState",
                FaultKind::Unauthorized => "UnauthorizedOperation",
                FaultKind::Credentials => "RequestExpired",
                FaultKind::Permanent => "InvalidParameterValue",
                FaultKind::ErrorAfterEffect | FaultKind::ErrorWithoutEffect => "InternalError",
                _ => "RequestLimitExceeded",
            };
            error(code, classify(code))
        };
        let is_start = matches!(call, Call::StartInstance { .. });
        let fault = |ports: &Self| {
            if ports.life.is_cut(Side::Ec2) {
                return CallFault::Refused(error("Unreachable", CallClass::Unknown));
            }
            if is_start && !ports.may_start && ports.shared.faulty.load(Ordering::SeqCst) {
                return CallFault::Refused(error("UnauthorizedOperation", CallClass::Denied));
            }
            if ports.chance(|w| w.ec2_refused) {
                let code = ports.draw(|r| r.pick(EC2_CODES)).expect("the list is not empty");
                return CallFault::Refused(error(code, classify(code)));
            }
            if ports.chance(|w| w.ec2_response_lost) {
                let after = ports.draw(|r| r.millis(1, 9000));
                let code = ports.draw(|r| r.pick(UNKNOWN_OUTCOME_CODES)).expect("the list is not empty");
                return CallFault::ResponseLost(error(code, classify(code)), after);
            }
            if ports.chance(|w| w.ec2_late) {
                return CallFault::Late(ports.draw(|r| r.millis(1, 9900)));
            }
            CallFault::None
        };
        let what = call.clone();
        let answer = self
            .calls(Mutation::Call(call), effect, refusal, |ports| {
                let fault = fault(ports);
                if !matches!(fault, CallFault::None) {
                    ports.ec2_fails(Some(&what));
                }
                fault
            })
            .await;
        if answer.is_err() {
            self.ec2_fails(Some(&what));
        }
        answer
    }

    /// The crash point before an action that is not a [`Call`]. Returns the fault planned for the action.
    pub async fn before_action(&self, what: &str) -> Option<FaultKind> {
        self.may_die(&format!("before: {what}")).await;
        let planned = self.shared.plan(Site::Call);
        if planned == Some(FaultKind::CrashBefore) {
            self.die(&format!("before: {what}")).await;
        }
        self.shared.note(format_args!("{} calls: {what}", who(self.life.incarnation)));
        planned
    }

    /// Crashes the worker if the planned fault is `here`, and otherwise with the scenario's crash probability.
    pub async fn crash_point(&self, here: FaultKind, planned: Option<FaultKind>) {
        let where_ = if here == FaultKind::CrashDuring { "meanwhile" } else { "after that" };
        if planned == Some(here) {
            self.die(where_).await;
        }
        self.may_die(where_).await;
    }

    /// Changes a capacity reservation or an Auto Scaling group, with faults.
    pub async fn other_aws_call<F: Future<Output = Result<Done, FleetError>> + Send + 'static>(
        &self,
        what: String,
        check: impl FnOnce(&mut Checker, Duration),
        effect: impl FnOnce() -> F,
    ) -> Result<Done, FleetError> {
        let planned = self.before_action(&what).await;
        self.shared.observe(|checker, world| check(checker, world.now()));
        let fails = |code: &str| {
            let (call, message, request_id) = ("a call".into(), "injected fault".into(), None);
            Err(FleetError { call, class: classify(code), code: code.into(), message, request_id })
        };
        if self.life.is_cut(Side::Ec2) {
            return self.deliver(fails("Unreachable")).await;
        }
        if self.chance(|w| w.ec2_refused) {
            let code = self.draw(|r| r.pick(EC2_CODES)).expect("the list is not empty");
            self.shared.note(format_args!("refused: {what}"));
            return self.deliver(fails(code)).await;
        }
        let late = self.chance(|w| w.ec2_late).then(|| self.draw(|r| r.millis(1, 9900)));
        let late = if planned == Some(FaultKind::CrashDuring) { Some(IN_FLIGHT) } else { late };
        let (effect, shared) = (effect(), self.shared.clone());
        let done = tokio::spawn(async move {
            if let Some(late) = late {
                sleep(late).await;
                shared.note(format_args!("arrives late: {what}"));
            }
            effect.await
        });
        if late.is_some() {
            self.crash_point(FaultKind::CrashDuring, planned).await;
            return std::future::pending().await;
        }
        let answer = done.await.expect("a call does not panic");
        self.crash_point(FaultKind::CrashAfter, planned).await;
        let is_lost = self.chance(|w| w.ec2_response_lost);
        let lost = || fails(self.draw(|r| r.pick(UNKNOWN_OUTCOME_CODES)).expect("the list is not empty"));
        self.deliver(if is_lost { lost() } else { answer }).await
    }

    /// Reports to the checker that an EC2 request failed or had an unknown outcome.
    fn ec2_fails(&self, call: Option<&Call>) {
        let now = self.shared.cluster.with(|w| w.now());
        self.shared.checker(|c| c.ec2_fails(now, call));
    }

    async fn node_call(&self, node: &Address, call: Call) -> Result<(), NodeError> {
        let admin = self.admin.clone();
        let again = call.clone();
        let effect = move || {
            let (admin, call) = (admin.clone(), again.clone());
            async move {
                match call {
                    Call::SetPriority { address, priority } => admin.set_priority(&address, priority).await,
                    Call::Resign { address } => admin.resign(&address).await,
                    Call::StopInstance { .. }
                    | Call::ModifyType { .. }
                    | Call::StartInstance { .. }
                    | Call::RebootInstance { .. }
                    | Call::Tag { .. }
                    | Call::Untag { .. } => Ok(()),
                }
            }
        };
        self.mutating_node_request(node, Mutation::Call(call), effect).await
    }

    /// Sends a mutating request to a node.
    async fn mutating_node_request<T: Send + 'static, F: Future<Output = Result<T, NodeError>> + Send + 'static>(
        &self,
        node: &Address,
        call: Mutation,
        effect: impl Fn() -> F + Send + 'static,
    ) -> Result<T, NodeError> {
        let refusal = |wrong| {
            let status = match wrong {
                FaultKind::Unauthorized => 401,
                FaultKind::Permanent => 404,
                FaultKind::ErrorAfterEffect | FaultKind::ErrorWithoutEffect => 500,
                _ => 503,
            };
            Err(NodeError::Status { node: node.clone(), what: "the call".into(), status })
        };
        self.calls(call, effect, refusal, |ports| {
            let lost = || Err(NodeError::TimedOut { node: node.clone(), after_ms: 3000 });
            if ports.is_cut_from(node) {
                return CallFault::Refused(lost());
            }
            if ports.chance(|w| w.node_call_refused) {
                let status = ports.draw(|r| r.pick(&[401, 404, 500, 503])).expect("the list is not empty");
                return CallFault::Refused(Err(NodeError::Status {
                    node: node.clone(),
                    what: "the call".into(),
                    status,
                }));
            }
            if ports.chance(|w| w.node_call_response_lost) {
                let after = ports.draw(|r| r.millis(1, 2900));
                return CallFault::ResponseLost(lost(), after);
            }
            CallFault::None
        })
        .await
    }

    async fn node_request<T>(
        &self,
        node: &Address,
        ask: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        if self.is_cut_from(node) || self.chance(|w| w.node_lost) {
            sleep(Duration::from_secs(3)).await;
            return Err(NodeError::TimedOut { node: node.clone(), after_ms: 3000 });
        }
        let answer = ask.await;
        if self.chance(|w| w.node_slow) {
            let after = self.draw(|r| r.millis(1, 2900));
            sleep(after).await;
        }
        self.deliver(answer).await
    }

    /// Like [`Self::node_request`], but draws no faults in a scenario without workloads, where they have no effect.
    async fn workload_request<T>(
        &self,
        node: &Address,
        ask: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        if self.shared.cluster.with(|w| w.has_subscription_groups()) {
            self.node_request(node, ask).await
        } else {
            ask.await
        }
    }
}

/// A mutating request to EC2 or to a node.
enum Mutation {
    Call(Call),
    /// The start of a scavenge on the node with this index.
    StartScavenge(usize),
}

impl Mutation {
    fn released(&self) -> Option<&Call> {
        if let Self::Call(call) = self { Some(call) } else { None }
    }
}

impl std::fmt::Display for Mutation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Call(call) => call.fmt(f),
            Self::StartScavenge(n) => write!(f, "start a scavenge on esdb-{}", n + 1),
        }
    }
}

/// The fault injected into one mutating call.
enum CallFault<T> {
    None,
    /// The call has no effect, and returns this response.
    Refused(T),
    /// The call takes effect, but returns this error after the delay.
    ResponseLost(T, Duration),
    /// The call takes effect after the delay, and never returns.
    Late(Duration),
    /// The call has no effect, and never returns.
    Lost,
    /// The call succeeds, and is delivered again after the delay.
    Twice(Duration),
}

impl wrapper::LogWrapper for FaultyPorts {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn append(&self, s: &StreamName, e: Expected, v: Vec<NewEvent>) -> Result<Appended, AppendError> {
        let kinds: Vec<String> = v.iter().map(|e| e.event_type.clone()).collect();
        let sent = Instant::now();
        if Self::counted(s) {
            self.may_die(&format!("before {}", kinds.join("+"))).await;
        }
        let answer = match self.shared.bug {
            Some(bug) => bug.append(self, s, e, v).await,
            None => self.appended(s, e, v).await,
        };
        if Self::counted(s) {
            if let Err(error) = &answer {
                self.shared.note(format_args!("{}: {}: {error}", who(self.life.incarnation), kinds.join("+")));
            }
            self.may_die(&format!("after {}", kinds.join("+"))).await;
        }
        self.sleep_after(kinds.join("+"));
        let answer = self.deliver(answer).await;
        // The cancellation that a superseding request appends does not come from the update's driver.
        if kinds != ["CancelRequested"] {
            self.came_back(s, answer.is_ok(), sent.elapsed());
        }
        // A conflict does not count as served, because the conflicting event may never be committed.
        self.served(StoreRequest::Append, answer.is_ok());
        answer
    }

    async fn read(&self, s: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        if let Err(failed) = self.read_fails(s.as_str()).await {
            return self.deliver(failed).await;
        }
        let mut answer = self.log.read(s, from, max).await;
        // Only the driver's reads count, and those are incremental. A read from revision 0 comes from the handling of a
        // command.
        if answer.is_ok() && from > Revision(0) {
            self.acknowledged(s);
        }
        if let (Some(bug), Ok(events)) = (self.shared.bug, &mut answer) {
            let own_ids = self.own_ids.lock().unwrap();
            for event in events {
                event.id = own_ids.get(&event.id).copied().unwrap_or(event.id);
                bug.reads(event);
                if self.life.is_session {
                    bug.session_reads(event);
                }
            }
        }
        self.deliver(answer).await
    }

    async fn read_last(&self, s: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        if let Some(heartbeat) = self.shared.bug.and_then(|bug| bug.invents_heartbeat(self, s)) {
            return Ok(Some(heartbeat));
        }
        if let Err(failed) = self.read_fails(s.as_str()).await {
            return self.deliver(failed).await;
        }
        let mut answer = self.log.read_last(s).await;
        if let (Some(bug), Ok(Some(event))) = (self.shared.bug, &mut answer) {
            bug.reads_last(self, s, event);
        }
        self.served(StoreRequest::Read, answer.is_ok());
        self.deliver(answer).await
    }

    async fn end_of_log(&self) -> Result<Option<Position>, ReadError> {
        if self.shared.denies_reads() {
            return Err(ReadError::Denied { what: "$all".into(), found: "access denied".into() });
        }
        let answer = self.log.end_of_log().await;
        self.served(StoreRequest::Read, answer.is_ok());
        answer
    }

    async fn subscribe(&self, from: StartFrom, p: &[&str]) -> mpsc::Receiver<Feed> {
        let mut inner = self.log.subscribe(from, p).await;
        let (to, feed) = mpsc::channel(64);
        let life = self.life.clone();
        tokio::spawn(async move {
            loop {
                let item = tokio::select! {
                    item = inner.recv() => item,
                    () = to.closed() => None,
                };
                let Some(item) = item else { return };
                loop {
                    let until = *life.silent_until.lock().unwrap();
                    let now = Instant::now();
                    if until <= now {
                        break;
                    }
                    // Sleep in steps, because a repair can end the silence early.
                    sleep_until(until.min(now + Duration::from_secs(1))).await;
                }
                if to.send(item).await.is_err() {
                    return;
                }
            }
        });
        feed
    }

    async fn set_max_count(&self, s: &StreamName, n: u64) -> Result<bool, AppendError> {
        if self.life.is_cut(Side::Store) {
            sleep(Duration::from_secs(5)).await;
            return Err(AppendError::Unavailable { stream: s.clone(), found: "no response".into() });
        }
        let answer = self.log.set_max_count(s, n).await;
        self.deliver(answer).await
    }

    async fn read_everywhere(&self, s: &StreamName) -> Vec<LocalRead> {
        if self.life.is_cut(Side::Store) || self.shared.denies_reads() {
            return self.deliver(Vec::new()).await;
        }
        let answer = self.log.read_everywhere(s).await;
        self.deliver(answer).await
    }

    async fn probe(&self) -> StoreProbe {
        if self.life.is_cut(Side::Store) {
            return self.deliver(StoreProbe { voters: 3, ..StoreProbe::default() }).await;
        }
        if self.shared.bug == Some(Bug::WaitsForTheStore) {
            return self.deliver(StoreProbe { voters: 3, answered: 3, leader_reported: true }).await;
        }
        let answer = self.log.probe().await;
        self.deliver(answer).await
    }
}

#[async_trait]
impl ClusterAdmin for FaultyPorts {
    async fn gossip(&self, n: &Address) -> Result<View, NodeError> {
        Ok(self.gossip_with_placeholders(n).await?.view)
    }

    async fn gossip_with_placeholders(&self, n: &Address) -> Result<Gossip, NodeError> {
        let gossip = self.node_request(n, self.admin.gossip_with_placeholders(n)).await;
        let answer = gossip.clone().map(|gossip| gossip.view);
        let mut answer = match self.shared.bug {
            Some(bug) => bug.gossip(self, n, answer).await,
            None => answer,
        };
        if let Ok(view) = &mut answer
            && self.chance(|w| w.view_contradicts)
            && let Some(at) = self.draw(|r| r.pick(&(0..view.members.len()).collect::<Vec<_>>()))
            && view.members[at].address != view.server
        {
            view.members[at].state = NodeState::Leader;
        }
        let mut altered = Gossip::from(answer?);
        altered.placeholders = gossip.map(|gossip| gossip.placeholders).unwrap_or_default();
        Ok(altered)
    }

    async fn live(&self, n: &Address) -> Result<bool, NodeError> {
        let answer = self.node_request(n, self.admin.live(n)).await;
        if answer.is_err() && self.shared.bug.is_some_and(|bug| bug.reports_as_live(self, n)) {
            Ok(true)
        } else {
            answer
        }
    }

    fn node_time(&self) -> Option<jiff::Timestamp> {
        self.admin.node_time().filter(|_| self.shared.bug != Some(Bug::TrustsItsClock))
    }

    async fn cluster_size(&self, n: &Address) -> Result<Option<u32>, NodeError> {
        let answer = self.node_request(n, self.admin.cluster_size(n)).await;
        let (index, voters) =
            self.shared.cluster.with(|w| ((0..w.node_count()).find(|i| w.address(*i) == n), w.config().voters));
        // This response is never lost, because the checker can require a worker to act only on one that it received.
        if index.and_then(|i| self.shared.noticed_since(Hazard::ClusterSize(i), Bug::ReadsClusterSizeOnce)).is_some() {
            return Ok(Some(voters as u32 + 2));
        }
        match self.shared.bug {
            Some(bug) => bug.cluster_size(self, n, answer).await,
            None => answer,
        }
    }

    async fn projections(&self, n: &Address) -> Result<BTreeMap<String, String>, NodeError> {
        self.workload_request(n, self.admin.projections(n)).await
    }

    async fn subscription_groups(&self, n: &Address) -> Result<BTreeMap<String, u32>, NodeError> {
        let mut groups = self.workload_request(n, self.admin.subscription_groups(n)).await?;
        match self.shared.bug {
            Some(Bug::CountsGroupsAsConsumers) => groups.values_mut().for_each(|count| *count = 1),
            Some(Bug::OverlooksResubscriptions) if groups["orders::billing"] == 0 => groups.clear(),
            _ => {}
        }
        Ok(groups)
    }

    async fn is_in_memory(&self, n: &Address) -> Result<Option<bool>, NodeError> {
        self.node_request(n, self.admin.is_in_memory(n)).await
    }

    async fn auto_scavenge(&self, n: &Address) -> Result<Option<AutoScavenge>, NodeError> {
        self.node_request(n, self.admin.auto_scavenge(n)).await
    }

    async fn replication(&self, n: &Address) -> Result<Vec<ReplicaSubscription>, NodeError> {
        let mut answer = self.node_request(n, self.admin.replication(n)).await;
        if let (Some(bug), Ok(sent)) = (self.shared.bug, &mut answer) {
            bug.replication(sent);
        }
        answer
    }

    async fn scavenge(&self, n: &Address) -> Result<Option<String>, NodeError> {
        let runs = self.node_request(n, self.admin.scavenge(n)).await?;
        Ok(runs.filter(|_| self.shared.bug != Some(Bug::LosesTheScavenge)))
    }

    async fn start_scavenge(&self, n: &Address, how: &Scavenge, sync_only: bool) -> Result<String, NodeError> {
        let index = self.index_of(n);
        let (admin, node, how, shared) = (self.admin.clone(), n.clone(), *how, self.shared.clone());
        let sync_only = sync_only || self.shared.bug == Some(Bug::CreatesNoScavengePoint);
        self.mutating_node_request(n, Mutation::StartScavenge(index), move || {
            let (admin, node, shared) = (admin.clone(), node.clone(), shared.clone());
            async move {
                let id = admin.start_scavenge(&node, &how, sync_only).await?;
                shared.observe(|checker, world| checker.scavenge_begins(world, index, &id));
                Ok(id)
            }
        })
        .await
        .inspect(|id| self.shared.checker(|c| c.scavenge_acknowledged(id)))
    }

    async fn stop_scavenge(&self, n: &Address, id: &str) -> Result<(), NodeError> {
        let planned = self.before_action(&format!("stop the scavenge of {n}")).await;
        let (me, index) = (self.life.incarnation, self.index_of(n));
        self.shared.observe(|checker, world| checker.stops_scavenge(world.now(), me, index, id));
        if planned == Some(FaultKind::CrashDuring) {
            let (admin, node, id) = (self.admin.clone(), n.clone(), id.to_owned());
            tokio::spawn(async move {
                sleep(IN_FLIGHT).await;
                admin.stop_scavenge(&node, &id).await
            });
        }
        self.crash_point(FaultKind::CrashDuring, planned).await;
        let answer = self.node_request(n, self.admin.stop_scavenge(n, id)).await;
        self.crash_point(FaultKind::CrashAfter, planned).await;
        answer
    }

    async fn last_scavenge(&self, n: &Address) -> Result<Option<LastScavenge>, NodeError> {
        self.node_request(n, self.admin.last_scavenge(n)).await
    }

    async fn scavenged(&self, n: &Address, id: &str) -> Result<Option<Scavenged>, NodeError> {
        self.node_request(n, self.admin.scavenged(n, id)).await
    }

    /// No loss or extra delay is injected here: the checker can require a worker to act only on a response that it
    /// received.
    async fn process_start(&self, n: &Address) -> Result<Option<jiff::Timestamp>, NodeError> {
        if self.is_cut_from(n) {
            sleep(Duration::from_secs(3)).await;
            return Err(NodeError::TimedOut { node: n.clone(), after_ms: 3000 });
        }
        let answer = self.admin.process_start(n).await;
        let is_heard = self.shared.bug != Some(Bug::OverlooksARestart);
        self.deliver(answer).await.map(|began| began.filter(|_| is_heard))
    }

    /// No loss or extra delay is injected here, as in `process_start`.
    async fn disk(&self, n: &Address) -> Result<Option<Disk>, NodeError> {
        if self.is_cut_from(n) {
            sleep(Duration::from_secs(3)).await;
            return Err(NodeError::TimedOut { node: n.clone(), after_ms: 3000 });
        }
        let answer = self.admin.disk(n).await;
        let is_heard = self.shared.bug != Some(Bug::OverlooksLostData);
        self.deliver(answer).await.map(|disk| disk.filter(|_| is_heard))
    }

    async fn usage(&self, n: &Address) -> Result<Option<Usage>, NodeError> {
        self.deliver(self.admin.usage(n).await).await
    }

    async fn has_license(&self, n: &Address) -> Result<bool, NodeError> {
        if self.is_cut_from(n) {
            sleep(Duration::from_secs(3)).await;
            return Err(NodeError::TimedOut { node: n.clone(), after_ms: 3000 });
        }
        let overlooks_loss = self.shared.bug == Some(Bug::OverlooksALostLicense);
        self.deliver(self.admin.has_license(n).await).await.map(|is_licensed| is_licensed || overlooks_loss)
    }

    async fn set_priority(&self, n: &Address, p: i32) -> Result<(), NodeError> {
        let call = Call::SetPriority { address: n.clone(), priority: p };
        match self.shared.bug {
            Some(bug) if bug.forgets(&call) => Ok(()),
            Some(_) | None => self.node_call(n, call).await,
        }
    }

    async fn resign(&self, n: &Address) -> Result<(), NodeError> {
        self.node_call(n, Call::Resign { address: n.clone() }).await
    }

    async fn resolve(&self, h: &str) -> Result<Vec<IpAddr>, NodeError> {
        self.admin.resolve(h).await
    }
}

impl wrapper::FleetWrapper for FaultyPorts {
    fn inner(&self) -> &dyn Fleet {
        &*self.fleet
    }

    async fn around<R: wrapper::Response>(&self, _: wrapper::Call<'_>, response: impl Future<Output = R> + Send) -> R {
        self.deliver(response.await).await
    }

    fn own_instance(&self) -> Option<&InstanceId> {
        self.runs_on.as_ref().filter(|_| self.shared.bug != Some(Bug::StopsItsOwnMachine))
    }

    fn account(&self) -> AwsAccount {
        let wrong = self.shared.noticed_since(Hazard::WrongAccount(self.life.slot()), Bug::IgnoresTheAccount);
        AwsAccount { configured: Some("1".into()), found: Some(wrong.map_or("1", |_| "2").into()) }
    }

    fn credentials_state(&self) -> CredentialsState {
        let remedy = "log in again".to_owned();
        if self.shared.noticed_since(Hazard::RenewalFails, Bug::OverlooksAFailedRenewal).is_some() {
            return CredentialsState::RenewalFails { cause: "injected fault".into(), remedy };
        }
        if let Some(since) = self.shared.noticed_since(Hazard::CredentialsCached, Bug::OverlooksTheExpiry) {
            return CredentialsState::Cached { at: START + since + CREDENTIALS_LAST, remedy };
        }
        match self.shared.noticed_since(Hazard::CredentialsExpire, Bug::OverlooksTheExpiry) {
            Some(since) => CredentialsState::Expiring { at: START + since + CREDENTIALS_LAST, remedy },
            None => CredentialsState::NoKnownEnd,
        }
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let failure = |code: &str| FleetError {
            call: "DescribeInstances".into(),
            class: classify(code),
            code: code.into(),
            message: "injected fault".into(),
            request_id: None,
        };
        if self.life.is_cut(Side::Ec2) {
            sleep(Duration::from_secs(10)).await;
            return Err(FleetError { class: CallClass::Unknown, ..failure("Timeout") });
        }
        if self.chance(|w| w.describe_fails) {
            self.ec2_fails(None);
            let code = self.draw(|r| r.pick(&["RequestLimitExceeded", "InternalError", "UnauthorizedOperation"]));
            return Err(failure(code.expect("the list is not empty")));
        }
        let mut answer = self.fleet.describe(ids).await.inspect_err(|_| self.ec2_fails(None))?;
        self.shared.checker(|c| answer.extend(c.replaced_instances().filter(|old| ids.contains(&old.id)).cloned()));
        if let Some(bug) = self.shared.bug {
            bug.describe(self, &mut answer);
        }
        let now = Instant::now();
        let stale = self.chance(|w| w.describe_stale).then(|| self.draw(|r| r.millis(0, 10_000)));
        if stale.is_some() {
            self.ec2_fails(None);
        }
        {
            let mut kept = self.described.lock().unwrap();
            kept.retain(|(at, _)| now.duration_since(*at) <= Duration::from_secs(10));
            kept.push((now, answer.clone()));
            if let Some(age) = stale
                && let Some((_, old)) = kept.iter().find(|(at, _)| now.duration_since(*at) <= age)
            {
                answer.clone_from(old);
            }
        }
        if self.chance(|w| w.describe_misses) && !answer.is_empty() {
            let at = self.draw(|r| r.below(answer.len() as u64)) as usize;
            answer.remove(at);
            self.ec2_fails(None);
        }
        Ok(self.deliver(answer).await)
    }

    async fn find(&self, w: &Wanted) -> Result<Vec<Instance>, FleetError> {
        let mut answer = self.fleet.find(w).await;
        // The guard finds stopped nodes with this call, and cannot start one while EC2 refuses its credentials.
        if answer.as_ref().is_err_and(|error| error.class == CallClass::Unauthenticated) {
            self.ec2_fails(None);
        }
        if let Some(message) = Fleet::account(self).mismatch() {
            let (call, code) = ("DescribeInstances".into(), WRONG_ACCOUNT.into());
            answer = Err(FleetError { call, class: classify(WRONG_ACCOUNT), code, message, request_id: None });
        }
        if let (Some(bug), Ok(found)) = (self.shared.bug, &mut answer) {
            bug.describe(self, found);
        }
        self.deliver(answer).await
    }

    async fn client_tokens(&self, ids: &[InstanceId]) -> Result<BTreeMap<InstanceId, String>, FleetError> {
        if self.shared.bug == Some(Bug::OverlooksTheClientToken) {
            return Ok(BTreeMap::new());
        }
        self.deliver(self.fleet.client_tokens(ids).await).await
    }

    async fn stop(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let call = Call::StopInstance { instance: id.clone() };
        match self.shared.bug {
            Some(bug) => bug.stop(self, call).await,
            None => self.fleet_call(call).await,
        }
    }

    async fn modify_type(&self, id: &InstanceId, to: &InstanceType) -> Result<Done, FleetError> {
        self.fleet_call(Call::ModifyType { instance: id.clone(), to: to.clone() }).await
    }

    async fn start(&self, id: &InstanceId) -> Result<Done, FleetError> {
        let call = Call::StartInstance { instance: id.clone() };
        match self.shared.bug {
            Some(bug) if bug.forgets(&call) => Ok(Done { request_id: None }),
            Some(_) | None => self.fleet_call(call).await,
        }
    }

    async fn reboot(&self, id: &InstanceId) -> Result<Done, FleetError> {
        self.fleet_call(Call::RebootInstance { instance: id.clone() }).await
    }

    async fn tag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        self.fleet_call(Call::Tag { instance: id.clone(), value: value.to_owned() }).await
    }

    async fn untag(&self, id: &InstanceId, value: &str) -> Result<Done, FleetError> {
        let call = Call::Untag { instance: id.clone(), value: value.to_owned() };
        match self.shared.bug {
            Some(bug) if bug.forgets(&call) => Ok(Done { request_id: None }),
            Some(_) | None => self.fleet_call(call).await,
        }
    }

    async fn reserve(&self, place: &WantedPlace) -> Result<Done, FleetError> {
        let (fleet, place) = (self.fleet.clone(), place.clone());
        let what = format!("reserve capacity for {} as {}", place.instance, place.instance_type);
        let (me, tag, shared) = (self.life.incarnation, place.tag.clone(), self.shared.clone());
        let effect = || async move {
            let answer = fleet.reserve(&place).await;
            shared.observe(|_, _| ());
            answer
        };
        self.other_aws_call(what, |checker, now| checker.reserves(now, me, &tag), effect).await
    }

    async fn reserved(&self, update: UpdateId) -> Result<Vec<Reservation>, FleetError> {
        let fails = self.life.is_cut(Side::Ec2) || self.chance(|w| w.describe_fails);
        if fails {
            let (call, code, message) = ("DescribeCapacityReservations".into(), "InternalError".into(), "no".into());
            return self
                .deliver(Err(FleetError { call, class: CallClass::Unknown, code, message, request_id: None }))
                .await;
        }
        let mut answer = self.fleet.reserved(update).await?;
        if let Some(bug) = self.shared.bug {
            bug.reserved(self, &mut answer);
        }
        let now = Instant::now();
        let is_stale = self.chance(|w| w.describe_stale);
        let age = if is_stale { self.draw(|r| r.millis(0, 10_000)) } else { Duration::ZERO };
        let then = {
            let mut kept = self.reserved.lock().unwrap();
            kept.retain(|(at, _)| now.duration_since(*at) <= Duration::from_secs(10));
            kept.push((now, answer));
            kept.iter().find(|(at, _)| now.duration_since(*at) <= age).map(|(_, there)| there.clone())
        };
        self.deliver(Ok(then.expect("the current list was just added"))).await
    }

    async fn cancel_reservation(&self, id: &str) -> Result<Done, FleetError> {
        if self.shared.bug == Some(Bug::ForgetsTheReservation) {
            return Ok(Done { request_id: None });
        }
        let (fleet, id) = (self.fleet.clone(), id.to_owned());
        let me = self.life.incarnation;
        self.other_aws_call(
            format!("cancel {id}"),
            |checker, now| checker.releases(now, me),
            || async move { fleet.cancel_reservation(&id).await },
        )
        .await
    }

    async fn describe_group(&self, group: &str) -> Result<Option<Group>, FleetError> {
        let mut found = self.group_read(self.fleet.describe_group(group)).await?;
        if let Some((bug, group)) = self.shared.bug.zip(found.as_mut()) {
            bug.describe_group(self, group);
        }
        Ok(found)
    }

    async fn suspend_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        self.group_call(true, group, processes).await
    }

    async fn resume_processes(&self, group: &str, processes: &ProcessNames) -> Result<Done, FleetError> {
        self.group_call(false, group, processes).await
    }

    async fn target_states(&self, balancer: &LoadBalancer) -> Result<TargetStates, FleetError> {
        self.group_read(self.fleet.target_states(balancer)).await
    }

    async fn instance_refreshes(&self, group: &str) -> Result<Vec<InstanceRefresh>, FleetError> {
        self.group_read(self.fleet.instance_refreshes(group)).await
    }

    async fn scheduled_actions(&self, group: &str) -> Result<Vec<ScheduledAction>, FleetError> {
        self.group_read(self.fleet.scheduled_actions(group)).await
    }

    async fn launch_type(&self, source: &LaunchSource) -> Result<Option<InstanceType>, FleetError> {
        self.group_read(self.fleet.launch_type(source)).await
    }

    async fn status_checks(&self, ids: &[InstanceId]) -> Result<StatusByInstance, FleetError> {
        self.group_read(self.fleet.status_checks(ids)).await
    }

    async fn attached_volumes(&self, ids: &[InstanceId]) -> Result<Vec<AttachedVolume>, FleetError> {
        self.group_read(self.fleet.attached_volumes(ids)).await
    }
}

impl FaultyPorts {
    /// Appends with the usual faults but without the injected bug.
    pub async fn append_without_bug(
        &self,
        s: &StreamName,
        e: Expected,
        v: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        self.appended(s, e, v).await
    }

    pub async fn stop_without_bug(&self, call: Call) -> Result<Done, FleetError> {
        self.fleet_call(call).await
    }
}

/// The worker's clock: monotonic time that excludes its machine's sleeps, and a wall clock that can be stepped.
pub struct SteppedClock {
    pub shared: Arc<Shared>,
    pub life: Arc<WorkerProcess>,
    pub inner: SystemClock,
}

impl Clock for SteppedClock {
    fn now(&self) -> Moment {
        let elapsed = self.inner.now().0;
        Moment(elapsed.saturating_sub(self.life.sleeps.lock().unwrap().total_since(Instant::now() - elapsed)))
    }

    fn wall(&self) -> jiff::Timestamp {
        let off = jiff::SignedDuration::from_secs(*self.shared.clock_offset.lock().unwrap());
        // A timer that fires during a sleep must not reveal it.
        self.inner.wall() + off - self.life.sleeps.lock().unwrap().current().unwrap_or_default()
    }
}
