//! Change freezes. While a cluster is frozen, no update selects another of its nodes.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

pub use crate::codec::{CLUSTER_FROZEN, CLUSTER_THAWED};
use crate::codec::{free_text, read_origin};
use crate::domain::ids::{ClusterName, Revision};
use crate::ports::{EventLog, ReadError};
use crate::streams::freeze_stream;
use crate::views::attribution::Attribution;
use crate::views::{Suggestion, Text, text};

/// A change freeze: no further node of the cluster is selected until it ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Freeze {
    /// When the freeze expires.
    #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
    pub until: Timestamp,
    /// The user who requested the freeze.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// What to show instead of `by`, if the event's origin has another user. It is not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attribution: Option<String>,
    /// The reason that the user gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// The early end of a change freeze.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thaw {
    /// The user who ended the freeze.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The reason that the user gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

impl Freeze {
    /// Creates a freeze that expires at `until`. As in a command, `by` and `why` are cut after 2,000 characters.
    pub fn until(until: Timestamp, by: Option<String>, why: Option<String>) -> Self {
        Self { until, by: by.as_deref().map(free_text), attribution: None, why: why.as_deref().map(free_text) }
    }

    /// Describes the freeze for operators, with the command that ends it.
    pub fn told(&self, cluster: &ClusterName, now: Timestamp) -> Text {
        self.told_in(TimeZone::UTC, cluster, now)
    }

    pub fn told_in(&self, zone: TimeZone, cluster: &ClusterName, now: Timestamp) -> Text {
        let who = self.attribution.as_deref().or(self.by.as_deref()).unwrap_or("an unknown user");
        let until = Text::date(&self.until.to_zoned_datetime(zone), now);
        let why = self.why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        let thaw = Suggestion::Thaw(cluster.clone());
        text!(
            "{} froze {cluster} until {}{}; to end the freeze: `{}`",
            Text::quoted(who),
            until,
            Text::quoted(&why),
            thaw
        )
    }
}

impl Thaw {
    /// Creates the event that ends a freeze early.
    pub fn new(by: Option<String>, why: Option<String>) -> Self {
        Self { by, why }
    }
}

/// Returns the cluster's active freeze. If the freeze event cannot be decoded, the cluster stays frozen until an
/// operator thaws it.
///
/// # Errors
/// Fails if the freeze stream cannot be read.
pub async fn frozen(log: &dyn EventLog, cluster: &ClusterName, now: Timestamp) -> Result<Option<Freeze>, ReadError> {
    let active = read_freeze(log, cluster, now).await?;
    Ok(active.map(|(_, freeze)| freeze))
}

/// Like [`frozen`], with the revision of the freeze event.
pub async fn read_freeze(
    log: &dyn EventLog,
    cluster: &ClusterName,
    now: Timestamp,
) -> Result<Option<(Revision, Freeze)>, ReadError> {
    let Some(last) = log.read_last(&freeze_stream(cluster)).await? else { return Ok(None) };
    if last.event_type != CLUSTER_FROZEN {
        return Ok(None);
    }

    let Freeze { until, by, why, .. } = serde_json::from_value(last.data).unwrap_or_else(|error| {
        let why = format!("cannot decode the last event of {}: {error}", last.stream);
        Freeze::until(Timestamp::MAX, None, Some(why))
    });
    if now >= until {
        return Ok(None);
    }

    let mut freeze = Freeze::until(until, by, why);
    let origin = read_origin(&last.metadata);
    freeze.attribution = Attribution { by: freeze.by.as_deref(), origin: origin.as_ref() }.if_different();
    Ok(Some((last.revision, freeze)))
}
