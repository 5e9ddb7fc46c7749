//! The event types and fields that were added after [`Event`] was released. Those of a feature are declared in its own
//! `events.rs`, and `extensions!` below lists them.
//!
//! **A storage contract**, like `update::event`: types and fields may be added, and none is renamed or reused.

use serde_json::Value;

use super::failover_events::*;
use super::features::auto_scaling::events::*;
use super::features::canary::events::*;
use super::features::capacity::events::*;
use super::features::commands::events::*;
use super::features::hooks::events::*;
use super::features::outages::events::*;
use super::features::peer_calls::events::*;
use super::features::probe::events::*;
use super::features::scavenge::events::*;
use super::features::workloads::events::Workloads;
use crate::domain::data_loss::{DataDoubt, DataLoss};
use crate::domain::disk::Disk;
use crate::domain::ids::{Address, NodeName, Revision};
use crate::domain::stored::stored;
pub use crate::domain::survey_details::ManagedNode;
use crate::update::event::Event;
pub use crate::update::refusal::Refusal;
use crate::update::spec::Spec;
use crate::update::state::Recorded;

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
        /// A restarted node denies its peers' calls.
        PeerCalls,
    }

    /// Added to `UpdateAccepted`.
    struct AcceptedFields {
        /// The operation and its options.
        spec: Spec,
    }

    /// Added to `UpdatePlanned`.
    #[derive(Default)]
    struct PlannedFields {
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

    /// What a node reports about its server license.
    enum LicenseStatus {
        /// The node has a valid license.
        Valid,
        /// The node reports no license.
        Invalid,
        /// The license could not be read.
        Unknown,
    }

    /// Added to `CaughtUp` of a node that the plan lists as licensed.
    struct CheckedLicense {
        /// The node's server license after its update. Present only if the plan lists the node as licensed.
        license: LicenseStatus,
        /// Why the license could not be read.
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

    /// Added to a final event if the leader has changed to one with a lower priority than another voter's.
    struct EndFields {
        /// The leader at the end of the update.
        low_priority_leader: LowPriorityLeader,
    }

    /// Added to `InstanceStopRequested`.
    #[derive(Default)]
    struct StopFields {
        /// The disk that holds the node's database, to detect a volume that is missing afterwards.
        disk?: Disk,
        /// The instance's public IP address, if it is no Elastic IP. The stop releases it.
        public_ip?: String,
    }

    /// Added to `TaskStarted`.
    #[derive(Default)]
    struct TaskFields {
        /// The command's timeout, in seconds.
        timeout_seconds?: f64,
        /// The restart that the command declares.
        restart?: DeclaredRestart,
        /// The disk that holds the node's database, to detect a volume that is missing afterwards.
        disk?: Disk,
    }

    /// Added to `TaskEnded`.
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

    /// Added to `UpdateParked` at a gate.
    struct ParkedFields {
        /// The gate.
        gate: GateName,
    }

    /// Added to `StepDelayed`.
    #[derive(Default)]
    struct DelayedFields {
        /// The nodes that did not respond to the worker's last poll.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        unresponsive: Vec<NodeName>,
        /// The change freeze that blocks the update: the revision of its event in the cluster's freeze stream.
        freeze_revision?: Revision,
    }

    /// Added to an `UpdateParked` without a gate, while nodes are unresponsive.
    struct UnresponsiveNodes {
        /// The nodes that did not respond to the worker's last poll.
        unresponsive: Vec<NodeName>,
    }

    /// Added to `InstanceStartFailed` and `InstanceRebooted` if EC2 explained the error.
    struct Ec2Explanation {
        /// EC2's message for the error code.
        ec2_message: String,
    }
}

macro_rules! extensions {
    (
        fields { $($variant:ident($fields:ident): $stored:literal if $($key:literal)or+,)* }
        types { $($name:ident)* }
        groups { $($of_group:ident)* }
        members { $($of_member:ident)* }
        cluster { $($of_cluster:ident)* }
    ) => {
        /// The part of an event that the released [`Event`] cannot hold: added fields, or a whole added event type.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Extension {
            $($variant($fields),)*
            $($name($name),)*
            $($of_group($of_group),)*
            $($of_member($of_member),)*
            $($of_cluster($of_cluster),)*
        }

        impl Extension {
            /// The added event types.
            pub const TYPES: &'static [&'static str] = &[
                $(stringify!($name),)* $(stringify!($of_group),)* $(stringify!($of_member),)* $(stringify!($of_cluster),)*
            ];

            /// The stored event type.
            pub fn type_name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => $stored,)*
                    $(Self::$name(_) => stringify!($name),)*
                    $(Self::$of_group(_) => stringify!($of_group),)*
                    $(Self::$of_member(_) => stringify!($of_member),)*
                    $(Self::$of_cluster(_) => stringify!($of_cluster),)*
                }
            }

            /// The node that an added event type is about.
            pub fn node(&self) -> Option<&NodeName> {
                match self {
                    $(Self::$variant(_))|* => None,
                    $(Self::$name(event) => Some(&event.node),)*
                    $(Self::$of_member(event) => Some(&event.node),)*
                    $(Self::$of_group(_))|* | $(Self::$of_cluster(_))|* => None,
                }
            }

            /// The Auto Scaling group that this event is about, if any.
            pub fn group(&self) -> Option<&str> {
                match self {
                    $(Self::$of_group(event) => Some(&event.group),)*
                    _ => None,
                }
            }

            /// Decodes the extension from a stored event's data, if the event has one.
            pub(crate) fn read(type_name: &str, data: &Value) -> serde_json::Result<Option<Self>> {
                Ok(Some(match type_name {
                    $($stored if $(data.get($key).is_some())||+ => Self::$variant(serde::Deserialize::deserialize(data)?),)*
                    $(stringify!($name) => Self::$name(serde::Deserialize::deserialize(data)?),)*
                    $(stringify!($of_group) => Self::$of_group(serde::Deserialize::deserialize(data)?),)*
                    $(stringify!($of_member) => Self::$of_member(serde::Deserialize::deserialize(data)?),)*
                    $(stringify!($of_cluster) => Self::$of_cluster(serde::Deserialize::deserialize(data)?),)*
                    _ => return Ok(None),
                }))
            }

            /// The extension's fields, as stored.
            pub(crate) fn data(&self) -> serde_json::Result<Value> {
                match self {
                    $(Self::$variant(fields) => serde_json::to_value(fields),)*
                    $(Self::$name(event) => serde_json::to_value(event),)*
                    $(Self::$of_group(event) => serde_json::to_value(event),)*
                    $(Self::$of_member(event) => serde_json::to_value(event),)*
                    $(Self::$of_cluster(event) => serde_json::to_value(event),)*
                }
            }
        }

        new_entries!($($name)* $($of_group)* $($of_member)* $($of_cluster)*);
    };
}

