//! Diagnoses connection failures that the client library misreports. It reports "no node found" for a rejected
//! certificate, and "access denied" for a wrong password.

use futures::future::{join_all, select_ok};

use super::admin::HttpAdmin;
use super::config::ClientConfigError;
use super::connection::{StoreConfig, Target};
use super::seeds::Seeds;
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};

/// Calls all hosts concurrently with the event store's credentials, and describes any TLS or authentication problem.
pub(super) async fn of(nodes: &HttpAdmin, hosts: &[Address]) -> Option<String> {
    let results = join_all(hosts.iter().map(|host| nodes.check_user(host))).await;
    results.into_iter().find_map(|result| match result {
        Ok(()) => None,
        Err(error @ NodeError::Tls { .. }) => Some(error.to_string()),
        Err(NodeError::Status { node, status: 401, .. }) => {
            Some(format!("{node} rejected the user name or password; correct the credentials"))
        }
        Err(
            NodeError::Refused { .. } | NodeError::TimedOut { .. } | NodeError::Status { .. } | NodeError::Other { .. },
        ) => None,
    })
}

/// Like [`of`], and also checks the addresses that the nodes advertise, which their certificates may not cover.
pub(super) async fn of_connection(seeds: &Seeds) -> Option<String> {
    if let Some(problem) = of(seeds.nodes(), &seeds.target().hosts).await {
        return Some(problem);
    }
    if !seeds.target().tls {
        return None;
    }

    let voters = advertised_voters(seeds).await;
    let results = join_all(voters.iter().map(|voter| seeds.nodes().live(voter))).await;
    let mut errors = results.into_iter().filter_map(Result::err);
    errors.find(|error| matches!(error, NodeError::Tls { .. })).map(|error| error.to_string())
}

/// The addresses to which gossip or a redirect may send the client, other than the configured hosts.
async fn advertised_voters(seeds: &Seeds) -> Vec<Address> {
    let Target { hosts, discover, .. } = seeds.target();
    let view = match select_ok(hosts.iter().map(|host| seeds.nodes().gossip(host))).await {
        Ok((view, _)) => view,
        Err(error) => {
            tracing::debug!(%error, "cannot read gossip from any host of the event store");
            return Vec::new();
        }
    };

    let voters: Vec<Address> = view
        .members
        .iter()
        .filter(|member| member.is_alive && matches!(member.state, NodeState::Leader | NodeState::Follower))
        .map(|member| member.address.clone())
        .collect();

    // A single host is called directly, and a single node redirects nowhere.
    if hosts.len() == 1 && !discover && voters == [view.server] {
        return Vec::new();
    }
    voters.into_iter().filter(|voter| !hosts.contains(voter)).collect()
}

impl StoreConfig {
    /// The addresses that the client may call besides the configured hosts. Empty if no host responds.
    ///
    /// # Errors
    /// Fails if the connection string or the CA file is unusable.
    pub async fn advertised_voters(&self) -> Result<Vec<Address>, ClientConfigError> {
        Ok(advertised_voters(&Seeds::new(Target::of(self)?)?).await)
    }
}
