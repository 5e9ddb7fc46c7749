//! The events of a canary leader.

use crate::domain::ids::{InstanceType, NodeName, ProcessId};
use crate::domain::stored::stored;
use crate::event::{FollowerProcess, Outcome, Workloads};

stored! {
    /// A resized voter will be tried as the leader before another voter is selected.
    struct CanarySelected {
        /// The canary.
        node: NodeName,
        /// The instance type that is tried.
        #[serde(rename = "type")]
        instance_type: InstanceType,
        /// The URL to which a POST makes the canary resign.
        resign_url: String,
    }

    /// The probe's writes under one leader: the canary, or the leader that it is compared with.
    struct LeaderMeasured {
        /// The leader.
        node: NodeName,
        /// The machine that measured. Medians from different machines are not compared.
        machine: String,
        /// The measured time that this event adds, in seconds.
        seconds: f64,
        /// The median write of the last minute, or of the canary's duration if that is shorter, in seconds. Each write
        /// is weighted by its time; older workers weighted all alike.
        median_seconds: f64,
        /// The leader's one-minute load average, if it reported one.
        load?: f64,
        /// The memory of the leader's process in bytes, if it reported that.
        memory_bytes?: u64,
        /// Whether this is the median of only the canary's first seconds. It is shown, but not judged, and adds no time.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        provisional: bool,
    }

    /// Intent: change a voter's priority for an election, or restore it afterwards.
    struct ElectionPriorityRequested {
        /// The voter.
        node: NodeName,
        /// The priority to set.
        priority: i32,
        /// The priority that the voter must have afterwards.
        original: i32,
    }

    /// The voter reports its original priority again, or its instance is not running.
    struct ElectionPriorityRestored {
        /// The voter.
        node: NodeName,
        /// Its priority.
        priority: i32,
    }

    /// Which leader an election is meant to produce.
    enum ElectionPurpose {
        /// The canary.
        Canary,
        /// A voter with another instance type, to compare the canary with.
        Baseline,
        /// Any voter but the canary, which has failed.
        Recovery,
    }

    /// Intent: make the leader resign.
    struct ElectionRequested {
        /// The leader.
        node: NodeName,
        /// Its epoch.
        epoch: i32,
        /// Which leader is wanted.
        purpose: ElectionPurpose,
        /// The attempt, from 1.
        attempt: u32,
        /// The other voters, to detect one that restarts after the election.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        followers: Vec<FollowerProcess>,
        /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
        #[cfg_attr(feature = "schema", schemars(with = "Workloads"))]
        workloads?: Workloads,
    }

    /// An election has had a winner for five seconds, and remote probes have reported them; or it was not held.
    struct ElectionEnded {
        /// The winner. Without one, the node that was to resign.
        node: NodeName,
        /// Whether there was an election.
        outcome: Outcome,
        /// The time from the intent to the winner's first response as the leader, in seconds.
        seconds?: f64,
        /// Why there is no winner.
        reason?: String,
        /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
        #[cfg_attr(feature = "schema", schemars(with = "Workloads"))]
        workloads?: Workloads,
    }

    /// The canary is the leader, and is watched from now on. Recorded again after a pause.
    struct CanaryStarted {
        /// The canary.
        node: NodeName,
        /// Its server process.
        process: ProcessId,
        /// Its epoch.
        epoch: i32,
    }

    /// The canary has led for the requested time without a failure. It stays the leader.
    struct CanaryPassed {
        /// The canary.
        node: NodeName,
        /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
        #[cfg_attr(feature = "schema", schemars(with = "Workloads"))]
        workloads?: Workloads,
    }

    /// Why a canary failed.
    enum CanaryFault {
        /// Its median write is both twice the previous leader's and 50 ms more, or is 100 ms more.
        SlowWrites,
        /// The request's write gap limit was exceeded.
        WriteGap,
        /// The `while_out` hook failed.
        WhileOut,
        /// Its process restarted.
        Restarted,
        /// It lost its leadership.
        LostLeadership,
    }

    /// The canary has failed, and so has the update. The canary resigns, and the request's `onFailure` applies.
    struct CanaryFailed {
        /// The canary.
        node: NodeName,
        /// Why it failed.
        fault: CanaryFault,
        /// What was observed.
        found: String,
        /// The remedy of the update's failure.
        remedy: String,
    }

    /// Another voter leads in place of the failed canary.
    struct CanaryReplaced {
        /// The new leader.
        node: NodeName,
        /// The time from the failure to its first response as the leader, in seconds.
        seconds: f64,
    }
}
