//! Malformed and huge events fault no projection, and keep its state small.

use serde_json::{Value, json};
use uuid::Uuid;

use super::{CLUSTER_UPDATES, Line, STREAM, emitting_engine, record, recorded, records, state_after};

/// The types that a projection handles, and two that are properties of every JavaScript object.
const TYPES: [&str; 15] = [
    "UpdateRequested",
    "UpdateAccepted",
    "UpdatePlanned",
    "NodeSelected",
    "NodeSkipped",
    "NodeUpdated",
    "NodeRolledBack",
    "NodeFailed",
    "UpdateRejected",
    "UpdateCompleted",
    "UpdateFailed",
    "UpdateCancelled",
    "UpdateSuperseded",
    "toString",
    "__proto__",
];

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_malformed_event_faults_neither_projection_and_ends_no_update() {
    let malformed: [&[u8]; 14] = [
        b"7",
        b"\"prod\"",
        b"null",
        b"[]",
        b"{",
        b"  ",
        &[0xff, 0xfe],
        br#"{"cluster":"","node":"__proto__","order":["__proto__",null,7,"\ud800"]}"#,
        br#"{"cluster":"__proto__","node":"toString","order":"esdb-1"}"#,
        br#"{"cluster":"a\nb","node":["esdb-1"],"reasons":1}"#,
        br#"{"cluster":{"toString":1},"node":{"toString":1},"nodes":{}}"#,
        br#"{"request":[]}"#,
        br#"{"request":{"cluster":"prod","toJSON":1}}"#,
        br#"{"notRunning":[{"toString":1}],"seconds":"x"}"#,
    ];
    let metadata: [&[u8]; 6] = [b"", b"null", b"5", b"{", br#"{"at":3,"by":{}}"#, &[0xff]];

    // The event follows the request, the acceptance, or the first updated node.
    let history = records(&recorded("completed"));
    for previous in ["UpdateRequested", "UpdateAccepted", "NodeUpdated"] {
        let start = &history[..=history.iter().position(|record| record.event_type == previous).unwrap()];
        let before = state_after(start);

        let mut events = start.to_vec();
        for event_type in TYPES {
            for (data, metadata) in malformed.iter().zip(metadata.iter().cycle()) {
                let mut bad = record(STREAM, events.len(), &Line::new(event_type, &json!({})));
                bad.data = data.to_vec();
                bad.metadata = metadata.to_vec();
                events.push(bad);
            }

            let data = json!({ "node": "esdb-1", "order": ["esdb-1"], "nodes": [], "reasons": [] });
            let mut not_json = record(STREAM, events.len(), &Line::new(event_type, &data));
            not_json.is_json = false;
            events.push(not_json);
        }
        assert_eq!(state_after(&events), before, "after {previous}");

        // Each event also begins a stream of its own.
        let mut clusters = emitting_engine(CLUSTER_UPDATES);
        for event in &events {
            let mut first = event.clone();
            first.stream = format!("clusterUpdate-{}", event.id);
            first.revision = 0;
            for record in [event, &first] {
                let done = clusters.process(record).unwrap();
                assert!(done.emitted.iter().all(|e| e.stream == "clusterUpdates-prod"), "{done:?}");
            }
        }
    }
}

#[test]
fn a_request_that_the_server_could_not_store_is_left_out() {
    let request_with = |value: &str| {
        let line = Line { data: format!(r#"{{"why":{value}}}"#), ..Line::new("UpdateRequested", &json!({})) };
        state_after(&records(&[line]))["request"].clone()
    };

    let deep = format!("{}1{}", "[".repeat(60), "]".repeat(60));
    let long = json!("x".repeat(20_000)).to_string();
    for value in [&deep, &long, "1e999", r#""\ud83d""#, r#"{"\ud83d":1}"#] {
        assert_eq!(request_with(value), Value::Null, "{value}");
    }
    assert_eq!(request_with(r#""\ud83d\ude00""#), json!({ "why": "\u{1f600}" }));
}

#[test]
fn only_the_first_plan_adds_nodes_and_only_a_limited_number() {
    let names = |prefix: &str| Vec::from_iter((0..1_000).map(|n| format!("{prefix}{n}")));
    let outcomes = json!([null, { "node": "a0", "result": "x" }, { "node": "d", "result": "updated" }]);
    let lines = [
        Line::new("UpdatePlanned", &json!({ "order": ["x".repeat(1_000_000)] })),
        Line::new("UpdatePlanned", &json!({ "order": names("a") })),
        Line::new("UpdatePlanned", &json!({ "order": names("b") })),
        Line::new("NodeUpdated", &json!({ "node": "c" })),
        Line::new("UpdateFailed", &json!({ "nodes": outcomes })),
        Line::new("UpdateCompleted", &json!({ "nodes": [] })),
    ];

    let state = state_after(&records(&lines));
    let results = state["results"].as_object().unwrap();
    assert_eq!(results.len(), 200);
    assert!(results.iter().all(|(node, outcome)| node.starts_with('a') && outcome["result"] == "pending"));
    assert_eq!(state["status"], "failed");
}

/// The server faults a projection whose state is larger than this.
const STATE_SIZE_LIMIT: usize = 16 << 20;

/// `CLUSTERS_MOST` in `cluster-updates.js`.
const MAX_CLUSTERS: usize = 500;

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn huge_results_keep_the_clusters_state_within_the_servers_limit() {
    let long = "ü".repeat(120_000);

    // Long results of 120 clusters. The size of their state is extrapolated to the maximum number of clusters.
    let mut run = emitting_engine(CLUSTER_UPDATES);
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
    assert!(state.to_string().len() * MAX_CLUSTERS / 120 < STATE_SIZE_LIMIT, "{}", state.to_string().len());
}
