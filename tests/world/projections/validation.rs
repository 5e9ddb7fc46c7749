//! The projection trusts an event only if Rust decodes it, and only where the fold accepts it.

use std::collections::BTreeSet;
use std::path::Path;

use esdb_rollout::event::Event;
use esdb_rollout::lifecycle::state::Body;
use esdb_rollout::sim::projections::Run;
use esdb_rollout_core::event::{Kind, Spec};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    HISTORIES, Line, STREAM, UPDATE_STATE, compared, engine, entry, event, file, record, recorded, records,
    released_stream, state_after,
};
use esdb_rollout_rig::{feature_types, lifecycle_types, put_spec};

#[test]
fn every_option_is_accepted_and_validated() {
    let spec = Spec::with_every_option();
    let mut request = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" });
    put_spec(&spec, &mut request);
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
    let mut run = engine(UPDATE_STATE);
    let mut is_odd = |name: &str, data: &Value| {
        run.load(STREAM, &before);
        run.process(&record(STREAM, at, &Line::new(name, data))).unwrap();
        !run.state(STREAM).unwrap()["odd"].is_null()
    };

    for name in &Vec::from_iter(feature_types()) {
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
    let mut run = engine(UPDATE_STATE);
    let mut tried = 0;
    for path in std::fs::read_dir(file("../events/added")).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap().split('.').next().unwrap();

        // The example replaces the first event of its type. If there is none, it replaces a comparable outcome.
        let (lines, outcome) = match name {
            "InstanceStopRequested" | "InstanceStartFailed" => (&restart, "InstanceStarted"),
            "UpdateCancelled" | "UpdateFailed" | "UpdateSuperseded" => (&command, "UpdateCompleted"),
            _ => (&command, "TaskEnded"),
        };
        let position = |name: &str| lines.iter().position(|line| line.event_type == name);
        let at = position(name).or(position(outcome)).unwrap();
        let mut records = records(&lines[..=at]);

        // Adapt the example to the state in which it occurs.
        let before = if at > 0 { Some(state_after(&records[..at])) } else { None };
        let mut example = Line::new(name, &serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap());
        if let Some(state) = &before {
            example = fitted(&example, state);
        }
        let example: Value = serde_json::from_str(&example.data).unwrap();

        for data in mutations(&example).into_iter().chain([example.clone()]) {
            records[at] = record(STREAM, at, &Line::new(name, &data));
            resume(&mut run, &before);
            run.process(&records[at]).unwrap();
            tried += 1;

            let state = run.state(STREAM).unwrap();
            let Some((projected, folded)) = compared(&state, &records) else {
                // Only a mutation may be odd.
                if data == example {
                    assert!(state["odd"].is_null(), "{name}: {data}");
                }
                continue;
            };

            let decoded = entry(&records[at]);
            let is_readable = decoded.event().is_some();
            assert!(is_readable, "{name}: {data}");
            assert_eq!(projected, folded, "{name}: {data}");
        }

        if Event::kind_of(name) == Some(Kind::Feature) {
            records[at].metadata = br#"{"at":"2026-01-01T00:00:00Z"}"#.to_vec();
            assert_eq!(state_after(&records)["status"], "odd", "{name} that no worker wrote");
        }
    }

    assert!(tried > 1000, "{tried}");
}

/// Every variant of `value` with one value replaced or one key removed, at any depth.
fn mutations(value: &Value) -> Vec<Value> {
    let others = [json!(null), json!("x"), json!(-1), json!(1.5), json!(1e12), json!([]), json!({}), json!(true)];
    let mut variants: Vec<Value> = others.into_iter().filter(|other| other != value).collect();

    if let Value::Object(map) = value {
        for (key, inner) in map {
            let mut without_key = map.clone();
            without_key.remove(key);
            variants.push(Value::Object(without_key));

            for mutated in mutations(inner) {
                let mut changed = map.clone();
                changed.insert(key.clone(), mutated);
                variants.push(Value::Object(changed));
            }
        }
    }

    // Only the first item of a list is mutated.
    if let Value::Array(list) = value
        && let Some(first) = list.first()
    {
        for mutated in mutations(first) {
            let mut changed = list.clone();
            changed[0] = mutated;
            variants.push(Value::Array(changed));
        }
    }
    variants
}

/// Resets the engine to the state `before`, or to its initial state if there is none.
fn resume(run: &mut Run, before: &Option<Value>) {
    match before {
        Some(state) => run.load(STREAM, state),
        None => *run = engine(UPDATE_STATE),
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn an_event_that_does_not_decode_is_never_trusted() {
    let mut tried = 0;
    let mut trusted = 0;
    let mut mutated_types = BTreeSet::new();
    let mut run = engine(UPDATE_STATE);

    for name in HISTORIES {
        let lines = recorded(name);
        let records = records(&lines);
        let mut before = None;
        for (at, line) in lines.iter().enumerate() {
            // Only the first event of each type is mutated.
            let mut cases = Vec::new();
            if mutated_types.insert(line.event_type.clone()) {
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

            // Continue with the unchanged event.
            resume(&mut run, &before);
            run.process(&records[at]).unwrap();
            before = run.state(STREAM);
        }
    }

    assert!(mutated_types.len() >= 25, "{} types", mutated_types.len());
    assert!(tried > 2000, "{tried} tried");
    assert!(trusted > 200, "{trusted} trusted");
}

/// The stored examples of every event of an update's stream.
fn example_events() -> Vec<Line> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/events");
    let mut examples: Vec<Line> = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let name = stem.split(['.', '-']).next().unwrap().to_owned();
        if path.extension().is_some_and(|e| e == "json") && Event::kind_of(&name).is_some() {
            examples.push(Line::new(&name, &serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap()));
        }
    }

    assert!(examples.len() >= lifecycle_types().count());
    examples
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

    // A response refers to the oldest unanswered command.
    let oldest = state["unanswered"].as_array().and_then(|commands| commands.first());
    if let (Some(command), Some(first)) = (data.get_mut("command"), oldest) {
        command["revision"] = first["revision"].clone();
    }

    // A command refers to the awaited approval, the park or the failure.
    if let Some(answers) = data.get_mut("answers") {
        let parked = if state["parked"].is_null() { &Value::Null } else { &state["parkedAt"] };
        let asked = [&state["awaited"]["revision"], parked, &state["failure"]["revision"]];
        *answers = asked.into_iter().find(|r| r.is_u64()).cloned().unwrap_or(json!(0));
    }
    Line { data: data.to_string(), ..example.clone() }
}

/// A summary of a state. The examples are tried in only one of the states that have the same summary.
fn situation(state: &Value) -> String {
    let current = &state["inHand"];
    let commands: Vec<&Value> =
        state["unanswered"].as_array().unwrap().iter().map(|command| &command["type"]).collect();
    let summary = json!([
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
    summary.to_string()
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn any_event_in_any_state_agrees_with_the_fold_or_is_odd() {
    let examples = example_events();
    let mut run = engine(UPDATE_STATE);
    let mut situations = BTreeSet::new();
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
            if !situations.insert(situation(state)) {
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

    assert!(tried > 2000, "{} situations, {tried} tried", situations.len());
    assert!(trusted > 500, "{} situations, {tried} tried, {trusted} trusted", situations.len());
}
