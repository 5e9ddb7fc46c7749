//! Malformed, oversized, missing and reordered events make a state `odd`, and never fault a projection.

use proptest::prelude::*;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    CLUSTER_UPDATES, HISTORIES, Line, STREAM, UPDATE_STATE, emitting_engine, engine, projected_and_folded, record,
    recorded, records, state_after,
};

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn malformed_events_are_odd_and_fault_neither_projection() {
    let good = json!({ "cluster": "prod" }).to_string();
    let deep = format!("{{\"cluster\":\"prod\",\"x\":{}1{}}}", "[".repeat(120), "]".repeat(120));

    // The event's type, its data, and whether the data is declared as JSON.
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
            bad.data = data.clone();
            bad.metadata = metadata.to_vec();
            bad.is_json = is_json;

            let after = record(STREAM, 1, &Line::new("PauseRequested", &json!({})));
            let shown =
                format!("{event_type} {:?} {:?}", String::from_utf8_lossy(&data), String::from_utf8_lossy(metadata));

            let state = state_after(&[bad.clone(), after.clone()]);
            let compared = projected_and_folded(&[bad.clone(), after.clone()]);
            let is_odd = state["odd"]["count"].as_u64() >= Some(1);
            let agrees = compared.is_some_and(|(projected, folded)| projected == folded);
            assert!(is_odd || agrees, "{shown}: {state}");

            let mut run = emitting_engine(CLUSTER_UPDATES);
            for record in [&bad, &after] {
                let done = run.process(record).unwrap_or_else(|fault| panic!("{shown}: {fault}"));
                assert!(done.emitted.iter().all(|e| e.stream == "clusterUpdates-prod"), "{shown}: {done:?}");
            }
        }
    }
}

/// The server faults a projection whose state is larger than this.
const STATE_SIZE_LIMIT: usize = 16 << 20;

/// `CLUSTERS_MOST` in `cluster-updates.js`.
const MAX_CLUSTERS: usize = 500;

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn oversized_events_keep_the_state_within_the_servers_limit() {
    let long = "ü".repeat(120_000);
    let request = recorded("completed").remove(0);

    // Commands within the size limit, and commands over it, in an unknown field and in a known one.
    for (field, length, is_odd) in
        [("x", 9_000, false), ("x", 120_000, true), ("why", 1_900, false), ("why", 120_000, true)]
    {
        let mut run = engine(UPDATE_STATE);
        run.process(&record(STREAM, 0, &request)).unwrap();
        for i in 1..150 {
            let mut waiver = json!({ "answers": 0, "check": "stopProtection", "by": "ada", "why": "x" });
            waiver[field] = json!("ü".repeat(length));
            run.process(&record(STREAM, i, &Line::new("CheckWaived", &waiver))).unwrap();
        }

        let state = run.state(STREAM).unwrap();
        assert!(state.to_string().len() < STATE_SIZE_LIMIT, "{field}");
        assert_eq!(!state["odd"].is_null(), is_odd, "{field} {length}: {}", state["odd"]);
    }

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

#[test]
fn a_missing_event_makes_only_its_own_stream_permanently_odd() {
    let mut run = engine(UPDATE_STATE);
    let lines = recorded("completed");

    // Revision 5 is missing.
    for (i, line) in lines.iter().enumerate().filter(|(i, _)| *i != 5) {
        run.process(&record(STREAM, i, line)).unwrap();
    }

    let other = "clusterUpdate-00000000-0000-0000-0000-000000000def";
    run.process(&record(other, 0, &lines[0])).unwrap();

    // Every event from revision 6 on counts as odd.
    let odd = json!({
        "count": lines.len() - 6,
        "revision": 6,
        "type": lines[6].event_type,
        "what": "an event is missing before it",
    });
    assert_eq!(run.state(STREAM).unwrap()["odd"], odd);
    assert_eq!(run.state(other).unwrap()["odd"], Value::Null);
    assert_eq!(run.partitions().collect::<Vec<_>>(), [STREAM, other]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    /// Drops, duplicates and swaps events.
    #[test]
    fn a_trusted_state_agrees_with_the_fold(
        history in 0..HISTORIES.len(),
        edits in prop::collection::vec((0..3_u8, any::<prop::sample::Index>(), any::<prop::sample::Index>()), 0..3),
        end in any::<prop::sample::Index>(),
    ) {
        let mut lines = recorded(HISTORIES[history]);
        for (kind, from, to) in edits {
            let from = from.index(lines.len());
            let to = to.index(lines.len());
            match kind {
                0 if lines.len() > 2 => drop(lines.remove(from)),
                1 => lines.insert(to, lines[from].clone()),
                _ => lines.swap(from, to),
            }
        }
        lines.truncate(end.index(lines.len()) + 1);

        if let Some((projected, folded)) = projected_and_folded(&records(&lines)) {
            prop_assert_eq!(projected, folded);
        }
    }
}
