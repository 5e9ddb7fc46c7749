//! The projections of recorded histories.

use std::fs;
use std::path::PathBuf;

use esdb_rollout::domain::ids::{NodeName, Revision};
use esdb_rollout::domain::time::Moment;
use esdb_rollout::event::{NodeResult, UpdateRequested};
use esdb_rollout::lifecycle::state::{Recorded, State};
use esdb_rollout::ports::StoredEvent;
use esdb_rollout::sim::model::Record;
use esdb_rollout_core::codec::decode;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    CLUSTER_UPDATES, Line, STREAM, UPDATE_STATE, emitting_engine, engine, file, lines_of, record, recorded, records,
    state_after,
};

/// The histories in `tests/fixtures/projections`, and the streams of every earlier release.
fn every_history() -> Vec<PathBuf> {
    let entries = |directory| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let directories = entries(file("../streams")).filter(|path| path.is_dir()).chain([file("")]);
    directories.flat_map(entries).filter(|path| path.extension().is_some_and(|e| e == "jsonl")).collect()
}

fn decoded(record: &Record) -> Recorded {
    let stored = StoredEvent {
        stream: record.stream.as_str().into(),
        revision: Revision(record.revision),
        position: None,
        id: record.id,
        event_type: record.event_type.clone(),
        is_json: true,
        data: serde_json::from_slice(&record.data).unwrap(),
        metadata: serde_json::from_slice(&record.metadata).unwrap(),
        created: jiff::Timestamp::UNIX_EPOCH,
    };
    decode(&stored, Moment::default())
}

fn folded_result(folded: &State, node: &NodeName) -> NodeResult {
    let is_selected = folded.current.as_ref().is_some_and(|current| current.node == *node);
    match folded.results.get(node) {
        Some(outcome) if !is_selected => outcome.result,
        Some(_) | None => NodeResult::Pending,
    }
}

/// The status and the results that `update-state.js` must have for this fold.
fn expected_state(folded: &State) -> Value {
    let mut results = json!({});
    for node in folded.plan.iter().flat_map(|plan| &plan.order) {
        results[node.as_str()] = json!({ "node": node, "result": folded_result(folded, node) });
    }

    let status = if folded.end.is_some() { folded.verdict().name() } else { "running" };
    json!({ "status": status, "results": results })
}

#[test]
fn every_history_has_the_end_and_the_node_results_of_the_fold() {
    let histories = every_history();
    assert!(histories.len() > 100, "{} histories", histories.len());

    for path in histories {
        let records = records(&lines_of(&path));
        let request: UpdateRequested = serde_json::from_slice(&records[0].data).unwrap();
        let mut run = engine(UPDATE_STATE);
        let mut folded = State::default();

        for record in &records {
            run.process(record).unwrap();
            folded.evolve(&decoded(record));

            // A retry clears a result in the fold at once, but in the projection only when it selects the node again.
            if record.event_type.starts_with("Node") || folded.end.is_some() {
                let place = format!("{} at revision {}", path.display(), record.revision);
                let mut state = run.state(STREAM).unwrap();
                let projected_request = state.as_object_mut().unwrap().remove("request").unwrap();
                assert_eq!(serde_json::from_value::<UpdateRequested>(projected_request).unwrap(), request, "{place}");
                assert_eq!(state, expected_state(&folded), "{place}");
            }
        }
        assert!(folded.end.is_some(), "{}", path.display());
    }
}

/// No recorded history skips a node, or has a result that only its final event names.
#[test]
fn a_skipped_node_and_the_results_of_the_final_event_are_shown() {
    let end = json!({ "nodes": [{ "node": "b", "result": "failed" }] });
    let lines = [
        Line::new("UpdatePlanned", &json!({ "order": ["a", "b"] })),
        Line::new("NodeSkipped", &json!({ "node": "a" })),
        Line::new("UpdateCancelled", &end),
    ];

    let results = json!({ "a": { "node": "a", "result": "skipped" }, "b": { "node": "b", "result": "failed" } });
    assert_eq!(state_after(&records(&lines))["results"], results);
}

#[test]
fn later_event_types_and_strategies_change_neither_projection() {
    let mut known = recorded("completed");
    known[0] = Line::new("UpdateRequested", &json!({ "cluster": "prod", "strategy": "Later", "later": [1] }));
    let later = Line::new("NodeLater", &json!({ "node": "esdb-1", "nodes": [] }));
    let mixed = Vec::from_iter(known.iter().flat_map(|line| [line.clone(), later.clone()]));

    let state = state_after(&records(&mixed));
    assert_eq!(state, state_after(&records(&known)));
    assert_eq!(state["status"], "completed");
    assert_eq!(state["request"]["strategy"], "Later");

    let clusters = clusters_after(&mixed);
    assert_eq!(clusters, clusters_after(&known));
    assert_eq!(clusters["clusters"]["prod"]["last"]["result"], "completed");
}

fn clusters_after(lines: &[Line]) -> Value {
    let mut run = emitting_engine(CLUSTER_UPDATES);
    for record in records(lines) {
        run.process(&record).unwrap();
    }
    run.state("").unwrap()
}

#[test]
fn an_update_may_be_cancelled_before_its_plan() {
    let end = json!({ "by": null, "why": null, "seconds": 0.0, "nodes": [], "elections": 0, "notRunning": [] });
    let lines = [
        Line::new("UpdateRequested", &json!({ "cluster": "prod" })),
        Line::new("CancelRequested", &json!({})),
        Line::new("UpdateCancelled", &end),
    ];

    assert_eq!(state_after(&records(&lines))["status"], "cancelled");
    assert_eq!(clusters_after(&lines)["odd"], Value::Null);
}

#[test]
fn clusters_have_an_active_update_a_last_result_and_a_stream_of_links() {
    let histories = [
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
    let mut run = emitting_engine(CLUSTER_UPDATES);
    let mut links = Vec::new();
    let mut has_active_update = Vec::new();

    for (number, name) in histories.into_iter().enumerate() {
        let stream = format!("clusterUpdate-{}", Uuid::from_u128(number as u128));
        for (i, line) in recorded(name).iter().enumerate() {
            let done = run.process(&record(&stream, i, line)).unwrap();
            links.extend(done.emitted.into_iter().map(|e| json!([e.stream, e.event_type, e.is_json, e.data])));
            has_active_update.push(run.state("").is_some_and(|state| !state["clusters"]["prod"]["active"].is_null()));
        }
    }
    assert!(has_active_update.contains(&true));
    assert!(has_active_update.contains(&false));

    let path = file("cluster-updates.state.json");
    let actual = format!("{:#}\n", json!({ "state": run.state("").unwrap(), "links": links }));
    if std::env::var_os("ESDB_ROLLOUT_REFRESH_STATES").is_some() {
        fs::write(&path, &actual).unwrap();
    }
    assert_eq!(actual, fs::read_to_string(path).unwrap(), "if that is intended, set ESDB_ROLLOUT_REFRESH_STATES=1");
}
