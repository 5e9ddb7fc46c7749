//! Diagnoses connection failures that the client library misreports. It reports "no node found" for a rejected
//! certificate, and "access denied" for a wrong password.

use futures::future::join_all;

use super::admin::HttpAdmin;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::NodeError;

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
