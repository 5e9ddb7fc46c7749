//! Implements [`ClusterAdmin`]: calls to individual nodes over HTTP, or over gRPC if an HTTP route is disabled.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use reqwest::{Method, StatusCode};

use super::admin::{HttpAdmin, refused_with, unreadable};
use super::unary::{Empty, SetNodePriorityReq};
use super::{gossip, metrics, projections, subscription_groups};
use esdb_rollout_core::domain::cluster::{ReplicaSubscription, ServerVersion, View};
use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::domain::gossip_calls::GossipCalls;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::license::License;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use esdb_rollout_core::domain::survey_details::NodeOptions;
use esdb_rollout_core::domain::usage::Usage;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};

impl HttpAdmin {
    /// Reads and parses a node's `/stats`. Returns `None` if the endpoint is disabled or denied to this user.
    async fn statistics<T>(&self, node: &Address, parse: fn(&[u8]) -> Option<T>) -> Result<Option<T>, NodeError> {
        match self.get(node, "/stats", self.credentials.as_ref()).await {
            Ok(body) => Ok(parse(&body)),
            Err(NodeError::Status { status: 401 | 403 | 404, .. }) => Ok(None),
            Err(e) => Err(e),
        }
    }
}

#[async_trait]
impl ClusterAdmin for HttpAdmin {
    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        Ok(self.gossip_with_placeholders(node).await?.view)
    }

    fn uses_tls(&self) -> bool {
        self.tls
    }

    fn node_time(&self) -> Option<jiff::Timestamp> {
        self.clock.now()
    }

    fn connect_time(&self) -> Option<Duration> {
        self.clients.connect_time.latest()
    }

    async fn gossip_with_placeholders(&self, node: &Address) -> Result<Gossip, NodeError> {
        // Try anonymously first, because a node that cannot verify credentials responds with 401 or 503.
        match self.read_gossip(node, None).await {
            Err(NodeError::Status { status: 401 | 403, .. }) if self.credentials.is_some() => {
                self.read_gossip(node, self.credentials.as_ref()).await
            }
            response => response,
        }
    }

    async fn has_users(&self, node: &Address) -> Result<bool, NodeError> {
        // The route is anonymous, and a node that cannot verify credentials would respond with 401 or 503.
        let body = self.get(node, "/info", None).await?;
        let info: serde_json::Value = serde_json::from_slice(&body).map_err(|e| unreadable(node, "GET /info", e))?;
        Ok(info["authentication"]["type"] != "insecure")
    }

    async fn live(&self, node: &Address) -> Result<bool, NodeError> {
        let (status, _) = self.send(node, Method::GET, "/health/live", None).await?;
        match status {
            StatusCode::NO_CONTENT | StatusCode::OK => Ok(true),
            StatusCode::SERVICE_UNAVAILABLE => Ok(false),
            other => Err(refused_with(node, "GET /health/live".to_owned(), other.as_u16())),
        }
    }

    async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError> {
        match self.get(node, "/info/options", self.credentials.as_ref()).await {
            Ok(body) => gossip::parse_cluster_size(&body).map_err(|e| unreadable(node, "GET /info/options", e)),
            Err(NodeError::Status { status: 404, .. }) => Ok(None),
            Err(e) => Err(e),
        }
    }

    async fn options(&self, node: &Address) -> Result<Option<NodeOptions>, NodeError> {
        let body = self.get(node, "/info/options", self.credentials.as_ref()).await?;
        let flag = |name| gossip::parse_flag(&body, name).map_err(|e| unreadable(node, "GET /info/options", e));
        Ok(Some(NodeOptions {
            is_in_memory: flag("MemDb")?,
            is_archiver: flag("Archiver")?,
            is_data_plane_node: flag("IsDataPlaneNode")?,
        }))
    }

    async fn replication(&self, node: &Address) -> Result<Vec<ReplicaSubscription>, NodeError> {
        let body = self.get(node, "/stats/replication", self.credentials.as_ref()).await?;
        gossip::parse_replication(&body).map_err(|e| unreadable(node, "GET /stats/replication", e))
    }

    async fn scavenge(&self, node: &Address) -> Result<Option<String>, NodeError> {
        let path = "/admin/scavenge/current";
        let body = self.get(node, path, self.credentials.as_ref()).await?;
        gossip::parse_scavenge(&body).ok_or_else(|| unreadable(node, path, self.quote(&body)))
    }

    async fn start_scavenge(&self, node: &Address, how: &Scavenge, sync_only: bool) -> Result<String, NodeError> {
        self.begin_scavenge(node, how, sync_only).await
    }

    async fn stop_scavenge(&self, node: &Address, id: &str) -> Result<(), NodeError> {
        self.end_scavenge(node, id).await
    }

    async fn last_scavenge(&self, node: &Address) -> Result<Option<LastScavenge>, NodeError> {
        self.read_last_scavenge(node).await
    }

    async fn auto_scavenge(&self, node: &Address) -> Result<Option<AutoScavenge>, NodeError> {
        self.read_auto_scavenge(node).await
    }

    async fn scavenged(&self, node: &Address, id: &str) -> Result<Option<Scavenged>, NodeError> {
        self.end_of_scavenge(node, id).await
    }

    async fn projections(&self, leader: &Address) -> Result<BTreeMap<String, String>, NodeError> {
        projections::statuses(self, leader).await
    }

    async fn subscription_groups(&self, leader: &Address) -> Result<BTreeMap<String, u32>, NodeError> {
        subscription_groups::connections(self, leader).await
    }

    async fn process_start(&self, node: &Address) -> Result<Option<jiff::Timestamp>, NodeError> {
        self.statistics(node, gossip::parse_process_start).await
    }

    async fn tls_mismatch(&self, node: &Address) -> Option<bool> {
        self.required_tls_setting(node).await
    }

    async fn disk(&self, node: &Address) -> Result<Option<Disk>, NodeError> {
        let disk = self.statistics(node, gossip::parse_disk).await?;
        if disk.as_ref().is_none_or(|disk| disk.mount != "/") {
            return Ok(disk);
        }

        // Some server versions always report `/` as the disk. Ignore their report, or an upgrade to such a version
        // would look like a lost volume.
        let version = gossip::parse_version(&self.get_authenticated(node, "/info").await?);
        if version.is_some_and(ServerVersion::always_reports_root_disk) {
            return Ok(None);
        }
        Ok(disk)
    }

    async fn license(&self, node: &Address) -> Result<License, NodeError> {
        match self.get_authenticated(node, "/license").await {
            Ok(body) if gossip::is_license_validated(&body) => Ok(License::Validated),
            Ok(_) => Ok(License::Temporary),
            Err(NodeError::Status { status: 404, .. }) => Ok(License::Absent),
            Err(error) => Err(error),
        }
    }

    async fn gossip_calls(&self, node: &Address) -> Result<Option<GossipCalls>, NodeError> {
        match self.get_authenticated(node, "/metrics").await {
            Ok(body) => Ok(metrics::gossip_calls(&body)),
            Err(NodeError::Status { status: 401 | 403 | 404, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn usage(&self, node: &Address) -> Result<Option<Usage>, NodeError> {
        self.statistics(node, gossip::parse_usage).await
    }

    async fn set_priority(&self, node: &Address, priority: i32) -> Result<(), NodeError> {
        let path = format!("/admin/node/priority/{priority}");
        self.post_admin(node, &path, "SetNodePriority", &SetNodePriorityReq { priority }).await
    }

    async fn resign(&self, node: &Address) -> Result<(), NodeError> {
        self.post_admin(node, "/admin/node/resign", "ResignNode", &Empty {}).await
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, NodeError> {
        let node = Address::new(host, 0);
        match tokio::time::timeout(self.time_out, tokio::net::lookup_host((host, 0))).await {
            Err(_) => Err(NodeError::TimedOut { node, after_ms: self.time_out_ms() }),
            Ok(Err(e)) => Err(NodeError::Other { node, what: format!("resolving `{host}`"), found: e.to_string() }),
            Ok(Ok(found)) => {
                let addresses: BTreeSet<IpAddr> = found.map(|a| a.ip()).collect();
                Ok(addresses.into_iter().collect())
            }
        }
    }
}
