//! The records of a node that denies its peers' calls.

use crate::domain::ids::NodeName;
use crate::domain::stored::stored;

stored! {
    /// A node that the update has restarted responds to the worker, but denies its peers' calls.
    struct PeerCallsDenied {
        /// The node.
        node: NodeName,
        /// The peer that listed it as dead, alive and dead again.
        peer: NodeName,
    }

    /// A node that denied its peers' calls has accepted one.
    struct PeerCallsAccepted {
        /// The node.
        node: NodeName,
    }
}
