//! The limits within which an event is read, and the check that keeps every append within them.
//!
//! A *part* is an opening bracket, a colon or a comma. Each can cost 200 bytes of memory, so without a limit a page of
//! maximum-size events could take 10 GB. The plan for a four-node cluster has about 700.
//!
//! Every release must be able to read what a later one writes, so the event store's adapter refuses an append that
//! exceeds the oldest reader's limits. Before that, the driver shortens such an event (`shorten.rs`).

use serde_json::Value;

use super::{COMMAND_MAX, REQUEST_MAX, check_size};
use crate::event::{Event, Kind};
use crate::ports::NewEvent;

/// Every release reads JSON with this many parts, counting those inside strings too. Never raise it for appends.
const PARTS_MAX: usize = 10_000;

/// Earlier workers wrote more than they could read. Their events have at most this many parts outside strings: two full
/// lists of workloads have 25,000, and a plan for 200 nodes 35,000.
const WORKER_PARTS_MAX: usize = 40_000;

fn is_part(byte: u8) -> bool {
    matches!(byte, b'{' | b'[' | b':' | b',')
}

fn parts(json: &[u8]) -> usize {
    json.iter().filter(|byte| is_part(**byte)).count()
}

fn parts_outside_strings(json: &[u8]) -> usize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => _ = bytes.next(),
            _ if !is_in_string && is_part(byte) => count += 1,
            _ => {}
        }
    }
    count
}

/// Parses a stored event's metadata. Returns `None` if it is invalid or too large.
pub fn parse_metadata(json: &[u8]) -> Option<Value> {
    parse_data(json, &Value::Null)
}

/// Parses the data of a stored event that has this metadata. Returns `None` if it is invalid or too large.
pub fn parse_data(json: &[u8], metadata: &Value) -> Option<Value> {
    let is_of_a_worker = metadata.get("incarnation").is_some();
    let fits = parts(json) <= PARTS_MAX || (is_of_a_worker && parts_outside_strings(json) <= WORKER_PARTS_MAX);
    if fits { serde_json::from_slice(json).ok() } else { None }
}

pub(super) fn is_readable(json: &Value) -> bool {
    parts(json.to_string().as_bytes()) <= PARTS_MAX
}

/// Checks that every release can read the event.
///
/// # Errors
/// Describes the limit that the event exceeds.
pub fn check_readable(event: &NewEvent) -> Result<(), String> {
    let NewEvent { event_type, data, metadata, .. } = event;
    let too_large = |why: String| format!("{event_type} is too large to be read back: {why}; shorten it");
    if !is_readable(data) || !is_readable(metadata) {
        return Err(too_large(format!("it has more than {PARTS_MAX} opening brackets, colons and commas")));
    }
    if let (Some(Kind::Command), Value::Object(fields)) = (Event::kind_of(event_type), data) {
        let limit = if event_type == "UpdateRequested" { REQUEST_MAX } else { COMMAND_MAX };
        check_size(fields, limit).map_err(too_large)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(event_type: &str, data: Value) -> NewEvent {
        NewEvent { id: uuid::Uuid::nil(), event_type: event_type.into(), data, metadata: Value::Null }
    }

    #[test]
    fn exactly_what_can_be_read_may_be_appended() {
        for (commas, fits) in [(PARTS_MAX - 2, true), (PARTS_MAX - 1, false)] {
            let data = json!({ "why": ",".repeat(commas) });
            assert_eq!(parse_data(data.to_string().as_bytes(), &Value::Null).is_some(), fits);
            assert_eq!(check_readable(&event("ClusterFrozen", data)).is_ok(), fits);
        }
        let long = json!({ "node": "x".repeat(COMMAND_MAX) });
        assert!(check_readable(&event("UpdateRequested", long.clone())).is_ok());
        assert!(check_readable(&event("CheckWaived", long)).unwrap_err().contains("`node` is the largest field"));
        assert_eq!(parse_metadata(b"{"), None);
    }

    #[test]
    fn a_workers_event_is_limited_only_by_the_parts_outside_its_strings() {
        let is_read = |data: Value| parse_data(data.to_string().as_bytes(), &json!({ "incarnation": "1" })).is_some();
        assert!(is_read(json!(["\"", ":".repeat(200_000)])));
        assert!(is_read(json!(vec!["\\"; WORKER_PARTS_MAX])));
        assert!(!is_read(json!(vec!["\\"; WORKER_PARTS_MAX + 1])));
    }
}
