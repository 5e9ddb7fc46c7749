//! Converts between events and their stored form: type, JSON data, JSON metadata and a derived ID.

pub mod access;
mod lenient;
mod limits;
mod origin;
mod request;
mod request_metadata;
#[cfg(test)]
mod schema;
mod shorten;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::domain::ids::{ClusterName, Incarnation, Revision, StreamName, UpdateId, WorkerName};
use crate::domain::origin::Origin;
use crate::domain::time::Moment;
use crate::domain::words::truncate;
use crate::event::fields::intended_command;
use crate::event::{AdmissionEvent, CancelRequested, Event, Kind, StoredOrder};
use crate::lifecycle::state::{Body, Recorded, RequestExtras};
use crate::ports::{NewEvent, Position, StoredEvent};

pub use lenient::read_meant;
pub use limits::{check_readable, parse_data, parse_metadata};
use origin::put_origin;
pub use origin::{add_origin, has_origin, read_origin};
pub use request::ParsedRequest;
pub use request_metadata::{put_members, put_retries_planned, put_types};
use request_metadata::{read_members, read_retries_planned, read_types};

/// The UUIDv5 namespace of derived event IDs.
const NAMESPACE: Uuid = Uuid::from_u128(0x6573_6462_2d72_6f6c_6c6f_7574_0000_0001);

/// The worker process that writes an event.
#[derive(Clone, Debug)]
pub struct Writer {
    pub worker: WorkerName,
    pub incarnation: Incarnation,
}

/// A worker's heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkerHeartbeat {
    pub worker: WorkerName,
    pub incarnation: Incarnation,
    /// The clusters in the worker's configuration.
    pub clusters: Vec<ClusterName>,
    pub tool_version: String,
    /// The commit from which the worker was built, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The number of updates whose lease the worker holds. Older workers omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates_in_hand: Option<u32>,
    /// Updates whose lease this or a previous incarnation has released. Any worker may take them over immediately.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub handed_over: Vec<HandedOver>,
    /// The clusters for which the worker fails the check `clockDiffers`, so that their scheduled requests wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clock_differs_for: Vec<ClusterName>,
}

/// A lease that a worker has released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HandedOver {
    pub update: UpdateId,
    /// The incarnation that held the lease.
    pub incarnation: Incarnation,
}

/// A stored heartbeat: a [`WorkerHeartbeat`] plus the record of the worker's previous incarnations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    #[serde(flatten)]
    pub beat: WorkerHeartbeat,
    /// The worker's previous incarnations, with the time since each one's last heartbeat.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<SilentFor>,
    /// When the store wrote the previous heartbeat, from any incarnation. `silent` excludes the time since then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<jiff::Timestamp>,
}

/// The time since an incarnation's last heartbeat, as counted by its successors.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SilentFor {
    pub incarnation: Incarnation,
    /// Each gap between two heartbeats adds at most ten seconds.
    pub seconds: f64,
}

/// The discovery checkpoint. The mark in the index is a copy of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckpointMoved {
    /// With `prepare`, the position up to which `$all` has been processed. It moves only in a store without users.
    pub commit: u64,
    pub prepare: u64,
    /// The first entry of the index that has not been processed. An earlier release omits it, and the later fields.
    #[serde(default)]
    pub next_entry: Option<Revision>,
    /// The earlier entries that have neither a lease holder nor an end, oldest first.
    #[serde(default)]
    pub waiting: Vec<UpdateId>,
    /// The standing workers.
    #[serde(default)]
    pub workers: Vec<WorkerName>,
}

impl CheckpointMoved {
    pub fn position(&self) -> Position {
        Position { commit: self.commit, prepare: self.prepare }
    }

    /// Whether its position in `$all` is at or after a request.
    pub fn follows(&self, request: StoredOrder) -> bool {
        self.position() != Position::START && request.position.is_some_and(|position| position <= self.commit)
    }

    /// Where to continue reading the index.
    pub fn first_unprocessed(&self) -> Revision {
        self.next_entry.unwrap_or(Revision(0))
    }
}

impl From<Position> for CheckpointMoved {
    fn from(p: Position) -> Self {
        Self { commit: p.commit, prepare: p.prepare, ..Self::default() }
    }
}

/// The error for an event that cannot be serialized.
#[derive(Debug, thiserror::Error)]
#[error("cannot serialize {what} as JSON")]
pub struct EncodeError {
    what: String,
    #[source]
    source: serde_json::Error,
}

