//! The port for the HTTP API of a cluster's nodes. Every call addresses exactly one node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use async_trait::async_trait;

use crate::domain::cluster::{ReplicaSubscription, View};
use crate::domain::disk::Disk;
use crate::domain::gossip_calls::GossipCalls;
use crate::domain::ids::Address;
use crate::domain::license::License;
use crate::domain::membership::Gossip;
use crate::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use crate::domain::survey_details::NodeOptions;
use crate::domain::usage::Usage;

/// The error of a failed call to a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// The connection was refused, so no process is listening.
    #[error("connection to {node} refused")]
    Refused { node: Address },
    /// The node did not respond in time.
    #[error("no response from {node} within {after_ms} ms")]
    TimedOut { node: Address, after_ms: u64 },
    /// The node returned an error status, such as 401, 404 or 503.
    #[error("{node} returned status {status} for {what}")]
    Status { node: Address, what: String, status: u16 },
    /// The TLS handshake failed because of the certificate or a protocol mismatch. No request was sent.
    #[error("TLS with {node} failed: {found}")]
    Tls { node: Address, found: String },
    /// Any other error, such as a DNS failure or an unparsable response.
    #[error("{what} at {node}: {found}")]
    Other { node: Address, what: String, found: String },
}

/// The prefix of `found` in [`NodeError::Tls`] if the client uses TLS and the node does not.
pub const SPEAKS_NO_TLS: &str = "the node does not use TLS";

/// The prefix of `found` in [`NodeError::Tls`] if the node requires TLS and the client does not use it.
pub const SPEAKS_TLS_ALONE: &str = "the node requires TLS, but was called without it";

