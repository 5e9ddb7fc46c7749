//! The events that record outages which the update did not cause.

use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::stored::stored;

stored! {
    /// A member is down, and not because of this update. Repeated if its instance is then found stopped or terminated.
    struct MemberDown {
        /// The member.
        node: NodeName,
        /// When it stopped responding.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        since: jiff::Timestamp,
        /// The state of its instance, if EC2 has reported it since then.
        instance_state?: InstanceState,
        /// Whether the member keeps going down. If so, this outage ends only after five minutes without another.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        flapping: bool,
    }

    /// A member that was down is running again.
    struct MemberUp {
        /// The member.
        node: NodeName,
        /// When its outage ended.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        until: jiff::Timestamp,
    }

    /// The update continues without a read-only replica, after a retry or in a rollback.
    struct ReplicaLeftOut {
        /// The replica.
        node: NodeName,
        /// Whether its update or rollback was still due, and is now skipped.
        skipped: bool,
        /// Why it is left out. Absent if it is down.
        cause?: LeftOutCause,
    }

    /// Why an update continues without a read-only replica that is running.
    enum LeftOutCause {
        /// Its peers report it alive, but the worker cannot reach it.
        Unreachable,
        /// It runs on another instance than the planned one.
        Replaced,
    }

    /// Fewer than a majority of the voters were running. If the cluster is the event store, this is recorded afterwards.
    struct QuorumLost {
        /// The voters that were down, including one that this update had stopped.
        nodes: Vec<NodeName>,
        /// When the last of them that a majority needed stopped responding.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        since: jiff::Timestamp,
        /// Whether the quorum keeps being lost. If so, this outage ends only after five minutes without another.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        flapping: bool,
    }

    /// A majority of the voters is running again, and has a leader.
    struct QuorumRestored {
        /// When the outage ended.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        until: jiff::Timestamp,
    }
}

impl ReplicaLeftOut {
    /// The replica's condition, in a word.
    pub fn condition(&self) -> String {
        self.cause.map_or_else(|| "down".to_owned(), |cause| cause.to_string())
    }
}
