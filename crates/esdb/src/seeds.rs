//! Finds the event store's leader for a new client.
//!
//! The `eventstore` crate asks one seed after another, anonymously, and believes the first that responds. A stopped
//! machine or a distant one uses up its time. This module asks all nodes concurrently, and gives the client one address.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use eventstore::ClientSettings;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, Stream, StreamExt};
use tokio::time::{Instant, timeout};

use super::admin::{HttpAdmin, NodeOwner};
use super::clients::HttpSettings;
use super::config::ClientConfigError;
use super::connection::{ConnectTo, Target};
use super::error::Fault;
use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState, View};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};

/// The timeout for one node's response. A probe of the event store takes two rounds of requests, and both must fit
/// within the timeout of one event store call.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The same during a discovery, which waits this long only if no node responds.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the leader's own response after another node's. They are about equally far away.
const LEADER_GRACE: Duration = Duration::from_millis(200);
/// How long the first client of a direct host waits to learn that this host is nearby.
const NEARBY: Duration = Duration::from_millis(200);
/// The time for connecting to a nearby node. Gossip or a redirect may name a frozen one.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The time for a connection over a long or unknown distance. With TLS, it takes up to five round trips.
pub(super) const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(4);

/// Where a new client starts.
#[derive(Debug, PartialEq)]
enum Route {
    /// The leader, or a node that can redirect to it.
    Node(Address),
    /// The client library's own discovery, because a proxy may pass only gRPC.
    Library,
}

/// The seed nodes for one event store's clients.
pub(super) struct Seeds {
    target: Target,
    nodes: HttpAdmin,
    discovered: Mutex<Discovered>,
}

/// What earlier discoveries found.
#[derive(Default)]
struct Discovered {
    /// The members that were alive.
    members: BTreeSet<Address>,
    /// How long the first response took, which is at least two round trips.
    response_time: Option<Duration>,
}

impl Seeds {
    /// # Errors
    /// Fails if no client can be created for the target.
    pub(super) fn new(target: Target) -> Result<Self, ClientConfigError> {
        target.settings(ConnectTo::Leader(&target.hosts), CONNECT_TIMEOUT_MAX)?;
        let nodes = nodes_of(&target, NODE_TIMEOUT, None)?;
        Ok(Self { target, nodes, discovered: Mutex::default() })
    }

    /// The parsed connection settings.
    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    /// The client for calls to individual event store nodes.
    pub(super) fn nodes(&self) -> &HttpAdmin {
        &self.nodes
    }

    fn discovered(&self) -> MutexGuard<'_, Discovered> {
        self.discovered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The members that were alive at the last discovery. Empty if no discovery was needed.
    pub(super) fn members(&self) -> BTreeSet<Address> {
        self.discovered().members.clone()
    }

    /// The time that a client gets to connect to a node that may be frozen, given the measured distance.
    pub(super) fn connect_timeout(&self) -> Duration {
        // A connection may show that the distance has grown, although no response has arrived in time.
        let measured =
            self.discovered().response_time.map(|time| time.max(self.nodes.connect_time().unwrap_or_default()));
        measured.map_or(CONNECT_TIMEOUT_MAX, |time| CONNECT_TIMEOUT_MAX.min(CONNECT_TIMEOUT_MIN + 3 * time))
    }

    /// The only host, if it is called without a discovery.
    fn direct_host(&self) -> Option<&Address> {
        self.target.hosts.first().filter(|_| self.target.hosts.len() == 1 && !self.target.discover)
    }

    /// The settings for a new client of the leader.
    pub(super) async fn settings(&self) -> Result<ClientSettings, Fault> {
        let route = match self.direct_host() {
            Some(host) => {
                if self.discovered().response_time.is_none() {
                    timeout(NEARBY, self.check_redirect()).await.unwrap_or(Ok(()))?;
                }
                Route::Node(host.clone())
            }
            None => self.discover().await?,
        };
        let settings = match &route {
            Route::Node(node) => self.target.settings(ConnectTo::Known(node), self.connect_timeout()),
            Route::Library => self.target.settings(ConnectTo::Leader(&self.target.hosts), NODE_TIMEOUT),
        };
        settings.map_err(|error| Fault::NoClient(error.to_string()))
    }

