//! The record of a resignation that did harm.

use crate::domain::ids::{Address, NodeName, ProcessId};
use crate::domain::stored::stored;

stored! {
    /// A voter's server process before the leader resigns.
    struct FollowerProcess {
        /// The voter.
        node: NodeName,
        /// Its process.
        process: ProcessId,
    }


    /// The leader that resigned was elected again, and another voter has restarted since the resignation.
    struct FailoverFailed {
        /// The voter that restarted.
        node: NodeName,
        /// Its replication address, which the other voters must reach if it is to lead.
        replication: Address,
        /// The leader.
        leader: NodeName,
    }
}
