//! The loop: wake → fold → observe → decide → audit → execute → append.
//!
//! Knows every pure room and the ports; no adapter by name. A wake-up carries no input: whatever woke a driver, it reads on, looks,
//! and decides anew.

use esdb_rollout_core::{aggregate, codec, domain, lease, ports, update};
use esdb_rollout_views as views;

mod commands;
mod discovery;
mod driver;
mod freeze;
mod guard;
mod hands;
mod heartbeat;
mod inspect;
mod listening;
mod maintenance;
mod neighbours;
mod observer;
mod own_machine;
mod perform;
mod preview;
mod probe;
mod queue;
mod reports;
mod resolve;
mod store;
mod supersede;
mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio::task::{JoinError, JoinSet};

use crate::codec::Writer;
use crate::domain::ids::{Address, ClusterName, InstanceId, NodeName, UpdateId};
use crate::domain::quorum::Voters;
use crate::domain::time::Moment;
use crate::ports::{Clock, ClusterAdmin, EventLog, Fleet, ReadError};
use crate::update::observed::Policy;

pub use commands::{AroundNode, Commands, Job, RunResult, Terms, unknown as unknown_command};
pub use discovery::{StartPoint, checkpoint};
pub use freeze::{CLUSTER_FROZEN, CLUSTER_THAWED, Freeze, Thaw, freeze_stream, frozen};
pub use heartbeat::beat_of;
pub use listening::{hear_without_leader, listen, read_without_leader};
pub use maintenance::{AwsEvent, events_of_aws, look_for_events_of_aws};
pub use neighbours::{Neighbours, neighbours};
pub use preview::{Preview, preview, preview_among, preview_for};
pub use probe::Probe;
pub use queue::{FailuresReviewed, Limits, Queue, REVIEW_STREAM, REVIEWED, WhyQueued};
pub use reports::{PROBE_REPORTED, ProbeReport, REPORT_EVERY, REPORTS_KEPT, probe_stream};
pub use resolve::{configured_hooks, resolve_spec};
pub use store::{read_all, read_entries, read_history, read_update};
pub use supersede::{heir, rollback_dropped};
pub use survey::{survey, survey_among};

// As it was released.
#[doc(hidden)]
pub use self::WhyQueued as Waits;

/// What a worker knows of one cluster.
#[derive(Clone)]
pub struct ClusterHandle {
    /// Nodes to ask first.
    pub seeds: Vec<Address>,
    /// Voting nodes, if configured; else `/info/options` is asked.
    pub voters: Option<Voters>,
    /// Nodes that are named by the configuration.
    pub nodes: BTreeMap<NodeName, NodeMapping>,
    /// Limits.
    pub policy: Policy,
    /// Its nodes.
    pub admin: Arc<dyn ClusterAdmin>,
    /// Its instances.
    pub fleet: Arc<dyn Fleet>,
}

/// How a configured node is found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeMapping {
    /// Its instance.
    pub instance: InstanceId,
    /// Its address in gossip, where that cannot be matched with the instance's.
    pub address: Option<Address>,
    /// Whether that address is none of the instance's own, since something between them translates it (NAT).
    pub address_translated: bool,
}

/// A worker.
#[derive(Clone)]
pub struct Worker {
    /// Who it is.
    pub writer: Writer,
    /// The clusters it may touch.
    pub clusters: Arc<BTreeMap<ClusterName, ClusterHandle>>,
    /// The store.
    pub log: Arc<dyn EventLog>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// How much it does at a time.
    pub limits: Limits,
}

/// What the parts of one worker share.
#[derive(Clone)]
struct Shared {
    hands: Arc<hands::Hands>,
    queue: Arc<Mutex<Queue>>,
    /// Reads of the queue that have begun.
    reads: Arc<AtomicU64>,
    /// Rings when the admissions are worth a look.
    bell: Arc<Notify>,
    /// What a request may name to be run.
    commands: Arc<dyn Commands>,
    /// This worker's own heartbeats.
    beats: watch::Receiver<Acknowledged>,
}

