//! Facts about one node, from its selection to the end of its turn.

use uuid::Uuid;

use super::plan::Role;
use crate::domain::catch_up::{Baseline, DataJudgement};
use crate::domain::cluster::NodeState;
use crate::domain::disk::Disk;
use crate::domain::ids::{InstanceId, InstanceType, NodeName, ProcessId};
use crate::domain::instance::InstanceState;
use crate::domain::stored::stored;

macro_rules! node_facts {
    ($( $(#[$about:meta])* struct $name:ident { $($fields:tt)* } )*) => { stored! { $(
        $(#[$about])*
        struct $name {
            /// The node.
            node: NodeName,
            /// The try this belongs to, from 1.
            attempt: u32,
            $($fields)*
            /// What it rests on.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            observed: Vec<Evidence>,
        }
    )* } };
}

/// Facts about a node's instance tell its type as well.
macro_rules! instance_facts {
    ($( $(#[$about:meta])* struct $name:ident { $($fields:tt)* } )*) => { node_facts! { $(
        $(#[$about])*
        struct $name {
            /// The instance.
            instance: InstanceId,
            /// Its type: the new one, where that is changed.
            #[serde(rename = "type")]
            instance_type: InstanceType,
            $($fields)*
        }
    )* } };
}

node_facts! {
    /// A node was taken in hand.
    struct NodeSelected {
        /// Its role then.
        role: Role,
        /// Why it and not another.
        because: String,
    }
    /// A node needs nothing.
    struct NodeSkipped {
        /// Its role then.
        role: Role,
        /// Why.
        because: String,
    }
    /// Intent: lower a node's priority.
    struct PriorityLoweringRequested {
        /// From.
        original: i32,
        /// To: below the lowest of all voters.
        priority: i32,
    }
    /// The priority is lowered.
    struct PriorityLowered {
        /// From.
        original: i32,
        /// To, as the node's own entry says.
        priority: i32,
    }
    /// Intent: make the leader resign.
    struct ResignationRequested {
        /// The process that leads.
        from: ProcessId,
        /// Its epoch. A later one than when it resigned before says that it won the election in between. Missing in histories older than the
        /// field.
        epoch?: i32,
    }
    /// Another node leads now.
    struct LeadershipTransferred {
        /// The node that leads now, by its own word.
        new_leader: NodeName,
        /// Its epoch, in which every other voter follows.
        epoch: i32,
    }
    /// Intent: stop an instance. Also the return ticket: it names the types with which it may be started again.
    struct InstanceStopRequested {
        /// The instance.
        instance: InstanceId,
        /// Types with which it may be started again, in order, the old one last.
        return_types: Vec<InstanceType>,
        /// Positions before the stop; absent where the node did not answer.
        baseline: Option<Baseline>,
        /// The process that is stopped; absent where the node did not answer.
        process: Option<ProcessId>,
    }
    /// Intent: do to a node what the request asks for in place of a stop: reboot its instance, or run a command.
    struct TaskStarted {
        /// The instance.
        instance: InstanceId,
        /// `reboot`, or the name of a command in the worker's configuration.
        task: String,
        /// The run: the same where it is begun again, since nobody knows what came of it.
        run: Uuid,
        /// Positions before it; absent where the node did not answer.
        baseline?: Baseline,
        /// The last process seen before it; absent where the worker has seen none.
        process?: ProcessId,
    }
    /// That has ended.
    struct TaskEnded {
        /// `reboot`, or the name of a command in the worker's configuration. What it said last stands in `observed`.
        task: String,
        /// The run.
        run: Uuid,
        /// Whether the node's process ended with it: then a new one is waited for.
        restarted: bool,
        /// Why it failed, or was not begun.
        code?: String,
    }
    /// Intent: cancel what is reserved for a node.
    struct CapacityReleaseRequested {}
    /// Nothing is reserved for the node any more.
    struct CapacityReleased {}
    /// The node answers again, as a new process.
    struct NodeRejoined {
        /// The process.
        instance_id_of_process: ProcessId,
        /// Its first state seen.
        state: NodeState,
        /// Its first epoch seen.
        epoch: i32,
        /// Its first writer position seen, bytes.
        writer: i64,
        /// Its first commit position seen, bytes.
        commit: i64,
    }
    /// The node has really caught up.
    struct CaughtUp {
        /// The process.
        instance_id_of_process: ProcessId,
        /// Its state.
        state: NodeState,
        /// Its epoch, the leader's.
        epoch: i32,
        /// Replication delay, seconds.
        delay_seconds: f64,
        /// Index delay, seconds.
        index_delay_seconds: f64,
        /// The measurements it rests on.
        samples: Vec<CatchUpSample>,
        /// Whether the data came back with it.
        data_kept: DataJudgement,
    }
    /// Something was changed that this update did not change.
    struct ForeignChangeSeen {
        /// What.
        what: String,
        /// What was found.
        found: String,
        /// What was expected.
        expected: String,
    }
    /// Intent: give a node its priority back.
    struct PriorityRestorationRequested {
        /// To.
        priority: i32,
    }
    /// The priority is what it was.
    struct PriorityRestored {
        /// To.
        priority: i32,
        /// Who did it.
        by: RestoredBy,
    }
    /// The node is done.
    struct NodeUpdated {
        /// Its type now.
        #[serde(rename = "type")]
        instance_type: InstanceType,
        /// Seconds per phase.
        seconds: PhaseSeconds,
    }
    /// The node runs again as it was before.
    struct NodeRolledBack {
        /// Its type now.
        #[serde(rename = "type")]
        instance_type: InstanceType,
        /// Seconds per phase.
        seconds: PhaseSeconds,
        /// Why.
        code: String,
        /// What a person should do.
        remedy: String,
    }
    /// The node could not be done.
    struct NodeFailed {
        /// Stable code.
        code: String,
        /// What a person should do.
        remedy: String,
        /// What the node was left in.
        left_in: String,
    }
}

instance_facts! {
    /// The instance is stopped.
    struct InstanceStopped {
        /// What EC2 said.
        ec2: Ec2Word,
    }
    /// Intent: change the type of a stopped instance.
    struct TypeModificationRequested {}
    /// The type is changed.
    struct TypeModified {
        /// What EC2 said.
        ec2: Ec2Word,
        /// Done while the store had no leader.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        return_ticket: bool,
    }
    /// Intent: start an instance.
    struct InstanceStartRequested {}
    /// The instance runs.
    struct InstanceStarted {
        /// What EC2 said.
        ec2: Ec2Word,
        /// Done while the store had no leader.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        return_ticket: bool,
    }
    /// The instance would not start with that type.
    struct InstanceStartFailed {
        /// EC2's code, also where the type could not be changed.
        code: String,
        /// Whether the same type is worth another try.
        again: bool,
        /// What EC2 said.
        ec2: Ec2Word,
    }
    /// Intent: reboot an instance that runs while its node is silent.
    struct InstanceRebootRequested {}
    /// The reboot was accepted.
    struct InstanceRebooted {
        /// What EC2 said.
        ec2: Ec2Word,
        /// EC2's code, where it refused, or did not answer: a reboot is made once. `nodeAnswers` or `instanceNotRunning`, where it was called off.
        code?: String,
    }
    /// Intent: have EC2 reserve a place for an instance type, so that a node can be started with it.
    struct CapacityRequested {
        /// How many places are reserved for that type with this one, in the instance's zone, with its platform and tenancy. Instances that run may
        /// take some.
        places: u32,
        /// When the reservation ends by itself. Its tag, and the token of the call, are the update's id, `@` and this fact's revision.
        until: jiff::Timestamp,
    }
    /// Intent: write the update's tag on an instance, or remove it.
    struct TagRequested {
        /// The tag's value: the update's id, `@`, the revision of the fact that asked for it to be written, ` of ` and the cluster. Older versions
        /// leave the cluster out. Whoever else would work on the instance sees it, also without this store.
        value: String,
        /// Whether it is removed. It is written if this is missing.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        remove: bool,
    }
    /// The instance carries the update's tag.
    struct Tagged {
        /// The tag's value, as EC2 said twice in a row.
        value: String,
        /// What EC2 said.
        ec2: Ec2Word,
    }
    /// The instance does not carry the update's tag any more, or it could not be removed.
    struct Untagged {
        /// The tag's last value.
        value: String,
        /// What EC2 said.
        ec2: Ec2Word,
        /// Why it may stand still: EC2's code, or ours. A person removes it then.
        code?: String,
    }
}

stored! {
    /// One thing that was observed: what, who said it, and how old it was.
    struct Evidence {
        /// What.
        what: String,
        /// Who said it: a node, `ec2`, `store`.
        by: String,
        /// How old it was, seconds.
        age_seconds: f64,
    }

    /// What EC2 said.
    #[derive(Eq)]
    struct Ec2Word {
        /// The state.
        state: InstanceState,
        /// Code of the state reason.
        reason?: String,
        /// Request id of the call.
        request_id?: String,
    }

    /// One measurement of a node that catches up.
    struct CatchUpSample {
        /// How long before the fact it was taken, seconds.
        age_seconds: f64,
        /// Replication delay, seconds.
        delay_seconds: f64,
        /// Index delay, seconds.
        index_delay_seconds: f64,
        /// Writer position, bytes.
        writer: i64,
    }

    /// Seconds per phase of one node.
    #[derive(Default)]
    struct PhaseSeconds {
        /// From selection until its stop was asked for: agreement, priority, resignation.
        prepare: f64,
        /// Until stopped.
        stop: f64,
        /// Until its type was changed.
        modify: f64,
        /// Until running.
        start: f64,
        /// Until the process answered.
        rejoin: f64,
        /// Until caught up.
        catch_up: f64,
        /// All of it.
        total: f64,
    }

    /// Who gave a priority back.
    enum RestoredBy {
        /// A call.
        Call,
        /// The restart of the process, which starts with its configured priority.
        Restart,
    }
}

impl InstanceStopRequested {
    /// The disk on which the node's database lay then, if it told that.
    pub fn disk(&self) -> Option<Disk> {
        self.observed.iter().filter(|e| e.by == self.node.as_str()).find_map(|e| e.what.parse().ok())
    }
}
