//! Tells a wrong password apart from a missing permission. A node responds to both with 401.

use super::admin::HttpAdmin;
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::ports::NodeError;

impl HttpAdmin {
    /// Whether the node rejects this client's user name or password. False for a client without credentials.
    ///
    /// # Errors
    /// Fails if the node does not respond, or responds with another error.
    pub async fn rejects_credentials(&self, node: &Address) -> Result<bool, NodeError> {
        match self.check_user(node).await {
            Ok(()) => Ok(false),
            Err(NodeError::Status { status: 401, .. }) => Ok(self.credentials.is_some()),
            Err(error) => Err(error),
        }
    }
}
