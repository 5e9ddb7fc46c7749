//! The origin in an event's metadata. An event's ID does not depend on it.

use serde_json::{Value, json};

use super::{CLUSTER_FROZEN, CLUSTER_THAWED, REVIEWED};
use crate::domain::origin::Origin;
use crate::domain::words::truncate;
use crate::event::{Event, Kind};
use crate::ports::NewEvent;

const KEY: &str = "origin";

/// The most characters kept of each part. The longest host name fits.
const PART_MAX: usize = 255;

/// Whether this program records an origin with events of the type.
pub fn has_origin(event_type: &str) -> bool {
    Event::kind_of(event_type) == Some(Kind::Command)
        || ["WorkerAssigned", CLUSTER_FROZEN, CLUSTER_THAWED, REVIEWED].contains(&event_type)
}

/// Adds the parts of `origin` that they lack to the events that record one.
pub fn add_origin(events: &mut [NewEvent], origin: &Origin) {
    for event in events {
        // The worker that writes a superseding cancel only relays the request.
        let is_relayed = event.event_type == "CancelRequested" && event.metadata.get("worker").is_some();
        if has_origin(&event.event_type) && !is_relayed {
            put_origin(&mut event.metadata, origin);
        }
    }
}

pub(super) fn put_origin(metadata: &mut Value, origin: &Origin) {
    let Some(origin) = read_parts(&json!(origin)) else { return };
    let mut parts = json!(origin);
    for (name, earlier) in metadata[KEY].as_object().into_iter().flatten() {
        parts[name] = earlier.clone();
    }

    if metadata.is_object() || metadata.is_null() {
        metadata[KEY] = parts;
    }
}

/// Reads an event's origin. Metadata is free-form, so a malformed part is ignored, and a long one is cut.
pub fn read_origin(metadata: &Value) -> Option<Origin> {
    read_parts(&metadata[KEY])
}

fn read_parts(parts: &Value) -> Option<Origin> {
    let text = |name: &str| {
        let text = parts[name].as_str().filter(|text| !text.trim().is_empty())?;
        Some(truncate(text, PART_MAX))
    };
    let origin = Origin {
        login: text("login"),
        user: text("user"),
        sudo_user: text("sudoUser"),
        uid: parts["uid"].as_u64().and_then(|uid| uid.try_into().ok()),
        host: text("host"),
        commit: text("commit"),
        token_owner: text("tokenOwner"),
    };
    (origin != Origin::default()).then_some(origin)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::codec::check_readable;

    fn event(event_type: &str, metadata: Value) -> NewEvent {
        NewEvent { id: Uuid::nil(), event_type: event_type.into(), data: json!({}), metadata }
    }

    #[test]
    fn only_commands_and_assignments_get_the_parts_that_they_lack() {
        let mut events = [
            event("PauseRequested", json!({ "origin": { "tokenOwner": "bob" } })),
            event("WorkerAssigned", json!({ "worker": "w1" })),
            event(REVIEWED, Value::Null),
            event("CancelRequested", json!({ "worker": "w1" })),
            event("NodeSelected", json!({ "worker": "w1" })),
        ];

        add_origin(&mut events, &Origin { uid: Some(0), user: Some(String::new()), ..Origin::default() });

        let origins = events.map(|event| event.metadata[KEY].clone());
        assert_eq!(json!(origins), json!([{ "tokenOwner": "bob", "uid": 0 }, { "uid": 0 }, { "uid": 0 }, null, null]));
    }

    #[test]
    fn a_huge_or_malformed_origin_is_cut_when_read_and_when_written() {
        let huge = ",".repeat(100_000);
        let cut = Origin { host: Some(",".repeat(PART_MAX) + "…"), ..Origin::default() };
        assert_eq!(read_origin(&json!({ "origin": { "host": huge, "uid": -1, "user": ["cto"] } })), Some(cut.clone()));
        for malformed in [json!("cto"), json!([1]), json!({}), json!({ "uid": 1_u64 << 32 })] {
            assert_eq!(read_origin(&json!({ "origin": malformed })), None);
        }

        let mut events = [event("PauseRequested", json!({}))];
        add_origin(&mut events, &Origin { host: Some(huge), ..Origin::default() });
        assert_eq!(check_readable(&events[0]), Ok(()));
        assert_eq!(read_origin(&events[0].metadata), Some(cut));
    }
}
