//! The records of denied calls between a restarted node and its peers.

use crate::domain::ids::NodeName;
use crate::domain::stored::stored;

stored! {
    /// The direction of the calls between a node and its peers.
    enum CallDirection {
        /// The peers' calls to the node.
        Incoming,
        /// The node's calls to its peers.
        Outgoing,
    }

    /// A node that the update has restarted responds to the worker, but denies its peers' calls, or they deny its own.
    struct PeerCallsDenied {
        /// The node.
        node: NodeName,
        /// The caller. That is the peer that listed the node as dead, alive and dead again, or for outgoing calls the
        /// node itself.
        peer: NodeName,
        /// Which calls are denied. Absent means `incoming`.
        direction?: CallDirection,
    }

    /// A call has succeeded in the direction that was denied.
    struct PeerCallsAccepted {
        /// The node.
        node: NodeName,
        /// That direction. Absent means `incoming`.
        direction?: CallDirection,
    }
}
