//! The stored plan: the nodes, their order, and the results of the preflight checks.

use serde::{Deserialize, Serialize};

use crate::domain::ids::{Address, InstanceId, InstanceType, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::quorum::Voters;
use crate::domain::stored::{shown_as_stored, stored};
use crate::event::PlanDetails;
use crate::event::details::optional_fields;

stored! {
    /// The plan of the update: which nodes it changes, and in which order.
    struct UpdatePlanned {
        /// The number of voters, from the configuration or `/info/options`, never from gossip.
        voters: Voters,
        /// All expected members, including those that are not updated.
        members: Vec<PlannedMember>,
        /// The nodes to update, in the expected order. Roles are checked again before every step.
        order: Vec<NodeName>,
        /// The results of the preflight checks.
        checks: Vec<PlannedCheck>,
        /// A digest of the members and their order.
        digest: String,
        /// Absent if all of them are empty.
        #[serde(flatten, deserialize_with = "optional_fields")]
        details: Option<PlanDetails>,
    }

    /// A cluster member at planning time.
    struct PlannedMember {
        /// The node's name.
        node: NodeName,
        /// The node's HTTP address.
        address: Address,
        /// The node's role at planning time.
        role: Role,
        /// The id of the node's EC2 instance.
        instance: InstanceId,
        /// The instance's Availability Zone.
        zone?: String,
        /// The instance type at planning time.
        old_type: InstanceType,
        /// The instance type after the update.
        new_type: InstanceType,
        /// The node's priority at planning time.
        priority: i32,
        /// The node's server version.
        version?: String,
        /// The instance state at planning time. Absent in older histories.
        instance_state?: InstanceState,
        /// Another update's fencing tag on the instance, which an operator declared stale. Only this exact value may be
        /// overwritten.
        stale_fence?: String,
    }

    /// The result of a preflight check.
    #[derive(Default, Eq)]
    struct PlannedCheck {
        /// The stable code of the check.
        code: String,
        /// The actual value or state.
        found: String,
        /// The outcome of the check. This field and the following ones are absent in older histories, which list only
        /// checks that passed.
        outcome?: CheckOutcome,
        /// The consequence if the check did not pass.
        severity?: Severity,
        /// The node that the check applies to.
        node?: NodeName,
        /// The expected value or state, if the check did not pass.
        wanted?: String,
        /// How to fix the problem, if the check did not pass.
        remedy?: String,
        /// The user who waived the check.
        waived_by?: String,
        /// The reason given for the waiver.
        why?: String,
        /// The expiry time of the waiver.
        #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
        until?: jiff::Timestamp,
    }

    /// The outcome of a preflight check.
    enum CheckOutcome {
        /// The check passed.
        Passed,
        /// The check failed.
        Failed,
        /// The result could not be determined.
        Unknown,
    }

    /// The consequence of a preflight check that did not pass.
    enum Severity {
        /// The update is refused.
        Refuse,
        /// The operator should review the warning before the update starts.
        Warn,
        /// The result is informational.
        Info,
    }
}

/// A node's role, spelled as in gossip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Role {
    /// The leader.
    Leader,
    /// A voter that is not the leader.
    #[default]
    Follower,
    /// A read-only replica, which does not vote.
    ReadOnlyReplica,
}

shown_as_stored!(Role);
