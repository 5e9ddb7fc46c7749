//! The HTTP server that runs alongside a worker: the web page, its API and Prometheus metrics.
//!
//! The server makes no decisions about updates. It appends the same events as the command line, through the same
//! application layer. It reads nothing while it has no clients, and a busy client can delay only other clients, never
//! the worker.

mod access;
mod actions;
mod bookings;
mod cache;
mod calendar;
mod call_metrics;
mod effects;
mod events;
mod follow_up;
mod freeze;
mod instance_types;
mod links;
mod listen;
mod metrics;
mod nodes;
mod on_demand;
mod page;
mod permissions;
mod plan;
mod problem;
mod rejected;
mod rollback_steps;
mod routes;
mod start;
mod steer;
mod view;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use tokio::net::TcpListener;

pub use access::Access;

use self::cache::{LoadedUpdate, Summary, UpdateCache};
use self::call_metrics::CallMetrics;
use self::instance_types::InstanceTypes;
use self::on_demand::OnDemand;
use self::problem::ApiProblem;
use crate::app::poll::poller;
pub use crate::app::validation::KnownCommands;
use crate::config::Config;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{ClusterName, UpdateId, WorkerName};
use crate::ports::{Clock, ClusterAdmin, EventLog};
use crate::store::tracked::Tracked;
use crate::views::trouble::UpdateStatus;
use crate::worker::{ClusterHandle, Worker};

/// The options of the worker's HTTP server.
#[derive(Args, Clone, Debug, Default)]
pub struct ServeArgs {
    /// Serve the web page, API and metrics on this address, such as 127.0.0.1:2120 [default: disabled]
    #[arg(long, value_name = "ADDRESS:PORT", env = "ESDB_ROLLOUT_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// File of access tokens, one per line with a name and permissions, such as `ada steer,start,approve TOKEN`.
    /// Without it, --listen must be a loopback address, and serves only the metrics
    #[arg(long, value_name = "FILE", env = "ESDB_ROLLOUT_TOKENS", hide_env_values = true)]
    pub tokens: Option<PathBuf>,
}

impl ServeArgs {
    /// Returns the address to listen on and its access rules, or `None` if the server is disabled.
    ///
    /// # Errors
    /// A non-loopback address has no token file, the token file is invalid, or `--tokens` is given without `--listen`.
    pub fn access(&self) -> Result<Option<(SocketAddr, Access)>, String> {
        match (self.listen, &self.tokens) {
            (Some(listen), tokens) => Ok(Some((listen, Access::new(listen, tokens.as_deref())?))),
            (None, Some(_)) => {
                Err("--tokens has no effect without --listen; add --listen, or omit --tokens".to_owned())
            }
            (None, None) => Ok(None),
        }
    }
}

/// The data sources of the server.
pub struct Sights {
    /// The name of the worker that runs the server.
    pub worker: WorkerName,
    /// The clusters and the concurrency limit.
    pub config: Config,
    /// The event store.
    pub log: Arc<dyn EventLog>,
    /// A client for the nodes of each cluster.
    pub admins: BTreeMap<ClusterName, Arc<dyn ClusterAdmin>>,
    /// The source of monotonic and wall-clock time.
    pub clock: Arc<dyn Clock>,
}

/// Starts the server alongside `worker`, and returns the worker to run, instrumented for metrics. Requests are
/// validated against `commands`.
///
/// If the address cannot be bound, binding is retried in the background. The worker does not wait for that, because it
/// may have a stopped node to bring back.
pub fn beside(worker: Worker, config: &Config, commands: KnownCommands, listen: SocketAddr, access: Access) -> Worker {
    let (worker, calls) = CallMetrics::of(worker);
    let admins = worker.clusters.iter().map(|(name, handle)| (name.clone(), handle.admin.clone()));
    let sights = Sights {
        worker: worker.writer.worker.clone(),
        config: config.clone(),
        log: worker.log.clone(),
        admins: admins.collect(),
        clock: worker.clock.clone(),
    };
    let router = routes::router(ServerState::new(sights, worker.clusters.clone(), commands, calls, access));
    tokio::spawn(async move { listen::serve(listen::bind(listen).await, router).await });
    worker
}

/// Starts the server on a free loopback port, for one user who has every permission. Returns the URL, including the
/// token.
///
/// # Errors
/// No port can be bound.
pub fn for_one(sights: Sights, name: &str, token: &str) -> std::io::Result<String> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let listener = TcpListener::from_std(listener)?;
    let router = routes::router(ServerState::new(
        sights,
        Arc::default(),
        KnownCommands::default(),
        CallMetrics::default(),
        Access::for_one(name, token),
    ));
    tokio::spawn(listen::serve(listener, router));
    Ok(format!("http://{address}/#token={token}"))
}

