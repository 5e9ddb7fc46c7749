//! The projections of recorded and generated histories: golden states, and agreement with the Rust fold.

use std::collections::BTreeSet;

use esdb_rollout::lifecycle::state::{Step, fold};
use esdb_rollout::sim::model::Record;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    CLUSTER_UPDATES, HISTORIES, STREAM, UPDATE_STATE, compared, emitting_engine, engine, event, file, operations,
    projected_and_folded, record, recorded, records, released_stream, resizes, state_after,
};
use esdb_rollout_rig::feature_types;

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
    let mut types = BTreeSet::new();
    let mut phases = BTreeSet::new();
    let mut warnings = Vec::new();

    for name in operations::OPERATIONS {
        let generated = as_fixture(name, operations::generate(name).await);
        phases.extend(assert_agrees(name, &generated));
        types.extend(generated.iter().map(|record| record.event_type.clone()));

        let state = state_after(&generated);
        let status = if name == "restart-without-failover" { "cancelled" } else { "completed" };
        assert_eq!(state["status"], status, "{name}");
        warnings.extend(state["warnings"].as_array().unwrap().iter().map(|warning| warning["code"].clone()));
    }

    for added in &Vec::from_iter(feature_types()) {
        assert!(types.contains(*added), "no scenario in projections/operations.rs records {added}");
    }
    assert!(phases.contains("awaiting the restart"), "{phases:?}");
    assert!(phases.contains("scavenging"), "{phases:?}");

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
            let (projected, folded) = projected_and_folded(&generated[..end]).unwrap_or_else(|| {
                panic!("{name}: {} at {end}", state_after(&generated[..end]));
            });
            assert_eq!(projected, folded, "{name} after {end} events");
        }
    }
}

fn assert_matches_golden(name: &str, actual: &Value) {
    let path = file(name);
    let text = format!("{actual:#}\n");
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
        assert_matches_golden(&format!("{name}.state.json"), &state_after(&records));
        let (projected, folded) = projected_and_folded(&records).expect("a trusted state");
        assert_eq!(projected, folded);
    }
}

/// Asserts that the projection agrees with the fold after every event, and returns the phases that it names.
fn assert_agrees(name: &str, records: &[Record]) -> BTreeSet<String> {
    let mut run = engine(UPDATE_STATE);
    let mut phases = BTreeSet::new();

    for (at, record) in records.iter().enumerate() {
        run.process(record).unwrap();
        let state = run.state(STREAM).unwrap();
        let folded = fold(&records[..=at].iter().map(event).collect::<Vec<_>>());

        assert_eq!(state["odd"], Value::Null, "{name} {at}");
        assert_eq!(state["status"], json!(folded.verdict()), "{name} {at}");
        let step = folded.current.as_ref().map(|current| current.step as u8);
        assert_eq!(state["inHand"]["step"], json!(step), "{name} {at}");

        match compared(&state, &records[..=at]) {
            Some((projected, folded)) => assert_eq!(projected, folded, "{name} {at}"),
            // Only the events say why a node that is still down was parked.
            None if folded.parked.is_none() && folded.was_parked_for_its_node() => {}
            // `Projected` defers to the fold while a node is down for its task.
            None => {
                assert!(folded.current.is_some_and(|current| matches!(current.step, Step::Started | Step::Rebooting)))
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
        assert!(phases.contains(phase), "{name}: {phases:?}");
        assert_eq!(phases.contains("rebooting"), phase == "rebooting", "{name}: {phases:?}");
    }
}

#[test]
fn clusters_have_an_active_update_a_last_result_and_a_stream_of_links() {
    let mut run = emitting_engine(CLUSTER_UPDATES);
    let mut links = Vec::new();
    let mut has_active_update = Vec::new();

    for (number, name) in HISTORIES.into_iter().enumerate() {
        let stream = format!("clusterUpdate-{}", Uuid::from_u128(number as u128));
        for (i, line) in recorded(name).iter().enumerate() {
            let done = run.process(&record(&stream, i, line)).unwrap();
            links.extend(done.emitted.into_iter().map(|e| json!([e.stream, e.event_type, e.is_json, e.data])));
            has_active_update.push(run.state("").is_some_and(|state| !state["clusters"]["prod"]["active"].is_null()));
        }
    }

    assert!(has_active_update.contains(&true));
    assert!(has_active_update.contains(&false));
    assert_matches_golden("cluster-updates.state.json", &json!({ "state": run.state("").unwrap(), "links": links }));
}
