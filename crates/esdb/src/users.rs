//! Looks up users of the event store, and how it can authorize them.

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::admin::HttpAdmin;
use super::config::Credentials;
use super::gossip;
use esdb_rollout_core::domain::cluster::ServerVersion;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::NodeError;

/// Whether the event store has a user with this name. Requires admin credentials. `None` if it cannot be determined.
pub(super) async fn exists(
    nodes: &HttpAdmin,
    hosts: &[Address],
    caller: Option<&Credentials>,
    name: &str,
) -> Option<bool> {
    for host in hosts {
        match is_known(nodes, host, name).await {
            Ok(true) => return Some(true),
            Ok(false) => {
                // With external authentication, a node responds with 404 for every user. A 404 is therefore trusted
                // only if the node finds the calling user.
                let caller = caller?;
                return match is_known(nodes, host, &caller.user).await {
                    Ok(true) => Some(false),
                    Ok(false) | Err(_) => None,
                };
            }
            Err(error) => tracing::debug!(%error, "cannot check whether the user exists"),
        }
    }
    None
}

async fn is_known(nodes: &HttpAdmin, host: &Address, name: &str) -> Result<bool, NodeError> {
    match nodes.get_authenticated(host, &path_of(name)).await {
        Ok(_) => Ok(true),
        Err(NodeError::Status { status: 404, .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

fn path_of(name: &str) -> String {
    format!("/users/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

/// A user account of the event store.
#[derive(Clone, Debug, Deserialize)]
pub struct Account {
    /// The groups of which the user is a member.
    pub groups: Vec<String>,
    /// Whether the user cannot log in.
    #[serde(default)]
    pub disabled: bool,
}

/// Reads a user's account. Requires admin credentials. `None` if no node reveals it.
pub(super) async fn account(nodes: &HttpAdmin, hosts: &[Address], name: &str) -> Option<Account> {
    #[derive(Deserialize)]
    struct Response {
        data: Account,
    }
    let body = first_response(nodes, hosts, &path_of(name)).await?;
    serde_json::from_slice::<Response>(&body).ok().map(|response| response.data)
}

/// False only if the server is known to be older than 24.10, which introduced stream policies.
pub(super) async fn supports_policies(nodes: &HttpAdmin, hosts: &[Address]) -> bool {
    let version = first_response(nodes, hosts, "/info").await.and_then(|body| gossip::parse_version(&body));
    version.is_none() || version >= ServerVersion::parse("24.10")
}

/// Whether the event store rejects the client's user name or password. A node that is starting rejects every user, so
/// one node that accepts them is enough.
pub(super) async fn rejects_credentials(nodes: &HttpAdmin, hosts: &[Address]) -> bool {
    let results = join_all(hosts.iter().map(|host| nodes.rejects_credentials(host))).await;
    let rejections: Vec<bool> = results.into_iter().flatten().collect();
    !rejections.is_empty() && rejections.iter().all(|rejected| *rejected)
}

/// Returns the body of the first successful response from any host.
async fn first_response(nodes: &HttpAdmin, hosts: &[Address], path: &str) -> Option<Vec<u8>> {
    let mut calls: FuturesUnordered<_> = hosts.iter().map(|host| nodes.get_authenticated(host, path)).collect();
    while let Some(response) = calls.next().await {
        match response {
            Ok(body) => return Some(body),
            Err(error) => tracing::debug!(%error, path, "a node of the event store did not respond"),
        }
    }
    None
}
