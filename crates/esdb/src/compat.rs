//! The released write probe. The program uses the worker's instead.
//!
//! It is independent of the worker and has its own client, with the precautions that the `eventstore` crate requires
//! (see [`super::renewable_client`]): dead clients are replaced and each attempt has a timeout. Each append has an
//! expected revision and a deterministic id, so retries are safe.

use std::sync::Arc;
use std::time::Duration;

use eventstore::{AppendToStreamOptions, Client, EventData, ExpectedRevision, StreamPosition};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use uuid::Uuid;

use super::config::{ClientConfigError, Credentials};
use super::connection::{StoreConfig, Target};
use super::error::{Effect, Fault};
use super::events::{read_stream, stream_options, to_crate};
use super::probe_result::{ProbeError, Seen};
use super::renewable_client::RenewableClient;
use super::seeds::Seeds;
use esdb_rollout_core::domain::ids::StreamName;

/// The interval between appends. The `eventstore` crate leaves Nagle's algorithm on, so an append takes 40 ms if the
/// server delays its ACKs. The result is 20 to 40 appends per second.
const WRITE_INTERVAL: Duration = Duration::from_millis(25);
/// The timeout for one attempt, the same as the worker's. A server without quorum responds after 2.2 s.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2500);
/// The delay after a failed attempt. It limits the precision of a measured write gap.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The number of failed attempts after which the client is replaced: 1.5 s, or an election with some margin.
const ATTEMPTS_PER_CLIENT: u32 = 30;
/// The time allowed for the last append after the probe is asked to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The UUID namespace of the event ids.
const NAMESPACE: Uuid = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0002);

/// The event type that the probe writes.
pub const PROBE_EVENT: &str = "probeAppended";

/// The data of a probe event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeEvent {
    /// The sequence number, counting from 0.
    pub number: u64,
}

/// A client that appends to one stream until it is asked to stop. Dropping it aborts it immediately.
#[derive(Debug)]
pub struct WriteProbe {
    stop: watch::Sender<bool>,
    seen: watch::Receiver<Seen>,
    task: JoinHandle<Result<Seen, ProbeError>>,
}

impl WriteProbe {
    /// Starts to append to `stream`, which must not exist.
    ///
    /// # Errors
    /// Fails if no client can be created from the configuration.
    pub fn start(config: &StoreConfig, stream: StreamName) -> Result<WriteProbe, ClientConfigError> {
        let target = Target::of(config)?;
        let credentials = target.credentials.clone();
        let clients = RenewableClient::new(Arc::new(Seeds::new(target)?));
        let (stop, stopped) = watch::channel(false);
        let (measurements, seen) = watch::channel(Seen::default());
        let task = tokio::spawn(ProbeWriter { clients, credentials, stream, stopped, measurements }.run());
        Ok(WriteProbe { stop, seen, task })
    }

    /// The measurements so far.
    pub fn seen(&self) -> Seen {
        *self.seen.borrow()
    }

    /// Waits for the first acknowledgement. False if there is none within `time`.
    pub async fn has_begun(&mut self, time: Duration) -> bool {
        timeout(time, self.seen.wait_for(|seen| seen.acknowledged > 0)).await.is_ok_and(|changed| changed.is_ok())
    }

    /// Whether the probe has ended on its own, which happens only on an error.
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    /// Stops the probe after its current append and returns the measurements. An append that gets no response in time
    /// counts as unacknowledged, and its wait counts as a write gap.
    ///
    /// # Errors
    /// Returns the error that ended the probe early.
    pub async fn finish(mut self) -> Result<Seen, ProbeError> {
        self.stop.send_replace(true);
        match (&mut self.task).await {
            Ok(result) => result,
            Err(error) => Err(ProbeError::Died(error.to_string())),
        }
    }
}

impl Drop for WriteProbe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Id of the probe's event with this number.
pub fn probe_id(stream: &StreamName, number: u64) -> Uuid {
    Uuid::new_v5(&NAMESPACE, format!("{stream}/{number}").as_bytes())
}

struct ProbeWriter {
    clients: RenewableClient,
    credentials: Option<Credentials>,
    stream: StreamName,
    stopped: watch::Receiver<bool>,
    measurements: watch::Sender<Seen>,
}

/// The outcome of one append attempt.
enum AppendAttempt {
    /// The event is stored at this revision.
    Stored(u64),
    /// The stream ends with another event at this revision, or does not exist (`None`).
    Diverged(Option<u64>),
}