/// Derives a fact's ID as the UUIDv5 of its stream, revision, type, incarnation and the SHA-256 of its data. Without
/// the incarnation, two workers at the same revision could send the *same* ID, and the server's idempotency handling
/// would acknowledge both.
pub fn fact_id(
    stream: &StreamName,
    revision: Revision,
    type_name: &str,
    incarnation: Incarnation,
    data: &Value,
) -> Uuid {
    let digest: String = Sha256::digest(data.to_string()).iter().map(|b| format!("{b:02x}")).collect();
    Uuid::new_v5(&NAMESPACE, format!("{stream}\n{revision}\n{type_name}\n{incarnation}\n{digest}").as_bytes())
}

/// Encodes facts for the revisions that follow `last`, which is `None` for a new stream. The ID of each is the
/// causation ID of the next.
pub fn encode_facts(
    update: UpdateId,
    facts: &[Event],
    last: Option<(Revision, Uuid)>,
    writer: &Writer,
    at: jiff::Timestamp,
) -> Result<Vec<NewEvent>, EncodeError> {
    let stream = update.stream();
    let mut revision = revision_after(last.map(|(revision, _)| revision));
    let mut cause = last.map(|(_, id)| id);
    let mut events = Vec::new();
    for fact in facts {
        let type_name = fact.type_name();
        let data = event_data(fact)?;
        let id = fact_id(&stream, revision, type_name, writer.incarnation, &data);
        let metadata = metadata(Some(update), cause, writer, at);
        events.push(NewEvent { id, event_type: type_name.to_owned(), data, metadata });
        cause = Some(id);
        revision = revision.next();
    }
    Ok(events)
}

/// The revision of the next event of a stream that ends at `last`, which is `None` for a new stream.
fn revision_after(last: Option<Revision>) -> Revision {
    last.map_or(Revision(0), Revision::next)
}

/// Builds the metadata of an event that a worker writes.
pub fn metadata(update: Option<UpdateId>, cause: Option<Uuid>, writer: &Writer, at: jiff::Timestamp) -> Value {
    let mut map = Map::new();
    if let Some(update) = update {
        map.insert("$correlationId".into(), json!(update.0));
    }
    if let Some(cause) = cause {
        map.insert("$causationId".into(), json!(cause));
    }
    map.insert("worker".into(), json!(writer.worker));
    map.insert("incarnation".into(), json!(writer.incarnation));
    map.insert("toolVersion".into(), json!(env!("CARGO_PKG_VERSION")));
    map.insert("at".into(), json!(round_to_ms(at)));
    Value::Object(map)
}

fn round_to_ms(at: jiff::Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(at.as_millisecond()).unwrap_or(at)
}

/// Returns an event's data in its stored form.
pub fn event_data(event: &Event) -> Result<Value, EncodeError> {
    let fail = |source| EncodeError { what: event.type_name().to_owned(), source };
    match serde_json::to_value(event).map_err(fail)? {
        Value::Object(mut map) => Ok(map.remove("data").unwrap_or_else(|| json!({}))),
        other => Ok(other),
    }
}

/// Encodes an operator's command. The ID should be random, because two operators may send identical commands.
pub fn encode_command(command: &Event, id: Uuid, metadata: Value) -> Result<NewEvent, EncodeError> {
    Ok(NewEvent { id, event_type: command.type_name().to_owned(), data: event_data(command)?, metadata })
}

/// Builds the metadata of an operator's event. Unlike a worker's event, an operator's event has no incarnation.
pub fn command_metadata(update: UpdateId, at: jiff::Timestamp) -> Value {
    json!({ "$correlationId": update.0, "toolVersion": env!("CARGO_PKG_VERSION"), "at": round_to_ms(at) })
}

/// Encodes a command that is appended after revision `last`. Its ID is derived, so a repeated append is idempotent.
pub fn encode_command_after(
    update: UpdateId,
    command: &Event,
    last: Option<Revision>,
    at: jiff::Timestamp,
) -> Result<NewEvent, EncodeError> {
    let revision = revision_after(last);
    let data = event_data(command)?;
    let id = fact_id(&update.stream(), revision, command.type_name(), Incarnation(Uuid::nil()), &data);
    encode_command(command, id, command_metadata(update, at))
}

/// Encodes the command that cancels update `old` in favour of `new`. It is a command instead of a fact, because another
/// worker may hold the old update's lease. Its ID depends only on the two updates, so it is stored only once, even if
/// several workers send it repeatedly. `origin` is that of the new update's request.
pub fn encode_supersession(
    old: UpdateId,
    new: UpdateId,
    command: CancelRequested,
    origin: Option<&Origin>,
    cause: Option<Uuid>,
    writer: &Writer,
    at: jiff::Timestamp,
) -> Result<NewEvent, EncodeError> {
    let command = Event::CancelRequested(command);
    let stream = old.stream();
    let id = Uuid::new_v5(&NAMESPACE, format!("{stream}\n{}\n{new}", command.type_name()).as_bytes());
    let mut metadata = metadata(Some(old), cause, writer, at);
    if let Value::Object(map) = &mut metadata {
        // The `incarnation` key would mark the event as a worker's fact, but this event is a command.
        map.remove("incarnation");
    }
    if let Some(origin) = origin {
        put_origin(&mut metadata, origin);
    }
    encode_command(&command, id, metadata)
}

