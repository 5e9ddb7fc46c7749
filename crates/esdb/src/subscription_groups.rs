//! Lists a cluster's persistent subscription groups.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::admin::{HttpAdmin, unreadable};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::NodeError;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    event_stream_id: String,
    group_name: String,
    connection_count: u32,
}

/// The number of connections of each group, by `STREAM::GROUP`. During an election the response is an empty list with
/// the status 503, which is an error.
pub(super) async fn connections(nodes: &HttpAdmin, leader: &Address) -> Result<BTreeMap<String, u32>, NodeError> {
    let body = match nodes.get_authenticated(leader, "/subscriptions").await {
        Ok(body) => body,
        Err(NodeError::Status { status: 404, .. }) => return Ok(BTreeMap::new()),
        Err(error) => return Err(error),
    };

    let groups: Vec<Group> =
        serde_json::from_slice(&body).map_err(|_| unreadable(leader, "GET /subscriptions", nodes.quote(&body)))?;
    Ok(groups.into_iter().map(|g| (format!("{}::{}", g.event_stream_id, g.group_name), g.connection_count)).collect())
}
