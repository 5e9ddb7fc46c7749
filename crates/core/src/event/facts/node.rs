//! Facts about one node, from its selection to its outcome.

use uuid::Uuid;

use super::plan::Role;
use crate::domain::catch_up::{Baseline, DataJudgement};
use crate::domain::cluster::NodeState;
use crate::domain::disk::Disk;
use crate::domain::ids::{InstanceId, InstanceType, NodeName, ProcessId};
use crate::domain::instance::InstanceState;
use crate::domain::stored::stored;
use crate::event::details::optional_fields;
use crate::event::{CheckedLicense, DeclaredRestart, FollowerProcess, Refusal, TaskResult, Workloads};

macro_rules! node_facts {
    ($( $(#[$about:meta])* struct $name:ident { $($fields:tt)* } )*) => { stored! { $(
        $(#[$about])*
        struct $name {
            /// The node's name.
            node: NodeName,
            /// The attempt number, starting at 1.
            attempt: u32,
            $($fields)*
            /// The observations on which the event is based.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            observed: Vec<Evidence>,
        }
    )* } };
}

/// Declares facts about a node's instance, adding the instance id and type.
macro_rules! instance_facts {
    ($( $(#[$about:meta])* struct $name:ident { $($fields:tt)* } )*) => { node_facts! { $(
        $(#[$about])*
        struct $name {
            /// The instance id.
            instance: InstanceId,
            /// The instance type. For a type change, this is the new type.
            #[serde(rename = "type")]
            instance_type: InstanceType,
            $($fields)*
        }
    )* } };
}

node_facts! {
    /// A node was selected as the current node.
    struct NodeSelected {
        /// The node's role when it was selected.
        role: Role,
        /// The reason why this node is next.
        because: String,
    }
    /// A node was skipped because it needs no change.
    struct NodeSkipped {
        /// The node's role when it was skipped.
        role: Role,
        /// The reason for skipping the node.
        because: String,
    }
    /// Intent: lower a node's priority.
    struct PriorityLoweringRequested {
        /// The original priority.
        original: i32,
        /// The new priority, which is lower than that of every other voter.
        priority: i32,
    }
    /// The node's priority was lowered.
    struct PriorityLowered {
        /// The original priority.
        original: i32,
        /// The new priority, as the node reports it.
        priority: i32,
    }
    /// Intent: make the leader resign.
    struct ResignationRequested {
        /// The leader's process id.
        from: ProcessId,
        /// The leader's epoch. If it is later than at the previous resignation, the node was re-elected in between.
        /// Absent in older histories.
        epoch?: i32,
        /// The other voters, to detect one that restarts after the election.
        #[cfg_attr(feature = "schema", schemars(with = "Vec<FollowerProcess>"))]
        followers?: Vec<FollowerProcess>,
        /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
        #[cfg_attr(feature = "schema", schemars(with = "Workloads"))]
        workloads?: Workloads,
    }
    /// Another node became the leader.
    struct LeadershipTransferred {
        /// The node that now reports itself as the leader.
        new_leader: NodeName,
        /// The new leader's epoch, which every other voter shares.
        epoch: i32,
    }
    /// Intent: stop an instance. This event also authorizes a recovery start, and lists the types with which the
    /// instance may be started again.
    struct InstanceStopRequested {
        /// The instance id.
        instance: InstanceId,
        /// The types with which the instance may be started again, in order. The original type is last.
        return_types: Vec<InstanceType>,
        /// The log positions before the stop. Absent if the node did not respond.
        baseline: Option<Baseline>,
        /// The id of the process being stopped. Absent if the node did not respond.
        process: Option<ProcessId>,
        /// The disk that holds the node's database, to detect a volume that is missing afterwards.
        disk?: Disk,
        /// The instance's public IP address, if it is no Elastic IP. The stop releases it.
        public_ip?: String,
    }
    /// Intent: run a reboot, command or scavenge on a node instead of stopping it.
    struct TaskStarted {
        /// The instance id.
        instance: InstanceId,
        /// `reboot`, `scavenge`, or the name of a command in the worker's configuration.
        task: String,
        /// The run id. It stays the same when a task with an unknown outcome is repeated.
        run: Uuid,
        /// The log positions before the task. Absent if the node did not respond.
        baseline?: Baseline,
        /// The id of the last process seen before the task. Absent if the worker has seen none.
        process?: ProcessId,
        /// The command's timeout, in seconds.
        timeout_seconds?: f64,
        /// The restart that the command declares.
        restart?: DeclaredRestart,
        /// The disk that holds the node's database, to detect a volume that is missing afterwards.
        disk?: Disk,
    }
    /// A reboot, command or scavenge finished, with its outcome.
    struct TaskEnded {
        /// `reboot`, `scavenge`, or the name of a command in the worker's configuration. The task's last output is in
        /// `observed`.
        task: String,
        /// The run id.
        run: Uuid,
        /// Whether the task ended the node's process. If so, the update waits for a new process.
        restarted: bool,
        /// The error code, if the task failed or did not start.
        code?: String,
        /// Absent in the events of earlier workers.
        #[serde(flatten, deserialize_with = "optional_fields")]
        result: Option<TaskResult>,
    }
    /// Intent: cancel the capacity reservations for a node.
    struct CapacityReleaseRequested {}
    /// The node's capacity reservations were released.
    struct CapacityReleased {}
    /// The node is responding again, with a new process unless a task left it running.
    struct NodeRejoined {
        /// The process id.
        instance_id_of_process: ProcessId,
        /// The first node state observed.
        state: NodeState,
        /// The first epoch observed.
        epoch: i32,
        /// The first writer position observed, in bytes.
        writer: i64,
        /// The first commit position observed, in bytes.
        commit: i64,
    }
    /// The node has caught up with the leader.
    struct CaughtUp {
        /// The process id.
        instance_id_of_process: ProcessId,
        /// The node's state.
        state: NodeState,
        /// The node's epoch, which equals the leader's.
        epoch: i32,
        /// The replication lag, in seconds.
        delay_seconds: f64,
        /// The index lag, in seconds.
        index_delay_seconds: f64,
        /// The measurements that show that the node has caught up.
        samples: Vec<CatchUpSample>,
        /// Whether the node kept its data.
        data_kept: DataJudgement,
        /// Present only if the plan lists the node as licensed.
        #[serde(flatten, deserialize_with = "optional_fields")]
        checked_license: Option<CheckedLicense>,
    }
    /// An external change or another unexpected state was detected.
    struct ForeignChangeSeen {
        /// The stable code of the kind of change.
        what: String,
        /// The actual value or state.
        found: String,
        /// The expected value or state.
        expected: String,
        /// Why an instance was not stopped or not tagged, if this event reports that.
        #[serde(flatten, deserialize_with = "optional_fields")]
        refusal: Option<Refusal>,
    }
    /// Intent: restore a node's original priority.
    struct PriorityRestorationRequested {
        /// The priority to restore.
        priority: i32,
    }
    /// The node's original priority was restored.
    struct PriorityRestored {
        /// The restored priority.
        priority: i32,
        /// How the priority was restored.
        by: RestoredBy,
    }
    /// The node was updated.
    struct NodeUpdated {
        /// The current instance type.
        #[serde(rename = "type")]
        instance_type: InstanceType,
        /// The duration of each phase, in seconds.
        seconds: PhaseSeconds,
        /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
        #[cfg_attr(feature = "schema", schemars(with = "Workloads"))]
        workloads?: Workloads,
    }
    /// The node is running in its original state again.
    struct NodeRolledBack {
        /// The current instance type.
        #[serde(rename = "type")]
        instance_type: InstanceType,
        /// The duration of each phase, in seconds.
        seconds: PhaseSeconds,
        /// The stable code of the reason.
        code: String,
        /// The recommended action for the operator.
        remedy: String,
    }
    /// The node's update failed.
    struct NodeFailed {
        /// The stable error code.
        code: String,
        /// The recommended action for the operator.
        remedy: String,
        /// The state in which the node was left.
        left_in: String,
    }
}

instance_facts! {
    /// The instance stopped.
    struct InstanceStopped {
        /// EC2's response.
        ec2: Ec2Word,
    }
    /// Intent: change the type of a stopped instance.
    struct TypeModificationRequested {}
    /// The instance type was changed.
    struct TypeModified {
        /// EC2's response.
        ec2: Ec2Word,
        /// Whether the change was made without a recorded intent, while the event store had no leader.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        return_ticket: bool,
    }
    /// Intent: start an instance.
    struct InstanceStartRequested {}
    /// The instance is running.
    struct InstanceStarted {
        /// EC2's response.
        ec2: Ec2Word,
        /// Whether the instance was started without a recorded intent, as in a recovery start.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        return_ticket: bool,
    }
    /// The instance failed to start with this type.
    struct InstanceStartFailed {
        /// EC2's error code for the start, or for the type change if that failed.
        code: String,
        /// Whether a retry with the same type can succeed.
        again: bool,
        /// EC2's response.
        ec2: Ec2Word,
        /// EC2's message for the error code.
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        ec2_message?: String,
    }
    /// Intent: reboot a running instance whose node is unresponsive.
    struct InstanceRebootRequested {}
    /// The reboot request finished. EC2 accepted it unless `code` is set.
    struct InstanceRebooted {
        /// EC2's response.
        ec2: Ec2Word,
        /// The error code if EC2 refused the reboot or did not respond; the reboot is not repeated. `nodeAnswers` or
        /// `instanceNotRunning` if the reboot was aborted.
        code?: String,
        /// EC2's message for the error code.
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        ec2_message?: String,
    }
    /// Intent: create a capacity reservation for an instance type, so that the node can start with it.
    struct CapacityRequested {
        /// The total number of instances reserved for this type, including this reservation, for the instance's zone,
        /// platform and tenancy. Running instances may consume some of them.
        places: u32,
        /// When the reservation expires. Its tag and the call's idempotency token consist of the update's id, `@` and
        /// this event's revision.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        until: jiff::Timestamp,
    }
    /// Intent: write or remove the update's fencing tag on an instance.
    struct TagRequested {
        /// The tag's value: the update's id, `@`, the revision of the intent that wrote it, ` of ` and the cluster
        /// name. Older versions omit the cluster. Other installations can see the tag without access to this event
        /// store.
        value: String,
        /// `true` to remove the tag. If absent, the tag is written.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        remove: bool,
    }
    /// The instance has the update's fencing tag.
    struct Tagged {
        /// The tag's value, confirmed by two consecutive descriptions.
        value: String,
        /// EC2's response.
        ec2: Ec2Word,
    }
    /// The update's fencing tag was removed from the instance, or its removal failed.
    struct Untagged {
        /// The tag's last value.
        value: String,
        /// EC2's response.
        ec2: Ec2Word,
        /// The error code, from EC2 or the worker, if the tag may still exist. An operator must then remove it.
        code?: String,
    }
}

stored! {
    /// An observation, with its source and age.
    struct Evidence {
        /// The observed value or state.
        what: String,
        /// The source: a node name, `ec2` or `store`.
        by: String,
        /// The age of the observation, in seconds.
        age_seconds: f64,
    }

    /// EC2's response about an instance.
    #[derive(Eq)]
    struct Ec2Word {
        /// The instance state.
        state: InstanceState,
        /// The code of the state reason.
        reason?: String,
        /// The request id of the call.
        request_id?: String,
    }

    /// One lag measurement of a node that is catching up.
    struct CatchUpSample {
        /// The age of the measurement when the event was recorded, in seconds.
        age_seconds: f64,
        /// The replication lag, in seconds.
        delay_seconds: f64,
        /// The index lag, in seconds.
        index_delay_seconds: f64,
        /// The writer position, in bytes.
        writer: i64,
    }

    /// The duration of each phase of a node update, in seconds.
    #[derive(Default)]
    struct PhaseSeconds {
        /// From the selection to the stop request, including leader agreement, the priority change and the resignation.
        prepare: f64,
        /// From the stop request until the instance stopped.
        stop: f64,
        /// From the stop until the type was changed.
        modify: f64,
        /// From the type change, or else the stop, until the instance was running.
        start: f64,
        /// From the start until the node responded.
        rejoin: f64,
        /// From the first response until the node had caught up.
        catch_up: f64,
        /// The total duration.
        total: f64,
    }

    /// How a priority was restored.
    enum RestoredBy {
        /// The worker set it through the node's API.
        Call,
        /// The process restarted with its configured priority.
        Restart,
    }
}
