//! Runs the scripts in `projections/` in a JavaScript engine with the same restrictions as the server's.
#![cfg(feature = "projections")]

mod histories;
mod malformed;
mod server;

use std::path::{Path, PathBuf};

use esdb_rollout::sim::model::Record;
use esdb_rollout::sim::projections::{Run, Script};
use serde_json::{Value, json};
use uuid::Uuid;

const UPDATE_STATE: &str = include_str!("../../projections/update-state.js");
const CLUSTER_UPDATES: &str = include_str!("../../projections/cluster-updates.js");
const STREAM: &str = "clusterUpdate-00000000-0000-0000-0000-000000000abc";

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
