//! The types of the optional fields of the lifecycle's events, and those that several features share.

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::{AdoptedGroup, DeclaredRestart, Event, HookNames, ProbeInterval};
use crate::domain::data_loss::{DataDoubt, DataLoss};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::stored::stored;
use crate::domain::survey_details::ManagedNode;
use crate::event::Refusal;

stored! {
    /// How a side effect ended.
    enum Outcome {
        /// The effect completed.
        Succeeded,
        /// The effect was attempted and failed.
        Failed,
        /// The effect was stopped on request and can be resumed.
        Suspended,
        /// The effect is known not to have started.
        NotStarted,
        /// The effect may or may not have happened.
        Unknown,
    }

    /// A condition that blocks the update. `RetryRequested` overrides only the one for which the update is parked.
    enum GateName {
        /// The cluster has a change freeze. Cannot be overridden.
        Freeze,
        /// A preflight check fails. Cannot be overridden.
        Checks,
        /// The worker lacks a hook that the plan names.
        HooksMissing,
        /// A write waited too long, or write availability is unknown.
        WriteGap,
        /// The `while_out` hook fails.
        WhileOut,
        /// Capacity could not be reserved or released. Cannot be overridden.
        Capacity,
        /// The `before_node` hook fails.
        BeforeNode,
        /// The `after_node` hook fails.
        AfterNode,
        /// The restart that a command declares has not been seen.
        Restart,
        /// The next node's Auto Scaling group is not suspended. Cannot be overridden.
        GroupSuspension,
        /// An Auto Scaling group was resumed outside the update.
        GroupLifted,
        /// An Auto Scaling group cannot be resumed safely.
        GroupResume,
        /// A node lost its data in an earlier update, or may have.
        DataLoss,
        /// The canary was not elected. A retry allows further elections.
        Canary,
        /// A selected read-only replica has failed during the update. A retry continues without it.
        ReplicaFailed,
        /// The worker's clock is wrong, and the request has a window or a start time. Cannot be overridden.
        Clock,
        /// The worker's AWS credentials may expire before the node is back.
        Credentials,
        /// Another voter's `ClusterSize` differs from the plan's. Cannot be overridden.
        ClusterSize,
        /// A restarted node denies its peers' calls, or they deny its own.
        PeerCalls,
    }


    /// What the features need from the plan.
    #[derive(Default)]
    struct PlanDetails {
        /// The hooks that a worker needs for this update.
        hooks: HookNames,
        /// The estimated time per node, from past updates, in seconds.
        seconds_per_node?: f64,
        /// The same for each node.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        estimates: Vec<NodeEstimate>,
        /// The members that infrastructure code or an Auto Scaling group manages, if the update stops instances.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        managed: Vec<ManagedNode>,
        /// The Auto Scaling groups that the superseded update left for this one to resume.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        adopted_groups: Vec<AdoptedGroup>,
        /// The nodes whose server license is checked after their update.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        licensed: Vec<NodeName>,
        /// The nodes for which a temporary license does not count if they get another size.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        validated_machines: Vec<ValidatedMachine>,
        /// The data losses of earlier updates that no operator has reviewed.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        data_losses: Vec<DataLoss>,
        /// The nodes whose data earlier updates could not verify, and that no operator has reviewed.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        data_doubts: Vec<DataDoubt>,
    }

    /// A node's estimated time out of service.
    struct NodeEstimate {
        /// The node.
        node: NodeName,
        /// The time, in seconds.
        seconds: f64,
    }

    /// A node whose license the vendor has validated for its present vCPUs and memory.
    struct ValidatedMachine {
        /// The node.
        node: NodeName,
        /// Its present instance type, and the requested ones of the same size.
        types: Vec<InstanceType>,
    }

    /// What a node reports about its server license.
    enum LicenseStatus {
        /// The node has a valid license.
        Valid,
        /// The node reports no license, or only a temporary one after a change of its size.
        Invalid,
        /// The license could not be read.
        Unknown,
    }

    /// The server license of a node that has caught up.
    struct CheckedLicense {
        /// The node's server license after its update. Present only if the plan lists the node as licensed.
        license: LicenseStatus,
        /// Why the license could not be read, or why it does not count.
        license_error?: String,
    }

    /// A leader that this update left in place of one with a higher priority.
    struct LowPriorityLeader {
        /// The leader.
        node: NodeName,
        /// Its priority.
        priority: i32,
        /// The voter with the highest priority.
        preferred: NodeName,
        /// That voter's priority.
        preferred_priority: i32,
        /// The URL to which a POST makes the leader resign.
        resign_url: String,
    }




    /// How a task ended.
    struct TaskResult {
        /// How the run ended.
        outcome: Outcome,
        /// The command's exit code.
        exit_code?: i32,
        /// The server's id of the scavenge's last run.
        scavenge_id?: String,
        /// Disk space that the scavenge's runs reclaimed, in bytes. Negative if the new files are larger. Absent if a
        /// run did not report it.
        bytes_freed?: i64,
        /// The id of a scavenge that still runs on the node. It is not stopped, because it may be another party's.
        left_running?: String,
        /// The restart that is outstanding: the node is out of service until `RestartSeen` or `RestartNotSeen`.
        restart_pending?: DeclaredRestart,
    }




}

impl CheckedLicense {
    /// Describes the problem with the license, or returns `None` if it is valid.
    pub fn problem(&self) -> Option<String> {
        let error = self.license_error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        match self.license {
            LicenseStatus::Valid => None,
            LicenseStatus::Invalid => Some(format!("the server has no valid license{error}")),
            LicenseStatus::Unknown => Some(format!("the server's license could not be read{error}")),
        }
    }
}

/// Fields of an event that are stored together or not at all.
pub(crate) trait OptionalFields: DeserializeOwned {
    /// The field that all of them come with.
    const KEY: &str;
}

impl OptionalFields for PlanDetails {
    const KEY: &str = "hooks";
}

impl OptionalFields for Refusal {
    const KEY: &str = "code";
}

impl OptionalFields for TaskResult {
    const KEY: &str = "outcome";
}

impl OptionalFields for CheckedLicense {
    const KEY: &str = "license";
}

impl OptionalFields for ProbeInterval {
    const KEY: &str = "measuredFrom";
}

/// Deserializes flattened fields. Unlike serde's own `Option`, it fails if they are present but invalid.
pub(super) fn optional_fields<'de, D: Deserializer<'de>, T: OptionalFields>(fields: D) -> Result<Option<T>, D::Error> {
    let fields = Value::deserialize(fields)?;
    if fields.get(T::KEY).is_none() {
        return Ok(None);
    }
    serde_json::from_value(fields).map(Some).map_err(Error::custom)
}

impl Event {
    /// The leader with a low priority that a final event names.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other types lack the field")]
    pub fn low_priority_leader(&self) -> Option<&LowPriorityLeader> {
        match self {
            Event::UpdateCompleted(end) => end.low_priority_leader.as_ref(),
            Event::UpdateFailed(end) => end.low_priority_leader.as_ref(),
            Event::UpdateCancelled(end) => end.low_priority_leader.as_ref(),
            _ => None,
        }
    }
}
