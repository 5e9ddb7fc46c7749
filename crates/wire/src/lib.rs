//! Serves the simulated cluster and the EC2 Query API on loopback. Each node has its own port for gRPC and HTTP, and
//! works with the official clients.

mod accounts;
mod admin;
mod atom;
mod auto_scaling;
mod batch;
mod convert;
mod ec2;
mod ec2_capacity;
mod ec2_facts;
mod ec2_query;
mod headers;
mod http;
mod latency;
mod listener;
mod node;
#[cfg(feature = "projections")]
mod projections;
pub mod proto;
mod read;
mod scavenge;
mod security;
mod ssm;
mod status;
mod streams;
mod tls;
mod users;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::security::{Hardening, Security};
pub use self::tls::Certificates;
pub use esdb_rollout_sim::world::{ADMINS, OPS, User};

use self::accounts::Accounts;
use self::listener::{NodeListener, RoundTrip, shutdown_requested};
use self::node::{Node, Version};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_sim::model::Reachability;
use esdb_rollout_sim::world::SimWorld;

/// The maximum size of a message to the Streams service, in bytes.
const MAX_MESSAGE_SIZE: usize = 16 * 1024 * 1024;
/// The maximum size of a request that is buffered, in bytes. It exceeds every limit of the handlers.
const MAX_REQUEST_SIZE: usize = 4 * MAX_MESSAGE_SIZE;
/// The delay before retrying a port that was in use.
const BIND_RETRY: Duration = Duration::from_millis(200);

/// A simulated cluster and its EC2, served on loopback. Dropping it stops all servers immediately.
#[derive(Debug)]
pub struct WireCluster {
    ec2: Option<SocketAddr>,
    stop: watch::Sender<bool>,
    round_trip: watch::Sender<Duration>,
    tasks: JoinSet<()>,
}

/// Server options for the nodes.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// TLS and users, or `None` for an insecure cluster.
    pub security: Option<Security>,
    /// Whether streams are also served over plain HTTP (`EnableAtomPubOverHttp`).
    pub atom_pub: bool,
}

impl From<Option<Security>> for Options {
    fn from(security: Option<Security>) -> Options {
        Options { security, ..Options::default() }
    }
}

/// Resolves a node's advertised address to the socket address that it listens on.
///
/// # Errors
/// The host name does not resolve.
pub async fn listens_at(address: &Address) -> io::Result<SocketAddr> {
    let resolved = tokio::net::lookup_host((address.host.as_str(), address.port)).await.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot resolve {address}: {error}; use an IP address"))
    })?;
    let resolved: Vec<SocketAddr> = resolved.collect();

    // Prefer IPv4: local names resolve to both families, but EC2's private addresses are IPv4.
    let preferred = resolved.iter().find(|at| at.is_ipv4()).or(resolved.first()).copied();
    preferred.ok_or_else(|| io::Error::other(format!("{address} resolves to no addresses; use an IP address")))
}

/// Serves each node of the world at its address, and EC2 at `ec2` (at a free port of 127.0.0.1 if `None`).
///
/// The servers mirror the simulation. When a node's process exits, its connections are reset and new ones are refused.
/// A frozen node accepts connections but does not respond.
pub async fn serve(world: SimWorld, ec2: Option<SocketAddr>) -> io::Result<WireCluster> {
    serve_with(world, ec2, None).await
}

/// Like [`serve`], with server options for the nodes. The options do not affect EC2.
///
/// # Errors
/// An address is in use, a host name does not resolve, or a node has no certificate.
pub async fn serve_with(
    world: SimWorld,
    ec2: Option<SocketAddr>,
    options: impl Into<Options>,
) -> io::Result<WireCluster> {
    let listener = listener::bind(ec2.unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 0).into()))?;
    let ec2 = listener.local_addr()?;
    let mut cluster = serve_nodes(world.clone(), options).await?;
    cluster.ec2 = Some(ec2);

    let aws_router = ssm::add_to(ec2::router(world.clone()), world);
    let server = NodeListener::begin(listener, None, aws_router, cluster.round_trip.subscribe());
    let mut stopped = cluster.stop.subscribe();
    cluster.tasks.spawn(async move {
        shutdown_requested(&mut stopped).await;
        server.end().await;
    });
    Ok(cluster)
}

/// Serves only the nodes, for use with an external EC2 implementation.
///
/// # Errors
/// An address is in use, a host name does not resolve, or a node has no certificate.
pub async fn serve_nodes(world: SimWorld, options: impl Into<Options>) -> io::Result<WireCluster> {
    let Options { security, atom_pub } = options.into();
    let accounts = security.as_ref().map(Accounts::of).unwrap_or_default();
    let security = security.map(Arc::new);
    let (stop, stopped) = watch::channel(false);
    let round_trip = watch::Sender::new(Duration::ZERO);
    let mut tasks = JoinSet::new();

    let mut nodes = Vec::new();
    for n in 0..world.with(|w| w.node_count()) {
        for address in world.with(|w| w.listens_at(n)) {
            let at = listens_at(&address).await?;
            nodes.push((n, at, listener::bind(at)?));
        }
    }

    #[cfg(feature = "projections")]
    let projections = node::Shared::default();
    #[cfg(feature = "projections")]
    tasks.spawn(projections.clone().drive(world.clone(), stopped.clone()));

    for (n, at, listener) in nodes {
        let version = world.with(|w| Version::parse(&w.config().version));
        let node = Node {
            world: world.clone(),
            n,
            version,
            security: security.clone(),
            accounts: accounts.clone(),
            atom_pub,
            #[cfg(feature = "projections")]
            projections: projections.clone(),
        };
        // Report a missing certificate now, rather than in the background task.
        node.tls()?;
        tasks.spawn(run_node(node, at, listener, round_trip.subscribe(), stopped.clone()));
    }
    Ok(WireCluster { ec2: None, stop, round_trip, tasks })
}