impl ProbeWriter {
    async fn run(mut self) -> Result<Seen, ProbeError> {
        let mut seen = Seen::default();
        let mut first_ack = None;
        let mut last_ack = Instant::now();
        let mut expected = ExpectedRevision::NoStream;
        let mut ticks = interval(WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while !*self.stopped.borrow() {
            ticks.tick().await;
            let stored_at = self.append(seen.acknowledged, expected).await?;
            self.note_gap(&mut seen, first_ack, last_ack);
            let Some(revision) = stored_at else { break };

            expected = ExpectedRevision::Exact(revision);
            seen.acknowledged += 1;
            last_ack = Instant::now();
            let first_ack = *first_ack.get_or_insert(last_ack);
            seen.last_acknowledgement = last_ack - first_ack;
            self.measurements.send_replace(seen);
        }
        Ok(seen)
    }

    /// Updates the longest gap with the time since the last acknowledgement, if there has been one.
    fn note_gap(&self, seen: &mut Seen, first_ack: Option<Instant>, last_ack: Instant) {
        let gap = last_ack.elapsed();
        if let Some(first_ack) = first_ack
            && gap > seen.longest_gap
        {
            seen.longest_gap = gap;
            seen.longest_gap_at = last_ack - first_ack;
        }
    }

    /// Appends one event, retrying until it is acknowledged, and returns its revision. Returns `None` if the probe was
    /// asked to stop and the append timed out.
    async fn append(&mut self, number: u64, mut expected: ExpectedRevision) -> Result<Option<u64>, ProbeError> {
        let mut waits = 0;
        let mut give_up_at = None;
        loop {
            if *self.stopped.borrow() {
                let at = *give_up_at.get_or_insert_with(|| Instant::now() + STOP_TIMEOUT);
                if Instant::now() >= at {
                    return Ok(None);
                }
            }

            let fault = match self.clients.current().await {
                Ok(generation) => match self.try_once(&generation, number, expected).await {
                    Ok(AppendAttempt::Stored(revision)) => {
                        self.clients.note_success();
                        return Ok(Some(revision));
                    }
                    // An acknowledged write may have been lost. The caller detects a loss by counting the stream's
                    // events after the probe has stopped.
                    Ok(AppendAttempt::Diverged(last)) => {
                        tracing::error!(number, ?last, "the probe's stream does not end with its last event");
                        expected = last.map_or(ExpectedRevision::NoStream, ExpectedRevision::Exact);
                        None
                    }
                    Err(fault) => Some((generation.number, fault)),
                },
                Err(fault) => Some((0, fault)),
            };

            if let Some((generation, fault)) = fault {
                let verdict = fault.verdict();
                tracing::debug!(number, text = %verdict.text, "the probe's append failed");
                if verdict.effect == Effect::Refused {
                    return Err(ProbeError::Refused { number, found: verdict.text });
                }

                waits += 1;
                if verdict.renew || waits >= ATTEMPTS_PER_CLIENT {
                    waits = 0;
                    self.clients.retire(generation, &verdict.text).await;
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn try_once(
        &self,
        generation: &super::renewable_client::Generation,
        number: u64,
        expected: ExpectedRevision,
    ) -> Result<AppendAttempt, Fault> {
        let id = probe_id(&self.stream, number);
        let event = EventData::json(PROBE_EVENT, &ProbeEvent { number })
            .map_err(|e| Fault::NoClient(format!("cannot encode the probe's event: {e}")))?
            .id(id);
        let credentials = self.credentials.as_ref().map(to_crate);
        let mut options = AppendToStreamOptions::default().expected_revision(expected);
        if let Some(credentials) = credentials.clone() {
            options = options.authenticated(credentials);
        }

        let stream = self.stream.0.clone();
        let sent = generation
            .run(Instant::now() + ATTEMPT_TIMEOUT, move |client: Client| async move {
                client.append_to_stream(stream, &options, event).await
            })
            .await;
        match sent {
            Ok(written) => return Ok(AppendAttempt::Stored(written.next_expected_version)),
            Err(fault) if fault.verdict().effect == Effect::Conflict => {}
            Err(fault) => return Err(fault),
        }

        // An earlier attempt may have been stored although its response was lost. If so, this is the last event.
        let stream = self.stream.0.clone();
        let options = stream_options(StreamPosition::End, 1, credentials);
        let last = generation
            .run(Instant::now() + ATTEMPT_TIMEOUT, move |client: Client| async move {
                read_stream(&client, &stream, &options).await
            })
            .await?;
        Ok(match last.first() {
            Some(event) if event.id == id => AppendAttempt::Stored(event.revision.0),
            Some(event) => AppendAttempt::Diverged(Some(event.revision.0)),
            None => AppendAttempt::Diverged(None),
        })
    }
}
