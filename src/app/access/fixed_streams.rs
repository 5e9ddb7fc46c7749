//! Finds the streams with fixed names that `init` cannot simply use: hard-deleted ones, and those of applications.

use futures::future::try_join_all;

use crate::app::failure::Failure;
use crate::config::Config;
use crate::domain::ids::{ACCESS_STREAM, CHECKPOINT_STREAM, INDEX_STREAM, NEXT_STREAM, StreamName};
use crate::ports::{EventLog, ReadError};
use crate::store::lock_test;
use crate::store::locks::has_lock;
use crate::store::streams::{self, OWN_EVENT_TYPES, freeze_stream};

pub(crate) const SEPARATE_STORE: &str = "use a separate event store (docs/how-to/separate-event-store.md)";

/// Fails if a stream that every update needs is hard-deleted.
pub(crate) async fn refuse_if_hard_deleted(log: &dyn EventLog, config: &Config) -> Result<(), Failure> {
    let shared = [ACCESS_STREAM, INDEX_STREAM, NEXT_STREAM, CHECKPOINT_STREAM, lock_test::STREAM];
    require_readable(log, &shared.map(StreamName::from), SEPARATE_STORE).await?;

    for cluster in config.clusters.keys() {
        let remedy = format!("give [clusters.{cluster}] another name in every configuration, or {SEPARATE_STORE}");
        require_readable(log, &[cluster.admission_stream(), freeze_stream(cluster)], &remedy).await?;
    }
    Ok(())
}

async fn require_readable(log: &dyn EventLog, streams: &[StreamName], remedy: &str) -> Result<(), Failure> {
    match try_join_all(streams.iter().map(|stream| log.read_last(stream))).await {
        // The step that needs the permission explains a denial.
        Ok(_) | Err(ReadError::Denied { .. }) => Ok(()),
        Err(error @ ReadError::Refused { .. }) => {
            Err(Failure::refused(format!("nothing was changed, because {error}"))
                .with_remedy(format!("a hard-deleted stream cannot be used again, so {remedy}")))
        }
        Err(error) => Err(error.into()),
    }
}

/// The streams that have no lock, and end with an event that is not this program's.
pub(super) async fn of_applications(log: &dyn EventLog, config: &Config) -> Result<Vec<StreamName>, ReadError> {
    let if_foreign = |stream: StreamName| async move {
        if has_lock(log, &stream).await? {
            return Ok(None);
        }
        let last = log.read_last(&stream).await?;
        let is_foreign = last.is_some_and(|last| !OWN_EVENT_TYPES.contains(&last.event_type.as_str()));
        Ok::<_, ReadError>(is_foreign.then_some(stream))
    };
    let found = try_join_all(streams::all(config.clusters.keys()).into_iter().map(if_foreign)).await?;
    Ok(found.into_iter().flatten().collect())
}
