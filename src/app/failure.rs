//! The error type of every use case: an exit code, and a chain of causes that ends with a remedy.

use std::fmt;

use crate::app::Warn;
use crate::config::ConfigError;
use crate::exit::Exit;
use crate::ports::{AppendError, ReadError};
use crate::store::tracked::UpdateError;
use crate::views::screen::Screen;
use crate::views::{Suggestion, text};

/// The reason why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// An error to report on stderr.
    Error {
        exit: Exit,
        /// The chain of causes, innermost last.
        causes: Screen,
        remedy: Option<Screen>,
    },
    /// The reader of stdout has exited, as `head` does. This is not reported as an error.
    BrokenPipe,
}

const STORE_REMEDY: &str = "check the connection string (--store, or `connection` in the configuration), the network, \
                            and that the event store has a leader; then try again";

impl Failure {
    pub(crate) fn new(exit: Exit, cause: impl Into<Screen>) -> Self {
        Self::Error { exit, causes: cause.into(), remedy: None }
    }

    /// Creates an error for invalid arguments or an invalid configuration.
    pub fn usage(cause: impl Into<Screen>) -> Self {
        Self::new(Exit::Usage, cause)
    }

    /// The same for another error.
    pub(crate) fn invalid(error: impl fmt::Display) -> Self {
        Self::usage(error.to_string())
    }

    /// Creates an error for a request that was refused without changing anything.
    pub fn refused(cause: impl Into<Screen>) -> Self {
        Self::new(Exit::Refused, cause)
    }

    /// Creates an error for an event store or AWS endpoint that is unreachable.
    pub fn unreachable(cause: impl Into<Screen>) -> Self {
        Self::new(Exit::Unreachable, cause)
    }

    /// Creates an error that has no exit code of its own.
    pub fn other(error: impl Into<anyhow::Error>) -> Self {
        Self::new(Exit::Other, format!("{:#}", error.into()))
    }

    fn denied(error: impl fmt::Display) -> Self {
        Self::new(
            Exit::Other,
            text!(
                "{error}; check the permissions of the event store user, which must be an operator: `{}` names any that \
             updates need, and the fix",
                Suggestion::Bare("doctor")
            ),
        )
    }

    /// Adds how to fix the error.
    pub(crate) fn with_remedy(self, remedy: impl Into<Screen>) -> Self {
        let Self::Error { exit, .. } = self else { return self };
        Self::Error { exit, causes: self.screen(), remedy: Some(remedy.into()) }
    }

    /// Prefixes the error with the operation that failed.
    pub fn during(self, what: impl Into<Screen>) -> Self {
        let Self::Error { exit, causes, remedy } = self else { return self };
        Self::Error { exit, causes: what.into().then(": ").then(causes), remedy }
    }

    /// The causes and the remedy.
    pub fn screen(&self) -> Screen {
        match self {
            Self::Error { causes, remedy: Some(remedy), .. } => causes.clone().then("; ").then(remedy.clone()),
            Self::Error { causes, remedy: None, .. } => causes.clone(),
            Self::BrokenPipe => "broken pipe on stdout".into(),
        }
    }

    /// The process exit code for this failure.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Error { exit, .. } => *exit,
            Self::BrokenPipe => Exit::Completed,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.screen().to_string().trim_end_matches('\n'))
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::invalid(error)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable { .. } => Self::unreachable(format!("{error}; {STORE_REMEDY}")),
            ReadError::Denied { .. } => Self::denied(error),
            ReadError::Refused { .. } => Self::other(error),
        }
    }
}

impl From<UpdateError> for Failure {
    fn from(error: UpdateError) -> Self {
        match error {
            UpdateError::NotFound(_) => {
                Self::new(Exit::Other, text!("{error}; `{}` shows the updates", Suggestion::Bare("list")))
            }
            UpdateError::Read(update, error) => Self::from(error).during(format!("reading update {update}")),
        }
    }
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Unavailable { .. } => Self::unreachable(format!("{error}; {STORE_REMEDY}")),
            AppendError::Unknown { .. } => Self::unreachable(text!(
                "{error}; before you try again, check with `{}` or `history` whether the write succeeded",
                Suggestion::Bare("list")
            )),
            AppendError::Denied { .. } => Self::denied(error),
            AppendError::Refused { .. } => Self::other(error),
            AppendError::Conflict { .. } => {
                Self::other(anyhow::anyhow!("{error}, because another client is writing to the same stream; try again"))
            }
        }
    }
}

/// Warns that the event store denied or refused the read of `what`, so that the caller can continue without it.
///
/// # Errors
/// The event store is unavailable.
pub fn skip_unreadable(error: ReadError, what: String, warn: Warn) -> Result<(), Failure> {
    match error {
        ReadError::Denied { .. } | ReadError::Refused { .. } => {
            warn(&format!("{what}: {error}"));
            Ok(())
        }
        ReadError::Unavailable { .. } => Err(Failure::from(error).during(format!("reading {what}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_have_their_codes_and_remedies() {
        let unavailable = ReadError::Unavailable { what: "x".into(), found: "nothing".into() };
        let expected = format!("reading update 1: {unavailable}; check the connection string");
        let failure = Failure::from(unavailable).during("reading update 1");
        assert_eq!(failure.exit(), Exit::Unreachable);
        let text = failure.to_string();
        assert!(text.starts_with(&expected), "{text}");
        assert_eq!(Failure::BrokenPipe.exit(), Exit::Completed);
        assert_eq!(Failure::usage("x").exit(), Exit::Usage);
    }
}
