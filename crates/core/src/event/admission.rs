//! The events of a cluster's admission stream, which records the cluster's active update.

use serde::{Deserialize, Serialize};

use crate::domain::data_loss::Unreviewed;
use crate::domain::ids::UpdateId;
use crate::domain::stored::stored;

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
    }
}
