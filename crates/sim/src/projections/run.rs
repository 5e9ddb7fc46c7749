//! Runs one projection over a log, producing partition states and emitted events.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::fault::{EMIT_REFUSED, Fault};
use super::script::{Definition, Script};
use crate::model::Record;

/// The event type of a link event.
const LINK: &str = "$>";

/// Returns the category of a stream, which is the text before its first dash. System streams have no category.
pub fn category_of(stream: &str) -> Option<&str> {
    let (category, _) = stream.split_once('-')?;
    (!category.is_empty() && !stream.starts_with('$')).then_some(category)
}

/// An event that a projection emits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emitted {
    /// The target stream.
    pub stream: String,
    /// The event type.
    pub event_type: String,
    /// Whether the payload is JSON.
    pub is_json: bool,
    /// The event payload.
    pub data: String,
    /// The metadata from the projection, plus the projection's position when it emitted the event.
    pub metadata: Value,
    /// The id of the event that was being processed.
    pub caused_by: Uuid,
}

/// The result of processing one event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Processed {
    /// The events to write, in order.
    pub emitted: Vec<Emitted>,
}

/// A loaded projection with its states and position.
#[derive(Debug)]
pub struct Run {
    name: String,
    script: Script,
    emit: bool,
    states: BTreeMap<String, Option<String>>,
    /// The number of the last processed event of each source (a stream or a category stream).
    numbers: BTreeMap<String, i64>,
    position: (u64, u64),
    processed: u64,
}

impl Run {
    /// Creates a projection positioned at the start of the log.
    pub fn new(name: &str, script: Script, emit: bool) -> Run {
        let definition = script.definition();
        let sources: Vec<String> = match &definition.category {
            Some(category) => vec![format!("$ce-{category}")],
            None => definition.streams.clone(),
        };
        Run {
            name: name.to_owned(),
            script,
            emit,
            states: BTreeMap::new(),
            numbers: sources.into_iter().map(|s| (s, -1)).collect(),
            position: (0, 0),
            processed: 0,
        }
    }

    /// Takes over the states of the projection's previous version. For each source that both versions read, also takes
    /// over the position.
    pub(super) fn take_over(&mut self, old: &mut Run) {
        self.states = std::mem::take(&mut old.states);
        self.processed = old.processed;
        self.position = old.position;
        for (source, number) in &mut self.numbers {
            *number = old.numbers.get(source).copied().unwrap_or(-1);
        }
    }

    /// Enables or disables emitting.
    pub(super) fn allow_emit(&mut self, emit: bool) {
        self.emit = emit;
    }

    /// Returns the position in the server's format.
    pub fn position(&self) -> String {
        if self.script.definition().all {
            let (commit, prepare) = self.position;
            return format!("C:{commit}/P:{prepare}");
        }
        let each: Vec<String> = self.numbers.iter().map(|(source, number)| format!("{source}: {number}")).collect();
        each.join("; ")
    }

    /// Returns the number of events processed.
    pub fn processed(&self) -> u64 {
        self.processed
    }

    /// Partitions that have a state.
    pub fn partitions(&self) -> impl Iterator<Item = &str> {
        self.states.keys().map(String::as_str)
    }

    /// Returns the projection's sources and options.
    pub fn definition(&self) -> &Definition {
        self.script.definition()
    }

    /// Returns the state of a partition as JSON. The empty name selects the root partition.
    pub fn state(&self, partition: &str) -> Option<Value> {
        let text = self.states.get(partition)?.as_ref()?;
        // A handler may return a plain string, which then becomes the state unchanged.
        Some(serde_json::from_str(text).unwrap_or_else(|_| Value::String(text.clone())))
    }

