//! Describes how a request differs from that of an unfinished update.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::event::{Spec, UpdateRequested};
use crate::store::tracked::Tracked;
use crate::views::short_seconds;

/// One line for each option that differs. Every field is compared, so a new one needs no change here.
pub(crate) fn differences(unfinished: &Tracked, request: &UpdateRequested) -> Vec<String> {
    let Some(stored) = &unfinished.state().request else { return Vec::new() };
    let mut lines = compare(&fields(&stored.comparable()), &fields(&request.comparable()));
    lines.extend(unfinished.history.update().request_mistakes().into_iter().map(|mistake| mistake.found));
    lines
}

/// Like [`differences`], for a request that replaces a booking, whose conditions and reason then matter too.
pub(crate) fn differences_with_conditions(booked: &Tracked, request: &UpdateRequested) -> Vec<String> {
    let Some(stored) = &booked.state().request else { return Vec::new() };
    let shown = |request: &UpdateRequested| fields(&UpdateRequested { by: None, supersedes: None, ..request.clone() });
    compare(&shown(stored), &shown(request))
}

fn compare(old: &BTreeMap<String, Value>, new: &BTreeMap<String, Value>) -> Vec<String> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();

    let mut lines = Vec::new();
    for name in names {
        if old.get(name) != new.get(name) {
            let old_text = value_text(name, old.get(name).unwrap_or(&Value::Null));
            let new_text = value_text(name, new.get(name).unwrap_or(&Value::Null));
            lines.push(format!("{}: {old_text} in that update, {new_text} in this command", option(name)));
        }
    }
    lines
}

/// Flattens a request and its spec to one field for each option.
fn fields(request: &UpdateRequested) -> BTreeMap<String, Value> {
    let mut spec = json!(request.spec);
    let mut request = json!(UpdateRequested { spec: Spec::default(), ..request.clone() });
    request["strategy"] = Value::Null;

    let operation = spec["operation"].take();
    let probe = spec["probe"].take();
    spec["maxWriteGapSeconds"] = probe["maxWriteGapSeconds"].clone();
    spec["probe"] = if probe.is_object() { Value::Bool(true) } else { Value::Null };
    let canary = spec["canary"].take();
    spec["canarySeconds"] = canary["seconds"].clone();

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

    let mut option = String::from("--");
    for c in name.chars() {
        if c.is_ascii_uppercase() {
            option.push('-');
        }
        option.push(c.to_ascii_lowercase());
    }
    option
}

fn value_text(field: &str, value: &Value) -> String {
    match value {
        Value::Null => "not set".into(),
        Value::Bool(true) => "set".into(),
        Value::String(word) => word.clone(),
        Value::Array(items) if !items.is_empty() => {
            Vec::from_iter(items.iter().map(|item| value_text("", item))).join(",")
        }
        Value::Object(_) if field == "window" => {
            ["cron", "minutes", "timeZone"].map(|key| value_text("", &value[key])).join("/")
        }
        Value::Object(pairs) => {
            Vec::from_iter(pairs.iter().map(|(key, value)| format!("{key}={}", value_text("", value)))).join(",")
        }
        _ if field.ends_with("Seconds") => match value.as_f64() {
            Some(seconds) if seconds % 60.0 == 0.0 => short_seconds(seconds),
            // Rounding could hide the difference.
            Some(seconds) => format!("{seconds}s"),
            None => value.to_string(),
        },
        _ => value.to_string(),
    }
}
