//! The codes that several layers match on, and their groups.

use crate::domain::reason;

/// The code for a cluster that accepts no writes.
pub const QUORUM_LOST: &str = reason::QUORUM_LOST;

/// The code for a voter that is down, although no update has stopped it.
pub const VOTER_DOWN: &str = reason::VOTER_DOWN;

/// The code for an update that has no live worker.
pub const NO_WORKER: &str = reason::NO_WORKER;

/// The code for an update whose worker is in a crash loop.
pub const WORKER_KEEPS_ENDING: &str = reason::WORKER_KEEPS_ENDING;

/// The code for an event store that is unavailable while a node is out of service.
pub const STORE_AWAY: &str = reason::STORE_AWAY;

/// Whether a notice with this code describes the cluster, and not an update. It resolves itself.
pub fn is_of_the_cluster(code: &str) -> bool {
    [QUORUM_LOST, VOTER_DOWN, reason::REPLICA_DOWN, reason::NODE_UNREACHABLE, reason::NO_LEADER].contains(&code)
}

/// Whether a problem with this code comes from live observations, and not from the update's history.
#[doc(hidden)]
pub fn is_observed(code: &str) -> bool {
    [NO_WORKER, WORKER_KEEPS_ENDING, STORE_AWAY].contains(&code)
}
