//! Completes the schema of a stored request with every strategy.

use schemars::SchemaGenerator;
use serde_json::{Value, json};

use super::Definitions;
use crate::event::{Operation, WITH_OPTIONS};

/// The generator's definitions, with every strategy.
pub(super) fn extended(mut generator: SchemaGenerator) -> Definitions {
    let mut all = Value::Object(generator.take_definitions(true));
    // The field stays in the schema, because stored requests may contain it.
    all["UpdateRequested"]["properties"]["replicasTogether"] = json!({
        "description": "Not supported: a request that sets this to `true` is refused.",
        "deprecated": true,
        "type": ["boolean", "null"],
    });
    let strategies = strategies(&all["Operation"]);
    all["Strategy"]["oneOf"] = strategies;
    serde_json::from_value(all).expect("an object")
}

/// The combinations of the suffixes that stand for one option each.
fn suffixes_of_options(operation: &Operation) -> Vec<String> {
    let allowed = [
        ("WithCapacity", operation.stops_the_instance()),
        ("WithProbe", true),
        ("WithCanary", *operation == Operation::Resize),
        ("WithConditions", true),
    ];

    let mut combinations = vec![String::new()];
    for (suffix, _) in allowed.into_iter().filter(|(_, is_allowed)| *is_allowed) {
        combinations.extend(combinations.clone().into_iter().map(|earlier| earlier + suffix));
    }
    combinations.split_off(1)
}

/// Every value of `strategy`, with its operation's description.
fn strategies(operation_schema: &Value) -> Value {
    let mut strategies = Vec::new();
    for variant in operation_schema["oneOf"].as_array().expect("variants") {
        let name = &variant["properties"]["name"]["const"];
        let operation = Operation::all().into_iter().find(|operation| name == operation.name());
        let operation = operation.unwrap_or_else(|| panic!("`Operation::all` lacks {name}"));

        let strategy = |suffix: &str, remark: &str| {
            let value = format!("{}{suffix}", operation.strategy_name());
            json!({ "const": value, "description": format!("{}{remark}", super::description(variant)), "type": "string" })
        };
        strategies.push(strategy("", ""));
        strategies.push(strategy(WITH_OPTIONS, " A worker rejects the request if it does not know one of its fields."));
        for suffix in suffixes_of_options(&operation) {
            strategies.push(strategy(&suffix, " Each suffix stands for an option."));
        }
    }
    strategies.into()
}
