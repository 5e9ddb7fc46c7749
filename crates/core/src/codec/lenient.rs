//! Lenient parsing of handwritten commands. It accepts surrounding whitespace, upper-case instance types, quoted
//! numbers and similar variations. If a value is still invalid, the error names its field.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::domain::ids::UPDATE_PREFIX;
use crate::domain::words::{comma_list, json_error, json_type, list_items, quoted_json, trimmed};
use crate::event::Event;

/// Fields that are not normalized: free text, and node names, which come from EC2 tags and may contain anything.
const VERBATIM_FIELDS: [&str; 5] = ["by", "why", "node", "nodes", "resumes"];

/// Fields that hold instance types, which EC2 spells in lower case.
const INSTANCE_TYPE_FIELDS: [&str; 3] = ["targetInstanceType", "fallbackTypes", "TargetInstanceType"];

/// The enumerated values of all fields other than `strategy`.
const ENUM_VALUES: [&str; 7] =
    ["rollBackNode", "rollBackAll", "hold", "reboot", "beforeLeader", "afterFirst", "eachNode"];

/// Parses a command's JSON document leniently.
///
/// # Errors
/// Returns a message with the invalid field, its value and the expected type.
pub fn read_meant<T: DeserializeOwned>(document: Value) -> Result<T, String> {
    read(document, serde_json::from_value)
}

/// Parses the data of a stored command leniently.
pub(super) fn command(type_name: &str, data: Value) -> Result<Event, String> {
    read(data, |data| Event::read(type_name, data))
}

fn read<T>(document: Value, parse: impl Fn(Value) -> Result<T, serde_json::Error>) -> Result<T, String> {
    let Value::Object(mut fields) = document else { return parse(document).map_err(|e| json_error(&e)) };
    for (name, value) in &mut fields {
        normalize(name, value);
    }
    let first_error = match parse(Value::Object(fields.clone())) {
        Ok(read) => return Ok(read),
        Err(error) => error.to_string(),
    };

    // Each field is parsed alone, which fails because the other fields are missing. Ignore that particular error.
    let error_of = |fields: Map<String, Value>| parse(Value::Object(fields)).err().map(|e| e.to_string());
    let missing_fields_error = error_of(Map::new());
    let field_error = |name: &str, value: &Value| {
        let error = error_of(Map::from_iter([(name.to_owned(), value.clone())]));
        if error == missing_fields_error { None } else { error }
    };

    for (name, value) in &mut fields {
        let Some(problem) = field_error(name, value) else { continue };
        match alternatives(value).into_iter().find(|alternative| field_error(name, alternative).is_none()) {
            Some(alternative) => *value = alternative,
            None => return Err(format!("`{name}` is {}: {}", quoted_json(value), expected(name, &problem))),
        }
    }
    parse(Value::Object(fields)).map_err(|_| first_error)
}

fn normalize(name: &str, value: &mut Value) {
    if VERBATIM_FIELDS.contains(&name) {
        return;
    }
    match value {
        Value::String(text) => {
            let trimmed = trimmed(text);
            let is_instance_type = INSTANCE_TYPE_FIELDS.contains(&name);
            *text = if is_instance_type { lowercase_types(trimmed) } else { trimmed.to_owned() };
            if is_instance_type && text.is_empty() {
                *value = Value::Null;
            }
        }
        Value::Array(items) => {
            for item in items.iter_mut().filter(|item| item.is_string()) {
                normalize(name, item);
            }
        }
        _ => {}
    }
}

/// Converts instance types to lower case and preserves node names, as in `m6i.xlarge,ESDB-4=m6i.large`.
fn lowercase_types(types: &str) -> String {
    let each = list_items(types).into_iter().map(|part| match part.rsplit_once('=') {
        Some((node, of_node)) => format!("{node}={}", of_node.to_lowercase()),
        None => part.to_lowercase(),
    });
    comma_list(each)
}

/// The alternative interpretations of a value.
fn alternatives(value: &Value) -> Vec<Value> {
    match value {
        Value::String(text) => {
            let scalar =
                serde_json::from_str(&text.to_lowercase()).ok().filter(|v: &Value| v.is_number() || v.is_boolean());
            let id = text.strip_prefix(UPDATE_PREFIX).map(Value::from);
            [scalar, enum_value(text), id, as_list(text)].into_iter().flatten().collect()
        }
        Value::Array(items) => {
            let interpret = |item: &Value| item.as_str().and_then(enum_value).unwrap_or_else(|| item.clone());
            vec![items.iter().map(interpret).collect()]
        }
        _ => Vec::new(),
    }
}

/// Reads a comma-separated list as an array. Returns `None` if it has no items.
fn as_list(text: &str) -> Option<Value> {
    let items: Vec<Value> = list_items(text)
        .iter()
        .map(|item| item.trim())
        .filter(|item| !item.is_empty())
        .map(|item| enum_value(item).unwrap_or_else(|| item.into()))
        .collect();
    (!items.is_empty()).then_some(Value::Array(items))
}

