//! Polls a configured cluster, for commands that run no worker.

use std::sync::Arc;

use async_trait::async_trait;

use crate::app::failure::Failure;
use crate::config::{Cluster, Config};
use crate::domain::ids::ClusterName;
use crate::ports::{ClusterAdmin, Fleet};
use crate::store::protection::StoreTerms;
use crate::worker::{ClusterPoller, cluster_has_users};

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

/// The configured terms, and what the nodes of a cluster without TLS report about users, if this machine can ask them.
pub(crate) async fn store_terms(
    config: &Config,
    clients: Option<&dyn ClusterClients>,
    name: &ClusterName,
) -> StoreTerms {
    let mut terms = config.store_terms(name);
    if !terms.cluster_has_users
        && let Some(cluster) = config.clusters.get(name)
        && let Some(Ok(admin)) = clients.map(|clients| clients.admin(cluster))
    {
        terms.cluster_has_users = cluster_has_users(&*admin, &cluster.seeds).await;
    }
    terms
}
