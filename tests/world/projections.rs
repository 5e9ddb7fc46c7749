//! Runs the scripts in `projections/` in a JavaScript engine with the same restrictions as the server's. Covers golden
//! states of recorded histories, agreement with the Rust fold, and malformed streams.
//!
//! A projection marks its state `odd` when it meets an event that it cannot interpret. Any other state is *trusted*,
//! and must agree with the fold.
#![cfg(feature = "projections")]

mod operations;
mod resizes;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use esdb_rollout::domain::ids::{Revision, StreamName, UpdateId};
use esdb_rollout::domain::time::Moment;
use esdb_rollout::ports::StoredEvent;
use esdb_rollout::sim::model::Record;
use esdb_rollout::sim::projections::{Catalog, CatalogError, EMIT_REFUSED, Run, Script};
use esdb_rollout::update::event::Event;
use esdb_rollout::update::react::verdict_word;
use esdb_rollout::update::state::{Body, Recorded, Step, fold};
use esdb_rollout::views::progress::Progress;
use esdb_rollout::views::projected::Projected;
use esdb_rollout_core::aggregate::{Entry, Extension, History, Spec};
use proptest::prelude::*;
use serde_json::{Value, json};
use uuid::Uuid;

const UPDATE_STATE: &str = include_str!("../../projections/update-state.js");
const CLUSTER_UPDATES: &str = include_str!("../../projections/cluster-updates.js");
const STREAM: &str = "clusterUpdate-00000000-0000-0000-0000-000000000abc";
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
    entry(record).recorded
}

/// Decodes a record as the event store adapter does.
fn entry(record: &Record) -> Entry {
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
    Entry::decode(&stored, Moment::default())
}

fn engine(text: &str, emit: bool) -> Run {
    Run::new("test", Script::load(text).unwrap(), emit)
}

fn state_after(records: &[Record]) -> Value {
    let mut run = engine(UPDATE_STATE, false);
    for record in records {
        run.process(record).unwrap_or_else(|fault| panic!("the projection faulted: {fault}"));
    }
    run.state(STREAM).unwrap_or_default()
}

/// The progress according to the projection and to the fold, or `None` if the projected state is not trusted.
fn both(records: &[Record]) -> Option<(Progress, Progress)> {
    compared(&state_after(records), records)
}

fn compared(state: &Value, records: &[Record]) -> Option<(Progress, Progress)> {
    let now: jiff::Timestamp = "2026-01-01T06:00:00Z".parse().unwrap();
    let mut projected = Projected::read(state)?;
    let whole: History = records.iter().map(entry).collect();
    let (aggregate, history) = (whole.update(), whole.recorded());
    assert_eq!(projected.spec(), aggregate.spec());
    assert_eq!(&serde_json::from_value::<Spec>(state["spec"].clone()).unwrap(), aggregate.spec());
    let warnings = aggregate.warnings().iter().map(|warning| json!({ "code": warning.code, "node": warning.node }));
    assert_eq!(state["warnings"], Value::from_iter(warnings));
    assert_eq!(Some(projected.revision()), history.last().map(|r| r.revision));
    if !projected.knows_when() {
        projected.requested(history[0].at);
    }
    let folded = Progress::of(update(), whole.state(), history, now);
    Some((projected.progress(update(), now), without_ec2_messages(folded, history)))
}

/// Removes EC2's error messages, because the projection keeps only the error codes.
fn without_ec2_messages(mut folded: Progress, history: &[Recorded]) -> Progress {
    for recorded in history {
        let Body::Event(event) = &recorded.body else { continue };
        let Event::InstanceStartFailed(failed) = &**event else { continue };
        for evidence in
            failed.observed.iter().map(|e| &e.what).filter(|what| what.starts_with(&format!("{}: ", failed.code)))
        {
            for text in folded.waiting.iter_mut().map(|why| &mut why.detail).chain(&mut folded.remedy) {
                let quote = format!("EC2 error: \"{}\"", &evidence[failed.code.len() + 2..]);
                *text = text.replace(&format!("; {quote}"), "").replace(&format!("{quote}; "), "");
                *text = text.replace(evidence, &failed.code);
            }
        }
    }
    folded
}

