//! The interface that every notification transport implements.

use std::time::Duration;

use async_trait::async_trait;

use super::message::Message;

/// The timeout for one delivery attempt. Each transport also has a shorter timeout of its own.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// A delivery error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotTaken {
    /// A temporary error. The delivery is retried.
    #[error("{found}")]
    Later {
        /// A description of the error, without secrets.
        found: String,
        /// The delay that the receiver asked for, as in `Retry-After`.
        after: Option<Duration>,
    },
    /// A permanent error: the configuration is wrong, or the receiver rejects the message.
    #[error("{0}")]
    Never(String),
}

impl NotTaken {
    /// A temporary error without a requested delay.
    pub(super) fn later(found: impl Into<String>) -> Self {
        Self::Later { found: found.into(), after: None }
    }
}

/// A transport that delivers notifications.
#[async_trait]
pub trait Receiver: Send + Sync {
    /// Makes one delivery attempt and returns a description of the response. Must return within 30 seconds.
    async fn take(&self, message: &Message) -> Result<String, NotTaken>;

    /// Sends a test message, leaving no open incident behind.
    async fn try_out(&self, test: &Message) -> Result<String, NotTaken> {
        self.take(&without_incident(test)).await
    }
}

/// A test message that needs no second message to resolve it.
pub(super) fn without_incident(test: &Message) -> Message {
    Message { incident: None, opens: None, ..test.clone() }
}

/// Makes one delivery attempt, with a time limit.
pub(super) async fn take_in_time(receiver: &dyn Receiver, message: &Message) -> Result<String, NotTaken> {
    let result = tokio::time::timeout(DELIVERY_TIMEOUT, receiver.take(message)).await;
    result.unwrap_or_else(|_| Err(NotTaken::later("timed out")))
}
