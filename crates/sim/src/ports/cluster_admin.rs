//! The `ClusterAdmin` port, implemented on the simulated nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use async_trait::async_trait;

use super::{NODE_TIMEOUT, SimPorts, Unreachable};
use crate::model::NodeIx;
use crate::world::{GossipCounts, World};
use esdb_rollout_core::domain::cluster::{ReplicaSubscription, View};
use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::domain::gossip_calls::{GossipCalls, OwnCalls};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::license::License;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use esdb_rollout_core::domain::survey_details::NodeOptions;
use esdb_rollout_core::domain::usage::Usage;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};

impl SimPorts {
    fn index(&self, node: &Address, what: &str) -> Result<NodeIx, NodeError> {
        self.world.with(|w| w.node_at(node)).ok_or_else(|| NodeError::Other {
            node: node.clone(),
            what: what.to_owned(),
            found: "no such node".to_owned(),
        })
    }

    async fn call_node<T>(
        &self,
        node: &Address,
        what: &str,
        f: impl FnOnce(&mut World, NodeIx) -> T,
    ) -> Result<T, NodeError> {
        let n = self.index(node, what)?;
        self.reach(n, NODE_TIMEOUT).await.map_err(|why| node_error(node, &why))?;
        Ok(self.world.with(|w| f(w, n)))
    }

    /// Like [`Self::call_node`], for a request that can fail with an HTTP status.
    async fn call_with_status<T>(
        &self,
        node: &Address,
        what: &str,
        f: impl FnOnce(&mut World, NodeIx) -> Result<T, u16>,
    ) -> Result<T, NodeError> {
        let response = self.call_node(node, what, f).await?;
        response.map_err(|status| NodeError::Status { node: node.clone(), what: what.to_owned(), status })
    }
}

fn node_error(node: &Address, why: &Unreachable) -> NodeError {
    match why {
        Unreachable::Refused => NodeError::Refused { node: node.clone() },
        Unreachable::Silent => NodeError::TimedOut { node: node.clone(), after_ms: 3000 },
    }
}