macro_rules! new_entries {
    ($($name:ident)*) => {
        $(impl From<$name> for NewEntry {
            fn from(event: $name) -> Self {
                Self::Added(Extension::$name(event))
            }
        })*
    };
}

extensions! {
    fields {
        Accepted(AcceptedFields): "UpdateAccepted" if "spec",
        Planned(PlannedFields): "UpdatePlanned" if "hooks",
        StopRequested(StopFields): "InstanceStopRequested" if "disk" or "publicIp",
        Refused(Refusal): "ForeignChangeSeen" if "code",
        TaskStarted(TaskFields): "TaskStarted" if "timeoutSeconds" or "disk",
        TaskEnded(TaskResult): "TaskEnded" if "outcome",
        Parked(ParkedFields): "UpdateParked" if "gate",
        Delayed(DelayedFields): "StepDelayed" if "unresponsive" or "freezeRevision",
        ParkedWithout(UnresponsiveNodes): "UpdateParked" if "unresponsive",
        StartFailed(Ec2Explanation): "InstanceStartFailed" if "ec2Message",
        RebootRefused(Ec2Explanation): "InstanceRebooted" if "ec2Message",
        CaughtUp(CheckedLicense): "CaughtUp" if "license",
        Probed(ProbeInterval): "WritesProbed" if "measuredFrom",
        Completed(EndFields): "UpdateCompleted" if "lowPriorityLeader",
        Failed(EndFields): "UpdateFailed" if "lowPriorityLeader",
        Cancelled(EndFields): "UpdateCancelled" if "lowPriorityLeader",
        Resignation(ResignationFields): "ResignationRequested" if "followers",
    }
    types {
        HookStarted HookEnded HookSkipped HealthChanged
        RestartAwaited RestartSeen RestartNotSeen
        ScavengeRequested ScavengeStarted ScavengeEnded TaskStopRequested CapacityReserved
        CanarySelected LeaderMeasured ElectionPriorityRequested ElectionPriorityRestored ElectionRequested
        ElectionEnded CanaryStarted CanaryPassed CanaryFailed CanaryReplaced FailoverFailed
        PeerCallsDenied PeerCallsAccepted
    }
    groups {
        GroupObserved GroupSuspendRequested GroupSuspended GroupSuspensionLifted GroupResumeRequested
        GroupResumed GroupLeftSuspended GroupSuspensionRestored
    }
    members { MemberDown MemberUp ReplicaLeftOut }
    cluster { QuorumLost QuorumRestored }
}

