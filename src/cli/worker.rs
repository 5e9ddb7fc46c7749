//! `worker`: does the work, until it is asked to stop.

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::app::admissions::admissions;
pub use crate::cli::compat::entry_points::{run_worker as run, run_worker_with as run_with};
use crate::cli::failure::Failure;
use crate::cli::init::may_not_read_all;
use crate::cli::note;
use crate::config::{Config, DEFAULT_MAX_CONCURRENT, default_worker_name};
use crate::domain::ids::{ClusterName, InstanceId, NodeName, WorkerName};
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::update::state::NODE_NOT_REACHED;
use crate::worker::{Commands, Limits, StartPoint, Stop, Worker, WorkerError, read_history};

/// Options of `worker`.
#[derive(Args, Debug)]
#[command(after_help = "\
It carries out the updates of every cluster in its configuration, until it is told to stop. Run two, on different machines that are none of the
cluster's: if one dies, the other takes over after 20 s.

To stop it, send SIGTERM or press Ctrl-C, once. It first brings back the node that is down, if there is one, and another worker takes over at once. A
second signal ends it immediately, and leaves that node down until a worker runs again. So does a machine that shuts down in the meantime: stop the
worker before you reboot its machine.

One update runs at a time, over all clusters. `[store] max_concurrent_updates` allows more, and --max-concurrent-updates allows this worker more. The
others wait, the oldest first. With --stop-after-failures N no new update begins after N failures in a row, until one completes or somebody
runs `esdb-rollout resume --after-failures`. An update that has begun is always finished.

Log lines go to stderr. RUST_LOG filters them.

Examples:
  esdb-rollout worker --log-format json
  RUST_LOG=info,esdb_rollout=debug esdb-rollout worker --name blue")]
pub struct WorkerArgs {
    /// Name of this worker, which no other may have [default: the host's name]
    #[arg(long, env = "ESDB_ROLLOUT_WORKER_NAME")]
    pub name: Option<String>,
    /// How many updates this worker does at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = at_least_one, env = "ESDB_ROLLOUT_MAX_CONCURRENT_UPDATES")]
    pub max_concurrent_updates: usize,
    /// After N failed updates in a row (1 to 20), begin no new one until somebody has looked [default: go on]
    #[arg(long, value_name = "N", value_parser = up_to_twenty)]
    pub stop_after_failures: Option<usize>,
    /// The EC2 instance that this worker runs on, so that it never stops that one; needed in a container [default: it finds out]
    #[arg(long, value_name = "ID", value_parser = instance_id, env = "ESDB_ROLLOUT_OWN_INSTANCE")]
    pub own_instance: Option<InstanceId>,
    /// Run without `init`: obey every request that was ever made in this store
    #[arg(long)]
    pub from_beginning: bool,
    /// How log lines are written
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One object a line.
    Json,
}

impl WorkerArgs {
    /// The worker's name.
    pub fn worker_name(&self) -> WorkerName {
        self.name.as_deref().map_or_else(default_worker_name, WorkerName::from)
    }

    /// How much it does at a time.
    pub fn limits(&self, config: &Config) -> Limits {
        Limits {
            own: self.max_concurrent_updates,
            fleet: config.store.as_ref().map_or(DEFAULT_MAX_CONCURRENT, |s| s.max_concurrent_updates),
            failures: self.stop_after_failures,
        }
    }
}

fn instance_id(text: &str) -> Result<InstanceId, String> {
    let id = Some(text).filter(|id| id.len() > 2 && id.starts_with("i-"));
    id.map(InstanceId::from).ok_or_else(|| "an instance id looks like i-0123456789abcdef0".to_owned())
}

fn at_least_one(text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|n| *n > 0).ok_or_else(|| "write a whole number from 1".to_owned())
}

fn up_to_twenty(text: &str) -> Result<usize, String> {
    at_least_one(text).ok().filter(|n| *n <= 20).ok_or_else(|| "write a whole number from 1 to 20".to_owned())
}

