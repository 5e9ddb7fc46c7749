//! Creates the poller of a configured cluster, for commands that run no worker.

use std::sync::Arc;

use crate::config::Cluster;
use crate::ports::ClusterAdmin;
use crate::worker::ClusterPoller;

pub(crate) fn poller(cluster: &Cluster, admin: Arc<dyn ClusterAdmin>) -> ClusterPoller {
    let nodes = cluster.nodes.iter().map(|(name, node)| (name, &node.address, &node.instance));
    ClusterPoller::new(cluster.seeds.clone(), nodes, cluster.voters, cluster.aws.region.clone(), admin)
}
