//! Creates the poller of a configured cluster, for commands that run no worker.

use std::sync::Arc;

use async_trait::async_trait;

use crate::app::failure::Failure;
use crate::config::Cluster;
use crate::ports::{ClusterAdmin, Fleet};
use crate::worker::ClusterPoller;

/// Creates the clients with which a configured cluster is polled.
#[async_trait]
pub trait ClusterClients: Sync {
    fn admin(&self, cluster: &Cluster) -> Result<Arc<dyn ClusterAdmin>, Failure>;

    /// `None` if EC2 cannot be asked without a prompt.
    async fn fleet(&self, cluster: &Cluster) -> Option<Box<dyn Fleet>>;
}

pub(crate) fn poller(cluster: &Cluster, admin: Arc<dyn ClusterAdmin>) -> ClusterPoller {
    let nodes = cluster.nodes.iter().map(|(name, node)| (name, &node.address, &node.instance));
    ClusterPoller::new(cluster.seeds.clone(), nodes, cluster.voters, cluster.aws.region.clone(), admin)
}