/// Queries and controls individual nodes. Read-only calls need no credentials unless stated. Every call returns within
/// the adapter's timeout (3 s by default).
#[async_trait]
pub trait ClusterAdmin: Send + Sync {
    /// The members in `GET /gossip`, without credentials. Placeholders for gossip seeds are omitted.
    async fn gossip(&self, node: &Address) -> Result<View, NodeError>;
    /// Like [`Self::gossip`], and also returns the placeholders.
    async fn gossip_with_placeholders(&self, node: &Address) -> Result<Gossip, NodeError> {
        self.gossip(node).await.map(Gossip::from)
    }
    /// Whether the nodes are called with TLS.
    fn uses_tls(&self) -> bool {
        false
    }
    /// The present time according to the latest response of any node, if there was one.
    fn node_time(&self) -> Option<jiff::Timestamp> {
        None
    }
    /// How long the latest connection to any node took, including its TLS handshake, if one has been made.
    fn connect_time(&self) -> Option<std::time::Duration> {
        None
    }
    /// Whether `GET /info` reports that the node authenticates users.
    async fn has_users(&self, _node: &Address) -> Result<bool, NodeError> {
        Ok(false)
    }
    /// `GET /health/live`: whether the node reports that it is ready. Once true, the result stays true, so it does not
    /// prove that the node has caught up.
    async fn live(&self, node: &Address) -> Result<bool, NodeError>;
    /// The configured number of voters (`ClusterSize`) from `GET /info/options`, or `None` if the node does not report
    /// it.
    async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError>;
    /// `GET /info/options`. The default implementation returns `None`, which omits the preflight checks. Needs
    /// credentials on a secure cluster.
    async fn options(&self, _node: &Address) -> Result<Option<NodeOptions>, NodeError> {
        Ok(None)
    }
    /// `GET /stats/replication`: non-empty on the leader only. Needs credentials on a secure cluster.
    async fn replication(&self, node: &Address) -> Result<Vec<ReplicaSubscription>, NodeError>;
    /// `GET /admin/scavenge/current`: the ID of the running scavenge, if any. Needs credentials on a secure cluster.
    async fn scavenge(&self, node: &Address) -> Result<Option<String>, NodeError>;
    /// Starts a scavenge and returns its ID. With `sync_only`, it goes no further than earlier scavenges on other
    /// nodes. Fails with status 400 if one is already running. Needs credentials on a secure cluster.
    async fn start_scavenge(&self, node: &Address, _how: &Scavenge, _sync_only: bool) -> Result<String, NodeError> {
        Err(scavenge_unsupported(node))
    }
    /// Stops a scavenge. The node's next scavenge resumes from that point. Needs credentials on a secure cluster.
    async fn stop_scavenge(&self, node: &Address, _id: &str) -> Result<(), NodeError> {
        Err(scavenge_unsupported(node))
    }
    /// The result of a scavenge, or `None` until the node reports it, shortly after it finishes. Needs credentials on a
    /// secure cluster.
    async fn scavenged(&self, node: &Address, _id: &str) -> Result<Option<Scavenged>, NodeError> {
        Err(scavenge_unsupported(node))
    }
    /// `GET /admin/scavenge/last`: the latest scavenge of the node's process, or `None` before 24.10. The default
    /// implementation returns `None`. Needs credentials on a secure cluster.
    async fn last_scavenge(&self, _node: &Address) -> Result<Option<LastScavenge>, NodeError> {
        Ok(None)
    }
    /// `GET /auto-scavenge/status`. `None` if the cluster lacks that feature or a license for it. The default
    /// implementation returns `None`. Needs credentials on a secure cluster.
    async fn auto_scavenge(&self, _node: &Address) -> Result<Option<AutoScavenge>, NodeError> {
        Ok(None)
    }
    /// The server's status of each continuous projection. Only the leader runs projections, and other nodes may never
    /// respond. Empty if the server runs none. The default implementation returns an empty map. Needs credentials on a
    /// secure cluster.
    async fn projections(&self, _leader: &Address) -> Result<BTreeMap<String, String>, NodeError> {
        Ok(BTreeMap::new())
    }
    /// `GET /subscriptions`: the number of connections of each persistent subscription group, by `STREAM::GROUP`. The
    /// default implementation returns an empty map. Needs credentials on a secure cluster.
    async fn subscription_groups(&self, _leader: &Address) -> Result<BTreeMap<String, u32>, NodeError> {
        Ok(BTreeMap::new())
    }
    /// The start time of the server process, by the node's clock (`GET /stats`), or `None` if the node does not report
    /// it. The default implementation returns `None`. Needs credentials on a secure cluster.
    async fn process_start(&self, _node: &Address) -> Result<Option<jiff::Timestamp>, NodeError> {
        Ok(None)
    }
    /// The node's database disk (`GET /stats`), or `None` if the node does not report it. The default implementation
    /// returns `None`. Needs credentials on a secure cluster.
    async fn disk(&self, _node: &Address) -> Result<Option<Disk>, NodeError> {
        Ok(None)
    }
    /// The resource usage of the node's machine (`GET /stats`), or `None` if the node does not report it. The default
    /// implementation returns `None`. Needs credentials on a secure cluster.
    async fn usage(&self, _node: &Address) -> Result<Option<Usage>, NodeError> {
        Ok(None)
    }
    /// The node's license (`GET /license`). The default implementation returns `Absent`. Needs credentials on a secure
    /// cluster.
    async fn license(&self, _node: &Address) -> Result<License, NodeError> {
        Ok(License::Absent)
    }
    /// The gossip calls that the node's process has counted (`GET /metrics`). `None` if it does not show its metrics to
    /// this user, or they have no series about gossip. The default implementation returns `None`. Needs credentials on
    /// a secure cluster.
    async fn gossip_calls(&self, _node: &Address) -> Result<Option<GossipCalls>, NodeError> {
        Ok(None)
    }
    /// Whether the node requires TLS, if that differs from the client's setting. The default implementation returns
    /// `None`.
    async fn tls_mismatch(&self, _node: &Address) -> Option<bool> {
        None
    }
    /// Sets the node's priority in memory. Success does not prove that it took effect.
    async fn set_priority(&self, node: &Address, priority: i32) -> Result<(), NodeError>;
    /// Requests that the node resign. Success does not prove that it did: a node that is not the leader accepts the
    /// request and ignores it.
    async fn resign(&self, node: &Address) -> Result<(), NodeError>;
    /// Resolves a host name. An IP address resolves to itself.
    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, NodeError>;
}

fn scavenge_unsupported(node: &Address) -> NodeError {
    let found = "this ClusterAdmin implementation does not support scavenges".to_owned();
    NodeError::Other { node: node.clone(), what: "scavenging".to_owned(), found }
}