/// Moves a generated history to the test stream, and saves it as a fixture if `ESDB_ROLLOUT_REFRESH_HISTORIES` is set.
fn as_fixture(name: &str, mut generated: Vec<Record>) -> Vec<Record> {
    for record in &mut generated {
        record.stream = STREAM.to_owned();
    }
    if std::env::var_os("ESDB_ROLLOUT_REFRESH_HISTORIES").is_some() {
        let line = |r: &Record| {
            let json = |b: &[u8]| serde_json::from_slice::<Value>(b).unwrap();
            json!({ "type": r.event_type, "data": json(&r.data), "metadata": json(&r.metadata) }).to_string() + "\n"
        };
        std::fs::write(file(&format!("{name}.jsonl")), generated.iter().map(line).collect::<String>()).unwrap();
    }
    generated
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_projection_handles_every_added_event_type() {
    let (mut types, mut phases, mut warnings) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for name in operations::OPERATIONS {
        let generated = as_fixture(name, operations::generate(name).await);
        phases.extend(assert_agrees(name, &generated));
        types.extend(generated.iter().map(|record| record.event_type.clone()));
        let state = state_after(&generated);
        assert_eq!(
            state["status"],
            if name == "restart-without-failover" { "cancelled" } else { "completed" },
            "{name}"
        );
        warnings.extend(state["warnings"].as_array().unwrap().iter().map(|warning| warning["code"].clone()));
    }
    for added in Extension::TYPES {
        assert!(types.contains(*added), "no scenario in projections/operations.rs records {added}");
    }
    assert!(phases.contains("awaiting the restart") && phases.contains("scavenging"), "{phases:?}");
    let expected = [
        "hookSkipped",
        "restartNotSeen",
        "groupSuspensionLifted",
        "groupNotResumed",
        "lowPriorityLeader",
        "dataUnknown",
        "priorityNotRestored",
        "replicaLeftOut",
    ];
    assert_eq!(warnings, expected);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn generated_histories_agree_with_the_fold_throughout() {
    for name in HISTORIES {
        let generated = as_fixture(name, resizes::generate(name).await);
        // A long history is sampled at no more than 60 points.
        for end in (1..=generated.len()).rev().step_by(generated.len() / 60 + 1) {
            let (projected, folded) = both(&generated[..end]).unwrap_or_else(|| {
                panic!("{name}: {} at {end}", state_after(&generated[..end]));
            });
            assert_eq!(projected, folded, "{name} after {end} events");
        }
    }
}

fn golden(name: &str, found: &Value) {
    let path = file(name);
    let text = format!("{found:#}\n");
    if std::env::var_os("ESDB_ROLLOUT_REFRESH_STATES").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    assert!(text == expected, "{name} has changed; if that is intended, set ESDB_ROLLOUT_REFRESH_STATES=1\n{text}");
}

#[test]
fn recorded_histories_match_their_golden_states() {
    for name in HISTORIES {
        let records = records(&recorded(name));
        golden(&format!("{name}.state.json"), &state_after(&records));
        let (projected, folded) = both(&records).expect("a trusted state");
        assert_eq!(projected, folded);
    }
}

fn released_stream(name: &str) -> Vec<Line> {
    lines_of(&file(&format!("../streams/725c8da/{name}.jsonl")))
}

/// Asserts that the projection agrees with the fold after every event, and returns the phases that it names.
fn assert_agrees(name: &str, records: &[Record]) -> BTreeSet<String> {
    let (mut run, mut phases) = (engine(UPDATE_STATE, false), BTreeSet::new());
    for (at, record) in records.iter().enumerate() {
        run.process(record).unwrap();
        let state = run.state(STREAM).unwrap();
        let folded = fold(&records[..=at].iter().map(event).collect::<Vec<_>>());
        assert_eq!((&state["odd"], &state["status"]), (&Value::Null, &json!(verdict_word(&folded))), "{name} {at}");
        assert_eq!(
            state["inHand"]["step"],
            json!(folded.in_hand.as_ref().map(|current| current.step as u8)),
            "{name} {at}"
        );
        match compared(&state, &records[..=at]) {
            Some((projected, folded)) => assert_eq!(projected, folded, "{name} {at}"),
            // Only the events say why a node that is still down was parked.
            None if folded.parked.is_none() && folded.was_parked_for_its_node() => {}
            // `Projected` defers to the fold while a node is down for its task.
            None => {
                assert!(folded.in_hand.is_some_and(|current| matches!(current.step, Step::Started | Step::Rebooting)))
            }
        }
        phases.extend(state["inHand"]["phase"].as_str().map(str::to_owned));
    }
    phases
}

#[test]
fn released_streams_agree_with_the_fold_and_name_their_phases() {
    for (name, phase) in [
        ("reboot", "rebooting"),
        ("reboot-with-probe", "rebooting"),
        ("command", "running the command"),
        ("command-taken-over", "running the command"),
        ("command-failed", "running the command"),
        ("scavenge-paused", "scavenging"),
        ("resize-with-capacity-and-probe", "changing type"),
        ("restart-with-hooks", "stopping"),
    ] {
        let phases = assert_agrees(name, &records(&released_stream(name)));
        assert!(phases.contains(phase) && phases.contains("rebooting") == (phase == "rebooting"), "{name}: {phases:?}");
    }
}

#[test]
fn every_option_is_accepted_and_validated() {
    let spec = Spec::with_every_option();
    let mut request = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" });
    spec.put(&mut request);
    let accepted = json!({ "clusterId": "", "request": request, "spec": spec });
    let state_with = |request: &Value, accepted: &Value| {
        let assigned = json!({ "worker": "w1", "incarnation": Uuid::nil(), "reason": "admitted" });
        let events = [("UpdateRequested", request), ("WorkerAssigned", &assigned), ("UpdateAccepted", accepted)];
        state_after(&records(&events.map(|(name, data)| Line::new(name, data))))
    };

    let requested = state_after(&records(&[Line::new("UpdateRequested", &request)]));
    for state in [requested, state_with(&request, &accepted)] {
        assert_eq!(state["odd"], Value::Null);
        assert_eq!(serde_json::from_value::<Spec>(state["spec"].clone()).unwrap(), spec, "see `specOf`");
    }

    // No option is a list.
    for name in request.as_object().unwrap().keys() {
        let mut invalid = request.clone();
        invalid[name] = json!([0]);
        assert_eq!(state_with(&invalid, &accepted)["status"], "odd", "`request` lacks {name}");
    }
    for name in accepted["spec"].as_object().unwrap().keys() {
        let mut invalid = accepted.clone();
        invalid["spec"][name] = json!([0]);
        assert_eq!(state_with(&request, &invalid)["status"], "odd", "`spec` lacks {name}");
    }
}

#[test]
fn every_added_event_type_is_accepted_and_validated() {
    let lines = released_stream("command");
    let at = lines.iter().position(|line| line.event_type == "TaskEnded").unwrap();
    let before = state_after(&records(&lines[..at]));
    let mut run = engine(UPDATE_STATE, false);
    let mut is_odd = |name: &str, data: &Value| {
        run.load(STREAM, &before);
        run.process(&record(STREAM, at, &Line::new(name, data))).unwrap();
        !run.state(STREAM).unwrap()["odd"].is_null()
    };

    for name in Extension::TYPES {
        let path = file(&format!("../events/added/{name}.json"));
        let example = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let example: Value = serde_json::from_slice(&example).unwrap();
        assert!(!is_odd(name, &example), "`ADDED` in update-state.js lacks {name}, or rejects its example");

        for (field, value) in example.as_object().unwrap() {
            // No field is a list of lists.
            let mut invalid = example.clone();
            invalid[field] = json!([[]]);
            assert!(is_odd(name, &invalid), "`ADDED` in update-state.js lacks {name}.{field}");

            if value.is_i64() {
                invalid[field] = json!(value.as_f64());
                assert!(is_odd(name, &invalid), "`FRACTION` in update-state.js lacks {field}");
            }
        }
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn added_types_and_fields_are_trusted_only_if_they_decode() {
    let (command, restart) = (released_stream("command"), released_stream("restart-with-hooks"));
    let mut run = engine(UPDATE_STATE, false);
    let mut tried = 0;
    for file in std::fs::read_dir(file("../events/added")).unwrap().map(|entry| entry.unwrap().path()) {
        let name = file.file_name().unwrap().to_str().unwrap().split('.').next().unwrap();
        // The example replaces the first event of its type. If there is none, it replaces a comparable outcome.
        let (lines, outcome) = match name {
            "InstanceStopRequested" | "InstanceStartFailed" => (&restart, "InstanceStarted"),
            "UpdateCancelled" | "UpdateFailed" | "UpdateSuperseded" => (&command, "UpdateCompleted"),
            _ => (&command, "TaskEnded"),
        };
        let position = |name: &str| lines.iter().position(|line| line.event_type == name);
        let at = position(name).or(position(outcome)).unwrap();
        let mut records = records(&lines[..=at]);
        let before = (at > 0).then(|| state_after(&records[..at]));
        let example = Line::new(name, &serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap());
        let example = before.as_ref().map_or(example.clone(), |state| fitted(&example, state));
        let example: Value = serde_json::from_str(&example.data).unwrap();
        for data in mutations(&example).into_iter().chain([example.clone()]) {
            records[at] = record(STREAM, at, &Line::new(name, &data));
            resume(&mut run, &before);
            run.process(&records[at]).unwrap();
            tried += 1;
            let Some((projected, folded)) = compared(&run.state(STREAM).unwrap(), &records) else {
                assert!(data != example || run.state(STREAM).unwrap()["odd"].is_null(), "{name}: {data}");
                continue;
            };
            let read = entry(&records[at]);
            assert!(matches!(read.recorded.body, Body::Event(_)) || read.extension.is_some(), "{name}: {data}");
            assert_eq!(projected, folded, "{name}: {data}");
        }
        if Extension::TYPES.contains(&name) {
            records[at].metadata = br#"{"at":"2026-01-01T00:00:00Z"}"#.to_vec();
            assert_eq!(state_after(&records)["status"], "odd", "{name} that no worker wrote");
        }
    }
    assert!(tried > 1000, "{tried}");
}

#[test]
fn side_effects_of_a_node_update_are_shown_with_the_node() {
    let lines = recorded("completed");
    let done = lines.iter().position(|l| l.event_type == "NodeUpdated").unwrap() + 1;
    let node = serde_json::from_str::<Value>(&lines[done - 1].data).unwrap()["node"].clone();
    let differs = |what: &str, found: &str, expected: &str| {
        let data = json!({ "node": node, "attempt": 1, "what": what, "found": found, "expected": expected });
        Line::new("ForeignChangeSeen", &data)
    };
    let changes = [
        differs("priorityLost", "0", "5"),
        differs("projectionsStopped", "a, b", "running"),
        differs("serverVersion", "24.10.14", "23.10.5.0"),
        differs("serverUpgraded", "24.10.14", "23.10.5.0"),
        Line::new("UpdatePaused", &json!({})),
    ];
    for count in 1..=changes.len() {
        let records = records(&[&lines[..done], &changes[..count]].concat());
        let (projected, folded) = both(&records).unwrap_or_else(|| panic!("{}", state_after(&records)));
        assert_eq!(projected, folded, "after {count}");
        let left_in = folded.nodes.iter().find_map(|n| n.left_in.as_ref()).expect("a side effect");
        assert_eq!(
            left_in.matches("server 24.10.14, was 23.10.5.0").count(),
            count.saturating_sub(2).min(2),
            "{left_in}"
        );
        assert_eq!(folded.verdict, if count == changes.len() { "parked" } else { "running" });
    }
}

#[test]
fn a_superseding_request_reports_what_it_waits_for() {
    let old = Uuid::from_u128(5);
    let line = Line::new(
        "UpdateRequested",
        &json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "supersedes": old }),
    );
    let records = records(&[line]);
    let (projected, folded) = both(&records).expect("a trusted state");
    assert_eq!(projected, folded);
    let waiting = &state_after(&records)["waiting"];
    assert_eq!(waiting["code"], json!(folded.waiting.unwrap().code));
    assert!(waiting["detail"].as_str().unwrap().contains(&old.to_string()));
}

#[test]
fn clusters_have_an_active_update_a_last_result_and_a_stream_of_links() {
    let mut run = engine(CLUSTER_UPDATES, true);
    let mut links = Vec::new();
    let mut active = Vec::new();
    for (number, name) in HISTORIES.into_iter().enumerate() {
        let stream = format!("clusterUpdate-{}", Uuid::from_u128(number as u128));
        for (i, line) in recorded(name).iter().enumerate() {
            let done = run.process(&record(&stream, i, line)).unwrap();
            links.extend(done.emitted.into_iter().map(|e| json!([e.stream, e.event_type, e.is_json, e.data])));
            active.push(run.state("").is_some_and(|s| !s["clusters"]["prod"]["active"].is_null()));
        }
    }
    assert!(active.iter().any(|a| *a) && active.iter().any(|a| !*a));
    golden("cluster-updates.state.json", &json!({ "state": run.state("").unwrap(), "links": links }));
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn malformed_events_are_odd_and_fault_neither_projection() {
    let good = json!({ "cluster": "prod" }).to_string();
    let deep = format!("{{\"cluster\":\"prod\",\"x\":{}1{}}}", "[".repeat(120), "]".repeat(120));
    let hostile: Vec<(&str, Vec<u8>, bool)> = vec![
        ("UpdateRequested", b"7".to_vec(), true),
        ("UpdateRequested", b"\"prod\"".to_vec(), true),
        ("UpdateRequested", b"null".to_vec(), true),
        ("UpdateRequested", b"{".to_vec(), true),
        ("UpdateRequested", vec![0xff, 0xfe], true),
        ("UpdateRequested", b"  ".to_vec(), true),
        ("UpdateRequested", good.clone().into_bytes(), false),
        ("UpdateRequested", deep.into_bytes(), true),
        ("UpdateRequested", b"{\"cluster\":\"\"}".to_vec(), true),
        ("UpdateRequested", b"{\"cluster\":\"__proto__\"}".to_vec(), true),
        ("UpdateRequested", b"{\"cluster\":\"a\\nb\"}".to_vec(), true),
        ("UpdateRequested", b"{\"cluster\":{\"toString\":1}}".to_vec(), true),
        ("UpdateAccepted", b"{\"request\":[]}".to_vec(), true),
        ("UpdateAccepted", b"{\"request\":{\"cluster\":\"prod\",\"toJSON\":1}}".to_vec(), true),
        ("UpdateCompleted", b"{\"notRunning\":[{\"toString\":1}],\"seconds\":\"x\"}".to_vec(), true),
        ("UpdateCompleted", b"[]".to_vec(), true),
        ("$metadata", b"1".to_vec(), true),
        ("toString", b"{}".to_vec(), true),
        ("__proto__", b"{}".to_vec(), true),
    ];
    for (event_type, data, is_json) in hostile {
        for metadata in [&b""[..], b"null", b"5", b"{", b"{\"at\":3,\"by\":{}}", &[0xff]] {
            let mut bad = record(STREAM, 0, &Line::new(event_type, &json!({})));
            (bad.data, bad.metadata, bad.is_json) = (data.clone(), metadata.to_vec(), is_json);
            let after = record(STREAM, 1, &Line::new("PauseRequested", &json!({})));
            let shown =
                format!("{event_type} {:?} {:?}", String::from_utf8_lossy(&data), String::from_utf8_lossy(metadata));

            let state = state_after(&[bad.clone(), after.clone()]);
            let agreed = both(&[bad.clone(), after.clone()]);
            assert!(
                state["odd"]["count"].as_u64() >= Some(1) || agreed.is_some_and(|(a, b)| a == b),
                "{shown}: {state}"
            );

            let mut run = engine(CLUSTER_UPDATES, true);
            for r in [&bad, &after] {
                let done = run.process(r).unwrap_or_else(|fault| panic!("{shown}: {fault}"));
                assert!(done.emitted.iter().all(|e| e.stream == "clusterUpdates-prod"), "{shown}: {done:?}");
            }
        }
    }
}

#[test]
fn an_update_that_is_cancelled_before_its_plan_is_not_odd() {
    let end = json!({ "by": null, "why": null, "seconds": 0.0, "nodes": [], "elections": 0, "notRunning": [] });
    let lines = [
        Line::new("UpdateRequested", &json!({ "cluster": "prod" })),
        Line::new("CancelRequested", &json!({})),
        Line::new("UpdateCancelled", &end),
    ];
    let (mut states, mut clusters) = (engine(UPDATE_STATE, false), engine(CLUSTER_UPDATES, true));
    for (at, line) in lines.iter().enumerate() {
        states.process(&record(STREAM, at, line)).unwrap();
        clusters.process(&record(STREAM, at, line)).unwrap();
    }
    assert_eq!(states.state(STREAM).unwrap()["status"], "cancelled");
    assert_eq!(clusters.state("").unwrap()["odd"], json!(null));
}

/// The server faults a projection whose state is larger than this.
const STATE_SIZE_LIMIT: usize = 16 << 20;

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn oversized_events_keep_the_state_within_the_servers_limit() {
    let long = "ü".repeat(120_000);
    let request = recorded("completed").remove(0);
    // Commands within the size limit, and commands over it.
    for (unread, length, odd) in
        [("x", 9_000, false), ("x", 120_000, true), ("why", 1_900, false), ("why", 120_000, true)]
    {
        let mut run = engine(UPDATE_STATE, false);
        run.process(&record(STREAM, 0, &request)).unwrap();
        for i in 1..150 {
            let mut waiver = json!({ "answers": 0, "check": "stopProtection", "by": "ada", "why": "x" });
            waiver[unread] = json!("ü".repeat(length));
            run.process(&record(STREAM, i, &Line::new("CheckWaived", &waiver))).unwrap();
        }
        let state = run.state(STREAM).unwrap();
        assert!(state.to_string().len() < STATE_SIZE_LIMIT, "{unread}");
        assert_eq!(!state["odd"].is_null(), odd, "{unread} {length}: {}", state["odd"]);
    }

    let mut run = engine(CLUSTER_UPDATES, true);
    for i in 0..120 {
        let stream = format!("clusterUpdate-{}", Uuid::from_u128(i));
        let request = json!({ "cluster": format!("c{i}") });
        let names = vec![&long[..2_000]; 100];
        let lines = [
            Line::new("UpdateRequested", &request),
            Line::new("UpdateAccepted", &json!({ "request": request, "clusterId": "x" })),
            Line::new("UpdateFailed", &json!({ "seconds": 1, "code": long, "notRunning": names })),
        ];
        for (at, line) in lines.iter().enumerate() {
            run.process(&record(&stream, at, line)).unwrap();
        }
    }
    let state = run.state("").unwrap();
    assert!(state["clusters"]["c0"]["last"]["notRunning"][0].is_string(), "{}", state["odd"]);
    assert!(state.to_string().len() * 500 / 120 < STATE_SIZE_LIMIT, "{}", state.to_string().len());
}

#[test]
fn the_park_of_a_precondition_ends_with_its_worker_or_with_the_wait_that_follows_its_repair() {
    let lines = recorded("rolled-back-on-request");
    let at = |kind: &str| lines.iter().position(|l| l.event_type == kind).unwrap();
    let delayed =
        |reason| Line::new("StepDelayed", &json!({ "step": "between nodes", "reason": reason, "detail": "x" }));
    let assigned = || lines[at("WorkerAssigned")].clone();
    for (gate, code, next, verdict) in [
        ("clock", "clockDiffers", delayed("windowClosed"), "running"),
        ("clusterSize", "clusterSizeDiffers", delayed("voterRestarted"), "running"),
        ("clusterSize", "clusterSizeDiffers", assigned(), "parked"),
        ("credentials", "credentialsExpiring", assigned(), "running"),
        ("credentials", "credentialsExpiring", delayed("windowClosed"), "parked"),
    ] {
        let parked = Line::new("UpdateParked", &json!({ "gate": gate, "code": code, "found": "x", "remedy": "y" }));
        let records = records(&[&lines[..=at("NodeUpdated")], &[parked, next][..]].concat());
        let (projected, folded) = both(&records).expect("a trusted state");
        assert_eq!(projected, folded);
        assert_eq!(folded.verdict, verdict, "{code}");
    }
}

#[test]
fn pauses_and_approvals_are_reported_during_a_node_update_and_a_rollback() {
    let lines = recorded("rolled-back-on-request");
    let at = |kind: &str| lines.iter().position(|l| l.event_type == kind).unwrap();
    let awaited = |gate: &str| Line::new("ApprovalAwaited", &json!({ "gate": gate, "node": "esdb-1", "detail": "x" }));
    let (pause, paused) = (Line::new("PauseRequested", &json!({})), Line::new("UpdatePaused", &json!({})));
    let selected = lines[..=at("NodeSelected")].to_vec();
    let done = lines[..=at("NodeUpdated")].to_vec();
    let back = Line::new("RollbackRequested", &json!({}));
    for (prefix, more, code) in [
        (&selected, vec![awaited("beforeLeader")], "approvalAwaited"),
        (&selected, vec![pause.clone(), paused.clone()], "paused"),
        (&selected, vec![pause, paused, back.clone()], "safeToStopAwaited"),
        (&done, vec![back.clone()], "rollingBack"),
        (&done, vec![back, awaited("dataUnknown")], "approvalAwaited"),
    ] {
        let records = records(&[prefix.clone(), more].concat());
        let (projected, folded) = both(&records).expect("a trusted state");
        assert_eq!(projected, folded);
        assert_eq!(folded.waiting.unwrap().code, code);
        let reported = state_after(&records)["waiting"]["code"].clone();
        assert!(
            reported == json!(code) || reported.is_null() && projected.in_hand.is_some(),
            "{reported}, expected {code}"
        );
    }
}

#[test]
fn a_missing_event_makes_only_its_own_stream_permanently_odd() {
    let mut run = engine(UPDATE_STATE, false);
    let lines = recorded("completed");
    for (i, line) in lines.iter().enumerate().filter(|(i, _)| *i != 5) {
        run.process(&record(STREAM, i, line)).unwrap();
    }
    let other = "clusterUpdate-00000000-0000-0000-0000-000000000def";
    run.process(&record(other, 0, &lines[0])).unwrap();
    let odd = json!({ "count": lines.len() - 6, "revision": 6, "type": lines[6].event_type, "what": "an event is missing before it" });
    assert_eq!(run.state(STREAM).unwrap()["odd"], odd);
    assert_eq!(run.state(other).unwrap()["odd"], Value::Null);
    assert_eq!(run.partitions().collect::<Vec<_>>(), [STREAM, other]);
}

/// Every variant of `value` with one value replaced or one key removed, at any depth.
fn mutations(value: &Value) -> Vec<Value> {
    let others = [json!(null), json!("x"), json!(-1), json!(1.5), json!(1e12), json!([]), json!({}), json!(true)];
    let mut all: Vec<Value> = others.into_iter().filter(|o| o != value).collect();
    if let Value::Object(map) = value {
        for (key, inner) in map {
            let mut without = map.clone();
            without.remove(key);
            all.push(Value::Object(without));
            all.extend(mutations(inner).into_iter().map(|i| {
                let mut other = map.clone();
                other.insert(key.clone(), i);
                Value::Object(other)
            }));
        }
    }
    if let Value::Array(list) = value
        && let Some(first) = list.first()
    {
        all.extend(mutations(first).into_iter().map(|i| Value::Array([vec![i], list[1..].to_vec()].concat())));
    }
    all
}

/// Resets the engine to the state `before`, or to its initial state if there is none.
fn resume(run: &mut Run, before: &Option<Value>) {
    match before {
        Some(state) => run.load(STREAM, state),
        None => *run = engine(UPDATE_STATE, false),
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn an_event_that_does_not_decode_is_never_trusted() {
    let (mut tried, mut trusted, mut seen) = (0, 0, BTreeSet::new());
    let mut run = engine(UPDATE_STATE, false);
    for name in HISTORIES {
        let lines = recorded(name);
        let records = records(&lines);
        let mut before = None;
        for (at, line) in lines.iter().enumerate() {
            let mut cases = Vec::new();
            if seen.insert(line.event_type.clone()) {
                let data: Value = serde_json::from_str(&line.data).unwrap();
                cases.extend(mutations(&data).iter().map(Value::to_string));
                // JavaScript does not distinguish 1.0 from 1.
                cases.push(line.data.replace("\"attempt\":1", "\"attempt\":1.0"));
                cases.push(line.data.replace("\"attempt\":1", "\"\\u0061ttempt\":1.0"));
            }
            for case in cases {
                let mut records = records[..=at].to_vec();
                records[at].data = case.clone().into_bytes();
                resume(&mut run, &before);
                run.process(&records[at]).unwrap();
                tried += 1;
                if let Some((projected, folded)) = compared(&run.state(STREAM).unwrap(), &records) {
                    trusted += 1;
                    let readable = matches!(event(&records[at]).body, Body::Event(_));
                    assert!(readable, "{name} {at} {}: {case}", line.event_type);
                    assert_eq!(projected, folded, "{name} {at}: {case}");
                }
            }
            resume(&mut run, &before);
            run.process(&records[at]).unwrap();
            before = run.state(STREAM);
        }
    }
    assert!(
        seen.len() >= 25 && tried > 2000 && trusted > 200,
        "{} types, {tried} tried, {trusted} trusted",
        seen.len()
    );
}

/// The stored examples of every event of an update's stream.
fn example_events() -> Vec<Line> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/events");
    let mut found: Vec<Line> = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let name = stem.split(['.', '-']).next().unwrap().to_owned();
        if path.extension().is_some_and(|e| e == "json") && Event::kind_of(&name).is_some() {
            found.push(Line::new(&name, &serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap()));
        }
    }
    assert!(found.len() >= Event::TYPES.len());
    found
}

/// Adapts an example event to the current node, so that only its position in the stream can be invalid.
fn fitted(example: &Line, state: &Value) -> Line {
    let mut data: Value = serde_json::from_str(&example.data).unwrap();
    let current = &state["inHand"];
    for key in ["node", "instance"] {
        if data.get(key).is_some() && current.get(key).is_some() {
            data[key] = current[key].clone();
        }
    }
    if data.get("type").is_some() && current["returnTypes"][0].is_string() {
        data["type"] = current["returnTypes"][0].clone();
    }
    let waiting = state["unanswered"].as_array().and_then(|u| u.first());
    if let (Some(command), Some(first)) = (data.get_mut("command"), waiting) {
        command["revision"] = first["revision"].clone();
    }
    if let Some(answers) = data.get_mut("answers") {
        let parked = if state["parked"].is_null() { &Value::Null } else { &state["parkedAt"] };
        let asked = [&state["awaited"]["revision"], parked, &state["failure"]["revision"]];
        *answers = asked.into_iter().find(|r| r.is_u64()).cloned().unwrap_or(json!(0));
    }
    Line { data: data.to_string(), ..example.clone() }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn any_event_in_any_state_agrees_with_the_fold_or_is_odd() {
    let examples = example_events();
    let mut run = engine(UPDATE_STATE, false);
    let (mut points, mut tried, mut trusted) = (BTreeSet::new(), 0, 0);
    for name in HISTORIES {
        let records = records(&recorded(name));
        let mut before = None;
        for at in 0..records.len() {
            resume(&mut run, &before);
            run.process(&records[at]).unwrap();
            before = run.state(STREAM);
            let state = before.as_ref().unwrap();
            let current = &state["inHand"];
            let commands: Vec<&Value> = state["unanswered"].as_array().unwrap().iter().map(|u| &u["type"]).collect();
            let point = json!([
                current["step"],
                current["intent"],
                current["lowered"],
                state["status"],
                state["plan"].is_null(),
                state["acceptedAt"].is_null(),
                state["paused"].is_null(),
                state["results"],
                state["request"]["onFailure"],
                state["failure"].is_null(),
                state["foreign"],
                state["rollback"].is_null(),
                commands
            ]);
            if !points.insert(point.to_string()) {
                continue;
            }
            for example in &examples {
                let mut records = records[..=at].to_vec();
                records.push(record(STREAM, at + 1, &fitted(example, state)));
                resume(&mut run, &before);
                run.process(&records[at + 1]).unwrap();
                tried += 1;
                if let Some((projected, folded)) = compared(&run.state(STREAM).unwrap(), &records) {
                    trusted += 1;
                    assert_eq!(projected, folded, "{name} {at}: {example:?}");
                }
            }
        }
    }
    assert!(tried > 2000 && trusted > 500, "{} points, {tried} tried, {trusted} trusted", points.len());
}

#[test]
fn a_failure_reselects_updated_nodes_only_with_roll_back_all_and_no_terminated_instance() {
    for (policy, code, taken) in [
        ("rollBackAll", "nodeTimeout", true),
        ("rollBackAll", "instanceTerminated", false),
        ("rollBackNode", "nodeTimeout", false),
        ("hold", "nodeTimeout", false),
    ] {
        let mut lines = recorded("rolled-back-on-request");
        lines.retain(|line| line.event_type != "RollbackRequested");
        let mut request: Value = serde_json::from_str(&lines[0].data).unwrap();
        request["onFailure"] = policy.into();
        lines[0].data = request.to_string();
        let failed = lines.iter().rposition(|line| line.event_type == "NodeUpdated").unwrap();
        let mut end: Value = serde_json::from_str(&lines[failed].data).unwrap();
        (end["code"], end["remedy"]) = (code.into(), "look".into());
        (lines[failed].event_type, lines[failed].data) = ("NodeRolledBack".to_owned(), end.to_string());
        lines.truncate(failed + 2);
        let records = records(&lines);
        let history: Vec<Recorded> = records.iter().map(event).collect();
        assert_eq!(fold(&history).broken.is_none(), taken, "{policy} {code}");
        let agreed = both(&records).map(|(projected, folded)| assert_eq!(projected, folded));
        assert_eq!(agreed.is_some(), taken, "{policy} {code}: {}", state_after(&records));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    /// Drops, duplicates and swaps events.
    #[test]
    fn a_trusted_state_agrees_with_the_fold(
        which in 0..HISTORIES.len(), cuts in prop::collection::vec((0..3_u8, any::<prop::sample::Index>(), any::<prop::sample::Index>()), 0..3),
        end in any::<prop::sample::Index>(),
    ) {
        let mut lines = recorded(HISTORIES[which]);
        for (what, a, b) in cuts {
            let (a, b) = (a.index(lines.len()), b.index(lines.len()));
            match what {
                0 if lines.len() > 2 => drop(lines.remove(a)),
                1 => { let line = lines[a].clone(); lines.insert(b, line); }
                _ => lines.swap(a, b),
            }
        }
        lines.truncate(end.index(lines.len()) + 1);
        if let Some((projected, folded)) = both(&records(&lines)) {
            prop_assert_eq!(projected, folded);
        }
    }
}

/// Covers errors at load time and at run time.
#[test]
fn the_engine_rejects_what_the_server_rejects() {
    let loading = [
        ("fromAll(", "expected"),
        ("var x = 1;", "None of streams"),
        ("fromAll().transformBy(function (s) { return s; })", "not a function"),
        ("fromStream('a').foreachStream().when({})", "not a function"),
        ("fromCategory('a', 'b').foreachStream().when({})", "not supported on stream based sources"),
        (
            "fromCategory('a').when({ A: function () {}, $any: function () {} })",
            "Both AllEvents and specific event filters",
        ),
        ("fromCategory('a').when({ $deleted: function () {} })", "only supported with foreachStream"),
        ("options({ reorderEvents: true }); fromAll().when({})", "only available in fromStreams"),
        ("options({ unknown: true }); fromAll().when({})", "Unrecognized option: unknown"),
        ("options({ biState: 1 }); fromAll().when({})", "Invalid value"),
        ("eval('1'); fromAll().when({})", "not a function"),
        ("(function () {}).constructor('return 1')(); fromAll()", "not a function"),
    ];
    for (text, why) in loading {
        let fault = Script::load(text).map(drop).expect_err(text);
        assert!(fault.0.contains(why), "{text}: {fault}");
    }
    let running = [
        ("throw new Error('boom')", "boom"),
        ("return e.body.x", "Unable to cast"),
        ("fromAll()", "not defined"),
        ("while (true) {}", "too long"),
        ("emit('a', 'b', 5)", "object expected (Parameter 'eventBody')"),
        ("emit('', 'b', {})", "Value cannot be null. (Parameter 'streamId')"),
        ("emit('a', 'b')", "invalid number of parameters"),
        ("linkTo('a', { streamId: 's' })", "Invalid link to event undefined@s"),
        ("linkTo('a')", "wrong number of parameters"),
    ];
    for (code, why) in running {
        let mut run =
            engine(&format!("fromCategory('clusterUpdate').when({{ A: function (s, e) {{ {code} }} }})"), true);
        let fault = run.process(&record(STREAM, 0, &Line::new("A", &json!(5)))).map(drop).expect_err(code);
        assert!(fault.0.starts_with("The test projection failed to process an event.\r\nHandler: "), "{fault}");
        assert!(fault.0.contains("Event Position: $ce-clusterUpdate: 0\r\n\r\nMessage:\r\n\r\n"), "{fault}");
        assert!(fault.0.contains(why), "{code}: {fault}");
        assert_eq!((run.position(), run.state("")), ("$ce-clusterUpdate: -1".to_owned(), None));
    }
}

/// `projections deploy` resets a projection, updates its source code and resets it again. The first reset drops the old
/// states, even if the deployment is interrupted before the second reset.
#[test]
fn updated_source_code_inherits_old_states_unless_reset_first() {
    let log = records(&recorded("completed"));
    for is_reset in [false, true] {
        let mut catalog = Catalog::new();
        catalog.create("states", UPDATE_STATE, false).unwrap();
        catalog.advance(0, &log);
        catalog.disable("states", true).unwrap();
        let old = catalog.state("states", STREAM).unwrap().unwrap();
        if is_reset {
            catalog.reset("states").unwrap();
        }
        let newer = UPDATE_STATE.replace("var FORMAT = 5;", "var FORMAT = 6;");
        catalog.update("states", &newer, Some(false)).unwrap();
        catalog.enable("states").unwrap();
        catalog.advance(0, &log);
        let state = catalog.state("states", STREAM).unwrap().unwrap();
        assert_eq!(
            (&state["format"], state["revision"] == old["revision"]),
            (&json!(if is_reset { 6 } else { 5 }), true)
        );
    }
}

/// The server reports the progress that a projection had when it last ran.
#[test]
fn a_stopped_projection_keeps_its_progress_while_the_log_grows() {
    let log = records(&recorded("completed"));
    let (before, after) = log.split_at(log.len() / 2);
    let mut catalog = Catalog::new();
    catalog.create("states", UPDATE_STATE, false).unwrap();
    catalog.advance(0, before);

    catalog.disable("states", true).unwrap();
    catalog.advance(before.len(), after);

    let found = catalog.statistics("states").unwrap();
    assert_eq!((found.status.as_str(), found.progress), ("Stopped", 100.0));
}

#[test]
fn the_catalog_follows_the_servers_projection_lifecycle() {
    let log: Vec<Record> = records(&recorded("completed"));
    let mut catalog = Catalog::new();
    catalog.create("links", CLUSTER_UPDATES, false).unwrap();
    assert_eq!(catalog.create("links", CLUSTER_UPDATES, false), Err(CatalogError::Conflict));
    catalog.advance(0, &log);
    let found = catalog.statistics("links").unwrap();
    assert_eq!((found.status.as_str(), found.reason.as_str()), ("Faulted (Enabled)", EMIT_REFUSED));
    assert_eq!((found.position.as_str(), found.progress), ("$ce-clusterUpdate: -1", -1.0));

    catalog.update("links", CLUSTER_UPDATES, Some(true)).unwrap();
    catalog.advance(0, &log);
    assert_eq!(catalog.statistics("links").unwrap().status, "Faulted (Enabled)", "until it is enabled");
    catalog.enable("links").unwrap();
    catalog.advance(0, &log);
    let found = catalog.statistics("links").unwrap();
    assert_eq!((found.status.as_str(), found.progress), ("Running", 100.0));
    assert_eq!(found.position, format!("$ce-clusterUpdate: {}", log.len() - 1));
    let links = catalog.emissions();
    assert_eq!(links.iter().map(|l| l.event.data.clone()).collect::<Vec<_>>().len(), 3);

    assert_eq!(catalog.delete("links"), Err(CatalogError::OperationFailed("it is enabled")));
    catalog.disable("links", true).unwrap();
    assert_eq!(catalog.statistics("links").unwrap().checkpoint, found.position);
    catalog.reset("links").unwrap();
    assert_eq!(catalog.statistics("links").unwrap().position, "$ce-clusterUpdate: -1");
    catalog.enable("links").unwrap();
    catalog.advance(0, &log);
    let again = catalog.emissions();
    assert_eq!(again.len(), links.len(), "a reset emits every link again");
    assert!(again.iter().zip(&links).all(|(a, b)| a.id != b.id && a.event.data == b.event.data));

    // Without `$by_category`, the projection has no input.
    catalog.disable("$by_category", true).unwrap();
    catalog.reset("links").unwrap();
    let more = [log.clone(), records(&recorded("rejected"))].concat();
    catalog.advance(0, &more);
    assert_eq!(catalog.statistics("links").unwrap().position, found.position);
    catalog.disable("links", false).unwrap();
    catalog.delete("links").unwrap();
    assert_eq!(catalog.statistics("links"), Err(CatalogError::NotFound));
}
