//! JSON handling that matches the server's: parsing posted events, and indenting without changing key order or numbers.

use axum::body::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use esdb_rollout_sim::model::{ProposedEvent, Record};

/// An event of `application/vnd.eventstore.events+json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Incoming<'a> {
    event_id: Option<Uuid>,
    event_type: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(borrow, alias = "metaData")]
    metadata: Option<&'a RawValue>,
}

impl Incoming<'_> {
    fn into_event(self) -> Result<ProposedEvent, &'static str> {
        let id = self.event_id.filter(|id| !id.is_nil()).ok_or("Empty eventId provided.")?;
        let event_type = self.event_type.filter(|name| !name.is_empty()).ok_or("Empty eventType provided.")?;
        let data = self.data.map(Payload::of).unwrap_or_default();
        let metadata = self.metadata.map(Payload::of).unwrap_or_default();
        Ok(ProposedEvent { id, event_type, is_json: data.is_json, data: data.bytes, metadata: metadata.bytes })
    }
}

/// Parses the events in a request body.
pub(super) fn events(body: &Bytes) -> Result<Vec<ProposedEvent>, String> {
    let incoming: Vec<Incoming<'_>> =
        serde_json::from_slice(body).map_err(|_| "Write request body invalid.".to_owned())?;
    incoming.into_iter().map(|event| event.into_event().map_err(str::to_owned)).collect()
}

/// An event's data or metadata, as it is stored.
#[derive(Default)]
struct Payload {
    bytes: Vec<u8>,
    is_json: bool,
}

impl Payload {
    /// Objects and arrays are indented; strings are stored unquoted.
    fn of(raw: &RawValue) -> Payload {
        let json = raw.get();
        match serde_json::from_str::<String>(json) {
            Ok(text) => Payload { bytes: text.into_bytes(), is_json: false },
            Err(_) if json == "null" => Payload::default(),
            Err(_) => Payload { bytes: indented(json).into_bytes(), is_json: true },
        }
    }
}

/// Reformats valid JSON with one value per line and two spaces per level.
pub(super) fn indented(json: &str) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    let mut follows_opening = false;

    for c in json.chars() {
        if in_string {
            out.push(c);
            match c {
                _ if escaped => escaped = false,
                '\\' => escaped = true,
                '"' => in_string = false,
                _ => {}
            }
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }

        let closes = matches!(c, '}' | ']');
        if closes {
            depth -= 1;
        }
        let is_empty_container = follows_opening && closes;
        if (follows_opening || closes) && !is_empty_container {
            start_line(&mut out, depth);
        }

        out.push(c);
        follows_opening = matches!(c, '{' | '[');
        match c {
            '{' | '[' => depth += 1,
            '"' => in_string = true,
            ':' => out.push(' '),
            ',' => start_line(&mut out, depth),
            _ => {}
        }
    }
    out
}

fn start_line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth));
}

/// An event's data as part of an entry.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Content {
    event_stream_id: String,
    event_number: u64,
    event_type: String,
    event_id: Uuid,
    data: Box<RawValue>,
    metadata: Box<RawValue>,
}

impl Content {
    pub fn of(record: &Record) -> Content {
        Content {
            event_stream_id: record.stream.clone(),
            event_number: record.revision,
            event_type: record.event_type.clone(),
            event_id: record.id,
            data: value(&record.data),
            metadata: value(&record.metadata),
        }
    }
}

/// Returns a payload as raw JSON, or as a JSON string if it is invalid. Payloads are not validated on append.
pub(super) fn value(bytes: &[u8]) -> Box<RawValue> {
    let text = utf8(bytes);
    if let Ok(json) = RawValue::from_string(text.clone()) {
        return json;
    }
    serde_json::value::to_raw_value(&text).unwrap_or_else(|_| RawValue::NULL.to_owned())
}

pub(super) fn utf8(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::indented;

    #[test]
    fn indentation_matches_serde_json() {
        for text in [
            r#"{"a":1}"#,
            r#"[]"#,
            r#"{"a":{},"b":[],"c":[[1,2],{"d":"x{,:\"\\"}],"e":null,"f":-1.5}"#,
            r#"  [ 1 , "two \\\" [" ] "#,
        ] {
            let value: serde_json::Value = serde_json::from_str(text).unwrap();
            assert_eq!(indented(text), serde_json::to_string_pretty(&value).unwrap(), "{text}");
        }
        assert_eq!(
            indented(r#"{"z":1.10,"a":2}"#),
            "{\n  \"z\": 1.10,\n  \"a\": 2\n}",
            "key order and digits are preserved"
        );
    }
}
