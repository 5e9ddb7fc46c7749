//! `BatchAppend`: many appends over one streaming call. The Node.js and .NET clients append this way.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use futures::channel::mpsc;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, SinkExt, Stream, StreamExt};
use prost::Message;
use tonic::{Code, Status, Streaming};

use super::convert::{position, proposed, stream_identifier, stream_name};
use super::node::{MAX_APPEND_SIZE, Node};
use super::proto::event_store::client::{
    BadRequest, MaximumAppendSizeExceeded, StreamDeleted, StreamIdentifier, Timeout, Uuid as WireUuid,
    WrongExpectedVersion, wrong_expected_version,
};
use super::proto::google::rpc;
use super::proto::streams::batch_append_req::options::{DeadlineOption, ExpectedStreamPosition};
use super::proto::streams::batch_append_resp::{Result as AppendResult, Success, success};
use super::proto::streams::{BatchAppendReq, BatchAppendResp, batch_append_req};
use super::status;
use super::users::Caller;
use esdb_rollout_sim::model::{ExpectedRevision, NotHandled, ProposedEvent, Write, WriteOutcome};
use esdb_rollout_sim::world::Permission;

/// The response stream of one call.
pub(super) type Responses = Pin<Box<dyn Stream<Item = Result<BatchAppendResp, Status>> + Send>>;

/// The server's timeout for an append (`WriteTimeoutMs`).
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// An append whose final message has not arrived yet.
struct Part {
    stream: String,
    expected: ExpectedRevision,
    deadline: Duration,
    events: Vec<ProposedEvent>,
}

/// An append that is in progress.
type Pending = Pin<Box<dyn Future<Output = Result<BatchAppendResp, Status>> + Send>>;

/// Serves a call until the client closes its side and every append has a response, or until an append fails because
/// this node is not the leader.
pub(super) fn batch_append(
    node: Node,
    caller: Caller,
    requires_leader: bool,
    requests: Streaming<BatchAppendReq>,
) -> Responses {
    let (replies, responses) = mpsc::channel(16);
    let call = Call { node, caller, requires_leader, parts: BTreeMap::new(), pending: FuturesOrdered::new(), replies };
    // The response stream drives the work, so closing the connection cancels it.
    let work = call.run(requests).into_stream().filter_map(|()| std::future::ready(None));
    Box::pin(futures::stream::select(responses, work))
}

struct Call {
    node: Node,
    caller: Caller,
    requires_leader: bool,
    parts: BTreeMap<Vec<u8>, Part>,
    /// Appends in progress. Their responses are sent in log order.
    pending: FuturesOrdered<Pending>,
    replies: mpsc::Sender<Result<BatchAppendResp, Status>>,
}

impl Call {
    async fn run(mut self, mut requests: Streaming<BatchAppendReq>) {
        let mut open = true;
        loop {
            let reply = tokio::select! {
                request = requests.message(), if open => match request {
                    Ok(Some(request)) => self.request(request),
                    Ok(None) => {
                        open = false;
                        None
                    }
                    Err(error) => Some(Err(error)),
                },
                Some(reply) = self.pending.next() => Some(reply),
                else => return,
            };

            let Some(reply) = reply else { continue };
            let ends_call = reply.is_err();
            if self.replies.send(reply).await.is_err() || ends_call {
                return;
            }
        }
    }

    /// Handles one message, and returns the response if it is available immediately.
    fn request(&mut self, request: BatchAppendReq) -> Option<Result<BatchAppendResp, Status>> {
        let Some(id) = request.correlation_id else {
            let reply = bad_request("Value cannot be null. (Parameter 'dto')");
            let stream_identifier = request.options.and_then(|o| o.stream_identifier);
            return Some(Ok(BatchAppendResp { result: Some(reply), stream_identifier, ..BatchAppendResp::default() }));
        };

        let key = id.encode_to_vec();
        if let Some(options) = request.options {
            let stream = options.stream_identifier.clone();
            match part(options) {
                Ok(part) => {
                    self.parts.insert(key.clone(), part);
                }
                Err(error) => return Some(Ok(response(id, stream, bad_request(error.message())))),
            }
        }

        // Like the real server, ignore messages for an append whose options never arrived.
        let part = self.parts.get_mut(&key)?;
        for message in request.proposed_messages {
            match proposed(message.id, message.metadata, message.custom_metadata, message.data) {
                Ok(event) => part.events.push(event),
                Err(error) => {
                    let stream = stream_identifier(&part.stream);
                    self.parts.remove(&key);
                    return Some(Ok(response(id, Some(stream), bad_request(error.message()))));
                }
            }
        }
        if !request.is_final {
            return None;
        }

        let part = self.parts.remove(&key)?;
        self.start_append(id, part)
    }

    /// Starts an append whose messages have all arrived, and returns the response if it is available immediately.
    fn start_append(&mut self, id: WireUuid, part: Part) -> Option<Result<BatchAppendResp, Status>> {
        if !self.node.may(&self.caller, Permission::Write, &part.stream) {
            let reply = error(Code::PermissionDenied, "AccessDenied", detail("event_store.client.AccessDenied", &()));
            return Some(Ok(response(id, Some(stream_identifier(&part.stream)), reply)));
        }

        let mut append = append(self.node.clone(), self.requires_leader, id, part).boxed();
        // Poll once now, so that appends reach the log in request order.
        if let Some(reply) = (&mut append).now_or_never() {
            return Some(reply);
        }
        self.pending.push_back(append);
        None
    }
}

