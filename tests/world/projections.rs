//! Runs the scripts in `projections/` in a JavaScript engine with the same restrictions as the server's. Covers golden
//! states of recorded histories, agreement with the Rust fold, and malformed streams.
//!
//! A projection marks its state `odd` when it meets an event that it cannot interpret. Any other state is *trusted*,
//! and must agree with the fold.
#![cfg(feature = "projections")]

mod histories;
mod malformed;
mod operations;
mod projected;
mod resizes;
mod server;
mod status;
mod validation;

use std::path::{Path, PathBuf};

use esdb_rollout::domain::ids::{Revision, StreamName, UpdateId};
use esdb_rollout::domain::time::Moment;
use esdb_rollout::lifecycle::state::Recorded;
use esdb_rollout::ports::StoredEvent;
use esdb_rollout::sim::model::Record;
use esdb_rollout::sim::projections::{Run, Script};
use esdb_rollout::views::progress::Progress;
use esdb_rollout::views::spans;
use esdb_rollout_core::codec::decode;
use esdb_rollout_core::event::Spec;
use esdb_rollout_core::update::History;
use serde_json::{Value, json};
use uuid::Uuid;

use self::projected::Projected;

const UPDATE_STATE: &str = include_str!("../../projections/update-state.js");
const CLUSTER_UPDATES: &str = include_str!("../../projections/cluster-updates.js");
const STREAM: &str = "clusterUpdate-00000000-0000-0000-0000-000000000abc";
/// The names of the resize histories in `tests/fixtures/projections`, which [`resizes::generate`] can record again.
const HISTORIES: [&str; 11] = [
    "completed",
    "rolled-back",
    "paused-and-cancelled",
    "rejected",
    "rolled-back-on-request",
    "changed-by-others",
    "rebooted",
    "held-and-retried",
    "superseded",
    "data-lost",
    "steered",
];

fn update() -> UpdateId {
    UpdateId::from_stream(&StreamName::from(STREAM)).unwrap()
}

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/projections").join(name)
}

/// One event of a history fixture.
#[derive(Clone, Debug)]
struct Line {
    event_type: String,
    data: String,
    metadata: String,
}

impl Line {
    fn new(event_type: &str, data: &Value) -> Line {
        let metadata = json!({ "at": "2026-01-01T00:00:00Z", "worker": "w1", "incarnation": Uuid::nil() });
        Line { event_type: event_type.to_owned(), data: data.to_string(), metadata: metadata.to_string() }
    }
}

fn recorded(name: &str) -> Vec<Line> {
    lines_of(&file(&format!("{name}.jsonl")))
}

fn lines_of(path: &Path) -> Vec<Line> {
    let text = std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let lines = text.lines().map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        let text = |key: &str| line[key].to_string();
        Line { event_type: line["type"].as_str().unwrap().to_owned(), data: text("data"), metadata: text("metadata") }
    });
    lines.collect()
}

fn record(stream: &str, revision: usize, line: &Line) -> Record {
    Record {
        position: revision as u64 * 1000,
        size: 1000,
        stream: stream.to_owned(),
        revision: revision as u64,
        id: Uuid::from_u128(revision as u128 + 1),
        event_type: line.event_type.clone(),
        is_json: true,
        data: line.data.clone().into_bytes(),
        metadata: line.metadata.clone().into_bytes(),
        created_ticks: 17_672_256_000_000_000,
    }
}

fn records(lines: &[Line]) -> Vec<Record> {
    lines.iter().enumerate().map(|(i, line)| record(STREAM, i, line)).collect()
}

fn event(record: &Record) -> Recorded {
    entry(record)
}

/// Decodes a record as the event store adapter does.
fn entry(record: &Record) -> Recorded {
    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok();
    let data = if record.is_json { json(&record.data) } else { None };
    let created = jiff::Timestamp::from_nanosecond(i128::from(record.created_ticks) * 100).unwrap();
    let stored = StoredEvent {
        stream: StreamName::from(record.stream.as_str()),
        revision: Revision(record.revision),
        position: None,
        id: record.id,
        event_type: record.event_type.clone(),
        is_json: data.is_some(),
        data: data.unwrap_or_default(),
        metadata: json(&record.metadata).unwrap_or_default(),
        created,
    };
    decode(&stored, Moment::default())
}

/// A projection that may not emit events.
fn engine(source: &str) -> Run {
    Run::new("test", Script::load(source).unwrap(), false)
}

fn emitting_engine(source: &str) -> Run {
    Run::new("test", Script::load(source).unwrap(), true)
}

fn state_after(records: &[Record]) -> Value {
    let mut run = engine(UPDATE_STATE);
    for record in records {
        run.process(record).unwrap_or_else(|fault| panic!("the projection faulted: {fault}"));
    }
    run.state(STREAM).unwrap_or_default()
}

/// Compares what the JSON shows, except for `state`, which depends on pending commands that the projection lacks.
#[derive(Debug)]
struct Shown(Progress);

impl PartialEq for Shown {
    fn eq(&self, other: &Self) -> bool {
        let json = |shown: &Self| {
            let mut json = json!(shown.0);
            json["state"] = shown.stuck.into();
            json
        };
        json(self) == json(other)
    }
}

impl std::ops::Deref for Shown {
    type Target = Progress;

    fn deref(&self) -> &Progress {
        &self.0
    }
}

/// The progress according to the projection and to the fold, or `None` if the projected state is not trusted.
fn projected_and_folded(records: &[Record]) -> Option<(Shown, Shown)> {
    compared(&state_after(records), records)
}

/// Like [`projected_and_folded`], for a state that has already been projected. Also asserts that the spec, the warnings
/// and the revision agree.
fn compared(state: &Value, records: &[Record]) -> Option<(Shown, Shown)> {
    let now: jiff::Timestamp = "2026-01-01T06:00:00Z".parse().unwrap();
    let mut projected = Projected::read(state)?;
    let full_history: History = records.iter().map(entry).collect();
    let aggregate = full_history.update();
    let history = full_history.recorded();

    assert_eq!(projected.spans, spans(history));
    assert_eq!(&serde_json::from_value::<Spec>(state["spec"].clone()).unwrap(), aggregate.spec());

    let warnings = aggregate.warnings().iter().map(|warning| json!({ "code": warning.code, "node": warning.node }));
    assert_eq!(state["warnings"], Value::from_iter(warnings));
    assert_eq!(Some(projected.revision()), history.last().map(|r| r.revision));

    if !projected.knows_when() {
        projected.requested(history[0].at);
    }

    // Without the later events, a view shows only what the state has.
    let request: History = records[..1].iter().map(entry).collect();
    let progress = |state| Shown(Progress::of(update(), state, &request, now));
    Some((progress(projected.state()), progress(full_history.state())))
}

/// A stream that an earlier release wrote.
fn released_stream(name: &str) -> Vec<Line> {
    lines_of(&file(&format!("../streams/725c8da/{name}.jsonl")))
}
