//! Reads the instance types and names of a cluster's nodes while clients request them. A type changes only while
//! its instance is stopped, so EC2 is asked when a node has a new process, and otherwise once a minute.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;

use super::nodes::MAX_WAIT;
use super::on_demand::{OnDemand, on_demand};
use crate::domain::availability::{ClusterPoll, PolledNode};
use crate::domain::ids::{Address, ClusterName, InstanceType, NodeName, ProcessId};
use crate::domain::instance::Instance;
use crate::ports::{Clock, FleetError, Wanted};
use crate::worker::ClusterHandle;

/// Minimum interval between the searches for a new process.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of a snapshot that is served without waiting.
const MAX_AGE: Duration = Duration::from_secs(15);

const DESCRIBE_INTERVAL: Duration = Duration::from_mins(1);

/// What EC2 reported.
#[derive(Clone, Default)]
pub(super) struct InstanceTypes {
    /// The processes that were running before the call, each with its instance's type if that was found.
    by_process: BTreeMap<ProcessId, Option<InstanceType>>,
    names: BTreeMap<Address, NodeName>,
}

impl InstanceTypes {
    pub fn of(&self, node: &PolledNode) -> Option<&InstanceType> {
        self.by_process.get(&node.process?)?.as_ref()
    }

    /// The poll, in which the nodes without a configured address have the names that a plan would give them.
    pub fn named(&self, poll: &ClusterPoll) -> ClusterPoll {
        let mut poll = poll.clone();
        for node in poll.nodes.iter_mut().filter(|node| node.name.is_none()) {
            node.name = self.names.get(&node.address).cloned();
        }
        poll
    }
}

/// Starts the task that reads the types of the nodes that `nodes` finds.
pub(super) fn watch(
    name: ClusterName,
    cluster: ClusterHandle,
    nodes: OnDemand<ClusterPoll>,
    clock: Arc<dyn Clock>,
) -> OnDemand<InstanceTypes> {
    let (publisher, types) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    tokio::spawn(async move {
        let mut known = InstanceTypes::default();
        let mut described_at = None;
        loop {
            publisher.requested().await;
            let Some(poll) = nodes.get_fresh(MAX_WAIT).await else { continue };

            let started = clock.now();
            let running = Vec::from_iter(poll.nodes.iter().filter_map(|node| Some((node.process?, &node.address))));
            let has_restarted = running.iter().any(|(process, _)| !known.by_process.contains_key(process));
            if has_restarted || described_at.is_none_or(|at| started.since(at) >= DESCRIBE_INTERVAL) {
                let instances = read(&cluster, &poll).await.unwrap_or_else(|error| {
                    tracing::warn!(cluster = %name, %error, "cannot read the instance types for the page");
                    BTreeMap::new()
                });
                let type_of = |address| instances.get(address).map(|instance| instance.instance_type.clone());
                let by_process = running.iter().map(|(process, address)| (*process, type_of(*address))).collect();
                known = InstanceTypes { by_process, names: names(&cluster, &instances) };
                described_at = Some(started);
            }
            publisher.publish(started, known.clone());
            // This result also serves the requests that arrived during the read.
            publisher.requested().now_or_never();
        }
    });
    types
}

/// Makes one call: by ID if the configuration maps every node, and otherwise by private address.
async fn read(cluster: &ClusterHandle, poll: &ClusterPoll) -> Result<BTreeMap<Address, Instance>, FleetError> {
    let resolve = |node: &PolledNode| {
        let host = node.address.host.clone();
        async move {
            cluster.admin.resolve(&host).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot resolve the host name");
                Vec::new()
            })
        }
    };
    let addresses: Vec<Vec<IpAddr>> = join_all(Vec::from_iter(poll.nodes.iter().map(resolve))).await;

    let all_ips = BTreeSet::from_iter(addresses.iter().flatten().copied());
    let maps_every_node = !cluster.nodes.is_empty() && cluster.nodes.len() >= poll.nodes.len();
    let instances = if maps_every_node {
        let ids = Vec::from_iter(cluster.nodes.values().map(|node| node.instance.clone()));
        cluster.fleet.describe(&ids).await?
    } else if all_ips.is_empty() {
        Vec::new()
    } else {
        cluster.fleet.find(&Wanted::PrivateIps(all_ips.into_iter().collect())).await?
    };

    let mut by_node = BTreeMap::new();
    for (node, ips) in poll.nodes.iter().zip(&addresses) {
        let candidates = Vec::from_iter(instances.iter().filter(|instance| is_instance_of(instance, node, ips)));
        // Several networks can have the same address.
        if let [only] = candidates[..] {
            by_node.insert(node.address.clone(), only.clone());
        }
    }
    Ok(by_node)
}

/// The names that a plan would give the nodes.
fn names(cluster: &ClusterHandle, instances: &BTreeMap<Address, Instance>) -> BTreeMap<Address, NodeName> {
    let configured = cluster.nodes.iter().map(|(name, node)| (node.instance.clone(), name.clone())).collect();
    let all_instances: Vec<&Instance> = instances.values().collect();

    let mut names = BTreeMap::new();
    for (address, instance) in instances {
        if let Some(name) = instance.node_name(&configured, &all_instances) {
            names.insert(address.clone(), name);
        }
    }
    names
}

/// Matches by instance ID if the node has one, and otherwise by `ips`, to which its host name resolves.
fn is_instance_of(instance: &Instance, node: &PolledNode, ips: &[IpAddr]) -> bool {
    match &node.instance {
        Some(id) => instance.id == *id,
        None => ips.iter().any(|ip| instance.has_address(*ip) || instance.details.public_ip == Some(*ip)),
    }
}
