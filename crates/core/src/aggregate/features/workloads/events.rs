//! The record of the leader's workloads: the continuous projections and persistent subscriptions that must continue
//! after a leader change. **A storage contract**, like `aggregate::events`.

use std::collections::BTreeMap;

use crate::domain::ids::NodeName;
use crate::domain::stored::stored;

stored! {
    /// Why a projection or subscription group is listed.
    enum WorkloadState {
        /// It may still return in time, or the leader could not be read.
        Awaited,
        /// It has not returned in time.
        Missing,
        /// It has not returned in time, and the leader lists the projection as stopped or faulted.
        Stopped,
    }

    /// The projections or subscription groups that were active before a leader change, and have not been since.
    #[derive(Default)]
    struct InterruptedWorkloads {
        /// The state of each. A group is named `STREAM::GROUP`.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        names: BTreeMap<String, WorkloadState>,
        /// Why the list may be incomplete, or could not be checked.
        unverified?: String,
        /// Whether the leader has ignored requests for its projections for 60 s. None of them runs then.
        stuck?: bool,
    }

    /// What has not continued since the update's leader changes.
    struct Workloads {
        /// The epoch of the last leader that was asked to resign.
        epoch: i32,
        /// The last known leader.
        leader: NodeName,
        /// The continuous projections.
        projections: InterruptedWorkloads,
        /// The persistent subscription groups.
        subscriptions: InterruptedWorkloads,
    }

    /// Added to the events in [`WorkloadFields::EVENTS`].
    struct WorkloadFields {
        /// The projections and subscription groups that a leader change interrupted. Absent if unchanged.
        workloads: Workloads,
    }
}

impl WorkloadFields {
    /// The event types that may have these fields. A type of their own would halt an older worker.
    pub(crate) const EVENTS: [&str; 10] = [
        "ResignationRequested",
        "ElectionRequested",
        "ElectionEnded",
        "CanaryPassed",
        "NodeUpdated",
        "StepDelayed",
        "UpdateCompleted",
        "UpdateFailed",
        "UpdateCancelled",
        "UpdateSuperseded",
    ];

    /// Decodes the record from a stored event's data, if the event has one.
    pub(crate) fn read(type_name: &str, data: &serde_json::Value) -> serde_json::Result<Option<Workloads>> {
        if data.get("workloads").is_none() || !Self::EVENTS.contains(&type_name) {
            return Ok(None);
        }
        let fields: Self = serde::Deserialize::deserialize(data)?;
        Ok(Some(fields.workloads))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkloadKind {
    Projections,
    Subscriptions,
}

impl WorkloadKind {
    pub const ALL: [Self; 2] = [Self::Projections, Self::Subscriptions];

    /// The name of one such workload, for messages.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Projections => "projection",
            Self::Subscriptions => "subscription group",
        }
    }
}

impl Workloads {
    pub fn of(&self, kind: WorkloadKind) -> &InterruptedWorkloads {
        match kind {
            WorkloadKind::Projections => &self.projections,
            WorkloadKind::Subscriptions => &self.subscriptions,
        }
    }
}
