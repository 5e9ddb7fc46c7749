//! Why an instance was not stopped or not tagged.

use std::fmt;

use crate::domain::ids::InstanceId;
use crate::domain::reason;
use crate::domain::stored::stored;

stored! {
    /// Added to a `ForeignChangeSeen` that reports an instance that was not stopped or not tagged.
    struct Refusal {
        /// Why the instance was not stopped or not tagged: EC2's error code, or a code of the worker.
        code: String,
        /// The explanation of the code.
        message?: String,
        /// The instance that has another update's tag.
        tagged_instance?: InstanceId,
    }
}

impl Refusal {
    /// Creates a refusal. An empty message is omitted.
    pub(crate) fn new(code: &str, message: &str) -> Self {
        let message = (!message.is_empty()).then(|| message.to_owned());
        Self { code: code.to_owned(), message, tagged_instance: None }
    }

    /// Whether a `ForeignChangeSeen` of this kind reports a refusal instead of an external change.
    pub fn is_reported_as(what: &str) -> bool {
        [reason::STOP_NOT_DONE, reason::FENCE_NOT_WRITTEN].contains(&what)
    }

    /// Describes the refusal. Returns `None` if `what` is a kind of `ForeignChangeSeen` that has none.
    pub(crate) fn describe(&self, what: &str) -> Option<String> {
        let message = self.message.as_deref().unwrap_or_default();
        Some(match (what, self.code.as_str()) {
            (reason::STOP_NOT_DONE, reason::TURNED_BACK) => "the stop was aborted; the node is unchanged".to_owned(),
            (reason::STOP_NOT_DONE, reason::INSTANCE_NOT_THE_NODES) => {
                format!("{message}, but the node kept responding: it runs on another machine")
            }
            (reason::STOP_NOT_DONE, _) => format!("EC2 did not stop the instance: {self}"),
            (reason::FENCE_NOT_WRITTEN, reason::FENCED_BY_ANOTHER) => {
                format!("another update may be running on this cluster: {message}")
            }
            (reason::FENCE_NOT_WRITTEN, _) => format!("the instance could not be tagged: {self}"),
            _ => return None,
        })
    }
}

/// Formats as `code: message`.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => write!(f, "{}: {message}", self.code),
            None => f.write_str(&self.code),
        }
    }
}
