//! Wakes the notification tasks when an update, admission or test stream changes, so that they rarely need to poll.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast;

use super::channel_test;
use crate::domain::ids::{ADMISSION_PREFIX, StreamName, UPDATE_PREFIX};
use crate::ports::{EventLog, Feed, StartFrom};

/// The delay before resubscribing to the log.
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(5);

/// The number of signals buffered for a busy receiver. A receiver that lags behind wakes up anyway.
const CAPACITY: usize = 64;

/// The stream that changed, or `None` if any stream may have.
pub(super) type Change = Option<StreamName>;

/// One subscription to the log, shared by all clusters.
#[derive(Clone)]
pub(super) struct ChangeFeed(broadcast::Sender<Change>);

impl ChangeFeed {
    pub fn new() -> Self {
        Self(broadcast::Sender::new(CAPACITY))
    }

    pub fn subscribe(&self) -> broadcast::Receiver<Change> {
        self.0.subscribe()
    }

    /// Subscribes to the log and broadcasts its changes. Never returns.
    pub async fn run(self, log: Arc<dyn EventLog>) {
        loop {
            if let Ok(end) = log.end_of_log().await {
                let from = end.map_or(StartFrom::Beginning, StartFrom::After);
                let mut feed = log.subscribe(from, &[ADMISSION_PREFIX, UPDATE_PREFIX, channel_test::STREAM]).await;
                // Events may have been written before the subscription started. A send fails only if there are no
                // receivers.
                let _ = self.0.send(None);
                while let Some(item) = feed.recv().await {
                    if let Feed::Event(event) = item {
                        let _ = self.0.send(Some(event.stream));
                    }
                }
            }
            tokio::time::sleep(RESUBSCRIBE_DELAY).await;
        }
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