/// Why a worker stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// There is no checkpoint: nobody said from where commands are to be obeyed.
    #[error(
        "the store holds no checkpoint: run `esdb-rollout init` once, which obeys requests from now on, or start with --from-beginning"
    )]
    NotInitialised,
    /// A namesake lives.
    #[error("another worker named {0} is alive: give each worker a name of its own (--name)")]
    NamesakeAlive(crate::domain::ids::WorkerName),
    /// The store takes none of its heartbeats.
    #[error(
        "this worker cannot give a sign of life: {0}; correct the user's rights, or where its heartbeats' stream was deleted for good, give it \
         another name (--name)"
    )]
    NoHeartbeat(String),
    /// Nobody has let this worker's user read the whole log, in which requests are found.
    #[error("{0}")]
    MayNotReadAll(ReadError),
    /// The store does not answer, or refuses.
    #[error("the store cannot be used: {0}")]
    Store(String),
    /// A part of this program ended that does not end: a fault of ours.
    #[error("a part of this worker died: {0}")]
    Died(String),
}

/// How a worker is asked to stop: at a safe point (no node out of service by its doing), or at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Go on.
    No,
    /// Take nothing new in hand, and stop as soon as every node runs.
    AtSafePoint,
}

impl Worker {
    /// Runs until asked to stop. Resumes every unfinished update of its clusters, admits new ones, and drives them all.
    ///
    /// # Errors
    /// It cannot go on. Where its store was restored from a backup or set up anew ([`WorkerError::Store`]), it goes on with what is there once it is started
    /// again.
    pub async fn run(self, start: StartPoint, stop: watch::Receiver<Stop>) -> Result<(), WorkerError> {
        self.run_with(Arc::new(commands::None), start, stop).await
    }

    /// The same, with commands that requests may name.
    ///
    /// # Errors
    /// As [`Worker::run`].
    pub async fn run_with(
        mut self,
        commands: Arc<dyn Commands>,
        start: StartPoint,
        mut stop: watch::Receiver<Stop>,
    ) -> Result<(), WorkerError> {
        self.clock = Arc::new(HeadStart(self.clock));
        let (wake, woken) = mpsc::channel::<Found>(256);
        let failing_since = Some(self.clock.now());
        let (beats_tx, beats) = watch::channel(Acknowledged { failing_since, ..Acknowledged::default() });
        let queue = Queue::default();
        let hands = Arc::new(hands::Hands::new(self.limits.own));
        let shared = Shared {
            hands: hands.clone(),
            reads: queue.reads(),
            queue: Arc::new(Mutex::new(queue)),
            bell: Arc::default(),
            commands,
            beats: beats.clone(),
        };
        let mut services: JoinSet<Result<(), WorkerError>> = JoinSet::new();
        // Before anything that waits for the store: bringing a node back may be what the store waits for.
        services.spawn(guard::run(self.clone(), hands.clone(), beats.clone()));
        let position = tokio::select! {
            biased;
            // Nothing is in hand.
            () = asked_to_stop(&mut stop) => return Ok(()),
            position = discovery::start_position(&self, start) => position?,
        };
        let clusters = self.clusters.keys().map(ClusterName::as_str).collect::<Vec<_>>().join(", ");
        tracing::info!(worker = %self.writer.worker, incarnation = %self.writer.incarnation, clusters, "begins");
        let (worker, bell) = (|| self.clone(), shared.bell.clone());
        services.spawn(heartbeat::run(worker(), shared.hands.clone(), beats_tx));
        services.spawn(discovery::subscribe(
            worker(),
            shared.commands.clone(),
            position,
            bell,
            wake.clone(),
            beats.clone(),
        ));
        // A sender is kept: news end with the services, and what is in hand is brought to a safe point without them.
        services.spawn(discovery::poll_admissions(worker(), shared.clone(), wake.clone()));
        let ended = Drivers::new(self, shared).run(woken, &mut services, stop).await;
        say_what_was_handed_over(&hands, beats).await;
        ended
    }
}

/// The updates that are looked at, each by a driver of its own.
struct Drivers {
    worker: Worker,
    shared: Shared,
    /// Each rings when something was written to the update's stream.
    bells: BTreeMap<UpdateId, mpsc::Sender<()>>,
    running: JoinSet<UpdateId>,
    /// Asks all of them to stop.
    halt: watch::Sender<Stop>,
}

impl Drivers {
    fn new(worker: Worker, shared: Shared) -> Self {
        Self { worker, shared, bells: BTreeMap::new(), running: JoinSet::new(), halt: watch::Sender::new(Stop::No) }
    }