impl WireCluster {
    /// Returns the address of the EC2 Query API, if it is served. Prefix it with `http://` to get an endpoint URL.
    pub fn ec2_endpoint(&self) -> Option<SocketAddr> {
        self.ec2
    }

    /// Delays every new connection to a node or to EC2, as if its client were this far away.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.round_trip.send_replace(round_trip);
    }

    /// Ends all connections and frees all ports.
    pub async fn shutdown(mut self) {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a node's task failed");
            }
        }
    }
}

/// The listener of one process of a node.
struct Server {
    generation: u64,
    listener: NodeListener,
}

/// Serves one node, across restarts of its process, until the cluster is shut down.
async fn run_node(
    mut node: Node,
    at: SocketAddr,
    listener: TcpListener,
    round_trip: RoundTrip,
    mut stopped: watch::Receiver<bool>,
) {
    let mut spare = Some(listener);
    let mut server: Option<Server> = None;
    loop {
        let (version, reachability, generation) =
            node.world.with(|w| (w.version(), w.reachability(node.n), w.process_generation(node.n)));

        let is_down = reachability == Reachability::Refused;
        if let Some(exited) = server.take_if(|server| server.generation != generation || is_down) {
            exited.listener.end().await;
        }

        let mut retry = None;
        if is_down {
            spare = None;
        } else if server.is_none() {
            // A restart activates a newly installed server version.
            node.version = node.world.with(|w| Version::parse(w.server_version(node.n)));
            match start_listener(&node, at, spare.take(), &round_trip) {
                Ok(listener) => server = Some(Server { generation, listener }),
                Err(error) => {
                    tracing::error!(%error, node = node.n, "cannot restart the node's listener; retrying");
                    retry = Some(BIND_RETRY);
                }
            }
        }
        if let Some(server) = &server {
            server.listener.freeze(reachability == Reachability::Silent);
        }

        tokio::select! {
            _ = node.world.changed(version) => {}
            () = tokio::time::sleep(retry.unwrap_or_default()), if retry.is_some() => {}
            () = shutdown_requested(&mut stopped) => break,
        }
    }

    if let Some(server) = server {
        server.listener.end().await;
    }
}

/// Starts to serve a node on the socket that is already bound, or else on a new one at `at`.
fn start_listener(
    node: &Node,
    at: SocketAddr,
    bound: Option<TcpListener>,
    round_trip: &RoundTrip,
) -> io::Result<NodeListener> {
    let listener = match bound {
        Some(listener) => listener,
        None => listener::bind(at)?,
    };
    let tls = node.tls()?;
    Ok(NodeListener::begin(listener, tls, router(node.clone()), round_trip.clone()))
}

/// Builds all HTTP and gRPC routes of one node.
fn router(node: Node) -> Router {
    use proto::gossip::gossip_server::GossipServer;
    use proto::operations::operations_server::OperationsServer;
    use proto::server_features::server_features_server::ServerFeaturesServer;
    use proto::streams::streams_server::StreamsServer;

    let streams = StreamsServer::new(node.clone())
        .max_decoding_message_size(MAX_MESSAGE_SIZE)
        .max_encoding_message_size(usize::MAX);
    let router = http::router(node.clone());
    #[cfg(feature = "projections")]
    let router = router.merge(projections::router(node.clone()));
    router
        .route_service("/event_store.client.streams.Streams/{*method}", streams)
        .route_service("/event_store.client.gossip.Gossip/{*method}", GossipServer::new(node.clone()))
        .route_service("/event_store.client.operations.Operations/{*method}", OperationsServer::new(node.clone()))
        .route_service(
            "/event_store.client.server_features.ServerFeatures/{*method}",
            ServerFeaturesServer::new(node.clone()),
        )
        .layer(axum::middleware::from_fn_with_state(node.clone(), users::guard))
        .layer(axum::middleware::from_fn(receive_whole_request))
        .layer(axum::middleware::from_fn_with_state(node, drop_response_after_exit))
}

/// Receives an HTTP request or a gRPC append completely before it is handled. Responding to an unfinished request resets
/// its HTTP/2 stream, and a client may report that instead of the response.
async fn receive_whole_request(request: Request, next: Next) -> Response {
    // In other gRPC calls, such as `BatchAppend`, the client may wait for a response before it ends its request.
    let is_grpc_append = request.uri().path() == "/event_store.client.streams.Streams/Append";
    if headers::is_grpc(request.headers()) && !is_grpc_append {
        return next.run(request).await;
    }

    let (head, body) = request.into_parts();
    match axum::body::to_bytes(body, MAX_REQUEST_SIZE).await {
        Ok(bytes) => next.run(Request::from_parts(head, Body::from(bytes))).await,
        Err(error) => {
            (StatusCode::BAD_REQUEST, format!("the simulated cluster cannot read the request: {error}")).into_response()
        }
    }
}

/// Withholds the response if the process exited during the request, so that the client sees only the connection reset.
async fn drop_response_after_exit(State(node): State<Node>, request: Request, next: Next) -> Response {
    let generation = node.generation();
    let response = next.run(request).await;
    if node.generation() != generation {
        return std::future::pending().await;
    }
    response
}