    /// Checks that a client could follow the redirect of a direct host, and measures the distance. If that host is silent,
    /// the client reports it.
    pub(super) async fn check_redirect(&self) -> Result<(), Fault> {
        let (Some(host), started) = (self.direct_host(), Instant::now()) else { return Ok(()) };
        let response = timeout(NODE_TIMEOUT, self.nodes.gossip(host)).await;
        let Ok(response @ (Ok(_) | Err(NodeError::Status { .. }))) = response else { return Ok(()) };
        self.discovered().response_time = Some(started.elapsed());
        let Ok(view) = response else { return Ok(()) };
        leaders(&view).filter(|leader| leader.address != view.server).try_for_each(|leader| followable(&leader.address))
    }

    async fn discover(&self) -> Result<Route, Fault> {
        let (started, mut views, mut errors) = (Instant::now(), Vec::new(), Vec::new());
        let (mut responses, mut limit) = (std::pin::pin!(self.ask_all()), Duration::MAX);
        while let Ok(Some(response)) = timeout(limit.saturating_sub(started.elapsed()), responses.next()).await {
            let Ok(view) = response.map_err(|error| errors.push(error)) else { continue };
            if views.is_empty() {
                self.discovered().response_time = Some(started.elapsed());
                limit = started.elapsed() + LEADER_GRACE;
            }
            if leaders(&view).any(|leader| leader.address == view.server) {
                self.discovered().members = live_members(&view).collect();
                return followable(&view.server).map(|()| Route::Node(view.server));
            }
            views.push(view);
        }
        let Some(best_connected) = views.iter().max_by_key(|view| live_members(view).count()) else {
            return unreachable(&errors).map_or(Ok(Route::Library), Err);
        };
        // The known members are kept, because an isolated node reports only itself.
        self.discovered().members.extend(views.iter().flat_map(live_members));
        let leader = views.iter().flat_map(leaders).max_by_key(|leader| leader.epoch);
        let node = leader.map_or(&best_connected.server, |leader| &leader.address);
        followable(node).map(|()| Route::Node(node.clone()))
    }

    /// Reads the gossip of the configured hosts and the known members, each with its own timeout.
    fn ask_all(&self) -> impl Stream<Item = Result<View, NodeError>> {
        let gossip = |mut nodes: HttpAdmin, node: Address| async move {
            nodes.time_out = DISCOVERY_TIMEOUT;
            nodes.gossip(&node).await
        };
        let mut nodes = self.members();
        // While no member is known, query every address that the name resolves to.
        let name = self.target.hosts.first().filter(|_| self.target.discover && nodes.is_empty());
        nodes.extend(self.target.hosts.iter().filter(|_| name.is_none()).cloned());
        let of_name = async move {
            let Some(name) = name else { return FuturesUnordered::new() };
            let each = self.clients_per_address(name).await;
            let each = if each.is_empty() { vec![self.nodes.clone()] } else { each };
            each.into_iter().map(|nodes| gossip(nodes, name.clone())).collect()
        };
        let of_nodes: FuturesUnordered<_> = nodes.into_iter().map(|node| gossip(self.nodes.clone(), node)).collect();
        stream::select(of_nodes, of_name.flatten_stream())
    }

    /// Creates a client for each address of a name that resolves to several, because the first address may accept
    /// connections and never respond.
    async fn clients_per_address(&self, host: &Address) -> Vec<HttpAdmin> {
        let found = self.nodes.resolve(&host.host).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot resolve the event store's host name");
            Vec::new()
        });
        if found.len() < 2 {
            return Vec::new();
        }
        let of = |ip: IpAddr| nodes_of(&self.target, NODE_TIMEOUT, Some((&host.host, ip)));
        found
            .into_iter()
            .filter_map(|ip| of(ip).inspect_err(|error| tracing::warn!(%error, %ip, "cannot create a client")).ok())
            .collect()
    }
}

