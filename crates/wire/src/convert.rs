//! Conversions of stream names, ids, events and positions to and from protobuf.

use std::collections::BTreeMap;

use tonic::Status;
use uuid::Uuid;

use super::proto::event_store::client::{AllStreamPosition, StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid};
use super::status;
use esdb_rollout_sim::model::ProposedEvent;

/// Decodes a stream name. An empty name makes the real server throw an exception.
pub(super) fn stream_name(id: Option<StreamIdentifier>) -> Result<String, Status> {
    let name = id.map(|id| String::from_utf8_lossy(&id.stream_name).into_owned()).unwrap_or_default();
    if name.is_empty() { Err(status::handler_threw()) } else { Ok(name) }
}

/// Encodes a stream name.
pub(super) fn stream_identifier(name: &str) -> StreamIdentifier {
    StreamIdentifier { stream_name: name.as_bytes().to_vec() }
}

/// Decodes an id in string or structured form.
pub(super) fn uuid(id: Option<WireUuid>) -> Option<Uuid> {
    match id?.value? {
        wire_uuid::Value::String(text) => Uuid::parse_str(&text).ok(),
        wire_uuid::Value::Structured(halves) => Some(Uuid::from_u64_pair(
            halves.most_significant_bits.cast_unsigned(),
            halves.least_significant_bits.cast_unsigned(),
        )),
    }
}

/// Encodes an id as two 64-bit halves.
pub(super) fn structured(id: Uuid) -> WireUuid {
    let (most, least) = id.as_u64_pair();
    WireUuid {
        value: Some(wire_uuid::Value::Structured(wire_uuid::Structured {
            most_significant_bits: most.cast_signed(),
            least_significant_bits: least.cast_signed(),
        })),
    }
}

/// Encodes an id as a string.
pub(super) fn text(id: Uuid) -> WireUuid {
    WireUuid { value: Some(wire_uuid::Value::String(id.to_string())) }
}

/// Decodes and validates an event of an append.
pub(super) fn proposed(
    id: Option<WireUuid>,
    mut metadata: BTreeMap<String, String>,
    custom_metadata: Vec<u8>,
    data: Vec<u8>,
) -> Result<ProposedEvent, Status> {
    let event_type = metadata.remove("type").ok_or_else(|| status::missing_metadata("type"))?;
    let content_type = metadata.remove("content-type").ok_or_else(|| status::missing_metadata("content-type"))?;
    let id = uuid(id).ok_or_else(status::handler_threw)?;
    if event_type.is_empty() {
        return Err(status::handler_threw());
    }
    Ok(ProposedEvent { id, event_type, is_json: content_type == "application/json", data, metadata: custom_metadata })
}

/// Encodes a log position.
pub(super) fn position(at: u64) -> AllStreamPosition {
    AllStreamPosition { commit_position: at, prepare_position: at }
}
