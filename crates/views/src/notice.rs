//! A notice: one thing that an operator should know about a cluster or an update. Every output renders the same list.

use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::{plain, seconds_between, short_seconds};
use crate::domain::ids::NodeName;

/// A problem that clears within this time raises no alert.
pub const ALERT_DELAY: Duration = Duration::from_secs(10);

/// How urgent a notice is, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Severity {
    /// An operator is needed. While the update is unfinished, an alert is sent.
    Alert,
    Warning,
    Info,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Notice {
    /// A stable code.
    pub code: String,
    pub severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// A few words that precede the message, such as `esdb-2 is DOWN`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    pub message: String,
    /// What to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The command to run next, if one command helps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// When the condition began, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Identifies the problem of an alert. It stays the same across retries.
    #[serde(skip)]
    pub key: String,
    /// How long the problem had existed when the notice was made, or zero if that is unknown.
    #[serde(skip)]
    pub lasted: Duration,
    /// How long the problem must last before an alert is sent.
    #[serde(skip)]
    pub delay: Duration,
}

impl Notice {
    pub(crate) fn new(severity: Severity, code: &str, node: Option<&NodeName>, message: String) -> Self {
        Self {
            code: code.to_owned(),
            severity,
            node: node.cloned(),
            title: None,
            message,
            remedy: None,
            command: None,
            since: None,
            key: node.map_or_else(|| code.to_owned(), |node| format!("{code} {node}")),
            lasted: Duration::ZERO,
            delay: ALERT_DELAY,
        }
    }

    pub(crate) fn since(self, since: Option<Timestamp>, now: Timestamp) -> Self {
        let lasted = since.and_then(|since| Duration::try_from(now.duration_since(since)).ok());
        Self { since, lasted: lasted.unwrap_or_default(), ..self }
    }

    /// The title, the age and the message, as one line for a terminal.
    pub fn line(&self, now: Timestamp) -> String {
        let age = self.since.map(|since| format!(" ({})", short_seconds(seconds_between(since, now))));
        plain(&match &self.title {
            Some(title) => format!("{title}{}: {}", age.unwrap_or_default(), self.message),
            None if self.severity == Severity::Info => self.message.clone(),
            None => format!("WARNING: {}: {}", self.code, self.message),
        })
    }

    /// [`Self::line`], followed by what to do.
    pub fn advice(&self, now: Timestamp) -> String {
        match &self.remedy {
            Some(remedy) => format!("{}; {}", self.line(now), plain(remedy)),
            None => self.line(now),
        }
    }
}
