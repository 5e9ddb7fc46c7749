//! Streams that read as empty although they have a revision.

use serde_json::Value;

use super::AppendError;
use crate::domain::ids::{ADMISSION_PREFIX, Revision, StreamName};

/// The `$tb` of a soft-deleted stream. That accepts a first append, so a conflict means that another writer has made one.
const SOFT_DELETED: u64 = i64::MAX as u64;

/// Whether a stream that reads as empty counts as absent, because its `metadata` hides its `last` event: it was
/// truncated, or may have expired. Otherwise that event is another writer's, and is not
/// committed yet.
///
/// # Errors
/// Refuses an admission stream, whose hidden event may have admitted an update that is still running.
pub fn counts_as_absent(stream: &StreamName, metadata: &Value, last: Revision) -> Result<bool, AppendError> {
    let key = if metadata["$tb"].as_u64().is_some_and(|first| first > last.0 && first != SOFT_DELETED) {
        "$tb"
    } else if metadata["$maxAge"].as_u64().is_some_and(|seconds| seconds > 0) {
        "$maxAge"
    } else {
        return Ok(false);
    };
    if stream.as_str().starts_with(ADMISSION_PREFIX) {
        let found = format!("{key} in its metadata hides its events, so another update may still be running");
        return Err(AppendError::Refused { stream: stream.clone(), found });
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_after_a_truncation_is_not_hidden() {
        let metadata = serde_json::json!({ "$tb": 5, "$maxCount": 1 });
        assert_eq!(counts_as_absent(&"s".into(), &metadata, Revision(4)), Ok(true));
        assert_eq!(counts_as_absent(&"s".into(), &metadata, Revision(5)), Ok(false));

        let deleted = serde_json::json!({ "$tb": i64::MAX });
        assert_eq!(counts_as_absent(&"updatedCluster-prod".into(), &deleted, Revision(5)), Ok(false));
    }
}
