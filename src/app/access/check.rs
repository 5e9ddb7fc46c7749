//! Finds the permissions that a connection's own user lacks, by trying each one. Nothing is written.

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use super::{Need, Permission, Streams, needs_of_updates};
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::config::Config;
use crate::domain::ids::{Revision, StreamName};
use crate::ports::{AppendError, EventLog, Expected, NewEvent, ReadError};

/// A revision that no stream reaches. The server checks an append's permission before its expected revision, so an
/// append that expects this revision tests the permission and is never stored.
pub(crate) const UNREACHABLE_REVISION: Revision = Revision(1 << 62);

/// How many permissions are tried at once.
const CONCURRENT_CALLS: usize = 16;

/// Returns the permissions that updates use and that the event store denies.
///
/// # Errors
/// Fails if a permission cannot be tested.
pub(crate) async fn denied(log: &dyn EventLog, config: &Config) -> Result<Vec<Need>, Failure> {
    let if_denied = |need: Need| async move {
        let is_allowed = is_allowed(log, &need).await?;
        Ok::<_, Failure>(if is_allowed { None } else { Some(need) })
    };
    let tests = stream::iter(needs_of_updates(config)).map(if_denied).buffered(CONCURRENT_CALLS);
    let denials: Vec<Option<Need>> = tests.try_collect().await?;
    Ok(denials.into_iter().flatten().collect())
}

async fn is_allowed(log: &dyn EventLog, need: &Need) -> Result<bool, Failure> {
    let stream = match &need.streams {
        Streams::Named(name) if name == super::ALL => return read_outcome(log.end_of_log().await),
        Streams::Named(name) => name.clone(),
        Streams::Prefixed(prefix) => format!("{prefix}{}", fresh_id()),
    };
    let stream = StreamName(if need.is_essential() { stream } else { format!("$${stream}") });

    match need.permission {
        Permission::Read | Permission::ReadMetadata => read_outcome(log.read_last(&stream).await),
        Permission::Write | Permission::WriteMetadata => match test_append(log, &stream).await {
            Ok(()) => Ok(true),
            Err(AppendError::Denied { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        },
    }
}

/// Tests the permission to append to a stream.
pub(crate) async fn test_append(log: &dyn EventLog, stream: &StreamName) -> Result<(), AppendError> {
    let event_type = "PermissionTest".to_owned();
    let event = NewEvent { id: fresh_id(), event_type, data: json!({}), metadata: Value::Null };
    match log.append(stream, Expected::Exact(UNREACHABLE_REVISION), vec![event]).await {
        Ok(_) | Err(AppendError::Conflict { .. }) => Ok(()),
        // This append cannot have been stored, so its outcome is not in doubt.
        Err(AppendError::Unknown { stream, found }) => Err(AppendError::Unavailable { stream, found }),
        Err(error) => Err(error),
    }
}

fn read_outcome<T>(read: Result<T, ReadError>) -> Result<bool, Failure> {
    match read {
        Ok(_) => Ok(true),
        Err(ReadError::Denied { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
