//! Tests whether locks have any effect, because only admins can read the event store's rules.
//!
//! One stream gives `$w` to admins, and `$mw` to operators. Two appends that store nothing show how it is treated. Each
//! denial is a warning in the server's log, so only the first write, `init` and `doctor` test.

use serde_json::{Value, json};

use crate::codec::access::{ADMINS, OPERATORS, event_after};
use crate::domain::ids::StreamName;
use crate::locks::{append_after_last, test_append};
use crate::ports::{AppendError, EventLog, StoredEvent};

pub const STREAM: &str = "updateWorkerLockTest";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockTest {
    /// This login is an operator, and locks work.
    Works,
    /// This login is no operator, or a policy denies it.
    Denied,
    /// Locks are void, or this login is an admin's.
    Unrestricted,
    /// The stream lacks its metadata, or the responses fit no known case.
    Unknown,
}

fn metadata() -> Value {
    json!({ "$acl": { "$w": [ADMINS], "$d": [ADMINS], "$mw": OPERATORS } })
}

fn is_prepared(last: Option<&StoredEvent>) -> bool {
    last.is_some_and(|last| last.data == metadata())
}

/// Gives the test's stream its metadata.
pub async fn prepare(log: &dyn EventLog) -> Result<(), AppendError> {
    set_metadata(log, metadata()).await
}

/// Makes the result unknown. If stream policies restrict the streams too, void locks do not leave them open.
pub async fn disable(log: &dyn EventLog) -> Result<(), AppendError> {
    let mut metadata = metadata();
    metadata["isDisabled"] = json!(true);
    set_metadata(log, metadata).await
}

async fn set_metadata(log: &dyn EventLog, metadata: Value) -> Result<(), AppendError> {
    let metadata_stream = StreamName::from(STREAM).metadata_stream();
    let replacing = |last: Option<&StoredEvent>, revision| {
        if last.is_some_and(|last| last.data == metadata) {
            return None;
        }
        Some(event_after(&metadata_stream, revision, "$metadata", metadata.clone()))
    };
    append_after_last(log, &metadata_stream, replacing).await
}

/// Runs the test, which writes nothing.
pub async fn run(log: &dyn EventLog) -> Result<LockTest, AppendError> {
    let stream = StreamName::from(STREAM);
    let metadata_stream = stream.metadata_stream();
    if !is_prepared(log.read_last(&metadata_stream).await?.as_ref()) {
        return Ok(LockTest::Unknown);
    }

    Ok(match futures::try_join!(may_append(log, &stream), may_append(log, &metadata_stream))? {
        (false, true) => LockTest::Works,
        (false, false) => LockTest::Denied,
        (true, true) => LockTest::Unrestricted,
        (true, false) => LockTest::Unknown,
    })
}

async fn may_append(log: &dyn EventLog, stream: &StreamName) -> Result<bool, AppendError> {
    match test_append(log, stream).await {
        Ok(()) => Ok(true),
        Err(AppendError::Denied { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
