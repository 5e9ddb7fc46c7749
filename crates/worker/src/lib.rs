//! The worker: finds update requests, acquires their leases, and runs each update's loop of
//! wake → fold → observe → decide → audit → execute → append.
//!
//! This crate depends only on the pure modules and the ports, never on a specific adapter. A wake-up carries no data:
//! whatever woke a driver, it reads new events, observes, and decides again.

use esdb_rollout_core::{codec, domain, event, foreground, lease, lifecycle, plan, ports, update};
use esdb_rollout_store as store;
use esdb_rollout_views as views;

mod advance_check;
mod auto_scaling;
mod backoff;
mod clock_check;
mod cluster_poller;
mod commands;
mod concurrent;
mod data_losses;
mod discovery;
mod driver;
mod guard;
mod heartbeat;
mod inspect;
mod inventory;
mod observer;
mod own_instance;
mod ownership;
mod peer_calls;
mod perform;
mod preview;
mod probe;
mod probe_consent;
mod probe_reports;
mod resolve;
mod scheduled_events;
mod scope;
pub mod session;
mod shared_instances;
mod sleep_watch;
mod slots;
mod survey;
mod survey_details;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures::FutureExt;
use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio::task::{JoinError, JoinSet};

use crate::codec::Writer;
use crate::domain::ids::{Address, ClusterName, InstanceId, NodeName, UpdateId};
use crate::domain::quorum::Voters;
use crate::domain::time::Moment;
use crate::event::Reason;
use crate::lifecycle::observed::Policy;
use crate::ports::{Clock, ClusterAdmin, EventLog, Fleet};
use crate::scope::Scope;
use crate::store::protection::StoreTerms;

pub use advance_check::check_in_advance;
pub use cluster_poller::ClusterPoller;
pub use commands::{AroundNode, Commands, Job, NoCommands, RunResult, Terms, unknown as unknown_command};
pub use discovery::{StartPoint, advance_checkpoint};
pub use heartbeat::beat_of;
pub use inventory::read_inventory;
pub use preview::{LastingFindings, Preview, lasting_findings, preview};
pub use probe::{Probe, WRITES_PREFIX};
pub use probe_consent::probe_needs_consent;
pub use probe_reports::{PROBE_REPORTED, ProbeReport, REPORT_EVERY, REPORTS_KEPT};
pub use resolve::{configured_hooks, resolve_spec};
pub use scheduled_events::{AwsEvent, events_of_aws, look_for_events_of_aws};
pub use shared_instances::{Neighbours, neighbours};
pub use store::freeze::{CLUSTER_FROZEN, CLUSTER_THAWED, Freeze, Thaw, frozen};
pub use store::queue::{FailuresReviewed, Limits, Queue, REVIEWED, WhyQueued};
pub use survey::{
    cluster_has_users, first_gossip, instance_at, read_membership, survey_members, survey_with_stale_entries,
};

/// The configuration and clients of one managed cluster.
#[derive(Clone)]
pub struct ClusterHandle {
    /// The nodes through which the other members are discovered.
    pub seeds: Vec<Address>,
    /// The configured number of voters. If `None`, it is read from `/info/options`.
    pub voters: Option<Voters>,
    /// The nodes that the configuration maps to instances explicitly.
    pub nodes: BTreeMap<NodeName, NodeMapping>,
    /// The limits that apply to updates of this cluster.
    pub policy: Policy,
    /// The client for the cluster's nodes.
    pub admin: Arc<dyn ClusterAdmin>,
    /// The client for the cluster's EC2 instances.
    pub fleet: Arc<dyn Fleet>,
    /// Whether new updates may run although others than operators can write the event store.
    pub allows_open_store: bool,
}

impl ClusterHandle {
    pub async fn store_terms(&self) -> StoreTerms {
        StoreTerms {
            cluster_has_users: cluster_has_users(&*self.admin, &self.seeds).await,
            allows_open_store: self.allows_open_store,
        }
    }
}

/// A configured mapping from a node to its instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeMapping {
    /// The node's EC2 instance.
    pub instance: InstanceId,
    /// The node's gossip address, if it cannot be matched to the instance automatically.
    pub address: Option<Address>,
    /// Whether NAT translates that address, so that it is not one of the instance's own.
    pub address_translated: bool,
}