/// Decodes an event of an update's stream that was first read at `seen`. Never fails: [`Body`] marks an event that
/// cannot be decoded.
pub fn decode(stored: &StoredEvent, seen: Moment) -> Recorded {
    let mut recorded = Recorded::new(stored.revision, stored.id, written_at(stored), seen, body(stored));
    recorded.order = stored_order(stored);
    recorded.origin = read_origin(&stored.metadata).map(Box::new);
    if recorded.request().is_some()
        && let Ok(parsed) = ParsedRequest::read(stored.data.clone())
    {
        recorded.request_extras = RequestExtras {
            unused_fields: parsed.unused,
            members: read_members(&stored.metadata),
            types: read_types(&stored.metadata),
            retries_planned: read_retries_planned(&stored.metadata),
        };
    }
    recorded
}

pub fn stored_order(stored: &StoredEvent) -> StoredOrder {
    StoredOrder { position: stored.position.map(|position| position.commit), created: stored.created }
}

/// When an event was written, by the writer's clock if the metadata has it, else by the store's.
pub fn written_at(stored: &StoredEvent) -> jiff::Timestamp {
    stored.metadata.get("at").and_then(Value::as_str).and_then(|t| t.parse().ok()).unwrap_or(stored.created)
}

/// The most characters of untrusted text that a message quotes.
const QUOTED_MAX: usize = 300;

/// The most characters kept of a command's `by` and `why`. The worker's response event repeats both, and must fit the
/// store's size limit.
const FREE_TEXT_MAX: usize = 2_000;

/// The size limit of a request, in bytes of JSON without `by` and `why`. A request for 100 nodes needs a tenth of it.
const REQUEST_MAX: usize = 64 * 1024;

/// The size limit of any later command. A command names at most a check and a node, and thousands may be in memory.
const COMMAND_MAX: usize = 4 * 1024;

/// Limits the length of a `by` or `why`.
pub fn free_text(text: &str) -> String {
    truncate(text, FREE_TEXT_MAX)
}

fn shortened(text: &str) -> String {
    truncate(text, QUOTED_MAX)
}

/// Checks the size of a command's data, without `by` and `why`.
fn check_size(fields: &Map<String, Value>, limit: usize) -> Result<(), String> {
    let counted = fields.iter().filter(|(key, _)| !["by", "why"].contains(&key.as_str()));
    let sizes: Vec<(usize, &String)> = counted.map(|(key, value)| (key.len() + value.to_string().len(), key)).collect();
    let size: usize = sizes.iter().map(|(size, _)| size).sum();
    if size > limit
        && let Some((_, largest)) = sizes.iter().max()
    {
        return Err(format!(
            "the data has {size} bytes, and the limit is {limit}; `{}` is the largest field",
            shortened(largest)
        ));
    }
    Ok(())
}

fn body(stored: &StoredEvent) -> Body {
    let is_of_a_worker = stored.metadata.get("incarnation").is_some();
    let type_name = shortened(&stored.event_type);
    let unreadable = |problem: String| Body::Unreadable { type_name: type_name.clone(), problem: shortened(&problem) };

    let kind = Event::kind_of(&stored.event_type).filter(|kind| is_of_a_worker || *kind != Kind::Feature);
    let Some(kind) = kind else {
        if is_of_a_worker {
            return Body::Newer { type_name };
        }
        let hint = intended_command(&type_name).map(|meant| format!(", which resembles `{meant}`"));
        return unreadable(format!("unknown event type{}", hint.unwrap_or_default()));
    };
    if !stored.is_json {
        return unreadable(
            "the content type is not `application/json`, or the data is invalid or has too many elements".into(),
        );
    }

    let event = match kind {
        Kind::Command => read_command(stored),
        Kind::Fact | Kind::Feature => {
            Event::read(&stored.event_type, stored.data.clone()).map_err(|error| error.to_string())
        }
    };
    match event {
        Ok(event) => Body::Event(Box::new(event)),
        Err(_) if is_of_a_worker && kind != Kind::Command => Body::Newer { type_name },
        Err(problem) => unreadable(problem),
    }
}

