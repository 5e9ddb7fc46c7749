//! Chooses the seed nodes through which a new client discovers the leader.
//!
//! With `esdb+discover://name`, the `eventstore` crate dials the name's addresses in sequence and gives up after a
//! second. One stopped machine that drops packets can therefore cut the client off from the whole event store. This
//! module queries the members concurrently instead, and gives each client the live members.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use eventstore::ClientSettings;
use futures::future::select_ok;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout_at};

use super::admin::{HttpAdmin, NodeOwner};
use super::clients::HttpSettings;
use super::config::ClientConfigError;
use super::connection::{ConnectTo, Target};
use esdb_rollout_core::domain::cluster::{NodeState, View};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::ClusterAdmin;

/// The timeout for one node's response. A probe of the event store takes two rounds of requests, and both must fit
/// within the timeout of one event store call.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long to wait for a response that names a leader, after receiving one that names none. A healthy node takes
/// milliseconds.
const LEADER_GRACE: Duration = Duration::from_millis(200);
/// How long the check for IPv6 addresses may delay a new client.
const IPV6_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The seed nodes for one event store's clients.
pub(super) struct Seeds {
    target: Target,
    nodes: HttpAdmin,
    /// The client settings derived from the connection string alone.
    configured: ClientSettings,
    /// The members that were alive at the last discovery.
    members: Mutex<BTreeSet<Address>>,
    /// Whether gossip has shown that no member advertises an IPv6 address.
    is_free_of_ipv6: AtomicBool,
}

impl Seeds {
    /// # Errors
    /// Fails if no client can be created for the target.
    pub(super) fn new(target: Target) -> Result<Self, ClientConfigError> {
        let configured = target.settings(ConnectTo::Leader(&target.hosts))?;
        let nodes = nodes_of(&target, NODE_TIMEOUT, None)?;
        Ok(Self { target, nodes, configured, members: Mutex::default(), is_free_of_ipv6: AtomicBool::default() })
    }

    /// The parsed connection settings.
    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    /// The client for calls to individual event store nodes.
    pub(super) fn nodes(&self) -> &HttpAdmin {
        &self.nodes
    }

    /// The members that were alive at the last discovery. Empty if no discovery was needed.
    pub(super) fn members(&self) -> BTreeSet<Address> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The settings for a new client of the leader. Each discovery step is limited to the timeout for one node.
    ///
    /// # Errors
    /// Describes why no client could reach the leader.
    pub(super) async fn settings(&self) -> Result<ClientSettings, String> {
        let (unusable, settings) = tokio::join!(self.unusable_address(), self.discovered_settings());
        let Some(address) = unusable else { return Ok(settings) };
        Err(format!(
            "a node advertises the IPv6 address {address}, which the client library cannot follow; make the nodes \
             advertise host names (AdvertiseHostToClientAs), or use another event store"
        ))
    }

    /// The leader's address, if it is IPv6 and the client would take it from gossip or a redirect. Those have no
    /// brackets, and the `eventstore` crate then panics. Without a leader, it may choose any member.
    async fn unusable_address(&self) -> Option<Address> {
        if self.is_free_of_ipv6.load(Ordering::Relaxed) {
            return None;
        }
        let Target { hosts, discover, .. } = &self.target;
        // If no host responds, the client reports that.
        let first = select_ok(hosts.iter().map(|host| self.nodes.gossip(host)));
        let (view, _) = tokio::time::timeout(IPV6_CHECK_TIMEOUT, first).await.ok()?.ok()?;
        let is_ipv6 = |address: &&Address| address.host.contains(':');
        let any = view.members.iter().map(|member| &member.address).find(is_ipv6);
        self.is_free_of_ipv6.store(any.is_none(), Ordering::Relaxed);
        let leader = view.members.iter().find(|m| m.is_alive && m.state == NodeState::Leader).map(|m| &m.address);
        let is_direct = hosts.len() == 1 && !discover && leader.is_none_or(|leader| *leader == view.server);
        leader.or(any).filter(is_ipv6).filter(|_| !is_direct).cloned()
    }