/// A worker, which runs the updates of its configured clusters.
#[derive(Clone)]
pub struct Worker {
    /// The identity that the worker records in its events.
    pub writer: Writer,
    /// The clusters that the worker may change.
    pub clusters: Arc<BTreeMap<ClusterName, ClusterHandle>>,
    /// The event store that holds the updates' streams.
    pub log: Arc<dyn EventLog>,
    /// The source of monotonic and wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// The concurrency and failure limits.
    pub limits: Limits,
    pub random_id: RandomId,
}

/// The source of IDs that nobody can predict. A simulation seeds it.
pub type RandomId = Arc<dyn Fn() -> uuid::Uuid + Send + Sync>;

/// State shared by the tasks of one worker.
#[derive(Clone)]
struct Shared {
    scope: Scope,
    slots: Arc<slots::WorkerSlots>,
    queue: Arc<Mutex<Queue>>,
    /// The number of queue reads started so far.
    reads: Arc<AtomicU64>,
    /// Triggers a poll of the admission streams.
    admission_signal: Arc<Notify>,
    /// The configured commands and hooks.
    commands: Arc<dyn Commands>,
    /// The status of this worker's own heartbeats.
    beats: watch::Receiver<HeartbeatStatus>,
    clock_check: Arc<clock_check::ClockCheck>,
    /// Held while a booking for a later time is inspected, so that many of them do not flood EC2 or the event store.
    inspection: Arc<Mutex<()>>,
}

/// The reason why a worker stopped without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// There is no checkpoint, so the worker does not know from which position to process commands.
    #[error(
        "the event store has no checkpoint: run `esdb-rollout init` once to process requests from now on, or start with --from-beginning"
    )]
    NotInitialised,
    /// Another live worker has the same name.
    #[error("another worker named {0} is running: give each worker a unique name (--name)")]
    NamesakeAlive(crate::domain::ids::WorkerName),
    /// The event store refuses this worker's heartbeats.
    #[error(
        "this worker cannot write heartbeats: {0}; correct the user's permissions or, if the heartbeat stream was \
             hard-deleted, give the worker another name (--name)"
    )]
    NoHeartbeat(String),
    /// The event store is not initialised, and the worker's first write cannot restrict it.
    #[error("{}; {}", .0.found, .0.remedy)]
    OpenStore(Box<Reason>),
    /// The event store refuses a required call, or was replaced.
    #[error("cannot use the event store: {0}")]
    Store(String),
    /// The update of a worker for one update belongs to another cluster, as in a restored copy.
    #[error("{0}")]
    OtherCluster(String),
    /// A background task ended unexpectedly. This is a bug.
    #[error("a background task of this worker failed: {0}")]
    Died(String),
}

/// A request for a graceful shutdown. At a safe point, no node is out of service because of this worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Keep running.
    No,
    /// Start no new work, and stop as soon as every node is running.
    AtSafePoint,
}

impl Worker {
    /// Runs until asked to stop. Resumes every unfinished update of its clusters, admits new ones, and drives them all.
    ///
    /// # Errors
    /// Fails if the worker cannot continue. If the event store was restored from a backup or recreated
    /// ([`WorkerError::Store`]), a restarted worker continues from the new contents.
    pub async fn run(self, start: StartPoint, stop: watch::Receiver<Stop>) -> Result<(), WorkerError> {
        self.run_with(Arc::new(commands::NoCommands), start, stop).await
    }

    /// Like [`Worker::run`], with configured commands and hooks.
    ///
    /// # Errors
    /// See [`Worker::run`].
    pub async fn run_with(
        self,
        commands: Arc<dyn Commands>,
        start: StartPoint,
        stop: watch::Receiver<Stop>,
    ) -> Result<(), WorkerError> {
        self.run_in(Scope::Clusters(start), commands, stop).await
    }

    /// Like [`Worker::run_with`], for one requested update of `cluster`. The worker ignores all other requests, and
    /// neither reads nor writes the checkpoint. It keeps running after the update has ended, until asked to stop.
    ///
    /// # Errors
    /// See [`Worker::run`].
    pub async fn run_update(
        self,
        commands: Arc<dyn Commands>,
        cluster: ClusterName,
        update: UpdateId,
        stop: watch::Receiver<Stop>,
    ) -> Result<(), WorkerError> {
        self.run_in(Scope::Update { cluster, update }, commands, stop).await
    }