/// Finds the enumerated value that matches `text`, ignoring case and separators.
fn enum_value(text: &str) -> Option<Value> {
    let plain = |text: &str| text.replace(['-', '_', ' '], "").to_lowercase();
    let mut values = ENUM_VALUES.iter();
    values.find(|enum_value| plain(enum_value) == plain(text)).map(|enum_value| Value::from(*enum_value))
}

/// What a field must contain. serde reports that only as a message with Rust type names, which are translated here.
fn expected(field: &str, error: &str) -> String {
    if ["notBefore", "until"].contains(&field) {
        return "expected a valid date and time with a UTC offset, such as 2026-01-31T02:00:00Z".into();
    }
    let Some((_, wanted)) = error.rsplit_once("expected ") else { return error.to_owned() };
    format!("expected {}", json_type(wanted))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::event::UpdateRequested;

    fn request(more: Value) -> Result<Value, String> {
        let mut document = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" });
        document.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        read_meant::<UpdateRequested>(document).map(|request| serde_json::to_value(request).unwrap())
    }

    #[test]
    fn an_unknown_strategy_is_refused_with_all_valid_ones() {
        let error = request(json!({ "strategy": "reboot" })).unwrap_err();
        assert!(error.contains("`Ec2InstanceRestart`, `Ec2InstanceReboot`, `Command` or `Scavenge`"), "{error}");
    }

    #[test]
    fn variations_in_spelling_are_accepted() {
        let id = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";
        let table = [
            (json!({ "targetInstanceType": "M6I.XLARGE " }), json!({})),
            (json!({ "cluster": " prod\u{200b}\n" }), json!({})),
            (json!({ "dwellSeconds": "5" }), json!({ "dwellSeconds": 5 })),
            (json!({ "acceptDowntime": "True" }), json!({ "acceptDowntime": true })),
            (json!({ "onFailure": "rollback_all" }), json!({ "onFailure": "rollBackAll" })),
            (json!({ "gates": "before-leader, eachNode" }), json!({ "gates": ["beforeLeader", "eachNode"] })),
            (json!({ "nodes": "esdb-2,esdb-3" }), json!({ "nodes": ["esdb-2", "esdb-3"] })),
            (json!({ "fallbackTypes": [" R6I.large"] }), json!({ "fallbackTypes": ["r6i.large"] })),
            (json!({ "supersedes": format!("clusterUpdate-{id}") }), json!({ "supersedes": id })),
            (json!({ "notBefore": " 2026-01-31T02:00:00Z" }), json!({ "notBefore": "2026-01-31T02:00:00Z" })),
        ];
        for (typed, proper) in table {
            assert_eq!(request(typed.clone()), request(proper), "{typed}");
        }
        assert_eq!(request(json!({ "why": " M6I " })).unwrap()["why"], " M6I ", "free text is preserved");
        assert_eq!(request(json!({ "targetInstanceType": " " })).unwrap().get("targetInstanceType"), None);
    }

    #[test]
    fn an_invalid_field_is_named() {
        let table = [
            (json!({ "dwellSeconds": "soon" }), "`dwellSeconds` is \"soon\": expected a number"),
            (json!({ "cluster": 7 }), "`cluster` is 7: expected a string"),
            (json!({ "gates": "never" }), "`gates` is \"never\": expected a list"),
            (json!({ "gates": ["never"] }), "`gates` is [\"never\"]: expected one of `beforeLeader`, "),
            (json!({ "nodes": "" }), "`nodes` is \"\": expected a list"),
            (json!({ "window": {} }), "`window` is {}: missing field `cron`"),
            (json!({ "window": "0 2 * * *" }), "`window` is \"0 2 * * *\": expected an object with cron"),
            (json!({ "dwellSeconds": "x", "nodeTimeoutSeconds": "x" }), "`dwellSeconds` is \"x\""),
            (
                json!({ "notBefore": "2027-01-31 02:00 UTC" }),
                "`notBefore` is \"2027-01-31 02:00 UTC\": expected a valid date",
            ),
            (json!({ "supersedes": "6f1c" }), "`supersedes` is \"6f1c\": "),
        ];
        for (typed, expected) in table {
            let error = request(typed.clone()).unwrap_err();
            assert!(error.starts_with(expected), "{typed}: {error}");
        }
        assert_eq!(read_meant::<UpdateRequested>(json!({})).unwrap_err(), "missing field `cluster`");
        let retry = |data: Value| command("RetryRequested", data);
        assert_eq!(retry(json!({ "answers": "7" })), retry(json!({ "answers": 7 })));
        assert_eq!(retry(json!({ "why": "x" })).unwrap_err(), "missing field `answers`");
    }
}
