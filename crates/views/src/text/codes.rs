//! The codes that several layers match on, and their groups.

use crate::domain::reason;
use crate::domain::reason::{NO_WORKER, QUORUM_LOST, STORE_AWAY, VOTER_DOWN, WORKER_KEEPS_ENDING};

/// Whether a notice with this code describes the cluster, and not an update. It resolves itself.
pub fn is_of_the_cluster(code: &str) -> bool {
    [QUORUM_LOST, VOTER_DOWN, reason::REPLICA_DOWN, reason::NODE_UNREACHABLE, reason::NO_LEADER].contains(&code)
}

/// Whether a notice with this code belongs to the cluster's status, whichever update is shown.
pub fn outlasts_its_update(code: &str) -> bool {
    is_of_the_cluster(code) || code == reason::EARLIER_DATA_LOSS
}

/// Whether a problem with this code comes from live observations, and not from the update's history.
pub fn is_observed(code: &str) -> bool {
    [NO_WORKER, WORKER_KEEPS_ENDING, STORE_AWAY].contains(&code)
}

/// Whether a notice or a wait with this code is about a booking, or a request that no worker has picked up.
pub(crate) fn is_of_a_request(code: &str) -> bool {
    use reason::{
        CLUSTER_BUSY, NOT_BEFORE, OVERWRITES_LATER_COMMAND, OVERWRITES_LATER_RESIZE, REQUEST_QUEUED, START_MISSED,
    };
    [REQUEST_QUEUED, NOT_BEFORE, START_MISSED, CLUSTER_BUSY, OVERWRITES_LATER_RESIZE, OVERWRITES_LATER_COMMAND]
        .contains(&code)
}