/// Runs a worker until it is asked to stop.
pub(super) async fn execute(args: &WorkerArgs, worker: Worker, commands: Arc<dyn Commands>) -> Result<Exit, Failure> {
    let start = if args.from_beginning { StartPoint::CheckpointOrBeginning } else { StartPoint::Checkpoint };
    let listen =
        |kind| signal(kind).map_err(|e| Failure::other(anyhow::Error::new(e).context("cannot listen for signals")));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    let (stop, stopped) = watch::channel(Stop::No);
    let hands = HeldUpdates {
        worker: worker.writer.worker.clone(),
        clusters: worker.clusters.keys().cloned().collect(),
        log: worker.log.clone(),
        clock: worker.clock.clone(),
    };
    let mut running = tokio::spawn(worker.run_with(commands, start, stopped));
    let mut asked = false;
    loop {
        let signalled = tokio::select! {
            ended = &mut running => {
                let exit = result(ended)?;
                tokio::select! {
                    () = hands.say_who_is_left() => {}
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
                return Ok(exit);
            }
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        if asked {
            tracing::warn!(
                signal = signalled,
                "ends at once, as asked twice; a node that is down stays down until a worker runs again"
            );
            running.abort();
            return Ok(Exit::Other);
        }
        asked = true;
        note(
            "stopping, once no node is down because of it; a second signal ends it at once, and leaves such a node down",
        );
        stop.send_replace(Stop::AtSafePoint);
        tokio::spawn(hands.clone().say_what_it_waits_for());
    }
}

/// What helps after a fault of ours.
const START_AGAIN: &str = "the worker died by a fault of its own; start it again, and it goes on where it was";

fn result(ended: Result<Result<(), WorkerError>, tokio::task::JoinError>) -> Result<Exit, Failure> {
    match ended {
        Ok(Ok(())) => {
            tracing::info!("stopped; no node is down because of this worker");
            Ok(Exit::Completed)
        }
        Ok(Err(error @ WorkerError::Store(_))) => {
            Err(Failure::unreachable(format!("{error}; check the store, and the rights of its user")))
        }
        Ok(Err(WorkerError::MayNotReadAll(error))) => Err(may_not_read_all(error)),
        Ok(Err(error @ WorkerError::NoHeartbeat(_))) => Err(Failure::unreachable(error)),
        Ok(Err(error @ (WorkerError::NotInitialised | WorkerError::NamesakeAlive(_)))) => Err(Failure::usage(error)),
        Ok(Err(error @ WorkerError::Died(_))) => Err(Failure::other(anyhow::Error::new(error).context(START_AGAIN))),
        Err(panic) => Err(Failure::other(anyhow::Error::new(panic).context(START_AGAIN))),
    }
}

/// Time to find out what to say while a worker ends: two calls to the store at their slowest. It does not hold up the end for more.
const SAID_WITHIN: Duration = Duration::from_secs(10);

/// Where a worker that ends looks for nodes that are out of service.
#[derive(Clone)]
struct HeldUpdates {
    worker: WorkerName,
    clusters: Vec<ClusterName>,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
}

/// The current node of an update, while it is out of service or has a task.
struct BusyNode {
    cluster: ClusterName,
    holder: WorkerName,
    node: NodeName,
    /// What it is doing, after "is".
    step: String,
    /// Whether it serves, and continues its task without a worker.
    serves: bool,
}

impl HeldUpdates {
    /// Says which node it brings back first.
    async fn say_what_it_waits_for(self) {
        for BusyNode { cluster, holder, node, step, serves } in self.busy_nodes().await {
            if holder == self.worker && !serves {
                note(&format!(
                    "waiting for {node} of cluster {cluster}, which is {step}; if this machine goes down first, the node is left to the next worker"
                ));
            }
        }
    }

    /// Names the nodes that others have in hand: whoever had one may have died, and this one may have been the last that could bring it back.
    async fn say_who_is_left(&self) {
        for BusyNode { cluster, holder, node, step, serves } in self.busy_nodes().await {
            if serves {
                tracing::warn!(%cluster, %node, "the node continues its scavenge; a pause, a cancel or a closed window stops it only while a worker runs");
                continue;
            }
            tracing::warn!(
                %cluster, %node, %step, %holder,
                "a node is down in an update of another worker, and stays down unless a worker runs; check that one does, or start one"
            );
        }
    }

    /// The busy nodes of all clusters, as far as the store says so in time.
    async fn busy_nodes(&self) -> Vec<BusyNode> {
        let look = async {
            let mut found = Vec::new();
            for cluster in &self.clusters {
                let Some(id) = admissions(&*self.log, cluster).await?.active else { continue };
                let history = read_history(&*self.log, id, self.clock.now()).await?;
                let (update, state) = (history.update(), history.state());
                let is_only_unreached = state.parked.as_ref().is_some_and(|parked| parked.code == NODE_NOT_REACHED);
                if let (Some(holder), Some(hand)) = (&state.holder, &state.in_hand)
                    && (hand.step.out_of_service() || update.awaited_restart().is_some())
                    && !is_only_unreached
                {
                    let step = match update.spec().operation.task_name() {
                        Some(task) if update.task_is_running() => format!("running {task}"),
                        Some(_) if update.awaited_restart().is_some() => "expected to restart".to_owned(),
                        _ => hand.step.to_string(),
                    };
                    let (cluster, holder, node) = (cluster.clone(), holder.worker.clone(), hand.node.clone());
                    found.push(BusyNode { cluster, holder, node, step, serves: !update.node_is_out_of_service() });
                }
            }
            Ok::<_, Failure>(found)
        };
        match tokio::time::timeout(SAID_WITHIN, look).await {
            Ok(Ok(found)) => return found,
            Ok(Err(error)) => tracing::warn!(%error, "cannot find out which nodes are down"),
            Err(_) => tracing::warn!("cannot find out which nodes are down: the store does not answer in time"),
        }
        Vec::new()
    }
}
