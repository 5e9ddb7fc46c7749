//! Finds the permissions that a connection's own user lacks, by trying each one. Nothing is written.

use futures::{StreamExt, TryStreamExt, stream};

use super::{Need, Permission, Streams, needs_of_updates};
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::config::Config;
use crate::domain::ids::StreamName;
use crate::ports::{AppendError, EventLog, ReadError};
use crate::store::locks::test_append;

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

fn read_outcome<T>(read: Result<T, ReadError>) -> Result<bool, Failure> {
    match read {
        Ok(_) => Ok(true),
        Err(ReadError::Denied { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
