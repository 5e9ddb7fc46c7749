//! A notice: one thing that an operator should know about a cluster or an update. Every output renders the same list.

use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::event::Number;
use crate::recorded::why::Why;
use crate::text;
use crate::text::length;
use crate::text::line::{Text, Tone};
use crate::text::suggestion::Suggestion;

/// A problem that clears within this time raises no alert.
pub const ALERT_DELAY: Duration = Duration::from_secs(10);

/// How urgent a notice is, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// An operator is needed. While the update is unfinished, an alert is sent.
    Alert,
    Warning,
    Info,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Notice {
    /// A stable code.
    pub code: String,
    pub severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// A few words that precede the message, such as `esdb-2 is DOWN`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    pub message: Text,
    /// What to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Text>,
    /// The command to run next, if one command helps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Text>,
    /// Whether the status's steps replace the remedy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub in_steps: bool,
    /// When the condition began, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub since: Option<Timestamp>,
    /// Whether it may have begun before `since`, when nothing was watching.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub or_earlier: bool,
    /// When the instance start is next retried. While a retry is in progress, this time is not in the future.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub next_try: Option<Timestamp>,
    #[serde(skip)]
    pub(crate) numbers: Vec<Number>,
    /// The nodes that its title reports as down.
    #[serde(skip)]
    pub(crate) down: Vec<NodeName>,
    #[serde(skip)]
    pub(crate) is_title_in_the_message: bool,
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
    pub(crate) fn new(severity: Severity, code: Code, node: Option<&NodeName>, message: impl Into<Text>) -> Self {
        Self::with_stored_code(severity, code.as_str(), node, message)
    }

    /// A notice with a code from a stream, which may be EC2's or a later release's.
    pub(crate) fn with_stored_code(
        severity: Severity,
        code: &str,
        node: Option<&NodeName>,
        message: impl Into<Text>,
    ) -> Self {
        Self {
            code: code.to_owned(),
            severity,
            node: node.cloned(),
            title: None,
            message: message.into(),
            remedy: None,
            command: None,
            in_steps: false,
            since: None,
            or_earlier: false,
            next_try: None,
            numbers: Vec::new(),
            down: Vec::new(),
            is_title_in_the_message: false,
            key: node.map_or_else(|| code.to_owned(), |node| format!("{code} {node}")),
            lasted: Duration::ZERO,
            delay: ALERT_DELAY,
        }
    }

    pub(crate) fn since(self, since: Option<Timestamp>, now: Timestamp) -> Self {
        let lasted = since.and_then(|since| Duration::try_from(now.duration_since(since)).ok());
        Self { since, lasted: lasted.unwrap_or_default(), ..self }
    }

    /// The cause and the remedy.
    pub(crate) fn why(&self) -> Why {
        Why {
            numbers: self.numbers.clone(),
            remedy: self.remedy.clone(),
            ..Why::with_stored_code(&self.code, &self.message)
        }
    }

    /// Adds the command that helps, and a remedy that states its `purpose`.
    pub(crate) fn advising(self, purpose: &str, command: Suggestion) -> Self {
        Self { remedy: Some(text!("{purpose}: `{}`", &command)), command: Some(command.into()), ..self }
    }

    /// The title and its times, such as `esdb-4 is DOWN (1m20s); next attempt at 20:26:10 UTC`.
    pub fn headline(&self, now: Timestamp) -> Text {
        let tone = if self.severity == Severity::Alert { Tone::Bad } else { Tone::Waiting };
        let title = self.title.as_ref().map_or_else(|| self.message.clone(), |title| tone.of(title));
        let age = self.since.map(|since| format!(" ({})", length(since, self.or_earlier, now)));
        let retry = match self.next_try {
            Some(next) if next > now => text!("; next attempt at {}", Text::time_as(next, "%T %Z")),
            Some(_) => "; retrying the start now".into(),
            None => Text::default(),
        };
        title.then(age.unwrap_or_default()).then(retry)
    }

    /// The headline, the code and the message, as one line for a terminal.
    pub fn line(&self, now: Timestamp) -> Text {
        match &self.title {
            Some(_) if self.is_title_in_the_message => self.why().what(),
            Some(_) => text!("{}: {}", self.headline(now), self.why().what()),
            None if self.severity == Severity::Info => self.message.clone(),
            None => Text::warning(text!("{}: {}", &self.code, &self.message)),
        }
    }

    /// [`Self::line`], followed by what to do.
    pub fn advice(&self, now: Timestamp) -> Text {
        Text::join([self.line(now)].iter().chain(&self.remedy), "; ")
    }
}