#[async_trait]
impl ClusterAdmin for SimPorts {
    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        Ok(self.gossip_with_placeholders(node).await?.view)
    }

    async fn gossip_with_placeholders(&self, node: &Address) -> Result<Gossip, NodeError> {
        self.call_node(node, "GET /gossip", |w, n| w.view(n).into()).await
    }

    async fn live(&self, node: &Address) -> Result<bool, NodeError> {
        self.call_node(node, "GET /health/live", |w, n| w.live(n)).await
    }

    fn node_time(&self) -> Option<jiff::Timestamp> {
        Some(self.world.with(|w| w.wall()))
    }

    async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError> {
        self.call_node(node, "GET /info/options", |w, _| {
            if w.shape().hides_options { None } else { u32::try_from(w.config().voters).ok() }
        })
        .await
    }

    async fn options(&self, node: &Address) -> Result<Option<NodeOptions>, NodeError> {
        let n = self.index(node, "GET /info/options")?;
        // This call draws no random latency, because doing so would change the history that each seed produces.
        self.responds(n, NODE_TIMEOUT).await.map_err(|why| node_error(node, &why))?;
        Ok(Some(self.world.with(|w| NodeOptions {
            is_in_memory: w.is_in_memory(n),
            is_archiver: w.is_archiver(n),
            is_data_plane_node: w.is_data_plane_node(n),
        })))
    }

    async fn replication(&self, node: &Address) -> Result<Vec<ReplicaSubscription>, NodeError> {
        self.call_node(node, "GET /stats/replication", |w, n| w.replication(n)).await
    }

    async fn scavenge(&self, node: &Address) -> Result<Option<String>, NodeError> {
        let current =
            |w: &mut World, n| if w.has_scavenge_api(n) { Ok(w.facts().scavenges.get(&n).cloned()) } else { Err(404) };
        self.call_with_status(node, "GET /admin/scavenge/current", current).await
    }

    async fn start_scavenge(&self, node: &Address, how: &Scavenge, sync_only: bool) -> Result<String, NodeError> {
        let start = |w: &mut World, n| {
            if w.has_scavenge_api(n) { w.start_scavenge_with(n, how, sync_only).ok_or(400) } else { Err(404) }
        };
        self.call_with_status(node, "POST /admin/scavenge", start).await
    }

    async fn stop_scavenge(&self, node: &Address, id: &str) -> Result<(), NodeError> {
        let stop = |w: &mut World, n| if w.stop_scavenge(n, id) { Ok(()) } else { Err(404) };
        self.call_with_status(node, "DELETE /admin/scavenge", stop).await
    }

    async fn last_scavenge(&self, node: &Address) -> Result<Option<LastScavenge>, NodeError> {
        self.call_node(node, "GET /admin/scavenge/last", |w, n| {
            if w.has_last_scavenge_endpoint() { w.last_scavenge(n) } else { None }
        })
        .await
    }

    async fn auto_scavenge(&self, node: &Address) -> Result<Option<AutoScavenge>, NodeError> {
        self.call_node(node, "GET /auto-scavenge/status", |w, n| w.auto_scavenge(n)).await
    }

    async fn scavenged(&self, node: &Address, id: &str) -> Result<Option<Scavenged>, NodeError> {
        let read = |w: &mut World, n| if w.denies_scavenge_results(n) { Err(401) } else { Ok(w.scavenged(n, id)) };
        self.call_with_status(node, "Streams/Read", read).await
    }

    async fn projections(&self, leader: &Address) -> Result<BTreeMap<String, String>, NodeError> {
        if !self.world.with(|w| w.runs_projections()) {
            return Ok(BTreeMap::new());
        }

        let listed = self.call_node(leader, "Statistics", |w, n| w.manages_projections(n).then(|| w.projections(n)));
        if let Some(projections) = listed.await? {
            return Ok(projections);
        }

        tokio::time::sleep(NODE_TIMEOUT).await;
        Err(node_error(leader, &Unreachable::Silent))
    }

    async fn subscription_groups(&self, leader: &Address) -> Result<BTreeMap<String, u32>, NodeError> {
        if !self.world.with(|w| w.has_subscription_groups()) {
            return Ok(BTreeMap::new());
        }
        self.call_with_status(leader, "GET /subscriptions", |w, _| w.subscription_groups()).await
    }

    async fn process_start(&self, node: &Address) -> Result<Option<jiff::Timestamp>, NodeError> {
        let n = self.index(node, "GET /stats")?;
        // Skip the simulated latency. This call runs concurrently with others, and drawing a random number here would
        // change their latencies.
        self.responds(n, NODE_TIMEOUT).await.map_err(|why| node_error(node, &why))?;
        Ok(Some(self.world.with(|w| w.process_start(n))))
    }

    async fn disk(&self, node: &Address) -> Result<Option<Disk>, NodeError> {
        let n = self.index(node, "GET /stats")?;
        self.responds(n, NODE_TIMEOUT).await.map_err(|why| node_error(node, &why))?;
        // Like the HTTP adapter, ignore a report that is known to be wrong.
        Ok(self.world.with(|w| if w.always_reports_root_disk(n) { None } else { w.disk(n) }))
    }

    async fn license(&self, node: &Address) -> Result<License, NodeError> {
        let n = self.index(node, "GET /license")?;
        self.responds(n, NODE_TIMEOUT).await.map_err(|why| node_error(node, &why))?;
        Ok(self.world.with(|w| w.license(n)))
    }

    async fn gossip_calls(&self, node: &Address) -> Result<Option<GossipCalls>, NodeError> {
        let n = self.index(node, "GET /metrics")?;
        self.responds(n, NODE_TIMEOUT).await.map_err(|why| node_error(node, &why))?;
        match self.world.with(|w| w.gossip_counts(n)) {
            Ok(counts) if counts == GossipCounts::default() => Ok(None),
            Ok(counts) => Ok(Some(GossipCalls {
                has_accepted: counts.accepted > 0,
                own: OwnCalls::of(counts.succeeded > 0, counts.failed > 0),
            })),
            Err(404) => Ok(None),
            Err(status) => Err(NodeError::Status { node: node.clone(), what: "GET /metrics".to_owned(), status }),
        }
    }

    async fn usage(&self, node: &Address) -> Result<Option<Usage>, NodeError> {
        let n = self.index(node, "GET /stats")?;
        self.responds(n, NODE_TIMEOUT).await.map_err(|why| node_error(node, &why))?;
        Ok(self.world.with(|w| w.usage(n)))
    }

    async fn set_priority(&self, node: &Address, priority: i32) -> Result<(), NodeError> {
        self.call_node(node, "POST /admin/node/priority", |w, n| w.set_priority(n, priority)).await
    }

    async fn resign(&self, node: &Address) -> Result<(), NodeError> {
        self.call_node(node, "POST /admin/node/resign", |w, n| w.resign(n)).await
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, NodeError> {
        self.simulate_latency().await;
        self.world.with(|w| w.resolve(host)).map(|ip| vec![ip]).ok_or_else(|| NodeError::Other {
            node: Address::new(host, 0),
            what: "resolving the name".to_owned(),
            found: "the simulator's DNS has no such name".to_owned(),
        })
    }
}
