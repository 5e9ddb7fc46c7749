//! Generates the schemas of `openapi.json` from the Rust types, and tests that the file is current. Its other parts are
//! written by hand.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::{bookings, cache, follow_up, freeze, plan, problem, routes, start, steer, view};
use crate::event::{Operation, Reason};
use crate::lifecycle::state::Verdict;
use crate::update::Warning;
use crate::views::update_state::UpdateState;
use crate::views::{attention, members, notice, operator_actions, progress, steps, trouble, why};
use crate::worker::Freeze;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/serve/openapi.json");
const REFRESH: &str = "ESDB_ROLLOUT_REFRESH_DOCS=1 cargo most --lib schema";

/// The types that have a name in the document. All others are inlined.
struct Schemas {
    generator: SchemaGenerator,
    /// The name in the document, by the generator's reference.
    names: BTreeMap<String, &'static str>,
}

impl Schemas {
    fn new(settings: SchemaSettings) -> Self {
        Self { generator: settings.into_generator(), names: BTreeMap::new() }
    }

    fn with<T: JsonSchema>(mut self, name: &'static str) -> Self {
        let reference = self.generator.subschema_for::<T>().to_value();
        self.names.insert(reference["$ref"].as_str().expect("a definition").to_owned(), name);
        self
    }

    fn finish(self) -> Value {
        self.names.iter().map(|(reference, name)| (*name, self.simplified(self.definition(reference)))).collect()
    }

    fn definition(&self, reference: &str) -> &Value {
        &self.generator.definitions()[reference.trim_start_matches("#/$defs/")]
    }

    /// Rewrites a schema in the plain forms that generators of clients understand.
    fn simplified(&self, schema: &Value) -> Value {
        let Some(fields) = schema.as_object() else { return schema.clone() };
        let mut simple = json!({});
        if let Some(reference) = schema["$ref"].as_str() {
            simple = match self.names.get(reference) {
                Some(name) => json!({ "$ref": format!("#/components/schemas/{name}") }),
                None => self.simplified(self.definition(reference)),
            };
        }

        for (key, value) in fields {
            match key.as_str() {
                "$ref" | "oneOf" | "anyOf" => {}
                "const" => simple["enum"] = json!([value]),
                "description" => simple[key] = value.as_str().map(|text| text.replace('\n', " ")).into(),
                // Releases add properties to responses.
                "additionalProperties" if *value == false && self.generator.contract().is_serialize() => {}
                "items" | "additionalProperties" => simple[key] = self.simplified(value),
                "properties" => {
                    for (name, property) in value.as_object().expect("properties") {
                        simple[key][name] = self.property(property, list(&schema["required"]).contains(&json!(name)));
                    }
                }
                _ => simple[key] = value.clone(),
            }
        }

        let variants = Vec::from_iter(list(&schema["oneOf"]).iter().map(|variant| self.simplified(variant)));
        add_variants(&mut simple, &variants);
        if let [value, _null] = &list(&schema["anyOf"])[..] {
            add_nullable(&mut simple, self.simplified(value));
        }
        simple
    }

    /// An optional property is omitted, and never null.
    fn property(&self, schema: &Value, is_required: bool) -> Value {
        let mut schema = schema.clone();
        if !is_required && let Some(fields) = schema.as_object_mut() {
            if let Some(mut alternatives) = fields.remove("anyOf") {
                fields.append(alternatives[0].as_object_mut().expect("a schema"));
            }
            if let Some(Value::Array(types)) = fields.get("type") {
                fields["type"] = types[0].clone();
            }
            fields.retain(|key, value| key != "default" || !value.is_null());
        }
        self.simplified(&schema)
    }
}

fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}

fn extend(values: &mut Value, more: &Value) {
    *values = [list(values), list(more)].concat().into();
}

/// Merges the variants of an enum into one list of values, or into one object with the properties of all.
fn add_variants(schema: &mut Value, variants: &[Value]) {
    let Some(first) = variants.first() else { return };
    schema["type"] = first["type"].clone();
    for variant in variants {
        if variant["enum"].is_array() {
            extend(&mut schema["enum"], &variant["enum"]);
        }
        for (name, property) in variant["properties"].as_object().into_iter().flatten() {
            match &mut schema["properties"][name] {
                known @ Value::Null => *known = property.clone(),
                tag if property["enum"].is_array() => extend(&mut tag["enum"], &property["enum"]),
                _ => {}
            }
        }
    }

    let mut common = list(&first["required"]);
    common.retain(|name| variants.iter().all(|variant| list(&variant["required"]).contains(name)));
    if !common.is_empty() {
        extend(&mut schema["required"], &common.into());
    }
}

