//! The inputs of preflight checks that outlast one `Survey`, because later checks reuse them.

use std::collections::BTreeMap;

use super::capacity::ReservationInspection;
use super::cluster::View;
use super::ids::{InstanceId, NodeName};
use super::inspection::Asked;
use super::membership::{Absences, StaleEntry};
use super::scavenge::AutoScavenge;
use super::stored::stored;
use super::usage::Usage;

stored! {
    /// A node whose instance type is also defined elsewhere, and has to be changed there too.
    #[derive(Eq)]
    struct ManagedNode {
        /// The node.
        node: NodeName,
        /// The infrastructure-as-code tool that manages the node's instance, such as `Terraform`.
        tool?: String,
        /// The Auto Scaling group of the node's instance.
        auto_scaling_group?: String,
    }
}

impl ManagedNode {
    /// Whether the node belongs to a CloudFormation stack. A stack update compares templates, not instances, so it is
    /// an edit of the template that interrupts the node.
    pub fn is_in_a_stack(&self) -> bool {
        self.tool.as_deref().is_some_and(uses_stacks)
    }
}

pub(crate) const CLOUDFORMATION: &str = "CloudFormation";
pub(crate) const CDK: &str = "CDK";

pub(crate) fn uses_stacks(tool: &str) -> bool {
    [CLOUDFORMATION, CDK].contains(&tool)
}

/// What a stack's owner must know before editing the instance type. Starts in the middle of a sentence.
pub const STACK_ADVICE: &str = "changing the type in the stack's template can stop all instances at once, and \
    replaces them if the AMI has changed or their Auto Scaling group has an UpdatePolicy. Execute no change set that \
    replaces a member: first follow docs/how-to/cloudformation.md";

/// The server's options that preflight checks read (`GET /info/options`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeOptions {
    /// `MemDb`: the database exists only in memory.
    pub is_in_memory: bool,
    /// `Archiver`.
    pub is_archiver: bool,
    /// `IsDataPlaneNode`: the Kontrol Plane appoints the leader.
    pub is_data_plane_node: bool,
}

/// Facts about the members that are collected once, before the update is planned.
#[derive(Clone, Debug, Default)]
pub struct SurveyDetails {
    /// The idempotency token with which each instance was launched. Instances without a token are omitted.
    pub client_tokens: BTreeMap<InstanceId, String>,
    /// The inputs of the checks for reserved capacity. `None` if they were not queried.
    pub reservations: Option<ReservationInspection>,
    /// Nodes that were not queried are omitted.
    pub options: BTreeMap<NodeName, Asked<NodeOptions>>,
    /// The status of auto-scavenge, if it was queried. `Ok(None)` means that the feature is not enabled.
    pub auto_scavenge: Option<Asked<Option<AutoScavenge>>>,
    /// The usage that each node reports. Queried only for a resize to a smaller type.
    pub usage: BTreeMap<NodeName, Usage>,
    /// The gossip entries that are not members.
    pub stale_entries: Vec<StaleEntry>,
    pub absences: Absences,
    /// The event store's gossip. Queried only for a resize of fewer than three voters.
    pub event_store: Option<View>,
}
