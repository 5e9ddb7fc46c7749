//! Implements `notify test`. Running workers send the test messages, because a shell may have different permissions and
//! network access than the service. The request and the responses are exchanged through a stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::Addressee;
use super::change_feed::{Change, wait_for_change};
use super::message::Message;
use super::receiver::NotTaken;
use crate::codec::{Writer, encode_record};
use crate::domain::ids::{ClusterName, Revision, StreamName, WorkerName};
use crate::ports::{AppendError, Clock, EventLog, Expected, StoredEvent};
use crate::store::reads::read_all;
use crate::store::streams::NOTIFY_TEST_STREAM;

/// The type of every event in that stream.
const EVENT_TYPE: &str = "NotifyTest";

/// The number of events that the stream retains: enough for several tests with a few events per worker.
const MAX_EVENTS: u64 = 200;

/// The retries after append conflicts. Each worker that responds at the same time can cause one.
const APPEND_RETRIES: u32 = 20;

/// The delay before retrying a failed read of the stream's last event.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The interval between polls for responses.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long to wait for a worker to respond. A worker that takes longer is either not running or too old to support
/// tests.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Once a worker has responded, the test still lasts at least this long, so that others can respond.
const MIN_WAIT: Duration = Duration::from_secs(3);

/// The timeout for testing one channel. Some tests make two calls, each with a shorter timeout.
const CHANNEL_TIMEOUT: Duration = Duration::from_secs(35);

/// The timeout for the whole test.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);

/// The result of one test message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrialOutcome {
    /// The channel's name.
    pub receiver: String,
    /// Whether the message was delivered.
    pub taken: bool,
    /// The response or the error.
    pub answer: String,
    /// The worker that sent the message, or `None` if it was not sent by a worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<WorkerName>,
}

/// An event in the test stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "what")]
enum TestEvent {
    /// An operator has requested a test of these channels.
    Asked { test: Uuid, receivers: Vec<String> },
    /// A worker has started to test the requested channels that are in its configuration.
    Begun { test: Uuid, worker: WorkerName, receivers: Vec<String> },
    /// A worker has finished its tests.
    Done { test: Uuid, worker: WorkerName, outcomes: Vec<TrialOutcome> },
    /// The requester is no longer waiting for responses.
    Over { test: Uuid },
}

fn stream() -> StreamName {
    StreamName(NOTIFY_TEST_STREAM.to_owned())
}

async fn record(
    log: &dyn EventLog,
    clock: &dyn Clock,
    writer: &Writer,
    test_event: &TestEvent,
) -> Result<Revision, String> {
    let stream = stream();
    let mut tries = 0;
    loop {
        let last_event = log.read_last(&stream).await.map_err(|error| error.to_string())?;
        let last = last_event.map(|event| event.revision);
        let event = encode_record(&stream, EVENT_TYPE, test_event, last, writer, clock.wall())
            .map_err(|error| error.to_string())?;
        match log.append(&stream, Expected::after(last), vec![event]).await {
            Ok(appended) => return Ok(appended.last),
            Err(AppendError::Conflict { .. }) if tries < APPEND_RETRIES => tries += 1,
            Err(error) => return Err(error.to_string()),
        }
    }
}

/// Parses the test events, ignoring anything else in the stream.
fn read(events: &[StoredEvent]) -> impl Iterator<Item = TestEvent> {
    events
        .iter()
        .filter(|event| event.event_type == EVENT_TYPE)
        .filter_map(|event| serde_json::from_value(event.data.clone()).ok())
}

/// Sends a test message to one channel.
pub async fn try_out(
    to: &Addressee,
    clusters: &[ClusterName],
    worker: Option<&WorkerName>,
    at: jiff::Timestamp,
) -> TrialOutcome {
    let cluster = to.clusters.first().or(clusters.first()).cloned().unwrap_or_else(|| ClusterName::from("test"));
    let mut message = Message::test(cluster, at);
    if let Some(worker) = worker {
        message = message.sent_by(worker);
    }

    let answer = tokio::time::timeout(CHANNEL_TIMEOUT, to.receiver.try_out(&message)).await;
    let answer = answer.unwrap_or_else(|_| Err(NotTaken::later("timed out")));
    TrialOutcome {
        receiver: to.name.clone(),
        taken: answer.is_ok(),
        answer: answer.unwrap_or_else(|error| error.to_string()),
        worker: worker.cloned(),
    }
}

/// The worker's side of a test.
pub(super) struct TestResponder {
    pub writer: Writer,
    pub clusters: Vec<ClusterName>,
    pub log: Arc<dyn EventLog>,
    pub clock: Arc<dyn Clock>,
    pub addressees: Vec<Addressee>,
}