/// Lets `schema` be either `value` or null.
fn add_nullable(schema: &mut Value, mut value: Value) {
    if value.get("$ref").is_some() {
        schema["anyOf"] = json!([value, { "type": "null" }]);
        return;
    }

    value["type"] = json!([value["type"], "null"]);
    if value["enum"].is_array() {
        extend(&mut value["enum"], &json!([null]));
    }
    for (key, part) in value.as_object().expect("a schema") {
        if schema.get(key).is_none() {
            schema[key] = part.clone();
        }
    }
}

fn properties<'a>(schemas: &'a mut Value, name: &str) -> &'a mut Map<String, Value> {
    schemas[name]["properties"].as_object_mut().expect("properties")
}

fn requests() -> Value {
    let mut schemas = Schemas::new(SchemaSettings::draft2020_12().for_deserialize())
        .with::<start::StartBody>("Request")
        .with::<steer::SteeringBody>("Asked")
        .with::<follow_up::RetryPlanBody>("RetryPlanRequest")
        .with::<bookings::MoveBody>("AskedToMove")
        .with::<freeze::FreezeBody>("AskedToFreeze")
        .finish();

    // These differ from a stored request.
    schemas["Request"]["required"] = json!([]);
    schemas["Request"]["additionalProperties"] = false.into();
    let request = properties(&mut schemas, "Request");
    request.remove("rollbackOf");
    for (name, description) in [
        ("cluster", "The cluster's name. Optional if only one cluster is configured."),
        ("by", "Ignored. The token's name is recorded as the requester."),
        ("why", "The reason to record in the history. Required with `waive`."),
    ] {
        request[name]["description"] = description.into();
    }

    // The schema of a stored request has no limits, because a rejected request is stored too.
    for (object, name, minimum, maximum) in [
        ("scavenge", "throttlePercent", 1.0, 100.0),
        ("probe", "maxWriteGapSeconds", 0.1, 3600.0),
        ("canary", "seconds", 5.0, 86400.0),
    ] {
        request[object]["properties"][name]["minimum"] = minimum.into();
        request[object]["properties"][name]["maximum"] = maximum.into();
    }
    schemas
}

fn responses() -> Value {
    let mut schemas = Schemas::new(SchemaSettings::draft2020_12().for_serialize())
        .with::<problem::ApiProblem>("Problem")
        .with::<routes::Clusters>("Clusters")
        .with::<view::ClusterView>("Cluster")
        .with::<attention::AttentionItem>("AttentionItem")
        .with::<bookings::BookingView>("Booking")
        .with::<view::NodeView>("Node")
        .with::<view::OutOfService>("OutOfService")
        .with::<routes::Updates>("Updates")
        .with::<cache::Summary>("Summary")
        .with::<view::UpdateView>("Update")
        .with::<progress::NodeProgress>("UpdatedNode")
        .with::<why::Why>("Waiting")
        .with::<trouble::Trouble>("Trouble")
        .with::<progress::LiveWaiver>("Waiver")
        .with::<crate::views::origins::Takeover>("Takeover")
        .with::<Reason>("Reason")
        .with::<view::EventView>("Fact")
        .with::<steer::Written>("Written")
        .with::<start::Started>("Started")
        .with::<Freeze>("Freeze")
        .with::<freeze::Frozen>("Frozen")
        .with::<plan::Plan>("Plan")
        .with::<Operation>("Operation")
        .with::<Warning>("Warning")
        .with::<steps::Step>("NextStep")
        .with::<operator_actions::OperatorAction>("OperatorAction")
        .with::<notice::Notice>("Notice")
        .with::<members::Member>("Member")
        .finish();

    // An entry of the list may also be unreadable.
    let words = Schemas::new(SchemaSettings::draft2020_12()).with::<Verdict>("verdict").with::<UpdateState>("state");
    for (name, schema) in words.finish().as_object().expect("schemas") {
        let mut values = schema["enum"].clone();
        extend(&mut values, &json!([cache::UNREADABLE]));
        properties(&mut schemas, "Summary")[name]["enum"] = values;
    }

    let action = &mut properties(&mut schemas, "NextStep")["action"];
    *action = json!({ "type": "string", "description": "Later releases may add actions.", "examples": action["enum"] });
    schemas
}

#[test]
fn the_document_has_the_schemas_of_the_types() {
    let mut schemas = Map::new();
    for mut part in [requests(), responses()] {
        schemas.append(part.as_object_mut().expect("schemas"));
    }

    let committed = std::fs::read_to_string(FILE).expect("the document");
    let mut document: Value = serde_json::from_str(&committed).expect("JSON");
    document["components"]["schemas"] = schemas.into();
    let generated = serde_json::to_string_pretty(&document).expect("JSON") + "\n";

    if std::env::var_os("ESDB_ROLLOUT_REFRESH_DOCS").is_some() {
        std::fs::write(FILE, generated).expect("the document is written");
    } else {
        assert!(committed == generated, "openapi.json is out of date; refresh it: {REFRESH}");
    }
}
