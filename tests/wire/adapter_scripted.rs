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
enum Held {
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
    holds: Arc<Mutex<Vec<Uuid>>>,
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
            let held = self.holds.lock().unwrap();
            let event = |id: &Uuid, revision: u64| {
                let event = read_resp::ReadEvent { event: Some(recorded(*id, revision)), link: None, position: None };
                read_resp::Content::Event(event)
            };
            held.iter().zip(5..).map(|(id, revision)| event(id, revision)).collect()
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

fn threads(prefix: &str) -> usize {
    let tasks = std::fs::read_dir("/proc/self/task").unwrap();
    // A thread may exit between listing the directory and reading its name.
    tasks
        .filter_map(|t| std::fs::read_to_string(t.ok()?.path().join("comm")).ok())
        .filter(|c| c.starts_with(prefix))
        .count()
}

async fn none_left(prefix: &str) {
    let deadline = Instant::now() + Duration::from_secs(5);
    while threads(prefix) > 0 {
        assert!(Instant::now() < deadline, "{} {prefix} threads are still running", threads(prefix));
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

/// Threads are counted per process, so the test runs in a child process.
#[test]
fn scripted_responses_in_a_child_process() {
    let tests = std::env::current_exe().expect("this binary");
    let run = Command::new(tests).args(["--ignored", "--exact", "adapter_scripted::child_process"]).output();
    let run = run.expect("it starts");
    let output_text = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success() && output_text.contains("1 passed"), "{output_text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the test above"]
async fn child_process() {
    let script = Script::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let app = axum::Router::new()
        .route_service("/event_store.client.streams.Streams/*method", StreamsServer::new(script.clone()));
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    let log =
        EventStoreLog::new(StoreConfig { connection: format!("esdb://{address}?tls=false"), ..StoreConfig::default() })
            .unwrap();
    let s = StreamName::from("s");
    let four = Expected::Exact(Revision(4));
    let aborted = || Step::Fails(Status::aborted("Operation timed out: Request canceled by server"));

    // An unknown outcome followed by a conflict with our own event means that the append succeeded.
    let script = &script;
    let log = &log;
    let s = &s;

    let run = |steps: Vec<Step>, holds: Held| async move {
        let ours = fresh_id();
        *script.event.lock().unwrap() = ours;
        *script.steps.lock().unwrap() = steps.into();

        *script.holds.lock().unwrap() = match holds {
            Held::Ours => vec![ours],
            Held::Other => vec![fresh_id()],
            Held::Nothing => vec![],
        };
        script.appends.lock().unwrap().clear();
        let started = Instant::now();
        let result = log.append(s, four, vec![event(ours)]).await;
        let sent = script.appends.lock().unwrap().clone();
        assert!(sent.iter().all(|ids| *ids == sent[0]), "the same ids each time: {sent:?}");
        assert!(started.elapsed() < Duration::from_millis(5800), "{:?}", started.elapsed());
        (result.map(|a| a.last.0), sent.len(), started.elapsed())
    };
    let conflict = Err(AppendError::Conflict { stream: s.clone() });

    let (result, tries, _) = run(vec![aborted(), Step::Conflicts], Held::Ours).await;
    assert_eq!(result, Ok(5));
    assert_eq!(tries, 2);
    let (result, tries, _) = run(vec![aborted(), Step::Conflicts], Held::Other).await;
    assert_eq!(result, conflict.clone());
    assert_eq!(tries, 2);

    let (result, tries, _) = run(vec![Step::Conflicts], Held::Ours).await;
    assert_eq!((result, tries), (Ok(5), 1), "an append sent by an earlier call also counts");
    let (result, _, _) = run(vec![Step::Conflicts], Held::Nothing).await;
    assert_eq!(result, conflict);
    let (result, tries, _) = run(vec![aborted(), Step::Succeeds(5)], Held::Nothing).await;
    assert_eq!(result, Ok(5));
    assert_eq!(tries, 2);

    // The adapter times out a hanging call and retries with a new client.
    let (result, tries, _) = run(vec![Step::Hangs, Step::Succeeds(5)], Held::Nothing).await;
    assert_eq!(result, Ok(5));
    assert_eq!(tries, 2);

    // After 4.4 s, a fourth attempt could not finish in time. The adapter skips it, and returns the last known error.
    let (result, tries, _) = run(vec![Step::NotReadyAfter(Duration::from_millis(1360)); 4], Held::Nothing).await;
    assert!(
        matches!(&result, Err(AppendError::Unavailable { found, .. }) if found.contains("Not Ready")) && tries == 3,
        "{result:?} after {tries} tries"
    );

    // If every response is "not ready", the timeout error states that nothing was written.
    let (result, tries, took) = run(vec![], Held::Nothing).await;
    assert!(matches!(result, Err(AppendError::Unavailable { .. })), "{result:?}");
    assert!(tries > 5 && took > Duration::from_secs(4), "{tries} tries in {took:?}");

    // After one unknown outcome, later failures leave the result unknown.
    let (result, _, _) = run(vec![aborted()], Held::Nothing).await;
    assert!(matches!(result, Err(AppendError::Unknown { .. })), "{result:?}");
    let refusal = || Step::Fails(Status::invalid_argument("Maximum Append Size Exceeded"));
    let (result, tries, _) = run(vec![refusal()], Held::Nothing).await;
    assert!(matches!(result, Err(AppendError::Refused { .. })) && tries == 1, "{result:?}");

    let (result, _, _) = run(vec![aborted(), refusal()], Held::Nothing).await;
    assert!(matches!(result, Err(AppendError::Unknown { .. })), "{result:?}");
    let denied = || Step::Fails(Status::permission_denied("Access Denied"));
    let (result, tries, _) = run(vec![denied(), denied(), Step::Succeeds(5)], Held::Nothing).await;
    assert_eq!((result, tries), (Ok(5), 3), "a starting node denies access temporarily");

    let (result, tries, took) = run(vec![denied(), denied(), denied(), denied(), denied()], Held::Nothing).await;
    assert!(
        matches!(result, Err(AppendError::Denied { .. })) && tries == 4 && took < Duration::from_secs(2),
        "{result:?}"
    );

    // A read handles non-JSON data and keeps fractional seconds.
    *script.holds.lock().unwrap() = vec![fresh_id()];
    let read = log.read(s, Revision(5), 1).await.unwrap();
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
    assert!(threads("esdb-subscripti") <= 1, "one attempt at a time");
    drop(feed);
    none_left("esdb-subscripti").await;
    assert_eq!(threads("esdb-client"), 1, "only the current client's thread remains");
}