impl TestResponder {
    /// Responds to test requests that are made from now on. Never returns.
    pub async fn run(self: Arc<Self>, mut changes: broadcast::Receiver<Change>) {
        let mut next = loop {
            match self.log.read_last(&stream()).await {
                Ok(last) => break last.map_or(Revision(0), |last| last.revision.next()),
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        };

        let mut responses = JoinSet::new();
        loop {
            wait_for_change(&mut changes, &[stream()]).await;
            while responses.try_join_next().is_some() {}
            match read_all(&*self.log, &stream(), next).await {
                Ok(events) => {
                    next = events.last().map_or(next, |last| last.revision.next());
                    if let Some(TestRequest { test, receivers }) = pending_request(&events) {
                        responses.spawn(self.clone().respond(test, receivers));
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot read notification test requests"),
            }
        }
    }

    async fn respond(self: Arc<Self>, test: Uuid, receivers: Vec<String>) {
        let worker = self.writer.worker.clone();
        let wanted: Vec<&Addressee> = self.addressees.iter().filter(|to| receivers.contains(&to.name)).collect();
        let receivers = wanted.iter().map(|to| to.name.clone()).collect();
        self.record(&TestEvent::Begun { test, worker: worker.clone(), receivers }).await;

        let tried = wanted.into_iter().map(|to| try_out(to, &self.clusters, Some(&worker), self.clock.wall()));
        let outcomes = join_all(tried).await;
        for TrialOutcome { receiver, taken, answer, .. } in &outcomes {
            tracing::info!(receiver, taken, answer, "sent a test notification on request");
        }
        self.record(&TestEvent::Done { test, worker, outcomes }).await;
    }

    async fn record(&self, test_event: &TestEvent) {
        if let Err(error) = record(&*self.log, &*self.clock, &self.writer, test_event).await {
            tracing::warn!(error, "cannot record the response to a notification test");
        }
    }
}

/// An operator's request to test these channels.
struct TestRequest {
    test: Uuid,
    receivers: Vec<String>,
}

/// Returns the latest test request, unless its requester has stopped waiting.
fn pending_request(events: &[StoredEvent]) -> Option<TestRequest> {
    let mut pending = None;
    for test_event in read(events) {
        match test_event {
            TestEvent::Asked { test, receivers } => pending = Some(TestRequest { test, receivers }),
            TestEvent::Over { test } => pending = pending.filter(|request| request.test != test),
            TestEvent::Begun { .. } | TestEvent::Done { .. } => {}
        }
    }
    pending
}

/// The workers' responses to one test.
#[derive(Default)]
struct Responses {
    begun: BTreeMap<WorkerName, Vec<String>>,
    done: BTreeMap<WorkerName, Vec<TrialOutcome>>,
}

impl Responses {
    fn to(of: Uuid, events: &[StoredEvent]) -> Self {
        let mut responses = Self::default();
        for test_event in read(events) {
            match test_event {
                TestEvent::Begun { test, worker, receivers } if test == of => {
                    responses.begun.insert(worker, receivers);
                }
                TestEvent::Done { test, worker, outcomes } if test == of => {
                    responses.done.insert(worker, outcomes);
                }
                TestEvent::Asked { .. } | TestEvent::Begun { .. } | TestEvent::Done { .. } | TestEvent::Over { .. } => {
                }
            }
        }
        responses
    }

    /// How long the test lasts, unless more responses arrive.
    fn timeout(&self) -> Duration {
        if self.begun.is_empty() {
            return RESPONSE_TIMEOUT;
        }
        let is_complete = self.begun.keys().all(|worker| self.done.contains_key(worker));
        if is_complete { MIN_WAIT } else { TEST_TIMEOUT }
    }

    /// The workers that responded, and the result of each message. A missing result counts as a failure.
    fn outcomes(mut self) -> (BTreeSet<WorkerName>, Vec<TrialOutcome>) {
        let workers = self.begun.keys().cloned().collect();
        let mut outcomes = Vec::new();
        for (worker, receivers) in self.begun {
            let missing = |receiver| TrialOutcome {
                receiver,
                taken: false,
                answer: format!("worker {worker} did not report a result within {} s", TEST_TIMEOUT.as_secs()),
                worker: Some(worker.clone()),
            };
            match self.done.remove(&worker) {
                Some(done) => outcomes.extend(done),
                None => outcomes.extend(receivers.into_iter().map(missing)),
            }
        }
        (workers, outcomes)
    }
}

/// Asks every running worker to send a test message to these channels. Returns the workers that responded and the
/// result of each message.
///
/// # Errors
/// Fails if the request cannot be written to the event store.
pub async fn ask_workers(
    log: &dyn EventLog,
    clock: &dyn Clock,
    writer: &Writer,
    receivers: Vec<String>,
) -> Result<(BTreeSet<WorkerName>, Vec<TrialOutcome>), String> {
    let test = writer.incarnation.0;
    let request = TestEvent::Asked { test, receivers };
    let Ok(recorded) = tokio::time::timeout(RESPONSE_TIMEOUT, record(log, clock, writer, &request)).await else {
        return Err(format!("the event store did not respond within {} s", RESPONSE_TIMEOUT.as_secs()));
    };
    let request_revision = recorded?;

    let started = clock.now();
    if let Err(error) = log.set_max_count(&stream(), MAX_EVENTS).await {
        tracing::debug!(%error, "cannot limit the length of the notification test stream");
    }

    let mut responses = Responses::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // A failed read is retried in the next iteration.
        if let Ok(events) = read_all(log, &stream(), request_revision.next()).await {
            responses = Responses::to(test, &events);
        }
        if clock.now().since(started) >= responses.timeout() {
            break;
        }
    }

    if let Err(error) = record(log, clock, writer, &TestEvent::Over { test }).await {
        tracing::debug!(error, "cannot record the end of the notification test");
    }
    Ok(responses.outcomes())
}
