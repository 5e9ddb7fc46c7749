//! A page to look at, the API behind it, and metrics: what a worker serves beside its work.
//!
//! Nothing here has a say in an update: what people ask for is appended as the command line would. Nothing is read while nobody asks, and whoever asks
//! too much keeps only others who look waiting.

mod access;
mod board;
mod calls;
mod compat;
mod does;
mod events;
mod frozen;
mod links;
mod listen;
mod metrics;
mod nodes;
mod on_demand;
mod page;
mod plan;
mod problem;
mod refused;
mod rights;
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
pub use compat::beside;

use self::board::{Board, Summary, WholeUpdate};
use self::calls::CallMetrics;
use self::nodes::NodeStatus;
use self::on_demand::OnDemand;
use self::problem::ApiProblem;
use crate::app::tracked::Tracked;
use crate::app::validation::KnownCommands;
use crate::config::Config;
use crate::domain::ids::{Address, ClusterName, NodeName, UpdateId, WorkerName};
use crate::ports::{Clock, ClusterAdmin, EventLog};
use crate::worker::{ClusterHandle, Worker};

/// Where a worker can be looked at.
#[derive(Args, Clone, Debug, Default)]
pub struct ServeArgs {
    /// Serve a page, an API and metrics there, such as 127.0.0.1:2120 [default: nowhere]
    #[arg(long, value_name = "ADDRESS:PORT", env = "ESDB_ROLLOUT_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Who may do what there: a line each with a name, rights and a token, such as `ada steer,start TOKEN`; needed where other machines reach it
    #[arg(long, value_name = "FILE", env = "ESDB_ROLLOUT_TOKENS")]
    pub tokens: Option<PathBuf>,
}

impl ServeArgs {
    /// Where to listen, if anywhere, and who is let in.
    ///
    /// # Errors
    /// Nobody would be kept out, or the file of tokens is wrong, or for nothing.
    pub fn access(&self) -> Result<Option<(SocketAddr, Access)>, String> {
        match (self.listen, &self.tokens) {
            (Some(listen), tokens) => Ok(Some((listen, Access::new(listen, tokens.as_deref())?))),
            (None, Some(_)) => {
                Err("--tokens: nothing is served that they let look at; give --listen as well".to_owned())
            }
            (None, None) => Ok(None),
        }
    }
}

/// What is looked at, and by which ways.
pub struct Sights {
    /// The worker that serves them.
    pub worker: WorkerName,
    /// The clusters, and how many updates may run.
    pub config: Config,
    /// The store.
    pub log: Arc<dyn EventLog>,
    /// The nodes of each cluster.
    pub admins: BTreeMap<ClusterName, Arc<dyn ClusterAdmin>>,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

/// Lets a worker be looked at. Gives the worker to run, whose calls are counted. Requests are validated against `commands`.
///
/// An address that is not to be had now is tried again: a node may be down, and the worker that brings it back does not wait for this.
pub(crate) fn beside_with(
    worker: Worker,
    config: &Config,
    commands: KnownCommands,
    listen: SocketAddr,
    access: Access,
) -> Worker {
    let (worker, calls) = CallMetrics::of(worker);
    let admins = worker.clusters.iter().map(|(name, handle)| (name.clone(), handle.admin.clone()));
    let sights = Sights {
        worker: worker.writer.worker.clone(),
        config: config.clone(),
        log: worker.log.clone(),
        admins: admins.collect(),
        clock: worker.clock.clone(),
    };
    let router = routes::router(Shown::new(sights, worker.clusters.clone(), commands, calls, access));
    tokio::spawn(async move { listen::serve(listen::bind(listen).await, router).await });
    worker
}

/// Serves on a free port of this machine, for one person, who may do everything. Gives the link that lets them in.
///
/// # Errors
/// There is no such port.
pub fn for_one(sights: Sights, name: &str, token: &str) -> std::io::Result<String> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let listener = TcpListener::from_std(listener)?;
    let router = routes::router(Shown::new(
        sights,
        Arc::default(),
        KnownCommands::default(),
        CallMetrics::default(),
        Access::for_one(name, token),
    ));
    tokio::spawn(listen::serve(listener, router));
    Ok(format!("http://{address}/#token={token}"))
}

/// All that is shown.
struct Shown {
    me: WorkerName,
    config: Config,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
    access: Arc<Access>,
    calls: CallMetrics,
    board: OnDemand<Board>,
    /// Requests that were refused before any worker had taken them.
    refused: OnDemand<Option<Vec<Summary>>>,
    clusters: BTreeMap<ClusterName, ServedCluster>,
    /// The ways to nodes and instances, where plans can be made.
    handles: Arc<BTreeMap<ClusterName, ClusterHandle>>,
    commands: KnownCommands,
}

struct ServedCluster {
    nodes: OnDemand<Vec<NodeStatus>>,
    /// Names of the nodes that are configured.
    names: BTreeMap<Address, NodeName>,
}

impl Shown {
    fn new(
        sights: Sights,
        handles: Arc<BTreeMap<ClusterName, ClusterHandle>>,
        commands: KnownCommands,
        calls: CallMetrics,
        access: Access,
    ) -> Arc<Self> {
        let Sights { worker: me, config, log, admins, clock } = sights;
        let clusters = config.clusters.iter().filter_map(|(name, configured)| {
            let nodes = nodes::watch(configured.seeds.clone(), admins.get(name)?.clone(), clock.clone());
            let named = configured.nodes.iter().filter_map(|(node, at)| Some((at.address.clone()?, node.clone())));
            Some((name.clone(), ServedCluster { nodes, names: named.collect() }))
        });
        let clusters = clusters.collect();
        let board = board::board(config.clone(), me.clone(), log.clone(), clock.clone());
        let refused = refused::watch(config.clusters.keys().cloned().collect(), log.clone(), clock.clone());
        Arc::new(Self {
            me,
            config,
            log,
            clock,
            access: Arc::new(access),
            calls,
            board,
            refused,
            clusters,
            handles,
            commands,
        })
    }

    /// What the streams say; and when they could last be read, if they could at all.
    async fn board(&self) -> (Arc<Board>, Option<jiff::Timestamp>) {
        let board = self.board.get(board::PATIENCE).await.map(|look| look.seen).unwrap_or_default();
        let read = board.read.map(|began| self.clock.wall() - self.clock.now().since(began));
        (board, read)
    }

    /// An update with its history: of the board, else from its stream.
    async fn update(&self, update: UpdateId) -> Result<WholeUpdate, ApiProblem> {
        if let Some(whole) = self.board().await.0.whole(update) {
            return Ok(whole.clone());
        }
        let mut followed = Tracked::empty(update);
        if followed.catch_up(&*self.log, &*self.clock).await? == 0 {
            return Err(ApiProblem::new(
                axum::http::StatusCode::NOT_FOUND,
                format!("there is no update {update} in this store"),
                format!("look at {} for those there are", links::link("/api/updates")),
            ));
        }
        Ok(WholeUpdate::of(followed))
    }
}
