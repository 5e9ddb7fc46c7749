//! Classifies event store errors by how long the failed call should be retried.

use std::time::Duration;

use crate::codec::EncodeError;
use crate::domain::time::Moment;
use crate::ports::{AppendError, ReadError};

/// A failed event store call, by retry policy.
#[derive(Debug)]
pub(crate) enum StoreFailure {
    /// The event store is unavailable, or the append conflicted. Retried indefinitely.
    Unavailable(String),
    /// Access was denied, or an expected event is not visible. Retried for a grace period, because a node behaves this
    /// way for a few seconds after it starts or loses leadership.
    Transient(String),
    /// The event store refuses the call permanently. Not retried.
    Permanent(String),
}

impl From<ReadError> for StoreFailure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable { .. } => StoreFailure::Unavailable(error.to_string()),
            ReadError::Denied { .. } => StoreFailure::Transient(error.to_string()),
            ReadError::Refused { .. } => StoreFailure::Permanent(error.to_string()),
        }
    }
}

impl From<AppendError> for StoreFailure {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Conflict { .. } | AppendError::Unavailable { .. } | AppendError::Unknown { .. } => {
                StoreFailure::Unavailable(error.to_string())
            }
            AppendError::Denied { .. } => StoreFailure::Transient(error.to_string()),
            AppendError::Refused { .. } => StoreFailure::Permanent(error.to_string()),
        }
    }
}

impl From<EncodeError> for StoreFailure {
    fn from(error: EncodeError) -> Self {
        StoreFailure::Permanent(error.to_string())
    }
}

/// How long to retry when the event store denies access or does not return an expected event.
const GRACE_PERIOD: Duration = Duration::from_mins(1);

/// Tracks the grace period for such failures, from the first one.
#[derive(Debug, Default)]
pub(crate) struct GracePeriod(Option<Moment>);

impl GracePeriod {
    /// Whether the grace period is still running. The first call starts it.
    pub fn is_running(&mut self, now: Moment) -> bool {
        self.elapsed(now) <= GRACE_PERIOD
    }

    /// The time since the first failure.
    pub fn elapsed(&mut self, now: Moment) -> Duration {
        now.since(*self.0.get_or_insert(now))
    }
}
