//! The events of scavenge runs.

use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::stored::stored;
use crate::event::Outcome;

stored! {
    /// The purpose of a scavenge run. A node's runs follow this order, and each must succeed before the next starts.
    enum ScavengeStep {
        /// A `syncOnly` run that finishes any stopped or interrupted scavenge.
        FinishStopped,
        /// A `syncOnly` run that takes the node to the latest scavenge point.
        ReachLatestPoint,
        /// A run that creates a new scavenge point and takes the node there. Only the first node needs it.
        CreatePoint,
    }

    /// Intent: start a scavenge run on a node.
    struct ScavengeRequested {
        /// The node.
        node: NodeName,
        /// The purpose of the run.
        step: ScavengeStep,
        /// The node's server process.
        process: ProcessId,
    }

    /// The node has started the requested scavenge run.
    struct ScavengeStarted {
        /// The node.
        node: NodeName,
        /// The server's id of the run.
        scavenge_id: String,
    }

    /// A scavenge run finished, with its outcome.
    struct ScavengeEnded {
        /// The node.
        node: NodeName,
        /// The purpose of the run.
        step: ScavengeStep,
        /// How the run ended.
        outcome: Outcome,
        /// The server's id of the run. Absent if the start was refused or its response was lost.
        scavenge_id?: String,
        /// Disk space that the run reclaimed, in bytes, if the node reported it. Negative if the new files are larger.
        bytes_freed?: i64,
        /// Why the run did not succeed.
        reason?: String,
    }

    /// Why a task is stopped.
    enum StopReason {
        /// The update is paused, cancelled or rolled back, or its window has closed.
        Suspended,
        /// The node's time limit has passed.
        TimeLimit,
    }

    /// Intent: stop a node's scavenge.
    struct TaskStopRequested {
        /// The node.
        node: NodeName,
        /// The attempt, from 1.
        attempt: u32,
        /// The server's id of the scavenge.
        scavenge_id: String,
        /// Why the scavenge is stopped.
        reason: StopReason,
    }
}
