//! The application that writes to the cluster throughout a rehearsal. It is the worker's write probe.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::sleep;
use uuid::Uuid;

use super::{POLL_INTERVAL, PROBE_START_TIMEOUT, RehearsalError, STORE_TIMEOUT, Stage, Writes};
use crate::esdb::{EventStoreLog, Seen};
use crate::ports::{Clock, ReadError};
use crate::worker::Probe;

pub(super) struct Application {
    probe: Probe,
    clock: Arc<dyn Clock>,
    started: Timestamp,
}

impl Application {
    /// Starts to write with an application's permissions, and waits for the first acknowledgement.
    pub async fn start(stage: &Stage, clock: Arc<dyn Clock>) -> Result<Self, RehearsalError> {
        let client = Arc::new(EventStoreLog::new(stage.store("probe", "app"))?);
        let probe = Probe::start(client, clock.clone(), "application", Uuid::nil());

        let since = clock.now();
        while probe.seen().acknowledged == 0 {
            if clock.now().since(since) > PROBE_START_TIMEOUT {
                tracing::error!(error = probe.trouble(), "the probe cannot write");
                return Err(RehearsalError::ProbeSilent);
            }
            sleep(POLL_INTERVAL / 10).await;
        }
        Ok(Self { probe, started: clock.wall(), clock })
    }

    /// The measurements so far.
    pub fn seen(&self) -> Seen {
        let writes = self.probe.seen();
        let since_start = |at: Timestamp| at.duration_since(self.started).try_into().unwrap_or_default();
        Seen {
            acknowledged: writes.acknowledged,
            longest_gap: Duration::from_secs_f64(writes.longest_gap_seconds),
            longest_gap_at: writes.longest_gap_since.map(since_start).unwrap_or_default(),
            last_acknowledgement: self.probe.last_acknowledged().map(since_start).unwrap_or_default(),
        }
    }

    /// Stops writing, and compares the acknowledgements with the stream. Retries during a leader election.
    pub async fn finish(mut self) -> Result<Writes, RehearsalError> {
        let Seen { longest_gap, longest_gap_at, .. } = self.seen();

        let since = self.clock.now();
        let writes = loop {
            match self.probe.finish().await {
                Ok(writes) => break writes,
                Err(ReadError::Unavailable { .. }) if self.clock.now().since(since) < STORE_TIMEOUT => {
                    sleep(POLL_INTERVAL).await;
                }
                Err(source) => return Err(RehearsalError::Read { what: "the probe's stream", source }),
            }
        };

        Ok(Writes {
            acknowledged: writes.acknowledged,
            lost: writes.missing,
            duplicated: writes.doubled,
            longest_gap_ms: u64::try_from(longest_gap.as_millis()).unwrap_or(u64::MAX),
            longest_gap_at,
        })
    }
}
