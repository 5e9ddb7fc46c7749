//! Tests of the event store adapter against a scripted server, which produces response sequences that a real cluster
//! cannot produce on demand. They also check that the client leaks no threads.
#![cfg(target_os = "linux")]

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout::domain::ids::{Revision, StreamName};
use esdb_rollout::esdb::{EventStoreLog, StoreConfig};
use esdb_rollout::ports::{AppendError, EventLog, Expected, Feed, NewEvent, StartFrom};
use esdb_rollout::sim::wire::proto::event_store::client::{StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid};
use esdb_rollout::sim::wire::proto::streams::streams_server::{Streams, StreamsServer};
use esdb_rollout::sim::wire::proto::streams::{
    AppendReq, AppendResp, BatchAppendReq, BatchAppendResp, DeleteReq, DeleteResp, ReadReq, ReadResp, TombstoneReq,
    TombstoneResp, append_req, append_resp, read_req, read_resp,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

type Responses<T> = Pin<Box<dyn futures::Stream<Item = Result<T, Status>> + Send>>;

/// The scripted response to one append.
#[derive(Clone, Debug)]
enum Step {
    Fails(Status),
    NotReadyAfter(Duration),
    Hangs,
    Conflicts,
    Succeeds(u64),
}

/// The event that the stream contains at the revision that the test appends to.
#[derive(Clone, Copy)]
enum Stored {
    Ours,
    Other,
    Nothing,
}

#[derive(Clone, Default)]
struct Script {
    steps: Arc<Mutex<VecDeque<Step>>>,
    /// The event that `steps` applies to. An append of an earlier event can still arrive after its client has timed
    /// out.
    event: Arc<Mutex<Uuid>>,
    /// The event ids of each append received.
    appends: Arc<Mutex<Vec<Vec<String>>>>,
    /// Ids of the events that the stream holds from revision 5 on.
    stored: Arc<Mutex<Vec<Uuid>>>,
    subscriptions: Arc<Mutex<u32>>,
}

fn recorded(id: Uuid, revision: u64) -> read_resp::read_event::RecordedEvent {
    let metadata = [("type", "T"), ("content-type", "application/json"), ("created", "17000000001234567")];
    read_resp::read_event::RecordedEvent {
        id: Some(WireUuid { value: Some(wire_uuid::Value::String(id.to_string())) }),
        stream_identifier: Some(StreamIdentifier { stream_name: b"s".to_vec() }),
        stream_revision: revision,
        prepare_position: revision,
        commit_position: revision,
        metadata: metadata.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect::<BTreeMap<_, _>>(),
        custom_metadata: vec![],
        data: b"not json".to_vec(),
    }
}

#[tonic::async_trait]
impl Streams for Script {
    type ReadStream = Responses<ReadResp>;
    type BatchAppendStream = Responses<BatchAppendResp>;

    async fn read(&self, request: Request<ReadReq>) -> Result<Response<Self::ReadStream>, Status> {
        let options = request.into_inner().options.unwrap();
        let content = if matches!(options.count_option, Some(read_req::options::CountOption::Subscription(_))) {
            *self.subscriptions.lock().unwrap() += 1;
            // The stream then ends with OK, which makes the client library busy-loop.
            vec![read_resp::Content::Confirmation(read_resp::SubscriptionConfirmation { subscription_id: "x".into() })]
        } else {
            let stored = self.stored.lock().unwrap();
            let event = |id: &Uuid, revision: u64| {
                let event = read_resp::ReadEvent { event: Some(recorded(*id, revision)), link: None, position: None };
                read_resp::Content::Event(event)
            };
            stored.iter().zip(5..).map(|(id, revision)| event(id, revision)).collect()
        };

        let responses = content.into_iter().map(|content| Ok(ReadResp { content: Some(content) }));
        Ok(Response::new(Box::pin(futures::stream::iter(responses.collect::<Vec<_>>()))))
    }

    async fn append(&self, request: Request<Streaming<AppendReq>>) -> Result<Response<AppendResp>, Status> {
        let mut messages = request.into_inner();
        let mut ids = Vec::new();
        let mut is_late = false;
        while let Some(message) = messages.message().await? {
            if let Some(append_req::Content::ProposedMessage(m)) = message.content {
                is_late |= serde_json::from_slice::<Uuid>(&m.data).unwrap() != *self.event.lock().unwrap();
                ids.push(format!("{:?}", m.id));
            }
        }

        if is_late {
            return Err(Status::unavailable("Server Is Not Ready"));
        }

        self.appends.lock().unwrap().push(ids);
        let step = self.steps.lock().unwrap().pop_front();
        let result = match step {
            None => return Err(Status::unavailable("Server Is Not Ready")),
            Some(Step::Fails(status)) => return Err(status),
            Some(Step::NotReadyAfter(time)) => {
                sleep(time).await;
                return Err(Status::unavailable("Server Is Not Ready"));
            }
            Some(Step::Hangs) => std::future::pending().await,
            Some(Step::Succeeds(at)) => append_resp::Result::Success(append_resp::Success {
                current_revision_option: Some(append_resp::success::CurrentRevisionOption::CurrentRevision(at)),
                position_option: Some(append_resp::success::PositionOption::Position(append_resp::Position {
                    commit_position: 1,
                    prepare_position: 1,
                })),
            }),
            Some(Step::Conflicts) => append_resp::Result::WrongExpectedVersion(append_resp::WrongExpectedVersion {
                current_revision_option: Some(
                    append_resp::wrong_expected_version::CurrentRevisionOption::CurrentRevision(5),
                ),
                expected_revision_option: Some(
                    append_resp::wrong_expected_version::ExpectedRevisionOption::ExpectedRevision(4),
                ),
                ..Default::default()
            }),
        };
        Ok(Response::new(AppendResp { result: Some(result) }))
    }

    async fn delete(&self, _: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn tombstone(&self, _: Request<TombstoneReq>) -> Result<Response<TombstoneResp>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn batch_append(
        &self,
        _: Request<Streaming<BatchAppendReq>>,
    ) -> Result<Response<Self::BatchAppendStream>, Status> {
        Err(Status::unimplemented(""))
    }
}

/// Counts this process's threads by name. Linux cuts a name after 15 characters.
fn count_threads(prefix: &str) -> usize {
    let tasks = std::fs::read_dir("/proc/self/task").unwrap();
    // A thread may exit between listing the directory and reading its name.
    tasks
        .filter_map(|t| std::fs::read_to_string(t.ok()?.path().join("comm")).ok())
        .filter(|c| c.starts_with(prefix))
        .count()
}

async fn until_no_threads(prefix: &str) {
    let deadline = Instant::now() + Duration::from_secs(5);
    while count_threads(prefix) > 0 {
        assert!(Instant::now() < deadline, "{} {prefix} threads are still running", count_threads(prefix));
        sleep(Duration::from_millis(50)).await;
    }
}

fn fresh_id() -> Uuid {
    static LAST: AtomicU64 = AtomicU64::new(0);
    Uuid::from_u128(LAST.fetch_add(1, Ordering::Relaxed).into())
}

fn event(id: Uuid) -> NewEvent {
    NewEvent { id, event_type: "T".into(), data: json!(id), metadata: Value::Null }
}

/// What an append returned, and what it took.
#[derive(Debug)]
struct Outcome {
    /// The revision of the appended event.
    result: Result<u64, AppendError>,
    tries: usize,
    took: Duration,
}

/// Appends an event after revision 4, while the server follows `steps`. Asserts that every try sends the same id, and
/// that the append keeps to its timeout.
async fn scripted_append(script: &Script, log: &EventStoreLog, steps: Vec<Step>, stored: Stored) -> Outcome {
    let ours = fresh_id();
    *script.event.lock().unwrap() = ours;
    *script.steps.lock().unwrap() = steps.into();
    *script.stored.lock().unwrap() = match stored {
        Stored::Ours => vec![ours],
        Stored::Other => vec![fresh_id()],
        Stored::Nothing => vec![],
    };
    script.appends.lock().unwrap().clear();

    let started = Instant::now();
    let result = log.append(&StreamName::from("s"), Expected::Exact(Revision(4)), vec![event(ours)]).await;

    let sent = script.appends.lock().unwrap().clone();
    assert!(sent.iter().all(|ids| *ids == sent[0]), "the same ids each time: {sent:?}");
    assert!(started.elapsed() < Duration::from_millis(5800), "{:?}", started.elapsed());
    Outcome { result: result.map(|appended| appended.last.0), tries: sent.len(), took: started.elapsed() }
}

/// Threads are counted per process, so the test runs in a child process.
#[test]
fn scripted_responses_in_a_child_process() {
    let tests = std::env::current_exe().expect("this binary");
    let run = Command::new(tests).args(["--ignored", "--exact", "adapter_scripted::child_process"]).output();
    let run = run.expect("it starts");
    let output_text = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "{output_text}");
    assert!(output_text.contains("1 passed"), "{output_text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the test above"]
async fn child_process() {
    let script = Script::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let app = axum::Router::new()
        .route_service("/event_store.client.streams.Streams/{*method}", StreamsServer::new(script.clone()));
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });

    let log =
        EventStoreLog::new(StoreConfig { connection: format!("esdb://{address}?tls=false"), ..StoreConfig::default() })
            .unwrap();
    let s = StreamName::from("s");
    let append = |steps, stored| scripted_append(&script, &log, steps, stored);
    let aborted = || Step::Fails(Status::aborted("Operation timed out: Request canceled by server"));
    let conflict = Err(AppendError::Conflict { stream: s.clone() });

    // An unknown outcome followed by a conflict with our own event means that the append succeeded.
    let outcome = append(vec![aborted(), Step::Conflicts], Stored::Ours).await;
    assert_eq!(outcome.result, Ok(5));
    assert_eq!(outcome.tries, 2);

    let outcome = append(vec![aborted(), Step::Conflicts], Stored::Other).await;
    assert_eq!(outcome.result, conflict);
    assert_eq!(outcome.tries, 2);

    let outcome = append(vec![Step::Conflicts], Stored::Ours).await;
    assert_eq!(outcome.result, Ok(5), "an append sent by an earlier call also counts");
    assert_eq!(outcome.tries, 1, "an append sent by an earlier call also counts");

    let outcome = append(vec![Step::Conflicts], Stored::Nothing).await;
    assert_eq!(outcome.result, conflict);

    let outcome = append(vec![aborted(), Step::Succeeds(5)], Stored::Nothing).await;
    assert_eq!(outcome.result, Ok(5));
    assert_eq!(outcome.tries, 2);

    // The adapter times out a hanging call and retries with a new client.
    let outcome = append(vec![Step::Hangs, Step::Succeeds(5)], Stored::Nothing).await;
    assert_eq!(outcome.result, Ok(5));
    assert_eq!(outcome.tries, 2);

    // After 4.4 s, a fourth attempt could not finish in time. The adapter skips it, and returns the last known error.
    let outcome = append(vec![Step::NotReadyAfter(Duration::from_millis(1360)); 4], Stored::Nothing).await;
    let Err(AppendError::Unavailable { found, .. }) = &outcome.result else { panic!("{outcome:?}") };
    assert!(found.contains("Not Ready"), "{outcome:?}");
    assert_eq!(outcome.tries, 3, "{outcome:?}");

    // If every response is "not ready", the timeout error states that nothing was written.
    let outcome = append(vec![], Stored::Nothing).await;
    assert!(matches!(outcome.result, Err(AppendError::Unavailable { .. })), "{outcome:?}");
    assert!(outcome.tries > 5, "{outcome:?}");
    assert!(outcome.took > Duration::from_secs(4), "{outcome:?}");

    // After one unknown outcome, later failures leave the result unknown.
    let outcome = append(vec![aborted()], Stored::Nothing).await;
    assert!(matches!(outcome.result, Err(AppendError::Unknown { .. })), "{outcome:?}");

    // A refusal is not retried, and does not settle an earlier unknown outcome.
    let refusal = || Step::Fails(Status::invalid_argument("Maximum Append Size Exceeded"));
    let outcome = append(vec![refusal()], Stored::Nothing).await;
    assert!(matches!(outcome.result, Err(AppendError::Refused { .. })), "{outcome:?}");
    assert_eq!(outcome.tries, 1, "{outcome:?}");

    let outcome = append(vec![aborted(), refusal()], Stored::Nothing).await;
    assert!(matches!(outcome.result, Err(AppendError::Unknown { .. })), "{outcome:?}");

    // A denial is retried, but only briefly.
    let denied = || Step::Fails(Status::permission_denied("Access Denied"));
    let outcome = append(vec![denied(), denied(), Step::Succeeds(5)], Stored::Nothing).await;
    assert_eq!(outcome.result, Ok(5), "a starting node denies access temporarily");
    assert_eq!(outcome.tries, 3, "a starting node denies access temporarily");

    let outcome = append(vec![denied(), denied(), denied(), denied(), denied()], Stored::Nothing).await;
    assert!(matches!(outcome.result, Err(AppendError::Denied { .. })), "{outcome:?}");
    assert_eq!(outcome.tries, 4, "{outcome:?}");
    assert!(outcome.took < Duration::from_secs(2), "{outcome:?}");

    // A read handles non-JSON data and keeps fractional seconds.
    *script.stored.lock().unwrap() = vec![fresh_id()];
    let read = log.read(&s, Revision(5), 1).await.unwrap();
    assert!(!read[0].is_json);
    assert_eq!(read[0].data, Value::Null);
    assert_eq!(read[0].metadata, Value::Null);
    assert_eq!(read[0].created, "2023-11-14T22:13:20.1234567Z".parse().unwrap());

    // If the server ends a subscription with OK, the adapter resubscribes and leaves no busy-looping thread.
    let mut feed = log.subscribe(StartFrom::Beginning, &["x-"]).await;
    for _ in 0..3 {
        let item = timeout(Duration::from_secs(5), feed.recv()).await.expect("the end is noticed").unwrap();
        assert_eq!(item, Feed::Reconnecting("the server ended the subscription".into()));
    }
    assert!(*script.subscriptions.lock().unwrap() >= 3);
    assert!(count_threads("esdb-subscripti") <= 1, "one attempt at a time");

    drop(feed);
    until_no_threads("esdb-subscripti").await;
    assert_eq!(count_threads("esdb-client"), 1, "only the current client's thread remains");
}
