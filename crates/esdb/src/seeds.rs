//! Finds the event store's leader for a new client.
//!
//! The `eventstore` crate asks one seed after another, anonymously, and believes the first that responds. A stopped
//! machine or a distant one uses up its time. This module asks all nodes concurrently, and gives the client one address.
//!
//! The client connects in a background task that outlives a call's timeout. The wait for a node that may be frozen
//! grows with the fastest node's response time.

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
use super::leader_search::{LeaderSearch, leaders, names_as_leader};
use esdb_rollout_core::domain::cluster::View;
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

/// One node's response during a discovery.
struct GossipResponse {
    is_from_configured_host: bool,
    view: Result<View, NodeError>,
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
    voters: BTreeSet<Address>,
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
        match measured {
            Some(time) => CONNECT_TIMEOUT_MAX.min(CONNECT_TIMEOUT_MIN + 3 * time),
            None => CONNECT_TIMEOUT_MAX,
        }
    }

    /// The only host, if it is called without a discovery.
    fn direct_host(&self) -> Option<&Address> {
        match self.target.hosts.as_slice() {
            [host] if !self.target.discover => Some(host),
            _ => None,
        }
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

    /// Checks that a client could follow the redirect of a direct host, and measures the distance.
    pub(super) async fn check_redirect(&self) -> Result<(), Fault> {
        let Some(host) = self.direct_host() else { return Ok(()) };

        let started = Instant::now();
        let view = match timeout(NODE_TIMEOUT, self.nodes.gossip(host)).await {
            Ok(Ok(view)) => Some(view),
            // An error status also shows the distance.
            Ok(Err(NodeError::Status { .. })) => None,
            // If the host is unresponsive, the client reports it.
            Ok(Err(_)) | Err(_) => return Ok(()),
        };
        self.discovered().response_time = Some(started.elapsed());

        let Some(view) = view else { return Ok(()) };
        for leader in leaders(&view) {
            if leader.address != view.server {
                followable(&leader.address)?;
            }
        }
        Ok(())
    }

    async fn discover(&self) -> Result<Route, Fault> {
        let search = match self.search().await {
            Ok(search) => search,
            Err(errors) => match unreachable(&errors) {
                Some(fault) => return Err(fault),
                None => return Ok(Route::Library),
            },
        };

        let mut discovered = self.discovered();
        if let Some(view) = search.certain_leader() {
            discovered.members = live_members(view).collect();
            discovered.voters = voters(view).collect();
            return route_to(&view.server);
        }

        // The known members are kept, because an isolated node reports only itself.
        discovered.members.extend(search.trusted_views().flat_map(live_members));
        discovered.voters.extend(search.trusted_views().flat_map(voters));

        if let Some(leader) = search.reported_leader() {
            return route_to(leader);
        }
        if let Some(best_connected) = search.of_hosts.iter().max_by_key(|view| live_members(view).count()) {
            return route_to(&best_connected.server);
        }
        Err(Fault::NotConnected("no configured host responds, and no majority of the voters reports a leader".into()))
    }

    /// Collects gossip until the leader is certain, or further responses are overdue. `Err`: no node has responded.
    async fn search(&self) -> Result<LeaderSearch, Vec<NodeError>> {
        let mut search = LeaderSearch { voters: self.discovered().voters.clone(), ..LeaderSearch::default() };
        let started = Instant::now();
        let mut errors = Vec::new();
        let mut limit = Duration::MAX;
        let mut responses = std::pin::pin!(self.ask_all());

        while let Ok(Some(response)) = timeout(limit.saturating_sub(started.elapsed()), responses.next()).await {
            match response.view {
                Ok(view) if response.is_from_configured_host => search.of_hosts.push(view),
                Ok(view) => search.of_members.push(view),
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            }

            if limit == Duration::MAX && search.has_enough_responses() {
                self.discovered().response_time = Some(started.elapsed());
                limit = started.elapsed() + LEADER_GRACE;
            }
            if search.certain_leader().is_some() {
                break;
            }
        }

        if search.of_hosts.is_empty() && search.of_members.is_empty() { Err(errors) } else { Ok(search) }
    }

    /// Reads the gossip of the configured hosts and the known members, each with its own timeout.
    fn ask_all(&self) -> impl Stream<Item = GossipResponse> {
        let hosts = &self.target.hosts;
        let gossip = move |mut client: HttpAdmin, node: Address| async move {
            client.time_out = DISCOVERY_TIMEOUT;
            GossipResponse { is_from_configured_host: hosts.contains(&node), view: client.gossip(&node).await }
        };

        let mut nodes = self.members();
        nodes.extend(self.discovered().voters.iter().chain(hosts).cloned());

        // Query every address that the name resolves to.
        let discovery_name = if self.target.discover { hosts.first() } else { None };
        nodes.retain(|node| Some(node) != discovery_name);
        let of_name = async move {
            let Some(name) = discovery_name else { return FuturesUnordered::new() };
            let mut clients = self.clients_per_address(name).await;
            if clients.is_empty() {
                clients.push(self.nodes.clone());
            }
            clients.into_iter().map(|client| gossip(client, name.clone())).collect()
        };

        let of_nodes: FuturesUnordered<_> = nodes.into_iter().map(|node| gossip(self.nodes.clone(), node)).collect();
        stream::select(of_nodes, of_name.flatten_stream())
    }

    /// The view of a node, unless it is detached.
    pub(super) async fn view_of(&self, node: &Address) -> Result<View, String> {
        let view = self.nodes.gossip(node).await.map_err(|error| error.to_string())?;
        if self.is_detached(node, &view) { Err(format!("{node} has left the event store")) } else { Ok(view) }
    }

    /// Whether the node that gave this view is not configured, and has left the event store to run as a single node.
    pub(super) fn is_detached(&self, node: &Address, view: &View) -> bool {
        !self.target.hosts.contains(node) && view.members.len() == 1 && names_as_leader(view, &view.server)
    }

    /// Creates a client for each address of a name that resolves to several, because the first address may accept
    /// connections and never respond.
    async fn clients_per_address(&self, host: &Address) -> Vec<HttpAdmin> {
        let ips = match self.nodes.resolve(&host.host).await {
            Ok(ips) => ips,
            Err(error) => {
                tracing::debug!(%error, "cannot resolve the event store's host name");
                return Vec::new();
            }
        };
        if ips.len() < 2 {
            return Vec::new();
        }

        let mut clients = Vec::new();
        for ip in ips {
            match nodes_of(&self.target, NODE_TIMEOUT, Some((&host.host, ip))) {
                Ok(client) => clients.push(client),
                Err(error) => tracing::warn!(%error, %ip, "cannot create a client"),
            }
        }
        clients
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
    HttpAdmin::with_settings(settings, credentials.clone(), NodeOwner::Store)
}

fn live_members(view: &View) -> impl Iterator<Item = Address> {
    view.members.iter().filter(|member| member.is_alive).map(|member| member.address.clone())
}

/// The voters, including those that are down, because they may be back at the next discovery.
fn voters(view: &View) -> impl Iterator<Item = Address> {
    view.members.iter().filter(|member| !member.is_read_only_replica).map(|member| member.address.clone())
}

fn route_to(node: &Address) -> Result<Route, Fault> {
    followable(node)?;
    Ok(Route::Node(node.clone()))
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
    let mut causes = BTreeSet::new();
    for error in errors {
        let cause = match error {
            NodeError::Refused { .. } => "was refused",
            NodeError::TimedOut { .. } => "timed out",
            NodeError::Tls { .. } | NodeError::Status { .. } | NodeError::Other { .. } => return None,
        };
        causes.insert(cause);
    }
    Some(Fault::NotConnected(format!("every connection {}", Vec::from_iter(causes).join(" or "))))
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
                "nodePriority": 0, "isReadOnlyReplica": state.contains("ReadOnly")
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
        let ((alone, a), (leader, b), (follower, c)) = (listen().await, listen().await, listen().await);
        let responded = Arc::new(Notify::new());
        serve(alone, Turn::First(responded.clone()), &[(a, "DiscoverLeader"), (b, "Manager"), (c, "(Manager)")]).await;
        let members = [(a, "(Unknown)"), (b, "Leader"), (c, "Follower")];
        serve(leader, Turn::Second(responded), &members).await;
        serve(follower, Turn::First(Arc::default()), &members).await;
        let seeds = Seeds::new(Target::parse(&format!("esdb+discover://127.0.0.1:{a}?tls=false")).unwrap()).unwrap();
        seeds.discovered().voters.extend([a, b, c].map(|port| Address::new("127.0.0.1", port)));
        assert_eq!(seeds.discover().await.unwrap(), Route::Node(Address::new("127.0.0.1", b)));
        assert_eq!(ports(seeds.members()), BTreeSet::from([a, b, c]));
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

    /// Seeds that have discovered the leader `a` with the voters `b` and `c` and the replica `d`, and name only `host`.
    async fn after_a_discovery(host: u16, [a, b, c, d]: [u16; 4]) -> Seeds {
        let (listener, port) = listen().await;
        let members = [(a, "Leader"), (b, "Follower"), (c, "Follower"), (d, "ReadOnlyReplica")];
        serve(listener, Turn::First(Arc::default()), &members).await;
        let naming = |port| Seeds::new(Target::parse(&format!("esdb+discover://127.0.0.1:{port}?tls=false")).unwrap());
        let earlier = naming(port).unwrap();
        earlier.discover().await.unwrap();
        Seeds { discovered: earlier.discovered, ..naming(host).unwrap() }
    }

    /// The former replica runs as a single node, and responds first. The old leader is down.
    #[tokio::test]
    async fn a_detached_member_that_leads_itself_is_not_the_event_store() {
        for (is_host_up, state) in [(true, "Leader"), (true, "Unknown"), (false, "Leader"), (false, "Unknown")] {
            let ((voter, b), (other, c), (detached, d)) = (listen().await, listen().await, listen().await);
            let down = tokio::net::TcpSocket::new_v4().unwrap();
            down.bind(([127, 0, 0, 1], 0).into()).unwrap();
            let a = down.local_addr().unwrap().port();
            let responded = Arc::new(Notify::new());
            serve(detached, Turn::First(responded.clone()), &[(d, "Leader")]).await;
            let members = [(a, "(Leader)"), (b, "Follower"), (c, state), (d, "(ReadOnlyReplica)")];
            serve(voter, Turn::Second(responded.clone()), &members).await;
            serve(other, Turn::First(Arc::default()), &members).await;
            let seeds = Arc::new(after_a_discovery(if is_host_up { b } else { a }, [a, b, c, d]).await);
            let probe = crate::node_reads::NodeReader::new(seeds.clone()).probe().await.probe;

            let expected = match (state, is_host_up) {
                ("Leader", _) => Some(c),
                (_, true) => Some(b),
                (_, false) => None,
            };
            let expected = expected.map(|port| Route::Node(Address::new("127.0.0.1", port)));
            assert_eq!(seeds.discover().await.ok(), expected, "{is_host_up} {state}");
            assert_eq!((probe.answered, probe.leader_reported), (2, state == "Leader"), "{is_host_up} {state}");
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