/// The state that all request handlers share.
struct ServerState {
    me: WorkerName,
    config: Config,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    access: Arc<Access>,
    calls: CallMetrics,
    cache: OnDemand<UpdateCache>,
    /// Requests that were rejected before a worker was assigned.
    rejected: OnDemand<Option<Vec<Summary>>>,
    calendars: OnDemand<calendar::Calendars>,
    /// The latest poll of each cluster's nodes.
    clusters: BTreeMap<ClusterName, OnDemand<ClusterPoll>>,
    /// The instance types of each cluster that has an entry in `handles`.
    instance_types: BTreeMap<ClusterName, OnDemand<InstanceTypes>>,
    /// Clients for each cluster's nodes and EC2. Empty if this server cannot make plans.
    handles: Arc<BTreeMap<ClusterName, ClusterHandle>>,
    commands: KnownCommands,
}

impl ServerState {
    fn new(
        sights: Sights,
        handles: Arc<BTreeMap<ClusterName, ClusterHandle>>,
        commands: KnownCommands,
        calls: CallMetrics,
        access: Access,
    ) -> Arc<Self> {
        let Sights { worker: me, config, log, admins, clock } = sights;

        let clusters = config.clusters.iter().filter_map(|(name, configured)| {
            let admin = admins.get(name)?;
            let poller = poller(configured, admin.clone());
            let fleet = handles.get(name).map(|handle| handle.fleet.clone());
            Some((name.clone(), nodes::watch(poller, fleet, clock.clone())))
        });
        let clusters: BTreeMap<ClusterName, OnDemand<ClusterPoll>> = clusters.collect();

        let instance_types = handles.iter().filter_map(|(name, handle)| {
            let nodes = clusters.get(name)?.clone();
            Some((name.clone(), instance_types::watch(name.clone(), handle.clone(), nodes, clock.clone())))
        });
        let instance_types = instance_types.collect();

        let cache = cache::spawn(config.clone(), me.clone(), log.clone(), clock.clone());
        let rejected = rejected::watch(config.clusters.keys().cloned().collect(), log.clone(), clock.clone());
        let calendars = calendar::watch(config.clusters.keys().cloned().collect(), log.clone(), clock.clone());
        Arc::new(Self {
            me,
            config,
            log,
            clock,
            access: Arc::new(access),
            calls,
            cache,
            rejected,
            calendars,
            clusters,
            instance_types,
            handles,
            commands,
        })
    }

    /// Returns the cached updates, and the time of the last successful read, if there was one.
    async fn cache(&self) -> (Arc<UpdateCache>, Option<jiff::Timestamp>) {
        let cache = self.cache.get(cache::MAX_WAIT).await.map(|snapshot| snapshot.seen).unwrap_or_default();
        let read = cache.read.map(|started| self.clock.wall() - self.clock.now().since(started));
        (cache, read)
    }

    /// Returns an update with its history, from the cache or else from its stream.
    async fn update(&self, update: UpdateId) -> Result<LoadedUpdate, ApiProblem> {
        match self.cache().await.0.loaded(update) {
            Some(loaded) => Ok(loaded.clone()),
            None => self.read(update).await,
        }
    }

    /// Reads an update from its stream. A command and its result must not depend on the cache, which can be seconds old.
    async fn read(&self, update: UpdateId) -> Result<LoadedUpdate, ApiProblem> {
        let mut tracked = Tracked::empty(update);
        if tracked.catch_up(&*self.log, &*self.clock).await? == 0 {
            return Err(ApiProblem::new(
                axum::http::StatusCode::NOT_FOUND,
                format!("update {update} not found in this event store"),
                format!("list the updates at {}", links::link("/api/updates")),
            ));
        }
        Ok(LoadedUpdate::of(tracked, &self.config.scope()))
    }

    /// The status that `status` shows. The nodes are polled only if the update has a problem.
    async fn status(&self, loaded: &mut LoadedUpdate) -> UpdateStatus {
        let clock = &*self.clock;
        // The cache has only the active update and the latest.
        if !loaded.reader.has_read() {
            loaded.reader.read_or_log(&loaded.tracked, &*self.log, clock).await;
        }

        let mut status = loaded.status(None, clock);
        if status.problem().is_some()
            && let Some(cluster) = loaded.tracked.cluster().and_then(|name| self.clusters.get(name))
        {
            // An old poll could show the node before it went down.
            status = loaded.status(cluster.get_fresh(nodes::MAX_WAIT).await.as_deref(), clock);
        }
        status
    }
}

#[cfg(test)]
mod openapi_tests;
