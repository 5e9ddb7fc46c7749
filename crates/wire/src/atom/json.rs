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

/// Parses the events in a request body.
pub(super) fn events(body: &Bytes) -> Result<Vec<ProposedEvent>, String> {
    let incoming: Vec<Incoming<'_>> =
        serde_json::from_slice(body).map_err(|_| "Write request body invalid.".to_owned())?;
    let event = |given: Incoming<'_>| {
        let id = given.event_id.filter(|id| !id.is_nil()).ok_or("Empty eventId provided.")?;
        let event_type = given.event_type.filter(|t| !t.is_empty()).ok_or("Empty eventType provided.")?;
        let (data, is_json) = given.data.map_or((Vec::new(), false), |raw| bytes(raw.get()));
        let (metadata, _) = given.metadata.map_or((Vec::new(), false), |raw| bytes(raw.get()));
        Ok(ProposedEvent { id, event_type, is_json, data, metadata })
    };
    incoming.into_iter().map(event).collect::<Result<_, &str>>().map_err(str::to_owned)
}

/// Returns the bytes to store and whether they are JSON. Objects and arrays are indented; strings are stored unquoted.
fn bytes(raw: &str) -> (Vec<u8>, bool) {
    match serde_json::from_str::<String>(raw) {
        Ok(text) => (text.into_bytes(), false),
        Err(_) if raw == "null" => (Vec::new(), false),
        Err(_) => (indented(raw).into_bytes(), true),
    }
}

/// Reformats valid JSON with one value per line and two spaces per level.
pub(super) fn indented(json: &str) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    let (mut depth, mut in_text, mut escaped, mut opened) = (0_usize, false, false, false);
    let line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    };
    for c in json.chars() {
        if in_text {
            out.push(c);
            (in_text, escaped) = (escaped || c != '"', !escaped && c == '\\');
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }
        let closes = matches!(c, '}' | ']');
        depth -= usize::from(closes);
        if opened != closes && (opened || closes) {
            line(&mut out, depth);
        }
        opened = matches!(c, '{' | '[');
        depth += usize::from(opened);
        out.push(c);
        match c {
            '"' => in_text = true,
            ':' => out.push(' '),
            ',' => line(&mut out, depth),
            _ => {}
        }
    }
    out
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
    let quoted = || serde_json::value::to_raw_value(&text);
    RawValue::from_string(text.clone()).or_else(|_| quoted()).unwrap_or_else(|_| RawValue::NULL.to_owned())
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