/// Creates a client for individual event store nodes. `at` pins a host name to one of its IP addresses.
pub(super) fn nodes_of(
    target: &Target,
    time_out: Duration,
    at: Option<(&str, IpAddr)>,
) -> Result<HttpAdmin, ClientConfigError> {
    let Target { tls, verify, ca_file, credentials, .. } = target;
    let at = at.map(|(name, ip)| (name.to_owned(), ip));
    let settings =
        HttpSettings { tls: *tls, verify: *verify, ca_file: ca_file.clone(), cluster_dns: None, time_out, at };
    HttpAdmin::with(settings, credentials.clone(), NodeOwner::Store)
}

fn live_members(view: &View) -> impl Iterator<Item = Address> {
    view.members.iter().filter(|member| member.is_alive).map(|member| member.address.clone())
}

fn leaders(view: &View) -> impl Iterator<Item = &MemberEntry> {
    view.members.iter().filter(|member| member.is_alive && member.state == NodeState::Leader)
}

/// Refuses an IPv6 address. It has no brackets in a redirect, and the `eventstore` crate then panics.
fn followable(address: &Address) -> Result<(), Fault> {
    if !address.host.contains(':') {
        return Ok(());
    }
    Err(Fault::NoClient(format!(
        "a node advertises the IPv6 address {address}, which the client library cannot follow; make the nodes advertise \
         host names (AdvertiseHostToClientAs), or use another event store"
    )))
}

