//! Generates the JSON Schema of the stored events and the lists of `docs/reference/events.md` from the Rust types, and
//! tests that both files are current.

mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::event::{AdmissionEvent, Event, Kind, Operation, Spec};

const REFRESH: &str = "ESDB_ROLLOUT_REFRESH_DOCS=1 cargo most --lib schema";
const SCHEMA: &str = "docs/events.schema.json";
const PAGE: &str = "docs/reference/events.md";
/// The marker in the page below which the content is generated.
const MARKER: &str = "<!-- below here: refreshed by crates/core/src/codec/schema.rs -->\n";

type Definitions = BTreeMap<String, Value>;

/// The schemas of all stored types, by name.
fn definitions() -> Definitions {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let events = generator.subschema_for::<Event>();
    let admissions = generator.subschema_for::<AdmissionEvent>();
    assert!(events.get("$ref").is_some() && admissions.get("$ref").is_some(), "both are definitions");
    request::extended(generator)
}

fn schema(definitions: &Definitions) -> String {
    let whole = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "Events of esdb-rollout",
        "description": "The type and data of a stored event. For the data alone, see the event type under #/$defs.",
        "anyOf": [{ "$ref": "#/$defs/Event" }, { "$ref": "#/$defs/AdmissionEvent" }],
        "$defs": definitions,
    });
    serde_json::to_string_pretty(&whole).expect("JSON") + "\n"
}

/// Lists the variants of an event enum as (event type, description, name of the data's definition). A variant without a
/// description uses that of its data.
fn stored_types<'a>(definitions: &'a Definitions, events: &str) -> Vec<(&'a str, &'a str, &'a str)> {
    let variants = definitions[events]["oneOf"].as_array().expect("variants").iter();
    let parts = variants.map(|variant| {
        let properties = &variant["properties"];
        let data = referred(&properties["data"]).expect("a definition");
        let described = if variant["description"].is_string() { variant } else { &definitions[data] };
        (properties["type"]["const"].as_str().expect("a type"), description(described), data)
    });
    parts.collect()
}

fn description(schema: &Value) -> &str {
    schema["description"].as_str().expect("every stored type and field has a description")
}

/// The definition that a schema refers to.
fn referred(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str().and_then(|r| r.strip_prefix("#/$defs/"))
}

fn fields(definition: &Value) -> Option<&Map<String, Value>> {
    definition["properties"].as_object()
}

