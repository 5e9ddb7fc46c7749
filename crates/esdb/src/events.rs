//! Converts events and read options to and from the types of the `eventstore` crate.

use std::time::Duration;

use eventstore::{Client, EventData, ReadStream, ReadStreamOptions, RecordedEvent, ResolvedEvent, StreamPosition};
use serde_json::Value;
use tokio::time::Instant;

use super::config::Credentials;
use esdb_rollout_core::codec::{parse_data, parse_metadata};
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::ports::{NewEvent, Position, StoredEvent};

pub(super) fn to_crate(credentials: &Credentials) -> eventstore::Credentials {
    eventstore::Credentials::new(credentials.user.clone(), credentials.password.clone())
}

/// Builds read options. The direction is set after the position, because the positions `Start` and `End` overwrite it.
pub(super) fn stream_options(
    from: StreamPosition<u64>,
    max: usize,
    credentials: Option<eventstore::Credentials>,
) -> ReadStreamOptions {
    let options = match from {
        StreamPosition::End => ReadStreamOptions::default().position(from).backwards(),
        StreamPosition::Start | StreamPosition::Position(_) => ReadStreamOptions::default().position(from).forwards(),
    };
    let options = options.max_count(max);
    match credentials {
        Some(credentials) => options.authenticated(credentials),
        None => options,
    }
}

/// Reads the requested range of a stream. A missing stream reads as empty.
pub(super) async fn read_stream(
    client: &Client,
    stream: &str,
    options: &ReadStreamOptions,
) -> eventstore::Result<Vec<StoredEvent>> {
    // Here "not found" means a not-leader response that names no leader, so it is returned as an error. A missing
    // stream is reported later, in place of the first event.
    let reading = client.read_stream(stream, options).await?;
    match drain(reading, usize::MAX, Duration::MAX).await {
        Err(eventstore::Error::ResourceNotFound) => Ok(Vec::new()),
        other => other,
    }
}

/// Collects events until the read ends or exceeds a limit.
pub(super) async fn drain(
    mut reading: ReadStream,
    max_bytes: usize,
    max_time: Duration,
) -> eventstore::Result<Vec<StoredEvent>> {
    let started = Instant::now();
    let mut events = Vec::new();
    let mut bytes_read = 0;
    while bytes_read <= max_bytes && started.elapsed() <= max_time {
        let Some(event) = reading.next().await? else { break };
        bytes_read += event.link.as_ref().or(event.event.as_ref()).map_or(0, |e| e.data.len());
        if let Some(event) = to_stored_event(event) {
            events.push(event);
        }
    }
    Ok(events)
}

/// Converts an event, without resolving links. Returns `None` if the server sent neither an event nor a link. Data that
/// cannot be parsed becomes `null`.
pub(super) fn to_stored_event(event: ResolvedEvent) -> Option<StoredEvent> {
    let RecordedEvent {
        stream_id,
        id,
        revision,
        event_type,
        data,
        metadata,
        custom_metadata,
        is_json,
        position,
        created,
    } = event.link.or(event.event)?;

    let custom_metadata = parse_metadata(&custom_metadata).unwrap_or(Value::Null);
    let value = if stream_id.starts_with("$$") && !is_json {
        // The server takes a stream's metadata for empty unless it is marked as JSON.
        Some(Value::Object(Default::default()))
    } else if is_json || stream_id.starts_with('$') {
        // It parses its settings and policies whatever their content type.
        parse_data(&data, &custom_metadata)
    } else {
        None
    };

    // The `eventstore` crate drops fractional seconds, so use the server's 100 ns ticks.
    let ticks = metadata.get("created").and_then(|ticks| ticks.parse::<i128>().ok());
    let created = ticks
        .and_then(|ticks| jiff::Timestamp::from_nanosecond(ticks * 100).ok())
        .or_else(|| jiff::Timestamp::from_second(created.timestamp()).ok())
        .unwrap_or(jiff::Timestamp::UNIX_EPOCH);

    Some(StoredEvent {
        stream: StreamName(stream_id),
        revision: Revision(revision),
        // In stream reads, `u64::MAX` means that the server reported no position.
        position: (position.commit != u64::MAX)
            .then_some(Position { commit: position.commit, prepare: position.prepare }),
        id,
        event_type,
        is_json: value.is_some(),
        data: value.unwrap_or(Value::Null),
        metadata: custom_metadata,
        created,
    })
}

pub(super) fn to_event_data(event: &NewEvent) -> Result<EventData, serde_json::Error> {
    let data = EventData::json(&event.event_type, &event.data)?.id(event.id);
    if event.metadata.is_null() { Ok(data) } else { data.metadata_as_json(&event.metadata) }
}
