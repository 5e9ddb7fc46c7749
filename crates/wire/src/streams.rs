//! The Streams service: append, delete, tombstone. Reading is in `read`, batch append in `batch`.

use tonic::{Request, Response, Status, Streaming};

use super::convert::{proposed, stream_name};
use super::node::{MAX_APPEND_SIZE, Node};
use super::proto::event_store::client::StreamIdentifier;
use super::proto::streams::{
    AppendReq, AppendResp, BatchAppendReq, DeleteReq, DeleteResp, ReadReq, TombstoneReq, TombstoneResp, append_req,
    append_resp, delete_req, delete_resp, streams_server, tombstone_req, tombstone_resp,
};
use super::users::Caller;
use super::{batch, node, read, status};
use esdb_rollout_sim::model::{ExpectedRevision, Write, WriteOutcome};
use esdb_rollout_sim::world::Permission;

/// The revision that old clients use for "no stream".
const NO_STREAM: u64 = u64::MAX;
/// The largest revision. The server stores revisions as signed numbers.
const MAX_REVISION: u64 = i64::MAX.cast_unsigned();

/// Converts an expected revision. This is a macro because each request has its own generated type for it.
macro_rules! expected {
    ($oneof:path, $given:expr) => {{
        use $oneof as Given;
        match $given {
            Some(Given::Revision(NO_STREAM)) | Some(Given::NoStream(())) => Ok(ExpectedRevision::NoStream),
            Some(Given::Revision(n)) if n > MAX_REVISION => Err(status::handler_threw()),
            Some(Given::Revision(n)) => Ok(ExpectedRevision::Exact(n)),
            Some(Given::Any(())) => Ok(ExpectedRevision::Any),
            Some(Given::StreamExists(())) => Ok(ExpectedRevision::StreamExists),
            None => Err(status::not_valid("None", "ExpectedStreamRevisionOneofCase")),
        }
    }};
}

#[tonic::async_trait]
impl streams_server::Streams for Node {
    type ReadStream = read::Responses;
    type BatchAppendStream = batch::Responses;

    async fn read(&self, request: Request<ReadReq>) -> Result<Response<read::Responses>, Status> {
        let requires_leader = node::requires_leader(request.metadata());
        let caller = Caller::of(request.extensions());
        let options = request.into_inner().options.ok_or_else(status::handler_threw)?;
        read::read(self, &caller, requires_leader, options).map(Response::new)
    }

    async fn append(&self, request: Request<Streaming<AppendReq>>) -> Result<Response<AppendResp>, Status> {
        let requires_leader = self.write_requires_leader(request.metadata());
        let caller = Caller::of(request.extensions());
        let mut messages = request.into_inner();

        let first = messages.message().await?;
        let Some(append_req::Content::Options(options)) = first.and_then(|message| message.content) else {
            return Err(status::not_valid("ProposedMessage", "AppendReq.Options"));
        };
        let stream = stream_name(options.stream_identifier)?;
        let expected = expected!(append_req::options::ExpectedStreamRevision, options.expected_stream_revision)?;
        self.authorize(&caller, Permission::Write, &stream)?;

        let mut events = Vec::new();
        let mut size = 0;
        while let Some(message) = messages.message().await? {
            let Some(append_req::Content::ProposedMessage(event)) = message.content else {
                return Err(status::not_valid("Options", "AppendReq.ProposedMessage"));
            };
            size += event.data.len() + event.custom_metadata.len();
            if size > MAX_APPEND_SIZE as usize {
                return Err(status::append_too_large());
            }
            events.push(proposed(event.id, event.metadata, event.custom_metadata, event.data)?);
        }

        let outcome = self.world.write(self.n, requires_leader, &stream, expected, Write::Append(events)).await;
        let result = match outcome {
            WriteOutcome::Done { last_revision, position } => {
                append_resp::Result::Success(success(last_revision, position))
            }
            WriteOutcome::WrongExpectedVersion { current } => {
                append_resp::Result::WrongExpectedVersion(wrong_expected_version(expected, current))
            }
            WriteOutcome::StreamDeleted => return Err(status::stream_deleted(&stream)),
            WriteOutcome::TooLarge => return Err(status::append_too_large()),
            WriteOutcome::NotHandled(why) => return Err(status::not_handled(&why)),
            WriteOutcome::TimedOut(text) => return Err(status::timed_out(text)),
        };
        Ok(Response::new(AppendResp { result: Some(result) }))
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        let requires_leader = self.write_requires_leader(request.metadata());
        let caller = Caller::of(request.extensions());
        let options = request.into_inner().options.ok_or_else(status::handler_threw)?;
        let expected = expected!(delete_req::options::ExpectedStreamRevision, options.expected_stream_revision)?;

        let at =
            self.remove(&caller, requires_leader, "Delete", options.stream_identifier, expected, Write::Delete).await?;
        let position = delete_resp::Position { commit_position: at, prepare_position: at };
        Ok(Response::new(DeleteResp { position_option: Some(delete_resp::PositionOption::Position(position)) }))
    }