fn part(options: batch_append_req::Options) -> Result<Part, Status> {
    let expected = match options.expected_stream_position {
        Some(ExpectedStreamPosition::NoStream(()) | ExpectedStreamPosition::StreamPosition(u64::MAX)) => {
            ExpectedRevision::NoStream
        }
        Some(ExpectedStreamPosition::StreamPosition(n)) => ExpectedRevision::Exact(n),
        Some(ExpectedStreamPosition::Any(())) => ExpectedRevision::Any,
        Some(ExpectedStreamPosition::StreamExists(())) => ExpectedRevision::StreamExists,
        None => return Err(status::not_valid("None", "ExpectedStreamPositionOneofCase")),
    };
    let deadline = match options.deadline_option {
        None => WRITE_TIMEOUT,
        Some(DeadlineOption::Deadline(d)) => Duration::try_from(d).unwrap_or(Duration::ZERO),
        Some(DeadlineOption::Deadline21100(at)) => until(&at),
    };
    Ok(Part {
        stream: stream_name(options.stream_identifier)?,
        expected,
        deadline: deadline.min(WRITE_TIMEOUT),
        events: Vec::new(),
    })
}

/// Returns the time left until a client's deadline. Clients use this machine's wall clock.
#[expect(clippy::disallowed_methods, reason = "old clients send a wall-clock deadline")]
fn until(at: &prost_types::Timestamp) -> Duration {
    let now = jiff::Timestamp::now();
    let at = jiff::Timestamp::new(at.seconds, at.nanos).unwrap_or(jiff::Timestamp::MIN);
    Duration::try_from(at.duration_since(now)).unwrap_or(Duration::ZERO)
}

async fn append(node: Node, requires_leader: bool, id: WireUuid, part: Part) -> Result<BatchAppendResp, Status> {
    let Part { stream, expected, deadline, events } = part;
    let outcome = if deadline.is_zero() {
        None
    } else {
        let write = node.world.write(node.n, requires_leader, &stream, expected, Write::Append(events));
        tokio::time::timeout(deadline, write).await.ok()
    };

    let reply = match outcome {
        None | Some(WriteOutcome::TimedOut(_)) => {
            error(Code::DeadlineExceeded, "Timeout", detail("event_store.client.Timeout", &Timeout {}))
        }
        Some(WriteOutcome::Done { last_revision, position: at }) => AppendResult::Success(Success {
            current_revision_option: Some(match last_revision {
                Some(n) => success::CurrentRevisionOption::CurrentRevision(n),
                None => success::CurrentRevisionOption::NoStream(()),
            }),
            position_option: Some(success::PositionOption::Position(position(at))),
        }),
        Some(WriteOutcome::WrongExpectedVersion { current }) => {
            let details = detail("event_store.client.WrongExpectedVersion", &wrong_expected(expected, current));
            error(Code::AlreadyExists, "WrongExpectedVersion", details)
        }
        Some(WriteOutcome::StreamDeleted) => {
            let deleted = StreamDeleted { stream_identifier: Some(stream_identifier(&stream)) };
            error(Code::NotFound, "StreamDeleted", detail("event_store.client.StreamDeleted", &deleted))
        }
        Some(WriteOutcome::TooLarge) => {
            let exceeded = MaximumAppendSizeExceeded { max_append_size: MAX_APPEND_SIZE };
            let details = detail("event_store.client.MaximumAppendSizeExceeded", &exceeded);
            error(Code::InvalidArgument, "MaximumAppendSizeExceeded", details)
        }
        // The real server omits the status code here, so clients see 0.
        Some(WriteOutcome::NotHandled(NotHandled::NotReady)) => {
            error(Code::Ok, "Server Is Not Ready", detail("google.protobuf.Empty", &()))
        }
        Some(WriteOutcome::NotHandled(why @ (NotHandled::NotLeader(_) | NotHandled::NoLeaderInfo))) => {
            return Err(status::not_handled(&why));
        }
    };
    Ok(response(id, Some(stream_identifier(&stream)), reply))
}

fn response(id: WireUuid, stream: Option<StreamIdentifier>, reply: AppendResult) -> BatchAppendResp {
    // The recorded servers do not echo the expected position.
    BatchAppendResp {
        correlation_id: Some(id),
        result: Some(reply),
        stream_identifier: stream,
        expected_stream_position: None,
    }
}

fn wrong_expected(expected: ExpectedRevision, current: Option<u64>) -> WrongExpectedVersion {
    use wrong_expected_version::{CurrentStreamRevisionOption as Current, ExpectedStreamPositionOption as Expected};
    WrongExpectedVersion {
        current_stream_revision_option: Some(match current {
            Some(n) => Current::CurrentStreamRevision(n),
            None => Current::CurrentNoStream(()),
        }),
        expected_stream_position_option: Some(match expected {
            ExpectedRevision::Any => Expected::ExpectedAny(()),
            ExpectedRevision::NoStream => Expected::ExpectedNoStream(()),
            ExpectedRevision::StreamExists => Expected::ExpectedStreamExists(()),
            ExpectedRevision::Exact(n) => Expected::ExpectedStreamPosition(n),
        }),
    }
}

fn bad_request(message: &str) -> AppendResult {
    let details = detail("event_store.client.BadRequest", &BadRequest { message: message.to_owned() });
    error(Code::InvalidArgument, "BadRequest", details)
}

fn error(code: Code, message: &str, details: prost_types::Any) -> AppendResult {
    AppendResult::Error(rpc::Status { code: i32::from(code), message: message.to_owned(), details: Some(details) })
}

fn detail(name: &str, message: &impl Message) -> prost_types::Any {
    prost_types::Any { type_url: format!("type.googleapis.com/{name}"), value: message.encode_to_vec() }
}
