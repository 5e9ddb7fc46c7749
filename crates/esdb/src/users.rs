//! Looks up users of the event store.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::admin::HttpAdmin;
use super::config::Credentials;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::NodeError;

/// Whether the event store has a user with this name. Requires admin credentials. `None` if it cannot be determined.
pub(super) async fn has(
    nodes: &HttpAdmin,
    hosts: &[Address],
    caller: Option<&Credentials>,
    name: &str,
) -> Option<bool> {
    for host in hosts {
        match is_known(nodes, host, name).await {
            Ok(true) => return Some(true),
            // With external authentication, a node responds with 404 for every user. A 404 is therefore trusted only if
            // the node finds the calling user.
            Ok(false) => return is_known(nodes, host, &caller?.user).await.ok().filter(|known| *known).map(|_| false),
            Err(error) => tracing::debug!(%error, "cannot check whether the user exists"),
        }
    }
    None
}

async fn is_known(nodes: &HttpAdmin, host: &Address, name: &str) -> Result<bool, NodeError> {
    match nodes.get_authenticated(host, &format!("/users/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))).await {
        Ok(_) => Ok(true),
        Err(NodeError::Status { status: 404, .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
