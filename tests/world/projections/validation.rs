//! The projection trusts an event only if Rust decodes it, and only where the fold accepts it.

use std::collections::BTreeSet;
use std::path::Path;

use esdb_rollout::sim::projections::Run;
use esdb_rollout::update::event::Event;
use esdb_rollout::update::state::Body;
use esdb_rollout_core::aggregate::{Extension, Spec};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    HISTORIES, Line, STREAM, UPDATE_STATE, compared, engine, entry, event, file, record, recorded, records,
    released_stream, state_after,
};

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
    let command = released_stream("command");
    let restart = released_stream("restart-with-hooks");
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
    let mut tried = 0;
    let mut trusted = 0;
    let mut seen = BTreeSet::new();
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
    let mut points = BTreeSet::new();
    let mut tried = 0;
    let mut trusted = 0;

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
