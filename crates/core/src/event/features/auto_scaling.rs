//! The events about Auto Scaling groups.

use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::stored::stored;
use crate::event::Outcome;

stored! {
    /// The state of an Auto Scaling group when it is adopted, or before a member is taken down. Recorded again if the
    /// group's owner suspends it later.
    struct GroupObserved {
        /// The group's name.
        group: String,
        /// The nodes that are members of the group.
        nodes: Vec<NodeName>,
        /// The processes that are suspended.
        suspended: Vec<String>,
    }

    /// Intent: suspend processes of an Auto Scaling group. They are resumed before the update ends.
    struct GroupSuspendRequested {
        /// The group's name.
        group: String,
        /// The processes to suspend. Those that were found suspended are left out.
        processes: Vec<String>,
    }

    /// The outcome of a `GroupSuspendRequested`.
    struct GroupSuspended {
        /// The group's name.
        group: String,
        /// Whether the group reports all requested processes as suspended.
        outcome: Outcome,
        /// The processes that the call suspended, and that the update must therefore resume.
        processes: Vec<String>,
        /// Why the call did not succeed.
        reason?: String,
    }

    /// Processes of an Auto Scaling group were resumed outside the update. No further node is taken down until an
    /// operator allows it.
    struct GroupSuspensionLifted {
        /// The group's name.
        group: String,
        /// The processes that are no longer suspended.
        processes: Vec<String>,
    }

    /// The lease holder tried to suspend processes again while the event store had no leader, and so without an intent.
    struct GroupSuspensionRestored {
        /// The group's name.
        group: String,
        /// When the last such call was made.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        called_at: jiff::Timestamp,
        /// Whether AWS accepted that call.
        outcome: Outcome,
        /// The processes that the calls suspended, or may have, and that the update must therefore resume.
        processes: Vec<String>,
        /// Why the last call did not succeed.
        reason?: String,
    }

    /// Intent: resume the processes that the update suspended. Every member passes the group's health checks.
    struct GroupResumeRequested {
        /// The group's name.
        group: String,
        /// The processes to resume.
        processes: Vec<String>,
    }

    /// The outcome of a `GroupResumeRequested`.
    struct GroupResumed {
        /// The group's name.
        group: String,
        /// Whether the group reports all requested processes as active.
        outcome: Outcome,
        /// The processes that were resumed.
        processes: Vec<String>,
        /// Why the call did not succeed.
        reason?: String,
    }

    /// The update ends without resuming an Auto Scaling group. Its successor or an operator must resume it.
    struct GroupLeftSuspended {
        /// The group's name.
        group: String,
        /// The first node of the group, under which the warning is listed.
        node: NodeName,
        /// The processes that the update suspended, or may have suspended.
        processes: Vec<String>,
        /// Why the group was not resumed.
        reason: String,
        /// The superseding update, which adopts the processes, or passes them on if it is superseded before its plan.
        successor?: UpdateId,
    }

    /// Processes that a superseded update left suspended, and that its successor must resume.
    struct AdoptedGroup {
        /// The group's name.
        group: String,
        /// The nodes that are members of the group.
        nodes: Vec<NodeName>,
        /// The processes to resume.
        processes: Vec<String>,
    }
}
