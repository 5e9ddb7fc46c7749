//! Classifies event store errors by how long the failed call should be retried.

use std::time::Duration;

use crate::codec::EncodeError;
use crate::domain::time::Moment;
use crate::ports::{AppendError, ReadError};

/// A failed event store call, by retry policy.
#[derive(Debug)]
pub(crate) enum Snag {
    /// The event store is unavailable, or the append conflicted. Retried indefinitely.
    Away(String),
    /// Access was denied, or an expected event is not visible. Retried for a grace period, because a node behaves this
    /// way for a few seconds after it starts or loses leadership.
    NotYet(String),
    /// The event store refuses the call permanently. Not retried.
    Never(String),
}

impl From<ReadError> for Snag {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable { .. } => Snag::Away(error.to_string()),
            ReadError::Denied { .. } => Snag::NotYet(error.to_string()),
            ReadError::Refused { .. } => Snag::Never(error.to_string()),
        }
    }
}

impl From<AppendError> for Snag {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Conflict { .. } | AppendError::Unavailable { .. } | AppendError::Unknown { .. } => {
                Snag::Away(error.to_string())
            }
            AppendError::Denied { .. } => Snag::NotYet(error.to_string()),
            AppendError::Refused { .. } => Snag::Never(error.to_string()),
        }
    }
}

impl From<EncodeError> for Snag {
    fn from(error: EncodeError) -> Self {
        Snag::Never(error.to_string())
    }
}

/// How long to retry when the event store denies access or does not return an expected event.
const PATIENCE: Duration = Duration::from_secs(60);

/// Tracks the grace period for such failures, from the first one.
#[derive(Debug, Default)]
pub(crate) struct Patience(Option<Moment>);

impl Patience {
    /// Whether the grace period is still running. The first call starts it.
    pub fn is_left(&mut self, now: Moment) -> bool {
        now.since(*self.0.get_or_insert(now)) <= PATIENCE
    }
}
