//! The events of a cluster's admission stream, which records the cluster's active update.

use serde::{Deserialize, Serialize};

use crate::domain::data_loss::Unreviewed;
use crate::domain::ids::{InstanceType, NodeName, UpdateId};
use crate::domain::stored::stored;
use crate::event::Run;

/// An event of a cluster's admission stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "type", content = "data")]
pub enum AdmissionEvent {
    /// The update became the cluster's active update.
    UpdateAdmitted(Admission),
    /// The cluster no longer has an active update.
    UpdateReleased(Release),
}

impl AdmissionEvent {
    /// The update that is admitted or released.
    pub fn update(&self) -> UpdateId {
        match self {
            Self::UpdateAdmitted(admission) => admission.update,
            Self::UpdateReleased(release) => release.update,
        }
    }
}

stored! {
    /// Identifies an update in an admission stream.
    #[derive(Eq)]
    struct Admission {
        /// The update's id.
        update: UpdateId,
    }

    /// An update that has ended, and what must outlast its history.
    #[derive(Eq)]
    struct Release {
        /// The update's id.
        update: UpdateId,
        /// The findings that bind the next update, including those of earlier ones. Absent if the update had no plan.
        unreviewed?: Unreviewed,
        /// What the cluster's waiting requests need to know about the update. Absent if its history was already deleted.
        summary?: UpdateSummary,
    }

    /// When an update was requested, and what it changed.
    #[derive(Eq)]
    struct UpdateSummary {
        /// The place of its request.
        requested: StoredOrder,
        /// Whether its start time was still to come then, or it retries such a request.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        planned: bool,
        /// The nodes that it selected for a resize, or found with the type that it requested.
        resized: Vec<ResizedNode>,
        /// The command that it ran.
        ran?: Box<RanCommand>,
    }

    /// A command, and where it has run.
    #[derive(Eq)]
    struct RanCommand {
        /// The command with its arguments.
        run: Run,
        /// The nodes that were selected for it.
        nodes: Vec<NodeName>,
    }

    /// A node's instance type before and after a resize.
    #[derive(Eq)]
    struct ResizedNode {
        /// The node's name.
        node: NodeName,
        /// The type that the plan found.
        from: InstanceType,
        /// The last recorded type.
        to: InstanceType,
    }

    /// Orders the events of different streams as the event store does, whatever the clocks of their writers showed.
    #[derive(Copy, Default, Eq, PartialOrd, Ord)]
    struct StoredOrder {
        /// The commit position in `$all`. Servers before 22.10 report none.
        position?: u64,
        /// When the event store stored the event, by its own clock.
        #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
        created: jiff::Timestamp,
    }
}
