//! The inputs of preflight checks that the released `Survey` has no fields for.

use std::collections::BTreeMap;

use super::capacity::ReservationInspection;
use super::ids::{InstanceId, NodeName};
use super::inspection::Asked;
use super::membership::{Absences, StaleEntry};
use super::scavenge::AutoScavenge;
use super::stored::stored;
use super::usage::Usage;

stored! {
    /// A node whose instance type is also defined elsewhere, and has to be changed there too.
    #[derive(Eq)]
    #[non_exhaustive]
    struct ManagedNode {
        /// The node.
        node: NodeName,
        /// The infrastructure-as-code tool that manages the node's instance, such as `Terraform`.
        tool?: String,
        /// The Auto Scaling group of the node's instance.
        auto_scaling_group?: String,
    }
}

/// Facts about the members that are collected once, before the update is planned.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SurveyDetails {
    /// The idempotency token with which each instance was launched. Instances without a token are omitted.
    pub client_tokens: BTreeMap<InstanceId, String>,
    /// The inputs of the checks for reserved capacity. `None` if they were not queried.
    pub reservations: Option<ReservationInspection>,
    /// Whether each node keeps its database only in memory (`MemDb`). Nodes that were not queried are omitted.
    pub in_memory: BTreeMap<NodeName, Asked<bool>>,
    /// The status of auto-scavenge, if it was queried. `Ok(None)` means that the feature is not enabled.
    pub auto_scavenge: Option<Asked<Option<AutoScavenge>>>,
    /// Whether each node is an archiver. Nodes that were not queried are omitted.
    #[doc(hidden)]
    pub archivers: BTreeMap<NodeName, Asked<bool>>,
    /// The usage that each node reports. Queried only for a resize to a smaller type.
    #[doc(hidden)]
    pub usage: BTreeMap<NodeName, Usage>,
    /// The gossip entries that are not members.
    #[doc(hidden)]
    pub stale_entries: Vec<StaleEntry>,
    #[doc(hidden)]
    pub absences: Absences,
}