    async fn run_in(
        mut self,
        scope: Scope,
        commands: Arc<dyn Commands>,
        mut stop: watch::Receiver<Stop>,
    ) -> Result<(), WorkerError> {
        self.clock = Arc::new(OffsetClock(self.clock));
        let (wake, woken) = mpsc::channel::<WakeUp>(256);
        let (beats_tx, beats) =
            watch::channel(HeartbeatStatus { failing_since: Some(self.clock.now()), ..HeartbeatStatus::default() });
        let queue = Queue::default();
        let slots = Arc::new(slots::WorkerSlots::new(self.limits.own));
        let shared = Shared {
            scope: scope.clone(),
            slots: slots.clone(),
            reads: queue.reads(),
            queue: Arc::new(Mutex::new(queue)),
            admission_signal: Arc::default(),
            commands,
            beats: beats.clone(),
            clock_check: Arc::default(),
            inspection: Arc::default(),
        };

        let mut services: JoinSet<Result<(), WorkerError>> = JoinSet::new();
        // Start the guard before anything that waits for the event store, because the event store may be unavailable
        // until the guard starts a stopped node.
        services.spawn(guard::run(self.clone(), scope.clone(), slots.clone(), beats.clone()));

        let worker = || self.clone();
        match scope {
            Scope::Clusters(start) => {
                let from = tokio::select! {
                    biased;
                    // No update is running yet, so it is safe to stop.
                    () = stop_requested(&mut stop) => return Ok(()),
                    from = discovery::first_checkpoint(&self, start) => from?,
                };
                let standing = discovery::Standing { shared: shared.clone(), wake: wake.clone() };
                services.spawn(discovery::run(worker(), standing, from));
                services.spawn(discovery::protect_clusters(worker()).then(|()| std::future::pending()));
            }
            Scope::Update { update, .. } => {
                services.spawn(discovery::poll_commands(worker(), shared.clone(), update));
            }
        }

        let clusters = self.clusters.keys().map(ClusterName::as_str).collect::<Vec<_>>().join(", ");
        tracing::info!(worker = %self.writer.worker, incarnation = %self.writer.incarnation, clusters, "worker started");
        services.spawn(heartbeat::run(worker(), scope.served_clusters(&self), shared.slots.clone(), beats_tx));
        // Clone `wake` to keep its channel open after the services end, while the drivers are still reaching a safe
        // point.
        services.spawn(discovery::poll_admissions(worker(), shared.clone(), wake.clone()));

        let ended = Drivers::new(self, shared).run(woken, &mut services, stop).await;
        publish_handovers(&slots, beats).await;
        ended
    }
}

/// Supervises the drivers, one per update.
struct Drivers {
    worker: Worker,
    shared: Shared,
    /// Wakes an update's driver when its stream has new events.
    wakers: BTreeMap<UpdateId, mpsc::Sender<()>>,
    running: JoinSet<(UpdateId, Result<(), WorkerError>)>,
    /// Asks all drivers to stop.
    halt: watch::Sender<Stop>,
}

impl Drivers {
    fn new(worker: Worker, shared: Shared) -> Self {
        Self { worker, shared, wakers: BTreeMap::new(), running: JoinSet::new(), halt: watch::Sender::new(Stop::No) }
    }

    /// Runs until a stop is requested or a service ends, and then until every driver has reached a safe point.
    async fn run(
        mut self,
        mut woken: mpsc::Receiver<WakeUp>,
        services: &mut JoinSet<Result<(), WorkerError>>,
        mut stop: watch::Receiver<Stop>,
    ) -> Result<(), WorkerError> {
        let mut result = Ok(());
        while *self.halt.borrow() == Stop::No || !self.running.is_empty() {
            tokio::select! {
                Some(wake_up) = woken.recv() => self.wake(wake_up),
                Some(ended) = self.running.join_next() => {
                    if let Err(error) = self.ended(ended) {
                        result = result.and(Err(error));
                        self.halt.send_replace(Stop::AtSafePoint);
                    }
                }
                Some(ended) = services.join_next() => {
                    let error = match ended {
                        Ok(Err(error)) => error,
                        Ok(Ok(())) => WorkerError::Died("it exited unexpectedly".into()),
                        Err(panic) => WorkerError::Died(panic.to_string()),
                    };
                    tracing::error!(%error, "shutting down: starting no new work, and exiting once this worker has no node out of service");
                    // Keep the first error, which is the root cause.
                    result = result.and(Err(error));
                    self.halt.send_replace(Stop::AtSafePoint);
                }
                () = stop_changed(&mut stop) => {
                    if *stop.borrow() == Stop::AtSafePoint {
                        self.halt.send_replace(Stop::AtSafePoint);
                    }
                }
            }
        }
        result
    }

