//! Streams that read as empty although they have a revision.

use serde_json::Value;

use crate::domain::ids::Revision;

/// Whether a stream's `metadata` explains why its `last` event cannot be read: it was truncated, as after a soft delete,
/// or may have expired. Otherwise that event is another writer's, and is not committed yet.
pub fn hides_last_event(metadata: &Value, last: Revision) -> bool {
    let is_truncated = metadata["$tb"].as_u64().is_some_and(|first| first > last.0);
    is_truncated || metadata["$maxAge"].is_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_after_a_truncation_is_not_hidden() {
        let metadata = serde_json::json!({ "$tb": 5, "$maxCount": 1 });
        assert!(hides_last_event(&metadata, Revision(4)));
        assert!(!hides_last_event(&metadata, Revision(5)));
    }
}