/// An event that a worker is about to append.
#[derive(Clone, Debug, PartialEq)]
pub enum NewEntry {
    /// An event of a released type, with its added fields.
    Released(Box<Event>, Option<Extension>),
    /// An event of an added type.
    Added(Extension),
    /// Either of those, with the field `workloads`.
    WithWorkloads(Box<NewEntry>, Workloads),
}

impl NewEntry {
    pub fn with_workloads(self, workloads: Option<Workloads>) -> Self {
        match workloads {
            Some(workloads) => Self::WithWorkloads(Box::new(self), workloads),
            None => self,
        }
    }

    pub fn event_mut(&mut self) -> Option<&mut Event> {
        match self {
            Self::Released(event, _) => Some(event),
            Self::WithWorkloads(entry, _) => entry.event_mut(),
            Self::Added(_) => None,
        }
    }

    pub(super) fn extended(event: impl Into<Event>, extension: Extension) -> Self {
        Self::Released(Box::new(event.into()), Some(extension))
    }

    /// The entry for a proposed event. A `ForeignChangeSeen` gets the proposal's refusal.
    pub(super) fn with_refusal(event: Event, refusal: Option<&Refusal>) -> Self {
        let extension = match event {
            Event::ForeignChangeSeen(_) => refusal.cloned().map(Extension::Refused),
            _ => None,
        };
        Self::Released(Box::new(event), extension)
    }

    /// The stored event type.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Released(event, _) => event.type_name(),
            Self::Added(extension) => extension.type_name(),
            Self::WithWorkloads(entry, _) => entry.type_name(),
        }
    }

    /// The event, if its type is a released one.
    pub fn event(&self) -> Option<&Event> {
        match self {
            Self::Released(event, _) => Some(event),
            Self::Added(_) => None,
            Self::WithWorkloads(entry, _) => entry.event(),
        }
    }

    /// The added fields, or the event of an added type.
    pub fn extension(&self) -> Option<&Extension> {
        match self {
            Self::Released(_, extension) => extension.as_ref(),
            Self::Added(extension) => Some(extension),
            Self::WithWorkloads(entry, _) => entry.extension(),
        }
    }
}

impl From<Event> for NewEntry {
    fn from(event: Event) -> Self {
        Self::Released(Box::new(event), None)
    }
}

/// An event as it was read from an update's stream.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The event as the released `decode` reads it. An added type appears as `Body::Newer`.
    pub recorded: Recorded,
    /// The added fields, or the event of an added type.
    pub extension: Option<Extension>,
    /// The fields that have no effect, if this is the request at revision 0.
    pub(crate) unused_fields: Vec<crate::update::fields::UnusedField>,
    /// The members in the metadata of that request.
    pub(crate) members: Vec<Address>,
    /// The field `workloads`.
    pub workloads: Option<Workloads>,
}

impl From<Recorded> for Entry {
    fn from(recorded: Recorded) -> Self {
        Self { recorded, extension: None, unused_fields: Vec::new(), members: Vec::new(), workloads: None }
    }
}

impl Extension {
    /// The nodes that were unresponsive when this delay or park was recorded.
    pub fn unresponsive(&self) -> &[NodeName] {
        match self {
            Self::Delayed(fields) => &fields.unresponsive,
            Self::ParkedWithout(nodes) => &nodes.unresponsive,
            _ => &[],
        }
    }
}

impl CheckedLicense {
    /// Describes the problem with the license, or returns `None` if it is valid.
    pub fn problem(&self) -> Option<String> {
        let error = self.license_error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        match self.license {
            LicenseStatus::Valid => None,
            LicenseStatus::Invalid => Some("the server has no valid license".to_owned()),
            LicenseStatus::Unknown => Some(format!("the server's license could not be read{error}")),
        }
    }
}

impl TaskFields {
    /// The terms of the task, if it is a command.
    pub fn terms(&self) -> Option<CommandTerms> {
        Some(CommandTerms { timeout_seconds: self.timeout_seconds?, restart: self.restart })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_fold_ignores_exactly_the_added_types() {
        assert_eq!(Extension::TYPES, crate::update::state::ADDED_TYPES, "see `extensions!` and `ADDED_TYPES`");
    }
}
