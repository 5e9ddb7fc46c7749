//! Blocks a standing worker's writes until it is known that they need no consent.
//!
//! The worker cannot wait for that check, because the event store may be down until the worker has started one of its
//! nodes. So it starts at once, and only its writes wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::app::first_write::{FirstWrite, candidates, to_store};
use crate::cli::wire::Adapters;
use crate::config::Config;
use crate::domain::ids::StreamName;
use crate::ports::wrapper::LogWrapper;
use crate::ports::{AppendError, Appended, EventLog, Expected, NewEvent};

/// The delay before a failed check is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a write waits for the check, before it fails as if the event store were unavailable.
const WRITE_WAIT: Duration = Duration::from_secs(2);

pub(crate) struct WriteGuard {
    log: Arc<dyn EventLog>,
    allows_writes: watch::Sender<bool>,
}

impl WriteGuard {
    pub fn new(log: Arc<dyn EventLog>) -> Self {
        Self { log, allows_writes: watch::Sender::new(false) }
    }

    /// Checks until the event store responds. Then allows writes, or returns the write that lacks consent.
    pub async fn check(&self, config: &Config) -> Option<FirstWrite> {
        let clusters = candidates(config, &Adapters);
        loop {
            match to_store(&*self.log, &clusters).await {
                Ok(write) => {
                    self.allows_writes.send_replace(write.is_none());
                    return write;
                }
                // The worker reports the same error, and decides whether to wait.
                Err(error) => tracing::debug!(%error, "cannot check whether the first write needs consent"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn await_check(&self, stream: &StreamName) -> Result<(), AppendError> {
        let mut allows_writes = self.allows_writes.subscribe();
        match timeout(WRITE_WAIT, allows_writes.wait_for(|allows| *allows)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(AppendError::Unavailable {
                stream: stream.clone(),
                found: "cannot check yet whether it needs `allow_writes = true`".to_owned(),
            }),
        }
    }
}

impl LogWrapper for WriteGuard {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        self.await_check(stream).await?;
        self.log.append(stream, expected, events).await
    }

    async fn set_max_count(&self, stream: &StreamName, count: u64) -> Result<bool, AppendError> {
        self.await_check(stream).await?;
        self.log.set_max_count(stream, count).await
    }
}
