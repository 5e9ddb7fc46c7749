//! Wakes the notification tasks when an update, admission or test stream changes, so that they rarely need to poll.
//!
//! With users, `$all` is closed to us. The feed then has only this process's own appends, and the stream of tests.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{broadcast, mpsc};

use crate::domain::ids::{ADMISSION_PREFIX, Revision, StreamName, UPDATE_PREFIX};
use crate::ports::wrapper::LogWrapper;
use crate::ports::{AppendError, Appended, EventLog, Expected, Feed, NewEvent, ReadError, StartFrom};
use crate::store::streams::NOTIFY_TEST_STREAM;

/// The delay before resubscribing.
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(5);

/// The number of signals buffered for a busy receiver. A receiver that lags behind wakes up anyway.
const CAPACITY: usize = 64;

/// The stream that changed, or `None` if any stream may have.
pub(super) type Change = Option<StreamName>;

/// The changes of all clusters.
#[derive(Clone)]
pub struct ChangeFeed(broadcast::Sender<Change>);

impl Default for ChangeFeed {
    fn default() -> Self {
        Self(broadcast::Sender::new(CAPACITY))
    }
}

impl ChangeFeed {
    /// Wraps a worker's event store, so that its appends are changes.
    pub fn observe(&self, log: Arc<dyn EventLog>) -> Arc<dyn EventLog> {
        Arc::new(ObservedLog { log, changes: self.clone() })
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<Change> {
        self.0.subscribe()
    }

    /// Broadcasts the changes that other processes make. Never returns.
    pub(super) async fn run(self, log: Arc<dyn EventLog>) {
        loop {
            if let Ok(mut feed) = subscribe_from_now(&*log).await {
                // Events may have been written before the subscription started.
                self.send(None);
                while let Some(item) = feed.recv().await {
                    if let Feed::Event(event) = item {
                        self.send(Some(event.stream));
                    }
                }
            }
            tokio::time::sleep(RESUBSCRIBE_DELAY).await;
        }
    }

    fn send(&self, change: Change) {
        // This fails only if there are no receivers.
        let _ = self.0.send(change);
    }
}

async fn subscribe_from_now(log: &dyn EventLog) -> Result<mpsc::Receiver<Feed>, ReadError> {
    if log.has_users().await {
        let tests = StreamName::from(NOTIFY_TEST_STREAM);
        let next = log.read_last(&tests).await?.map_or(Revision(0), |last| last.revision.next());
        return Ok(log.subscribe_to_stream(&tests, next).await);
    }

    let from = log.end_of_log().await?.map_or(StartFrom::Beginning, StartFrom::After);
    Ok(log.subscribe(from, &[ADMISSION_PREFIX, UPDATE_PREFIX, NOTIFY_TEST_STREAM]).await)
}

struct ObservedLog {
    log: Arc<dyn EventLog>,
    changes: ChangeFeed,
}

impl LogWrapper for ObservedLog {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let appended = self.log.append(stream, expected, events).await?;
        if [ADMISSION_PREFIX, UPDATE_PREFIX].iter().any(|prefix| stream.as_str().starts_with(prefix)) {
            self.changes.send(Some(stream.clone()));
        }
        Ok(appended)
    }
}

/// Waits until one of these streams may have changed.
pub(super) async fn wait_for_change(changes: &mut broadcast::Receiver<Change>, streams: &[StreamName]) {
    loop {
        match changes.recv().await {
            Ok(Some(stream)) if !streams.contains(&stream) => {}
            Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => return,
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}
