//! Rehearsals: a complete update of a simulated cluster, run by the production code.
//!
//! Only the cluster and EC2 are simulated, on loopback addresses. The worker, the adapters, the client library, the AWS
//! SDK (if it is built in; see `fleet`) and all timing constants are the real ones. The cluster being updated is also
//! the event store, and a write probe appends to it throughout.

mod auto_scaling;
mod commands;
mod credentials;
mod external_ec2;
mod fleet;
mod freeze;
mod minimum_waits;
mod report;
mod side_events;
mod simulated_cluster;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

pub use commands::UPGRADE;
pub use credentials::{Folder, Renewal, Secrets, WORKER};
pub(crate) use external_ec2::ExternalEc2;
pub use minimum_waits::Waits;
pub use report::{NodeReport, Report, Writes};
pub use side_events::{Aside, Asides};
pub use simulated_cluster::{
    ACCESS_KEY_ID, CLUSTER, Ec2Source, InvalidOption, NODE_PORT, REGION, SECRET_ACCESS_KEY, START_TYPE, SimOptions,
    Stage, StageError, VERSION, world_config,
};
pub(crate) use simulated_cluster::{fault_outcome, known_faults};

use crate::app::append::with_retries;
use crate::app::names::fresh_id;
use crate::codec::{EncodeError, Writer, encode_command};
use crate::config::DEFAULT_MAX_REPLICATION_DELAY;
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::capacity::RESERVED_PLACES;
use crate::domain::ids::{Incarnation, NodeName, UpdateId, WorkerName};
use crate::domain::origin::Origin;
use crate::domain::quorum::Voters;
use crate::domain::reason::WRITE_GAP;
use crate::esdb::{ClientConfigError, EventStoreLog, HttpAdmin, ProbeError, Seen};
use crate::event::operation::wanted_types;
use crate::event::{Event, OnFailure, OnSilentNode, Operation, Spec, UpdateRequested};
use crate::exit::Exit;
use crate::lifecycle::limits::FIRST_ANSWER_TIMEOUT;
use crate::lifecycle::observed::Policy;
use crate::lifecycle::state::{Body, Recorded};
use crate::ports::{AppendError, Clock, EventLog, FleetError, ReadError, SystemClock};
use crate::sim::model::{Fault, WorldConfig};
use crate::store::checkpoint;
use crate::store::requests::submit;
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::views::trouble::UpdateStatus;
use crate::views::{Audience, Reader, canary};
use crate::worker::{ClusterHandle, ClusterPoller, Commands, Limits, StartPoint, Stop, Worker, WorkerError};
use commands::{Proxy, SimulatedCommands};
use freeze::RehearsedFreeze;
use report::Measurements;
use writes::Application;

/// The interval between reads of the update's stream.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout for the probe's first append. A client normally connects within a second or two.
const PROBE_START_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a call to the event store is retried during a leader election.
const STORE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long an update may need attention before the rehearsal ends, since no operator will respond. Transient problems
/// clear within one or two polls.
const ATTENTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the worker may take to reach a safe point after the update ends. Releasing the lease is a single append.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait after a transient fault clears. It exceeds the worker's maximum backoff of five minutes.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(6);
/// The minimum timeout for an unresponsive node, however much the simulation is sped up. It allows for a node whose log
/// has diverged. Such a node may start three times: it exits on finding the divergence, and again after truncating the
/// log.
const MIN_FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// The UUID namespace of a rehearsal's ids. Each rehearsal has an empty store, so a seed can always yield the same ids.
const NAMESPACE: Uuid = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0003);

/// Returns the timeout for an unresponsive node: the default divided by `speed`, but at least a minute.
pub fn first_answer_timeout(speed: f64) -> Duration {
    FIRST_ANSWER_TIMEOUT.div_f64(speed.max(1.0)).max(MIN_FIRST_RESPONSE_TIMEOUT)
}

/// Returns how long an update may need attention before the rehearsal ends. A transient fault extends the time, so that
/// the update can recover.
fn attention_timeout(faults: &[Fault]) -> Duration {
    match faults.iter().filter_map(Fault::passes_after).max() {
        Some(longest_fault) => longest_fault + RECOVERY_TIMEOUT,
        None => ATTENTION_TIMEOUT,
    }
}