    /// Runs until it is asked to stop, or a service has ended, and then until no node is out of service by what is in hand.
    async fn run(
        mut self,
        mut woken: mpsc::Receiver<Found>,
        services: &mut JoinSet<Result<(), WorkerError>>,
        mut stop: watch::Receiver<Stop>,
    ) -> Result<(), WorkerError> {
        let mut result = Ok(());
        while *self.halt.borrow() == Stop::No || !self.running.is_empty() {
            tokio::select! {
                Some(found) = woken.recv() => self.wake(found),
                Some(ended) = self.running.join_next() => self.ended(ended),
                Some(ended) = services.join_next() => {
                    let error = match ended {
                        Ok(Err(error)) => error,
                        Ok(Ok(())) => WorkerError::Died("it ended".into()),
                        Err(panic) => WorkerError::Died(panic.to_string()),
                    };
                    tracing::error!(%error, "takes nothing new in hand, and ends when no node is out of service by its doing");
                    // The first is the cause.
                    result = result.and(Err(error));
                    self.halt.send_replace(Stop::AtSafePoint);
                }
                () = asked(&mut stop) => {
                    if *stop.borrow() == Stop::AtSafePoint {
                        self.halt.send_replace(Stop::AtSafePoint);
                    }
                }
            }
        }
        result
    }

    /// Has the driver of an update look, and makes one where that is wanted.
    fn wake(&mut self, Found { update, cluster }: Found) {
        if let Some(bell) = self.bells.get(&update) {
            if cluster.is_none() {
                // A full queue means that it is about to look anyway.
                let _ = bell.try_send(());
            }
        } else if *self.halt.borrow() == Stop::No
            && let Some(cluster) = cluster
            && let Some(handle) = self.worker.clusters.get(&cluster).cloned()
        {
            let (bell, rung) = mpsc::channel(8);
            self.bells.insert(update, bell);
            let (worker, stop, shared) = (self.worker.clone(), self.halt.subscribe(), self.shared.clone());
            let driver = driver::Driver::new(worker, update, cluster, handle, stop, shared, rung);
            self.running.spawn(async move {
                driver.run().await;
                update
            });
        }
    }

    /// A driver has ended.
    fn ended(&mut self, ended: Result<UpdateId, JoinError>) {
        match ended {
            Ok(update) => {
                self.bells.remove(&update);
                // Somebody who waits for room may have it now.
                self.shared.bell.notify_one();
            }
            Err(panic) => {
                tracing::error!(error = %panic, "an update's driver died; its update is resumed from its stream");
                self.bells.retain(|_, bell| !bell.is_closed());
            }
        }
    }
}

/// Waits until the heartbeat has said what was handed over. Where the store takes none, others wait for the lease.
async fn say_what_was_handed_over(hands: &hands::Hands, mut beats: watch::Receiver<Acknowledged>) {
    let last = hands.told().borrow().clone();
    if last.handed_over.is_empty() {
        return;
    }
    let said = beats.wait_for(|acknowledged| acknowledged.told == last);
    if !matches!(tokio::time::timeout(LAST_WORD_WITHIN, said).await, Ok(Ok(_))) {
        tracing::warn!("the store takes no last heartbeat: others take over when the lease has run out");
    }
}

/// For so long a worker that stops waits for its last heartbeat to be acknowledged: two tries of the store's client, and half of the lease that the
/// others wait for without it.
const LAST_WORD_WITHIN: std::time::Duration = std::time::Duration::from_secs(10);

/// The heartbeats that the store has acknowledged: how many, what the last one said, and since when none was in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Acknowledged {
    beats: u64,
    told: hands::InHands,
    failing_since: Option<Moment>,
    /// From when to when that was so the last time.
    outage: Option<(Moment, Moment)>,
    /// For how long earlier processes of this worker's name have been silent.
    elders: lease::Elders,
    /// When the store wrote the first one.
    first_written: Option<jiff::Timestamp>,
}

/// A clock on which there are moments before the process began: what it finds in the store may be older.
struct HeadStart(Arc<dyn Clock>);

/// More than anything is waited for that another process began.
const HEAD_START: std::time::Duration = std::time::Duration::from_secs(3600);

impl Clock for HeadStart {
    fn now(&self) -> Moment {
        self.0.now().after(HEAD_START)
    }

    fn wall(&self) -> jiff::Timestamp {
        self.0.wall()
    }
}

/// Waits until it is asked to stop. If nobody is left to ask, for ever.
async fn asked_to_stop(stop: &mut watch::Receiver<Stop>) {
    if stop.wait_for(|stop| *stop != Stop::No).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until something else is asked for. If nobody is left to ask, for ever.
pub(crate) async fn asked(stop: &mut watch::Receiver<Stop>) {
    if stop.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// An update that deserves a look.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    /// The update.
    pub update: UpdateId,
    /// Its cluster, where it is to be driven; `None` if only a driver that exists is to be woken.
    pub cluster: Option<ClusterName>,
}
