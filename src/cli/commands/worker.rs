//! `worker`: runs a worker process, and shuts it down safely on a signal.

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::SignalKind;
use tokio::sync::watch;

use crate::app::admissions::admissions;
use crate::app::failure::Failure;
use crate::cli::args::worker::WorkerArgs;
use crate::cli::output::print::note;
use crate::cli::signals;
use crate::domain::ids::{ClusterName, NodeName, WorkerName};
use crate::domain::reason::NODE_NOT_REACHED;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::store::reads::read_history;
use crate::update::{Activity, History};
use crate::views::Text;
use crate::worker::{Commands, StartPoint, Stop, Worker, WorkerError};

/// Runs a worker. The first SIGTERM or SIGINT stops it at a safe point, and the second stops it immediately.
pub(crate) async fn execute(args: &WorkerArgs, worker: Worker, commands: Arc<dyn Commands>) -> Result<Exit, Failure> {
    let start = if args.from_beginning { StartPoint::CheckpointOrBeginning } else { StartPoint::Checkpoint };
    let mut terminate = signals::listen(SignalKind::terminate())?;
    let mut interrupt = signals::listen(SignalKind::interrupt())?;

    let (stop, stopped) = watch::channel(Stop::No);
    let shutdown = ShutdownReporter {
        worker: worker.writer.worker.clone(),
        clusters: worker.clusters.keys().cloned().collect(),
        log: worker.log.clone(),
        clock: worker.clock.clone(),
    };
    let mut running = tokio::spawn(worker.run_with(commands, start, stopped));

    let mut stopping = false;
    loop {
        let signalled = tokio::select! {
            ended = &mut running => {
                let exit = result(ended)?;
                tokio::select! {
                    () = shutdown.warn_of_busy_nodes() => {}
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
                return Ok(exit);
            }
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };

        if stopping {
            tracing::warn!(
                signal = signalled,
                "second signal received, exiting immediately; a stopped node stays down until a worker runs again"
            );
            running.abort();
            return Ok(Exit::Other);
        }

        stopping = true;
        note(
            "stopping once every node that this worker stopped is back in service; a second signal exits immediately \
             and leaves such a node down",
        );
        stop.send_replace(Stop::AtSafePoint);
        tokio::spawn(shutdown.clone().report_own_nodes());
    }
}

/// The remedy for an internal error.
const RESTART_REMEDY: &str = "the worker crashed with an internal error; restart it, and it continues where it stopped";

fn result(ended: Result<Result<(), WorkerError>, tokio::task::JoinError>) -> Result<Exit, Failure> {
    match ended {
        Ok(Ok(())) => {
            tracing::info!("stopped; this worker left no node down");
            Ok(Exit::Completed)
        }
        Ok(Err(error)) => Err(worker_failure(error)),
        Err(panic) => Err(Failure::other(anyhow::Error::new(panic).context(RESTART_REMEDY))),
    }
}

/// Converts the reason why a worker stopped into an exit code and a remedy.
pub(crate) fn worker_failure(error: WorkerError) -> Failure {
    match error {
        WorkerError::Store(_) => {
            Failure::unreachable(format!("{error}; check the event store and its user's permissions"))
        }
        WorkerError::NoHeartbeat(_) => Failure::unreachable(error.to_string()),
        WorkerError::NotInitialised | WorkerError::OpenStore(_) | WorkerError::NamesakeAlive(_) => {
            Failure::usage(Text::stored(&error.to_string()))
        }
        WorkerError::OtherCluster(_) => Failure::refused(Text::stored(&error.to_string())),
        WorkerError::Died(_) => Failure::other(anyhow::Error::new(error).context(RESTART_REMEDY)),
    }
}

/// The timeout for finding busy nodes during shutdown. It allows two event store calls at their slowest.
const BUSY_NODES_TIMEOUT: Duration = Duration::from_secs(10);

/// Finds the nodes that are out of service, for the messages that a worker prints during shutdown.
#[derive(Clone)]
struct ShutdownReporter {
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
    /// The node's current step, worded to follow "which is" in a message.
    step: String,
    /// Whether the node is in service, and continues its task without a worker.
    in_service: bool,
}

impl BusyNode {
    fn of(cluster: &ClusterName, history: &History) -> Option<Self> {
        let update = history.update();
        let state = history.state();
        let holder = state.holder.as_ref()?;
        let current = state.current.as_ref()?;

        let is_busy = Activity::of(current).is_under_way() || update.awaited_restart().is_some();
        let is_only_unreached = state.parked.as_ref().is_some_and(|parked| parked.code == NODE_NOT_REACHED);
        if !is_busy || is_only_unreached {
            return None;
        }

        let step = match update.spec().operation.task_name() {
            Some(task) if update.task_is_running() => format!("running {task}"),
            Some(_) if update.awaited_restart().is_some() => "expected to restart".to_owned(),
            _ => current.step.to_string(),
        };
        Some(Self {
            cluster: cluster.clone(),
            holder: holder.worker.clone(),
            node: current.node.clone(),
            step,
            in_service: !update.node_is_out_of_service(),
        })
    }
}

impl ShutdownReporter {
    /// Prints the nodes that this worker must return to service before it stops.
    async fn report_own_nodes(self) {
        for BusyNode { cluster, holder, node, step, in_service } in self.busy_nodes().await {
            if holder == self.worker && !in_service {
                note(&format!(
                    "waiting for {node} of cluster {cluster}, which is {step}; if this machine shuts down first, the \
                     next worker must recover the node"
                ));
            }
        }
    }

    /// Warns about the nodes that are still busy in other workers' updates. If such a worker has died, no worker may be
    /// left to recover its node once this process exits.
    async fn warn_of_busy_nodes(&self) {
        for BusyNode { cluster, holder, node, step, in_service } in self.busy_nodes().await {
            if in_service {
                tracing::warn!(%cluster, %node, "the scavenge continues on this node; without a running worker, a pause, cancel or closed maintenance window cannot stop it");
                continue;
            }
            tracing::warn!(
                %cluster, %node, %step, %holder,
                "a node is down in another worker's update, and stays down unless a worker is running; check that one is, or start one"
            );
        }
    }

    /// Returns the busy nodes of all clusters. Logs a warning and returns none if the event store fails or times out.
    async fn busy_nodes(&self) -> Vec<BusyNode> {
        let lookup = async {
            let mut busy = Vec::new();
            for cluster in &self.clusters {
                let Some(id) = admissions(&*self.log, cluster).await?.active else { continue };
                let history = read_history(&*self.log, id, self.clock.now()).await?;
                if let Some(node) = BusyNode::of(cluster, &history) {
                    busy.push(node);
                }
            }
            Ok::<_, Failure>(busy)
        };

        match tokio::time::timeout(BUSY_NODES_TIMEOUT, lookup).await {
            Ok(Ok(busy)) => return busy,
            Ok(Err(error)) => tracing::warn!(%error, "cannot determine which nodes are down"),
            Err(_) => tracing::warn!("cannot determine which nodes are down: the event store timed out"),
        }
        Vec::new()
    }
}