/// The parameters of a rehearsal.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// The simulated cluster.
    pub sim_options: SimOptions,
    /// The operation to apply to each node, and its options.
    pub spec: Spec,
    /// The failure policy.
    pub on_failure: Option<OnFailure>,
    /// The policy for a node that stays unresponsive.
    pub on_silent_node: Option<OnSilentNode>,
    /// Whether to kill the worker when the first instance stops, and start another.
    pub kill_worker: bool,
    /// The timeout of the whole rehearsal.
    pub time_limit: Duration,
    /// Whether to run a hook before and after each node.
    pub hooks: bool,
    /// Freezes the cluster during the first node update, and thaws it after the update has waited this long.
    pub freeze: Option<Duration>,
    /// Whether the nodes are members of an Auto Scaling group, which the worker suspends and resumes.
    pub auto_scaling_group: bool,
}

/// A progress notification from a running rehearsal.
pub enum RehearsalProgress<'a> {
    /// The cluster is up and the probe is writing. The request is about to be submitted.
    Ready(&'a Stage),
    /// The update's stream was polled.
    Polled(Reading<'a>),
    /// The worker was killed, and another was started.
    WorkerKilled(&'a Tracked),
}

/// A snapshot of the rehearsed update.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    pub tracked: &'a Tracked,
    /// How long the event store has been unreadable.
    pub outage: Duration,
    /// The write probe's measurements so far.
    pub writes: Seen,
    /// The wall-clock time of the snapshot.
    pub at: jiff::Timestamp,
}

/// An error that prevented a rehearsal from producing a report.
#[derive(Debug, thiserror::Error)]
pub enum RehearsalError {
    /// The simulated cluster could not be started.
    #[error(transparent)]
    Stage(#[from] StageError),
    /// An EventStoreDB client could not be created.
    #[error("cannot create a client for the simulated cluster")]
    Adapter(#[from] ClientConfigError),
    /// The EC2 client could not be created.
    #[error("cannot create a client for the simulated EC2")]
    Fleet(#[from] FleetError),
    /// An event could not be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// An append to the event store failed.
    #[error("cannot write {what} to the simulated event store")]
    Append {
        /// What was being written.
        what: &'static str,
        /// The underlying error.
        #[source]
        source: AppendError,
    },
    /// A read from the event store failed.
    #[error("cannot read {what} from the simulated event store")]
    Read {
        /// What was being read.
        what: &'static str,
        /// The underlying error.
        #[source]
        source: ReadError,
    },
    /// The worker exited with an error.
    #[error("the worker stopped unexpectedly")]
    Worker(#[source] WorkerError),
    /// The worker panicked, or exited without being stopped.
    #[error("the worker died: {0}")]
    WorkerDied(String),
    /// The write probe's first append timed out.
    #[error("the probe's first append was not acknowledged within {} s", PROBE_START_TIMEOUT.as_secs())]
    ProbeSilent,
    /// The write probe exited with an error.
    #[error(transparent)]
    Probe(#[from] ProbeError),
}

/// Rehearses an update, and returns the report and the update's final status. `asides` receives the side events of the
/// hooks and the freeze.
///
/// # Errors
/// Fails if the rehearsal cannot produce a report. A failed update is not an error: it is described in the report.
pub async fn rehearse(
    options: &Options,
    asides: &Asides,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<(Report, UpdateStatus), RehearsalError> {
    let stage = Stage::open(&options.sim_options).await?;
    if options.auto_scaling_group {
        stage.add_auto_scaling_group();
    }
    let result = run_update(options, asides, &stage, progress).await;
    stage.close().await;
    result
}

async fn run_update(
    options: &Options,
    asides: &Asides,
    stage: &Stage,
    progress: &mut (dyn FnMut(RehearsalProgress<'_>) + Send),
) -> Result<(Report, UpdateStatus), RehearsalError> {
    let seed = options.sim_options.seed;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::start());
    // The worker has minimal permissions, and the probe has an application's permissions.
    let log = EventStoreLog::new(stage.store("rehearsal", WORKER))?
        .with_origin(Origin { user: Some("rehearsal".to_owned()), ..Origin::default() });
    let application = Application::start(stage, clock.clone()).await?;
    let writer = |number| Writer {
        worker: WorkerName(format!("rehearsal-{number}")),
        incarnation: Incarnation(seeded_id(seed, &format!("worker {number}"))),
    };
    prepare(&log).await?;

    let proxy =
        options.hooks.then(|| Proxy { clock: Arc::clone(&clock), asides: asides.clone(), state: Mutex::default() });
    let commands = Arc::new(SimulatedCommands { world: stage.world.clone(), proxy });
    let mut worker = RunningWorker::start(options, stage, writer(1), &clock, &commands).await?;
    worker.wait_until_ready(&log, &clock).await;

    let update = UpdateId(seeded_id(seed, "update"));
    let mut tracked = Tracked::empty(update);
    progress(RehearsalProgress::Ready(stage));

    let attention_timeout = attention_timeout(&stage.world.with(|w| w.config().faults.clone()));
    let elections_before = stage.world.with(|w| w.elections());
    let started = clock.now();
    request(options, &log, update).await?;

    let mut needs_attention_since = None;
    let mut read_at = started;
    let mut killed = false;
    let mut freezing = options.freeze.map(|lasts| RehearsedFreeze::new(lasts, options.time_limit));
    let timed_out = loop {
        match tracked.catch_up(&log, &*clock).await {
            Ok(_) => read_at = clock.now(),
            // Probably a leader election. The next poll retries.
            Err(error @ ReadError::Unavailable { .. }) => tracing::debug!(%error, "the update cannot be read now"),
            Err(source @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
                return Err(RehearsalError::Read { what: "the update", source });
            }
        }
        let outage = clock.now().since(read_at);

        let recorded = tracked.history.recorded();
        let state = tracked.state();
        let reading = Reading { tracked: &tracked, outage, writes: application.seen(), at: clock.wall() };
        progress(RehearsalProgress::Polled(reading));
        if let Some(freezing) = &mut freezing {
            freezing.advance(recorded, state, &log, &*clock, asides).await;
        }

        let now = clock.now();
        match Exit::of(state) {
            None => needs_attention_since = None,
            Some(Exit::Waiting) => {
                // An update that is parked for a write gap stays parked after the fault clears, until an operator
                // overrides the gate.
                let needs_override = state.parked.as_ref().is_some_and(|parked| parked.code == WRITE_GAP);
                let limit = if needs_override { ATTENTION_TIMEOUT } else { attention_timeout };
                let since = *needs_attention_since.get_or_insert(now);
                if now.since(since) >= limit {
                    break false;
                }
            }
            Some(_) => break false,
        }
        if now.since(started) >= options.time_limit {
            break true;
        }

        if worker.task.is_finished() {
            return Err(worker.exit_error().await);
        }
        if options.kill_worker && !killed && has_stopped_an_instance(recorded) {
            killed = true;
            worker.kill().await;
            worker = RunningWorker::start(options, stage, writer(2), &clock, &commands).await?;
            progress(RehearsalProgress::WorkerKilled(&tracked));
        }
        sleep(POLL_INTERVAL).await;
    };

    let wall = clock.now().since(started);
    let elections = stage.world.with(|w| w.elections()) - elections_before;
    let status = final_status(&tracked, &cluster_handle(options, stage).await?, &*clock).await;
    let history = tracked.history;

    let writes = application.finish().await?;
    let stop_remark = worker.stop().await?;
    let remarks = [
        stop_remark,
        canary::notice(history.update()).map(|notice| notice.message.to_string()),
        commands.remark(),
        stage.auto_scaling_remark(),
        freezing.map(RehearsedFreeze::remark),
    ];
    let remarks = remarks.into_iter().flatten().collect();

    let measured = Measurements {
        seed,
        speed: options.sim_options.speed,
        elections,
        wall,
        waits: Waits::of(&affected_world(options, stage.world.with(|w| w.config().clone())), wall),
        writes,
        timed_out,
    };
    Ok((Report::new(history.recorded(), history.state(), measured, remarks), status))
}

fn seeded_id(seed: u64, what: &str) -> Uuid {
    Uuid::new_v5(&NAMESPACE, format!("{seed}\n{what}").as_bytes())
}

/// Adjusts `world` for the estimate of the update's minimum duration. If the operation stops no instance, the stop,
/// start and boot times become zero. If a resize names specific nodes, only those are counted.
fn affected_world(options: &Options, mut world: WorldConfig) -> WorldConfig {
    if !options.spec.operation.stops_the_instance() {
        world.ec2_stop = Duration::ZERO;
        world.ec2_start = Duration::ZERO;
        world.boot = Duration::ZERO;
    }

    // This is `None` if one of the types is not restricted to a node.
    let named_nodes: Option<BTreeSet<NodeName>> =
        wanted_types(options.sim_options.target_type.as_str()).into_iter().map(|(node, _)| node).collect();
    if let Some(nodes) = named_nodes
        && options.spec.operation == Operation::Resize
    {
        let (voters, replicas) = world.names.split_at(world.voters);
        let count =
            |names: &[String]| names.iter().filter(|name| nodes.contains(&NodeName::from(name.as_str()))).count();
        world.voters = count(voters);
        world.replicas = count(replicas);
    }
    world
}

fn has_stopped_an_instance(history: &[Recorded]) -> bool {
    history.iter().any(|recorded| {
        let Body::Event(event) = &recorded.body else { return false };
        matches!(**event, Event::InstanceStopped(_) | Event::TaskStarted(_))
    })
}

/// Initialises an event store without users, as `init` does. With users, the worker's first write does that.
async fn prepare(log: &EventStoreLog) -> Result<(), RehearsalError> {
    let initialising = async {
        if !log.has_users().await {
            checkpoint::initialise(log, fresh_id()).await?;
            checkpoint::limit(log).await?;
        }
        Ok(())
    };
    initialising.await.map_err(|source| RehearsalError::Append { what: "the checkpoint", source })
}

async fn request(options: &Options, log: &EventStoreLog, update: UpdateId) -> Result<(), RehearsalError> {
    let Options { sim_options, spec, .. } = options;
    let request = UpdateRequested {
        cluster: CLUSTER.into(),
        spec: spec.clone(),
        target_instance_type: (spec.operation == Operation::Resize).then(|| sim_options.target_type.clone()),
        nodes: None,
        fallback_types: (!sim_options.fallback_types.is_empty()).then(|| sim_options.fallback_types.clone()),
        on_failure: options.on_failure,
        on_silent_node: options.on_silent_node,
        node_timeout_seconds: None,
        plan_digest: None,
        gates: None,
        not_before: None,
        window: None,
        dwell_seconds: None,
        // A cluster with fewer than three voters is refused unless the request accepts downtime, which is harmless in a
        // rehearsal.
        accept_downtime: (sim_options.voters < 3).then_some(true),
        replicas_together: None,
        supersedes: None,
        resumes: None,
        by: Some("rehearsal".to_owned()),
        why: None,
    };

    let id = seeded_id(sim_options.seed, "request");
    let event = encode_command(&request.into(), id, json!({ "$correlationId": update.0 }))?;
    let cluster = CLUSTER.into();
    let sent = with_retries(|| submit(log, update, &cluster, std::slice::from_ref(&event))).await;
    sent.map_err(|source| RehearsalError::Append { what: "the request", source })
}

async fn cluster_handle(options: &Options, stage: &Stage) -> Result<ClusterHandle, RehearsalError> {
    let admin = HttpAdmin::new(stage.admin(WORKER))?;
    let voters = stage.world.with(|w| w.config().voters);
    Ok(ClusterHandle {
        seeds: stage.addresses.clone(),
        voters: u32::try_from(voters).ok().map(Voters),
        nodes: stage.nodes.clone(),
        policy: Policy {
            allowed_types: Vec::new(),
            max_replication_delay: DEFAULT_MAX_REPLICATION_DELAY,
            first_answer_timeout: first_answer_timeout(options.sim_options.speed),
            fence: true,
            group_access: GroupAccess::Suspend,
            max_reserved_places: RESERVED_PLACES,
        },
        admin: Arc::new(admin),
        fleet: fleet::of(stage).await?,
        allows_open_store: false,
    })
}

pub(crate) fn reader() -> StatusReader {
    StatusReader::default().read_by(&Audience { is_brief: true, ..Audience::of(Reader::Rehearsal) })
}

/// The update's status, with a poll of its cluster.
async fn final_status(tracked: &Tracked, cluster: &ClusterHandle, clock: &dyn Clock) -> UpdateStatus {
    let mut poller = ClusterPoller::of_handle(cluster);
    poller.poll(tracked.members(), clock).await;
    if let Err(error) = poller.describe_silent(tracked.members(), &*cluster.fleet).await {
        tracing::debug!(%error, "cannot describe the instances of the unresponsive nodes");
    }
    reader().status(tracked, Some(poller.latest()), clock)
}

/// A handle to a worker task.
struct RunningWorker {
    name: WorkerName,
    stop: watch::Sender<Stop>,
    task: JoinHandle<Result<(), WorkerError>>,
}

impl RunningWorker {
    /// Starts a worker with its own adapters.
    async fn start(
        options: &Options,
        stage: &Stage,
        writer: Writer,
        clock: &Arc<dyn Clock>,
        commands: &Arc<SimulatedCommands>,
    ) -> Result<RunningWorker, RehearsalError> {
        let handle = cluster_handle(options, stage).await?;
        let name = writer.worker.clone();
        let worker = Worker {
            random_id: Arc::new(fresh_id),
            log: Arc::new(EventStoreLog::new(stage.store(writer.worker.as_str(), WORKER))?),
            writer,
            clusters: Arc::new(BTreeMap::from([(stage.cluster(), handle)])),
            clock: Arc::clone(clock),
            limits: Limits::default(),
        };

        let (stop, stopped) = watch::channel(Stop::No);
        let commands: Arc<dyn Commands> = commands.clone();
        let task = tokio::spawn(worker.run_with(commands, StartPoint::Checkpoint, stopped));
        Ok(RunningWorker { name, stop, task })
    }

    /// Waits for the worker's first heartbeat, because in production a worker is running long before a request arrives.
    async fn wait_until_ready(&self, log: &EventStoreLog, clock: &Arc<dyn Clock>) {
        let started = clock.now();
        while clock.now().since(started) < STORE_TIMEOUT && !self.task.is_finished() {
            if matches!(log.read_last(&self.name.stream()).await, Ok(Some(_))) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Aborts the worker without cleanup, like a power failure.
    async fn kill(mut self) {
        self.task.abort();
        if let Err(error) = (&mut self.task).await
            && !error.is_cancelled()
        {
            tracing::error!(%error, "the worker died before it was killed");
        }
    }

    /// Stops the worker at a safe point. Returns a note for the report if it does not reach one in time.
    async fn stop(mut self) -> Result<Option<String>, RehearsalError> {
        self.stop.send_replace(Stop::AtSafePoint);
        match timeout(STOP_TIMEOUT, &mut self.task).await {
            Ok(Ok(Ok(()))) => Ok(None),
            Ok(Ok(Err(error))) => Err(RehearsalError::Worker(error)),
            Ok(Err(error)) => Err(RehearsalError::WorkerDied(error.to_string())),
            Err(_) => Ok(Some(format!("the worker did not reach a safe point within {} s", STOP_TIMEOUT.as_secs()))),
        }
    }

    /// Returns the error of a worker that exited early.
    async fn exit_error(mut self) -> RehearsalError {
        match (&mut self.task).await {
            Ok(Ok(())) => RehearsalError::WorkerDied("it exited without a stop request".to_owned()),
            Ok(Err(error)) => RehearsalError::Worker(error),
            Err(error) => RehearsalError::WorkerDied(error.to_string()),
        }
    }
}

impl Drop for RunningWorker {
    fn drop(&mut self) {
        self.task.abort();
    }
}