fn read_command(stored: &StoredEvent) -> Result<Event, String> {
    let mut data = stored.data.clone();
    if let Value::Object(fields) = &mut data {
        complete_by_and_why(fields, &stored.metadata);
        let limit = if stored.revision == Revision(0) { REQUEST_MAX } else { COMMAND_MAX };
        check_size(fields, limit)?;
    }

    if stored.event_type == "UpdateRequested" {
        ParsedRequest::read(data).map(|parsed| parsed.request.into())
    } else {
        lenient::command(&stored.event_type, data)
    }
}

/// Takes a missing `by` or `why` from the metadata, and limits the length of both.
fn complete_by_and_why(fields: &mut Map<String, Value>, metadata: &Value) {
    for key in ["by", "why"] {
        if !fields.contains_key(key)
            && let Some(Value::String(text)) = metadata.get(key)
        {
            fields.insert(key.to_owned(), Value::String(text.clone()));
        }
        if let Some(Value::String(text)) = fields.get_mut(key) {
            *text = free_text(text);
        }
    }
}

/// Encodes an admission event for the revision after `last`.
pub fn encode_admission(
    cluster: &ClusterName,
    event: &AdmissionEvent,
    last: Option<Revision>,
    writer: &Writer,
    at: jiff::Timestamp,
) -> Result<NewEvent, EncodeError> {
    let (type_name, data) = match event {
        AdmissionEvent::UpdateAdmitted(admission) => ("UpdateAdmitted", serde_json::to_value(admission)),
        AdmissionEvent::UpdateReleased(release) => ("UpdateReleased", serde_json::to_value(release)),
    };
    let data = data.map_err(|source| EncodeError { what: type_name.into(), source })?;
    let revision = revision_after(last);
    let id = fact_id(&cluster.admission_stream(), revision, type_name, writer.incarnation, &data);
    Ok(NewEvent { id, event_type: type_name.into(), data, metadata: metadata(Some(event.update()), None, writer, at) })
}

/// Decodes an admission event. Returns `None` for any other event.
pub fn decode_admission(stored: &StoredEvent) -> Option<AdmissionEvent> {
    serde_json::from_value(json!({ "type": stored.event_type, "data": stored.data })).ok()
}

/// Encodes a worker's heartbeat or checkpoint for the revision after `last`.
pub fn encode_record<T: Serialize>(
    stream: &StreamName,
    type_name: &str,
    record: &T,
    last: Option<Revision>,
    writer: &Writer,
    at: jiff::Timestamp,
) -> Result<NewEvent, EncodeError> {
    let data = serde_json::to_value(record).map_err(|source| EncodeError { what: type_name.into(), source })?;
    let revision = revision_after(last);
    let id = fact_id(stream, revision, type_name, writer.incarnation, &data);
    Ok(NewEvent { id, event_type: type_name.into(), data, metadata: metadata(None, None, writer, at) })
}

/// The event type of [`WorkerHeartbeat`].
pub const HEARTBEAT: &str = "WorkerHeartbeat";
/// The event type of [`CheckpointMoved`].
pub const CHECKPOINT: &str = "CheckpointMoved";
/// The event type of the mark in the index.
pub const INDEX_MARKED: &str = "IndexMarked";
/// The event type of a change freeze.
pub const CLUSTER_FROZEN: &str = "ClusterFrozen";
/// The event type of the early end of a change freeze.
pub const CLUSTER_THAWED: &str = "ClusterThawed";
/// The event type of an operator's review of failed updates.
pub const REVIEWED: &str = "FailuresReviewed";

/// The state of a cluster's admission stream, which records the active update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admissions {
    pub last: Option<Revision>,
    pub active: Option<UpdateId>,
    /// Every update that was ever admitted, without duplicates.
    pub ever: Vec<UpdateId>,
}

impl Admissions {
    /// Folds an admission stream, skipping unknown events.
    pub fn fold(events: &[StoredEvent]) -> Self {
        let mut folded = Self::default();
        folded.read_on(events);
        folded
    }

    /// Applies the events that were appended since the last call.
    pub fn read_on(&mut self, events: &[StoredEvent]) {
        for stored in events {
            self.last = Some(stored.revision);
            match decode_admission(stored) {
                Some(AdmissionEvent::UpdateAdmitted(a)) => {
                    self.active.get_or_insert(a.update);
                    if !self.ever.contains(&a.update) {
                        self.ever.push(a.update);
                    }
                }
                Some(AdmissionEvent::UpdateReleased(a)) if self.active == Some(a.update) => self.active = None,
                Some(AdmissionEvent::UpdateReleased(_)) | None => {}
            }
        }
    }
}