    /// Returns the result of a partition, if the projection produces results.
    ///
    /// # Errors
    /// The projection's `transformBy` or `filterBy` threw an exception.
    pub fn result(&self, partition: &str) -> Result<Option<Value>, Fault> {
        if !self.script.definition().outputs {
            return Ok(None);
        }
        let Some(Some(state)) = self.states.get(partition) else { return Ok(None) };

        let text = self.script.result(Some(state))?;
        Ok(text.map(|text| serde_json::from_str(&text).unwrap_or(Value::String(text))))
    }

    /// Processes the next log record. Records from other sources do not change the position.
    ///
    /// # Errors
    /// The projection faulted. Its position is unchanged.
    pub fn process(&mut self, record: &Record) -> Result<Processed, Fault> {
        let Some(tag) = self.source(record) else { return Ok(Processed::default()) };
        let definition = self.script.definition();
        let is_handled = definition.every_event || definition.types.contains(&record.event_type);
        let is_blank = record.data.iter().all(u8::is_ascii_whitespace);

        let mut done = Processed::default();
        if is_handled && definition.folds && !is_blank {
            let folded = self.fold(record, &tag).map_err(|fault| self.failed(&tag, fault))?;
            if let Some(folded) = folded {
                if folded.has_emit_calls && !self.emit {
                    return Err(Fault(EMIT_REFUSED.to_owned()));
                }
                done.emitted = folded.events;
                self.states.insert(folded.partition, folded.state);
            }
        }

        match tag.number {
            Some(number) => {
                self.numbers.insert(tag.source, number);
            }
            None => self.position = (record.position, record.position),
        }
        self.processed += u64::from(is_handled);
        Ok(done)
    }

    /// Returns the source that the record belongs to and its number in that source, if the projection reads it.
    fn source(&self, record: &Record) -> Option<Tag> {
        let definition = self.script.definition();
        if let Some(category) = &definition.category {
            if category_of(&record.stream) != Some(category) {
                return None;
            }
            let source = format!("$ce-{category}");
            let number = self.numbers.get(&source).copied().unwrap_or(-1) + 1;
            return Some(Tag { source, number: Some(number) });
        }

        if definition.all {
            let is_hidden = record.stream.starts_with('$') && !user_metadata(&record.stream);
            let is_excluded_link = record.event_type == LINK && !definition.links;
            if is_hidden || is_excluded_link {
                return None;
            }
            return Some(Tag { source: String::new(), number: None });
        }

        if definition.streams.contains(&record.stream) {
            return Some(Tag { source: record.stream.clone(), number: i64::try_from(record.revision).ok() });
        }

        // The projection may name the record's category stream among its streams.
        let category = category_of(&record.stream)?;
        let source = format!("$ce-{category}");
        let last_number = self.numbers.get(&source)?;
        Some(Tag { source, number: Some(last_number + 1) })
    }

    /// Runs the handler. Returns `None` if `partitionBy` skips the event.
    fn fold(&self, record: &Record, tag: &Tag) -> Result<Option<Folded>, Fault> {
        let mut event = envelope(record);
        let Some(partition) = self.partition_of(record, &event)? else { return Ok(None) };
        event.insert("partition".to_owned(), json!(partition));
        let event = Value::Object(event).to_string();

        let mut outs: Vec<Out> = Vec::new();
        let before = match self.states.get(&partition) {
            Some(state) => state.clone(),
            None => {
                let state = self.script.initial()?;
                let created = self.script.created(state.as_deref(), &event)?;
                outs = read(&created)?;
                state
            }
        };
        let handled = self.script.handle(before.as_deref(), &event)?;
        let Handled { state, emitted } = read(&handled)?;
        outs.extend(emitted);
        let has_emit_calls = !outs.is_empty();

        if self.script.definition().outputs
            && state != before
            && let Some(data) = self.script.result(state.as_deref())?
        {
            outs.push(Out {
                stream: self.result_stream(&partition),
                r#type: "Result".into(),
                is_json: true,
                data,
                metadata: Map::new(),
            });
        }

        let events = outs.into_iter().map(|out| self.emission(out, tag, record.id)).collect();
        Ok(Some(Folded { partition, state, events, has_emit_calls }))
    }