    async fn tombstone(&self, request: Request<TombstoneReq>) -> Result<Response<TombstoneResp>, Status> {
        let requires_leader = self.write_requires_leader(request.metadata());
        let caller = Caller::of(request.extensions());
        let options = request.into_inner().options.ok_or_else(status::handler_threw)?;
        let expected = expected!(tombstone_req::options::ExpectedStreamRevision, options.expected_stream_revision)?;

        let at = self
            .remove(&caller, requires_leader, "Tombstone", options.stream_identifier, expected, Write::Tombstone)
            .await?;
        let position = tombstone_resp::Position { commit_position: at, prepare_position: at };
        Ok(Response::new(TombstoneResp { position_option: Some(tombstone_resp::PositionOption::Position(position)) }))
    }

    async fn batch_append(
        &self,
        request: Request<Streaming<BatchAppendReq>>,
    ) -> Result<Response<batch::Responses>, Status> {
        let requires_leader = self.write_requires_leader(request.metadata());
        let caller = Caller::of(request.extensions());
        Ok(Response::new(batch::batch_append(self.clone(), caller, requires_leader, request.into_inner())))
    }
}

impl Node {
    /// Deletes or tombstones a stream, and returns the position of the resulting record.
    async fn remove(
        &self,
        caller: &Caller,
        requires_leader: bool,
        operation: &str,
        stream: Option<StreamIdentifier>,
        expected: ExpectedRevision,
        write: Write,
    ) -> Result<u64, Status> {
        let stream = stream_name(stream)?;
        self.authorize(caller, Permission::Delete, &stream)?;
        match self.world.write(self.n, requires_leader, &stream, expected, write).await {
            WriteOutcome::Done { position, .. } => Ok(position),
            WriteOutcome::WrongExpectedVersion { current } => {
                Err(status::wrong_expected_version(operation, &stream, expected, current))
            }
            WriteOutcome::StreamDeleted => Err(status::stream_deleted(&stream)),
            WriteOutcome::TooLarge => Err(status::append_too_large()),
            WriteOutcome::NotHandled(why) => Err(status::not_handled(&why)),
            WriteOutcome::TimedOut(text) => Err(status::timed_out(text)),
        }
    }
}

fn success(last_revision: Option<u64>, position: u64) -> append_resp::Success {
    use append_resp::success::{CurrentRevisionOption, PositionOption};
    append_resp::Success {
        current_revision_option: Some(match last_revision {
            Some(n) => CurrentRevisionOption::CurrentRevision(n),
            None => CurrentRevisionOption::NoStream(()),
        }),
        position_option: Some(PositionOption::Position(append_resp::Position {
            commit_position: position,
            prepare_position: position,
        })),
    }
}

/// Fills in both the fields of version 20.6.0 and the current fields. Each client reads one of the two sets, and some
/// clients fail if their set is missing.
fn wrong_expected_version(expected: ExpectedRevision, current: Option<u64>) -> append_resp::WrongExpectedVersion {
    use append_resp::wrong_expected_version::{
        CurrentRevisionOption as Current, CurrentRevisionOption2060 as OldCurrent, ExpectedRevisionOption as Expected,
        ExpectedRevisionOption2060 as OldExpected,
    };
    let (current, old_current) = match current {
        Some(n) => (Current::CurrentRevision(n), OldCurrent::CurrentRevision2060(n)),
        None => (Current::CurrentNoStream(()), OldCurrent::NoStream2060(())),
    };
    let (expected, old_expected) = match expected {
        ExpectedRevision::Any => (Expected::ExpectedAny(()), OldExpected::Any2060(())),
        ExpectedRevision::NoStream => (Expected::ExpectedNoStream(()), OldExpected::ExpectedRevision2060(NO_STREAM)),
        ExpectedRevision::StreamExists => (Expected::ExpectedStreamExists(()), OldExpected::StreamExists2060(())),
        ExpectedRevision::Exact(n) => (Expected::ExpectedRevision(n), OldExpected::ExpectedRevision2060(n)),
    };
    append_resp::WrongExpectedVersion {
        current_revision_option_20_6_0: Some(old_current),
        expected_revision_option_20_6_0: Some(old_expected),
        current_revision_option: Some(current),
        expected_revision_option: Some(expected),
    }
}
