//! The events of a cluster's admission stream, which records the cluster's active update.

use serde::{Deserialize, Serialize};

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
    UpdateReleased(Admission),
}

stored! {
    /// Identifies an update in an admission stream.
    #[derive(Eq)]
    struct Admission {
        /// The update's id.
        update: UpdateId,
    }
}