    /// Returns the partition of an event, or `None` if `partitionBy` skips it.
    fn partition_of(&self, record: &Record, event: &Map<String, Value>) -> Result<Option<String>, Fault> {
        let definition = self.script.definition();
        if definition.by_stream {
            Ok(Some(record.stream.clone()))
        } else if definition.custom {
            self.script.partition(&Value::Object(event.clone()).to_string())
        } else {
            Ok(Some(String::new()))
        }
    }

    fn result_stream(&self, partition: &str) -> String {
        let d = self.script.definition();
        match (&d.result_stream, &d.partition_result_pattern) {
            (_, Some(pattern)) if !partition.is_empty() => pattern.replace("{0}", partition),
            (Some(stream), _) if partition.is_empty() => stream.clone(),
            _ if partition.is_empty() => format!("$projections-{}-result", self.name),
            _ => format!("$projections-{}-{partition}-result", self.name),
        }
    }

    fn emission(&self, out: Out, tag: &Tag, cause: Uuid) -> Emitted {
        let mut metadata = out.metadata;
        if let Some(number) = tag.number {
            let mut at: BTreeMap<&str, i64> = self.numbers.iter().map(|(s, n)| (s.as_str(), *n)).collect();
            at.insert(&tag.source, number);
            metadata.insert("$s".to_owned(), json!(at));
        }
        metadata.insert("$causedBy".to_owned(), json!(cause));
        Emitted {
            stream: out.stream,
            event_type: out.r#type,
            is_json: out.is_json,
            data: out.data,
            metadata: Value::Object(metadata),
            caused_by: cause,
        }
    }

    /// Formats a handler's exception as the server does.
    fn failed(&self, tag: &Tag, Fault(message): Fault) -> Fault {
        let at = match tag.number {
            Some(number) => format!("{}: {number}", tag.source),
            None => self.position(),
        };
        Fault(format!(
            "The {} projection failed to process an event.\r\nHandler: \
             EventStore.Projections.Core.Services.Interpreted.JintProjectionStateHandler\r\nEvent Position: {at}\r\n\r\n\
             Message:\r\n\r\n{message}",
            self.name
        ))
    }
}

/// What a handler made of one event.
struct Folded {
    partition: String,
    /// The new state of the partition.
    state: Option<String>,
    /// The events that the handlers emitted, followed by the result event, if any.
    events: Vec<Emitted>,
    /// Whether the handlers emitted any. A result event is written even if emitting is disabled.
    has_emit_calls: bool,
}

/// The position of an event within one of a projection's sources.
#[derive(Clone, Debug)]
struct Tag {
    source: String,
    number: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Out {
    stream: String,
    r#type: String,
    is_json: bool,
    data: String,
    metadata: Map<String, Value>,
}

#[derive(Deserialize)]
struct Handled {
    state: Option<String>,
    emitted: Vec<Out>,
}

fn read<T: for<'de> Deserialize<'de>>(text: &str) -> Result<T, Fault> {
    serde_json::from_str(text).map_err(|e| Fault(e.to_string()))
}

fn user_metadata(stream: &str) -> bool {
    stream.strip_prefix("$$").is_some_and(|subject| !subject.starts_with('$'))
}

/// Returns the event's properties, in the same order as the server.
fn envelope(record: &Record) -> Map<String, Value> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs = [
        ("partition", json!("")),
        ("bodyRaw", json!(text(&record.data))),
        ("metadataRaw", json!(text(&record.metadata))),
        ("streamId", json!(record.stream)),
        ("eventId", json!(record.id)),
        ("eventType", json!(record.event_type)),
        ("linkMetadataRaw", Value::Null),
        ("isJson", json!(record.is_json)),
        ("category", json!(category_of(&record.stream).unwrap_or_default())),
        ("sequenceNumber", json!(record.revision)),
    ];
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