    async fn discovered_settings(&self) -> ClientSettings {
        if let Some(leader) = self.leader_from_authenticated_gossip().await {
            match self.target.settings(ConnectTo::Known(&leader)) {
                Ok(settings) => return settings,
                Err(error) => tracing::warn!(%error, %leader, "cannot configure a client for the event store's leader"),
            }
        }
        if !self.target.discover {
            return self.configured.clone();
        }
        let members = self.discover_members(self.members()).await;
        self.members.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&members);
        let members: Vec<Address> = members.into_iter().collect();
        if members.is_empty() {
            return self.configured.clone();
        }
        self.target.settings(ConnectTo::Leader(&members)).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot configure a client with the discovered members; using the host name");
            self.configured.clone()
        })
    }

    /// Finds the leader if gossip requires authentication, because the client library reads gossip anonymously.
    async fn leader_from_authenticated_gossip(&self) -> Option<Address> {
        if self.target.credentials.is_none() || (self.target.hosts.len() == 1 && !self.target.discover) {
            return None;
        }
        let nodes: BTreeSet<Address> = self.target.hosts.iter().cloned().chain(self.members()).collect();
        let until = Instant::now() + NODE_TIMEOUT;
        let mut auth_checks: FuturesUnordered<_> =
            nodes.iter().map(|node| self.nodes.gossip_requires_auth(node)).collect();
        loop {
            match timeout_at(until, auth_checks.next()).await {
                Ok(Some(Ok(true))) => break,
                Ok(Some(Err(_))) => {}
                Ok(Some(Ok(false)) | None) | Err(_) => return None,
            }
        }
        let mut views: FuturesUnordered<_> = nodes.iter().map(|node| self.nodes.gossip(node)).collect();
        while let Ok(Some(view)) = timeout_at(until, views.next()).await {
            let Ok(view) = view else { continue };
            if let Some(leader) = view.members.iter().find(|m| m.is_alive && m.state == NodeState::Leader) {
                self.members.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&live_members(&view));
                return Some(leader.address.clone());
            }
        }
        None
    }

    /// Returns the live members according to a node that knows a leader. Failing that, returns the union of all
    /// responses and `known`, because an isolated node reports only itself.
    async fn discover_members(&self, known: BTreeSet<Address>) -> BTreeSet<Address> {
        let read_gossip = |nodes: HttpAdmin, node: Address| async move { nodes.gossip(&node).await };
        let of_members: FuturesUnordered<_> =
            known.iter().map(|node| read_gossip(self.nodes.clone(), node.clone())).collect();
        let of_names = async {
            let mut requests = Vec::new();
            for host in &self.target.hosts {
                // While no member is known, query every address that the name resolves to. Once members are known,
                // their gossip lists the other nodes.
                let each = if known.is_empty() { self.clients_per_address(host).await } else { Vec::new() };
                let each = if each.is_empty() { vec![self.nodes.clone()] } else { each };
                requests.extend(each.into_iter().map(|nodes| read_gossip(nodes, host.clone())));
            }
            requests.into_iter().collect::<FuturesUnordered<_>>()
        };
        let mut responses = std::pin::pin!(stream::select(of_members, of_names.flatten_stream()));
        let mut until = Instant::now() + NODE_TIMEOUT;
        let mut found = known.clone();
        while let Ok(Some(response)) = timeout_at(until, responses.next()).await {
            match response {
                Ok(view) if view.members.iter().any(|m| m.is_alive && m.state == NodeState::Leader) => {
                    return live_members(&view);
                }
                Ok(view) => {
                    found.extend(live_members(&view));
                    until = until.min(Instant::now() + LEADER_GRACE);
                }
                Err(error) => tracing::debug!(%error, "cannot read gossip from an event store node"),
            }
        }
        found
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

/// The live members of a view, except IPv6 addresses, which the `eventstore` crate cannot parse in a list of hosts.
fn live_members(view: &View) -> BTreeSet<Address> {
    let members = view.members.iter().filter(|m| m.is_alive);
    members.map(|m| m.address.clone()).filter(|address| !address.host.contains(':')).collect()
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
        let members: Vec<_> = members.iter().map(of).collect();
        let view = json!({ "members": members, "serverIp": "127.0.0.1", "serverPort": 1 }).to_string();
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
            let known = BTreeSet::from([Address::new("127.0.0.1", b)]);
            let found = ports(seeds.discover_members(known).await);
            let wanted = if leader == "Leader" { BTreeSet::from([b, 3]) } else { BTreeSet::from([a, b, 3]) };
            assert_eq!(found, wanted, "{leader}");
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