/// The fault if every node refused the connection or timed out.
fn unreachable(errors: &[NodeError]) -> Option<Fault> {
    let cause = |error: &NodeError| match error {
        NodeError::Refused { .. } => Some("was refused"),
        NodeError::TimedOut { .. } => Some("timed out"),
        NodeError::Tls { .. } | NodeError::Status { .. } | NodeError::Other { .. } => None,
    };
    let causes = Vec::from_iter(errors.iter().map(cause).collect::<Option<BTreeSet<_>>>()?);
    Some(Fault::NotConnected(format!("every connection {}", causes.join(" or "))))
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::get;
    use serde_json::json;
    use std::sync::Arc;
    use tokio::sync::Notify;
    use uuid::Uuid;

    use super::*;

    /// Whether a node responds before or after the other one.
    #[derive(Clone)]
    enum Turn {
        First(Arc<Notify>),
        Second(Arc<Notify>),
    }

    /// Serves `/gossip` with members given by port and state. A state in parentheses marks a dead member.
    async fn serve(listener: tokio::net::TcpListener, turn: Turn, members: &[(u16, &str)]) {
        let of = |(port, state): &(u16, &str)| {
            json!({
                "instanceId": Uuid::from_u128(if state.contains("Manager") { 0 } else { u128::from(*port) }),
                "timeStamp": "now", "state": state.trim_matches(['(', ')']),
                "isAlive": !state.starts_with('('), "httpEndPointIp": "127.0.0.1", "httpEndPointPort": port,
                "nodePriority": 0, "isReadOnlyReplica": false
            })
        };
        let (members, port) = (Vec::from_iter(members.iter().map(of)), listener.local_addr().unwrap().port());
        let view = json!({ "members": members, "serverIp": "127.0.0.1", "serverPort": port }).to_string();
        let handler = move || async move {
            match turn {
                Turn::First(responded) => responded.notify_one(),
                Turn::Second(responded) => responded.notified().await,
            }
            view
        };
        let app = Router::new().route("/gossip", get(handler));
        tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    }

    async fn listen() -> (tokio::net::TcpListener, u16) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        (listener, port)
    }

    fn ports(members: BTreeSet<Address>) -> BTreeSet<u16> {
        members.into_iter().map(|m| m.port).collect()
    }

    /// The node restarted and its peers reject its certificate, so its gossip names no other live member.
    #[tokio::test]
    async fn isolated_node_does_not_hide_the_other_members() {
        for leader in ["Leader", "Unknown"] {
            let ((alone, a), (listener, b)) = (listen().await, listen().await);
            let responded = Arc::new(Notify::new());
            serve(alone, Turn::First(responded.clone()), &[(a, "DiscoverLeader"), (b, "Manager"), (3, "(Manager)")])
                .await;
            serve(listener, Turn::Second(responded), &[(a, "(Unknown)"), (b, leader), (3, "Follower")]).await;
            let seeds =
                Seeds::new(Target::parse(&format!("esdb+discover://127.0.0.1:{a}?tls=false")).unwrap()).unwrap();
            seeds.discovered().members.insert(Address::new("127.0.0.1", b));
            let route = seeds.discover().await.unwrap();
            assert_eq!(route, Route::Node(Address::new("127.0.0.1", b)));
            let found = ports(seeds.members());
            let wanted = if leader == "Leader" { BTreeSet::from([b, 3]) } else { BTreeSet::from([a, b, 3]) };
            assert_eq!(found, wanted, "{leader}");
        }
    }

    #[tokio::test]
    async fn a_leader_that_reports_itself_is_preferred_to_one_that_a_peer_reports() {
        for state in ["Leader", "Unknown"] {
            let ((stale, a), (listener, b), responded) = (listen().await, listen().await, Arc::new(Notify::new()));
            serve(stale, Turn::First(responded.clone()), &[(a, "Follower"), (b, "Follower"), (3, "Leader")]).await;
            serve(listener, Turn::Second(responded), &[(a, "Follower"), (b, state), (3, "(Leader)")]).await;
            let target = Target::parse(&format!("esdb://127.0.0.1:{a},127.0.0.1:{b}?tls=false")).unwrap();
            let found = Seeds::new(target).unwrap().discover().await.unwrap();
            assert_eq!(found, Route::Node(Address::new("127.0.0.1", if state == "Leader" { b } else { 3 })));
        }
    }

    /// The client library applies that timeout to a redirect, which may name a frozen leader.
    #[tokio::test]
    async fn the_connect_timeout_of_every_client_follows_the_distance() {
        let (listener, port) = listen().await;
        serve(listener, Turn::First(Arc::default()), &[(port, "Leader")]).await;
        for scheme in ["esdb", "esdb+discover"] {
            let seeds = Seeds::new(Target::parse(&format!("{scheme}://127.0.0.1:{port}?tls=false")).unwrap()).unwrap();
            let started = Instant::now();
            let found = seeds.settings().await.unwrap().gossip_timeout();
            let took = started.elapsed();
            assert!(took >= NEARBY || found <= CONNECT_TIMEOUT_MIN + 3 * took, "{scheme}: {found:?} after {took:?}");
            seeds.check_redirect().await.unwrap();
            assert!(seeds.nodes().connect_time().is_some_and(|time| time <= started.elapsed()), "{scheme}");
        }
    }

    #[tokio::test]
    async fn host_name_can_be_pinned_to_one_address() {
        let (listener, port) = listen().await;
        serve(listener, Turn::First(Arc::default()), &[(port, "Leader")]).await;
        let target = Target::parse("esdb+discover://store.invalid?tls=false").unwrap();
        let client_for =
            |ip: &str| nodes_of(&target, NODE_TIMEOUT, Some(("store.invalid", ip.parse().unwrap()))).unwrap();
        let node = Address::new("store.invalid", port);
        assert_eq!(client_for("127.0.0.1").gossip(&node).await.unwrap().members.len(), 1);
        assert!(client_for("127.0.0.9").gossip(&node).await.is_err(), "that address has no listener");
    }
}
