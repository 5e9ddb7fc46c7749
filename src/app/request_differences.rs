//! Describes how a request differs from that of an unfinished update.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::aggregate::Spec;
use crate::app::tracked::Tracked;
use crate::update::event::UpdateRequested;
use crate::views::short_seconds;

/// One line for each option that differs. Every field is compared, so a new one needs no change here.
pub(crate) fn differences(unfinished: &Tracked, request: &UpdateRequested, spec: &Spec) -> Vec<String> {
    let Some(stored) = &unfinished.state().request else { return Vec::new() };
    let (old, new) = (fields(stored, unfinished.history.update().spec()), fields(request, spec));
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let line = |name: &String| {
        let [old, new] = [&old, &new].map(|fields| text(name, fields.get(name).unwrap_or(&Value::Null)));
        format!("{}: {old} in that update, {new} in this command", option(name))
    };
    let mistakes = unfinished.history.update().request_mistakes().into_iter().map(|mistake| mistake.found);
    names.into_iter().filter(|name| old.get(*name) != new.get(*name)).map(line).chain(mistakes).collect()
}

fn fields(request: &UpdateRequested, spec: &Spec) -> BTreeMap<String, Value> {
    let (mut request, mut spec) = (json!(request.comparable()), json!(spec));
    let (operation, limit) = (spec["operation"].take(), spec["probe"].get("maxWriteGapSeconds").cloned());
    (request["strategy"], spec["maxWriteGapSeconds"]) = (Value::Null, json!(limit));
    spec["probe"] = json!(spec["probe"].is_object().then_some(true));
    spec["canarySeconds"] = spec["canary"].take()["seconds"].clone();
    [request, spec, operation].iter().filter_map(Value::as_object).flat_map(Clone::clone).collect()
}

/// The option that sets a field.
fn option(field: &str) -> String {
    let name = match field {
        "rollbackOf" => return "rollback of".into(),
        "name" => "strategy",
        "command" => "run",
        "arguments" => "argument",
        "targetInstanceType" => "targetType",
        "supersedes" => "supersede",
        _ => field.trim_end_matches("Seconds").trim_end_matches("Percent"),
    };
    let kebab = |c: char| c.is_ascii_uppercase().then_some('-').into_iter().chain([c.to_ascii_lowercase()]);
    "--".chars().chain(name.chars().flat_map(kebab)).collect()
}

fn text(field: &str, value: &Value) -> String {
    match value {
        Value::Null => "not set".into(),
        Value::Bool(true) => "set".into(),
        Value::String(word) => word.clone(),
        Value::Array(items) if !items.is_empty() => Vec::from_iter(items.iter().map(|item| text("", item))).join(","),
        Value::Object(_) if field == "window" => {
            ["cron", "minutes", "timeZone"].map(|key| text("", &value[key])).join("/")
        }
        Value::Object(pairs) => {
            Vec::from_iter(pairs.iter().map(|(key, value)| format!("{key}={}", text("", value)))).join(",")
        }
        _ => match value.as_f64().filter(|_| field.ends_with("Seconds")) {
            Some(seconds) if seconds % 60.0 == 0.0 => short_seconds(seconds),
            // Rounding could hide the difference.
            Some(seconds) => format!("{seconds}s"),
            None => value.to_string(),
        },
    }
}
