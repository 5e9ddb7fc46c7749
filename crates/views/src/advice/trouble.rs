//! The live observations from which an update's problem is diagnosed, and that problem as the JSON field `trouble`.

use jiff::Timestamp;
use serde::Serialize;

pub use super::status::UpdateStatus;
use crate::advice::notices::notice::Notice;
use crate::domain::ids::NodeName;
pub use crate::observed::heard::{LiveObservations, Restarts, STORE_AWAY_AFTER, Standing};
pub use crate::observed::later::LaterUpdates;
use crate::recorded::why::Why;
pub use crate::text::codes::is_observed;

/// A problem that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Trouble {
    /// A short title, such as `esdb-4 is DOWN`.
    pub title: String,
    /// The affected node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// When the update took the node out of service.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub since: Option<Timestamp>,
    /// When the instance start is next retried. While a retry is in progress, this time is not in the future.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub next_try: Option<Timestamp>,
    /// The cause and the remedy.
    #[serde(flatten)]
    pub why: Why,
}

impl Trouble {
    pub(crate) fn of(alert: &Notice) -> Self {
        let Notice { node, title, since, next_try, .. } = alert.clone();
        Self { title: title.unwrap_or_default(), node, since, next_try, why: alert.why() }
    }
}