fn required(definition: &Value) -> BTreeSet<&str> {
    definition["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The generated part of the page: the event types of each kind. Their descriptions and fields are in the schema.
fn lists(definitions: &Definitions) -> String {
    let section = |title: &str, types: &[(&str, &str, &str)]| {
        let names: Vec<String> = types.iter().map(|(name, ..)| format!("`{name}`")).collect();
        format!("\n## {title}\n\n{}\n", names.join(", "))
    };
    let events = stored_types(definitions, "Event");
    let of_kind = |is_command| {
        events
            .iter()
            .filter(|(n, ..)| (Event::kind_of(n) == Some(Kind::Command)) == is_command)
            .copied()
            .collect::<Vec<_>>()
    };
    [
        section("Commands", &of_kind(true)),
        section("Facts", &of_kind(false)),
        section("Facts of `updatedCluster-{cluster}`", &stored_types(definitions, "AdmissionEvent")),
    ]
    .concat()
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// Asserts that the file has the generated content, or rewrites it if `ESDB_ROLLOUT_REFRESH_DOCS` is set.
fn assert_current(file: &str, generated: &str, committed: &str) {
    if std::env::var_os("ESDB_ROLLOUT_REFRESH_DOCS").is_some() {
        std::fs::write(root().join(file), generated).expect("the file is written");
    } else {
        assert!(committed == generated, "{file} is out of date; refresh it: {REFRESH}");
    }
}

#[test]
fn the_schema_and_the_page_match_the_types() {
    let definitions = definitions();
    let committed = std::fs::read_to_string(root().join(SCHEMA)).unwrap_or_default();
    assert_current(SCHEMA, &schema(&definitions), &committed);
    let page = std::fs::read_to_string(root().join(PAGE)).expect("the page");
    let (by_hand, _) = page.split_once(MARKER).expect("the page's mark");
    assert_current(PAGE, &format!("{by_hand}{MARKER}{}", lists(&definitions)), &page);
}

#[test]
fn replicas_together_is_not_offered_but_stored_requests_with_it_are_valid() {
    let definitions = definitions();
    assert_eq!(definitions["UpdateRequested"]["properties"]["replicasTogether"]["deprecated"], true);
    assert_valid(&definitions, "UpdateRequested", &json!({ "cluster": "prod", "replicasTogether": true }), "stored");
}

#[test]
fn every_field_of_a_request_has_a_description() {
    let definitions = definitions();
    for (name, schema) in fields(&definitions["UpdateRequested"]).expect("fields") {
        assert!(schema["deprecated"] == true || !description(schema).is_empty(), "{name}");
    }
}

/// Validates a value against a schema: types, enumerated values and required fields.
fn violations(definitions: &Definitions, schema: &Value, value: &Value, at: &str) -> Vec<String> {
    if let Some(name) = referred(schema) {
        return violations(definitions, &definitions[name], value, at);
    }
    for one_of in ["anyOf", "oneOf"] {
        if let Some(either) = schema[one_of].as_array() {
            let all: Vec<_> = either.iter().map(|s| violations(definitions, s, value, at)).collect();
            return if all.iter().any(Vec::is_empty) { Vec::new() } else { all.concat() };
        }
    }
    if let Some(word) = schema.get("const") {
        return if word == value { Vec::new() } else { vec![format!("{at}: {value} is not {word}")] };
    }
    let named = |name: &Value| match (name.as_str(), value) {
        (Some("null"), Value::Null) | (Some("boolean"), Value::Bool(_)) | (Some("string"), Value::String(_)) => true,
        (Some("number"), Value::Number(_)) | (Some("array"), Value::Array(_)) | (Some("object"), Value::Object(_)) => {
            true
        }
        (Some("integer"), Value::Number(number)) => number.is_i64() || number.is_u64(),
        _ => false,
    };
    let fits = schema["type"].as_array().map_or_else(|| named(&schema["type"]), |names| names.iter().any(named));
    if !fits {
        return vec![format!("{at}: {value} is not of type {}", schema["type"])];
    }
    let mut found = Vec::new();
    if let Value::Array(items) = value {
        found.extend(items.iter().flat_map(|item| violations(definitions, &schema["items"], item, at)));
    }
    if let Value::Object(map) = value {
        let others = Some(&schema["additionalProperties"]).filter(|others| others.is_object());
        found
            .extend(required(schema).iter().filter(|f| !map.contains_key(**f)).map(|f| format!("{at}.{f} is missing")));
        for (name, within) in map {
            match schema["properties"].get(name).or(others) {
                Some(schema) => found.extend(violations(definitions, schema, within, &format!("{at}.{name}"))),
                None => found.push(format!("{at}.{name} is not in the schema")),
            }
        }
    }
    found
}

fn assert_valid(definitions: &Definitions, type_name: &str, data: &Value, source: &str) {
    let events = stored_types(definitions, "Event").into_iter().chain(stored_types(definitions, "AdmissionEvent"));
    let (.., definition) = events.into_iter().find(|(name, ..)| *name == type_name).expect(type_name);
    let found = violations(definitions, &definitions[definition], data, type_name);
    assert!(found.is_empty(), "{source}: {found:#?}");
}

/// The name and content of each file with this extension in a folder of the repository.
fn files(folder: &str, extension: &str) -> Vec<(String, String)> {
    let paths = std::fs::read_dir(root().join(folder)).expect(folder).map(|entry| entry.expect(folder).path());
    let read = |path: std::path::PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(extension)?.to_owned();
        Some((name, std::fs::read_to_string(&path).expect("text")))
    };
    paths.filter_map(read).collect()
}

#[test]
fn event_fixtures_match_their_schemas() {
    let definitions = definitions();
    let (released, added) = (files("tests/fixtures/events", ".json"), files("tests/fixtures/events/added", ".json"));
    let events = stored_types(&definitions, "Event").into_iter().chain(stored_types(&definitions, "AdmissionEvent"));
    for (name, _, data) in events {
        let of_type = released.iter().chain(&added).filter(|(file, _)| file.split('.').next() == Some(name));
        let examples: Vec<Value> = of_type.map(|(_, text)| serde_json::from_str(text).expect("JSON")).collect();
        examples.iter().for_each(|example| assert_valid(&definitions, name, example, "tests/fixtures/events"));
        // Every field has an example, and a field can be omitted if and only if it is not required.
        let schema = &definitions[data];
        for field in fields(schema).into_iter().flat_map(Map::keys) {
            let example = examples.iter().find(|example| example.get(field).is_some());
            let mut without = example.unwrap_or_else(|| panic!("no example of {name} has {field}")).clone();
            without.as_object_mut().expect("an object").remove(field);
            let must = required(schema).contains(field.as_str());
            let reads = if Event::TYPES.contains(&name) {
                // A strategy can require further fields, which the schema does not express.
                if name == "UpdateRequested" {
                    without["strategy"] = Value::Null;
                }
                // These two are stored together or not at all.
                if field == "measuredUntil" {
                    without.as_object_mut().expect("an object").remove("measuredFrom");
                }
                Event::read(name, without).map(drop)
            } else {
                continue;
            };
            assert!(reads.is_err() == must, "{name}.{field}: {reads:?}, and the schema says {must}");
        }
    }
}

#[test]
fn stream_fixtures_match_the_schema() {
    let definitions = definitions();
    let directories = ["projections", "streams/725c8da", "streams/bd844a1f"];
    let streams = directories.map(|directory| files(&format!("tests/fixtures/{directory}"), ".jsonl")).concat();
    assert!(streams.len() > 20, "{} streams", streams.len());
    for (name, text) in streams {
        for line in text.lines() {
            let event: Value = serde_json::from_str(line).expect("JSON");
            assert_valid(&definitions, event["type"].as_str().expect("a type"), &event["data"], &name);
        }
    }
}

/// The tests of each list of options pass for an option that the sample leaves unset.
#[test]
fn the_sample_sets_every_option() {
    let sample = json!(Spec::with_every_option());
    for name in fields(&definitions()["Spec"]).expect("fields").keys() {
        assert!(!sample[name].is_null(), "`Spec::with_every_option` does not set {name}");
    }
}

#[test]
fn a_request_for_each_operation_and_option_is_valid_and_a_wrong_one_is_not() {
    let definitions = definitions();
    for spec in Operation::all().map(Spec::new).into_iter().chain([Spec::with_every_option()]) {
        let mut request = Value::Object(spec.request_fields());
        request["cluster"] = "prod".into();
        assert_valid(&definitions, "UpdateRequested", &request, "a spec");
        assert_valid(
            &definitions,
            "UpdateAccepted",
            &json!({ "clusterId": "", "request": request, "spec": spec }),
            "a spec",
        );
    }
    for wrong in [
        json!({ "cluster": "prod", "strategy": "ScavengeWithCapacity" }),
        json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade", "arguments": { "version": 24 } } }),
    ] {
        assert!(!violations(&definitions, &definitions["UpdateRequested"], &wrong, "").is_empty(), "{wrong}");
    }
}

#[test]
fn the_requests_in_the_manual_are_valid_and_show_every_operation() {
    let definitions = definitions();
    let mut operations = BTreeSet::new();
    for (page, text) in ["docs", "docs/how-to", "docs/reference"].into_iter().flat_map(|folder| files(folder, ".md")) {
        let objects = text.match_indices('{').map(|(at, _)| &text[at..]);
        for source in objects.filter(|source| source[1..].trim_start().starts_with("\"cluster\"")) {
            let request = serde_json::Deserializer::from_str(source).into_iter::<Value>().next();
            let mut request =
                request.and_then(Result::ok).unwrap_or_else(|| panic!("{page} has a request that is not valid JSON"));
            assert_valid(&definitions, "UpdateRequested", &request, &page);
            operations.insert(Spec::take(request.as_object_mut().unwrap()).expect(&page).operation.name());
        }
    }
    assert_eq!(operations, Operation::all().iter().map(|operation| operation.name()).collect());
}
