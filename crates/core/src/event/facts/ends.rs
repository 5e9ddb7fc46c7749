//! The final events of an update.

use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::stored::stored;
use crate::event::{Event, LowPriorityLeader, Workloads};

macro_rules! ends {
    ($( $(#[$about:meta])* struct $name:ident { $($fields:tt)* } )*) => { stored! { $(
        $(#[$about])*
        struct $name {
            $($fields)*
            /// The time since the update was accepted, in seconds. After a takeover this is a lower bound.
            seconds: f64,
            /// The outcome of each node.
            nodes: Vec<NodeOutcome>,
            /// The number of leader elections that this update caused.
            elections: u32,
            /// The nodes that are not known to be running. Any node listed here needs immediate attention.
            not_running: Vec<NodeName>,
            /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
            #[cfg_attr(feature = "schema", schemars(with = "Workloads"))]
            workloads?: Workloads,
        }
    )* } };
}

ends! {
    /// Final event: all nodes were updated or skipped.
    struct UpdateCompleted {
        /// The leader at the end of the update.
        #[cfg_attr(feature = "schema", schemars(with = "LowPriorityLeader"))]
        low_priority_leader?: LowPriorityLeader,
    }
    /// Final event: the update failed.
    struct UpdateFailed {
        /// The stable error code.
        code: String,
        /// The recommended action for the operator.
        remedy: String,
        /// The leader at the end of the update.
        #[cfg_attr(feature = "schema", schemars(with = "LowPriorityLeader"))]
        low_priority_leader?: LowPriorityLeader,
    }
    /// Final event: the update was cancelled.
    struct UpdateCancelled {
        /// The user who cancelled the update.
        by: Option<String>,
        /// The reason given for the cancellation.
        why: Option<String>,
        /// The leader at the end of the update.
        #[cfg_attr(feature = "schema", schemars(with = "LowPriorityLeader"))]
        low_priority_leader?: LowPriorityLeader,
    }
    /// Final event: another update replaced this one.
    struct UpdateSuperseded {
        /// The id of the superseding update.
        superseded_by: UpdateId,
    }
}

stored! {
    /// The outcome of one node when the update ended.
    struct NodeOutcome {
        /// The node's name.
        node: NodeName,
        /// The node's result.
        result: NodeResult,
        /// The state in which the node was left, if the result does not imply it.
        left_in?: String,
    }

    /// The result for one node.
    enum NodeResult {
        /// The node's update did not start.
        Pending,
        /// The node needed no change.
        Skipped,
        /// The node was updated.
        Updated,
        /// The node was restored to its original state.
        RolledBack,
        /// The node's update failed.
        Failed,
    }
}

impl Event {
    /// Whether this is the final event of an update that was not rejected.
    pub fn ends_the_update(&self) -> bool {
        matches!(
            self,
            Event::UpdateCompleted(_) | Event::UpdateFailed(_) | Event::UpdateCancelled(_) | Event::UpdateSuperseded(_)
        )
    }
}