    /// Wakes the update's driver, or starts one if the wake-up names a cluster.
    fn wake(&mut self, wake_up: WakeUp) {
        let WakeUp { update, cluster } = wake_up;
        match (self.wakers.get(&update), cluster) {
            (Some(waker), None) => {
                // If the channel is full, the driver already has a wake-up pending.
                let _ = waker.try_send(());
            }
            (None, Some(cluster)) => self.start_driver(update, cluster),
            (Some(_), Some(_)) | (None, None) => {}
        }
    }

    /// Starts a driver, unless the worker is stopping or does not manage the cluster.
    fn start_driver(&mut self, update: UpdateId, cluster: ClusterName) {
        if *self.halt.borrow() != Stop::No {
            return;
        }
        let Some(handle) = self.worker.clusters.get(&cluster).cloned() else { return };

        let (waker, wake_ups) = mpsc::channel(8);
        self.wakers.insert(update, waker);
        let stop = self.halt.subscribe();
        let driver =
            driver::Driver::new(self.worker.clone(), update, cluster, handle, stop, self.shared.clone(), wake_ups);
        self.running.spawn(async move { (update, driver.run().await) });
    }

    /// Cleans up after a driver that has ended. Returns its error, if the worker cannot continue.
    fn ended(&mut self, ended: Result<(UpdateId, Result<(), WorkerError>), JoinError>) -> Result<(), WorkerError> {
        match ended {
            Ok((update, result)) => {
                self.wakers.remove(&update);
                // A queued update may be able to start now.
                self.shared.admission_signal.notify_one();
                result
            }
            Err(panic) => {
                tracing::error!(error = %panic, "an update's driver panicked; the update will resume from its stream");
                self.wakers.retain(|_, waker| !waker.is_closed());
                Ok(())
            }
        }
    }
}

/// Waits until a heartbeat has published the handover offers. If that fails, other workers wait for lease expiry.
async fn publish_handovers(slots: &slots::WorkerSlots, mut beats: watch::Receiver<HeartbeatStatus>) {
    let last = slots.subscribe().borrow().clone();
    if last.handed_over.is_empty() {
        return;
    }

    let published = beats.wait_for(|acknowledged| acknowledged.published == last);
    if !matches!(tokio::time::timeout(FINAL_HEARTBEAT_TIMEOUT, published).await, Ok(Ok(_))) {
        tracing::warn!("cannot write the final heartbeat: other workers take over when the lease expires");
    }
}

/// How long a stopping worker waits for its final heartbeat. This allows two attempts by the event store client. It is
/// half the lease duration, which is how long other workers wait if the heartbeat is not written.
const FINAL_HEARTBEAT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The status of this worker's heartbeats: how many were acknowledged, the slot state in the last one, and since when
/// they have been failing or late.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct HeartbeatStatus {
    beats: u64,
    published: slots::SlotState,
    failing_since: Option<Moment>,
    /// Whether the event store denied the last one.
    is_denied: bool,
    /// The start and end of the last event store outage.
    outage: Option<(Moment, Moment)>,
    /// How long each previous incarnation of this worker has been unresponsive.
    predecessors: lease::Elders,
    /// The event store's timestamp on this process's first heartbeat.
    first_written: Option<jiff::Timestamp>,
}

/// A monotonic clock with an offset, so that it can represent times before the process started, such as the times of
/// stored events.
struct OffsetClock(Arc<dyn Clock>);

/// The offset of [`OffsetClock`]. It is longer than any wait that another process may have started earlier.
const CLOCK_OFFSET: std::time::Duration = std::time::Duration::from_hours(1);

impl Clock for OffsetClock {
    fn now(&self) -> Moment {
        self.0.now().after(CLOCK_OFFSET)
    }

    fn wall(&self) -> jiff::Timestamp {
        self.0.wall()
    }
}

/// Waits until a stop is requested. Never returns if the sender is dropped first.
async fn stop_requested(stop: &mut watch::Receiver<Stop>) {
    if stop.wait_for(|stop| *stop != Stop::No).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until the stop signal changes. Never returns if the sender is dropped first.
pub(crate) async fn stop_changed(stop: &mut watch::Receiver<Stop>) {
    if stop.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// A wake-up for an update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WakeUp {
    pub update: UpdateId,
    /// The update's cluster, if a driver should be started. `None` only wakes an existing driver.
    pub cluster: Option<ClusterName>,
}
