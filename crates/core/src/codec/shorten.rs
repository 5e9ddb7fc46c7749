//! Drops optional detail from an event that would be too large to read.
//!
//! That is passed checks, the ends of long messages, and some names of projections and subscription groups.

use serde_json::Value;

use super::limits::is_readable;
use super::{FREE_TEXT_MAX, event_data, truncate};
use crate::event::Event;

/// The fields that hold messages for people.
const MESSAGES: [&str; 7] = ["detail", "found", "leftIn", "output", "reason", "remedy", "wanted"];

impl Event {
    /// The event with as much of its optional detail as every release can read.
    pub fn within_limits(self) -> Self {
        self.shortened().unwrap_or(self)
    }

    /// `None` if the event fits as it is, or cannot be shortened.
    fn shortened(&self) -> Option<Self> {
        let mut data = event_data(self).ok()?;
        if is_readable(&data) {
            return None;
        }
        while !is_readable(&data) {
            if !drop_some_detail(&mut data) {
                return None;
            }
        }

        Event::read(self.type_name(), data).ok()
    }
}

/// Shortens the data in the first way that has an effect. Returns whether anything was dropped.
fn drop_some_detail(data: &mut Value) -> bool {
    drop_passed_checks(data) || cut_one_message(data) || drop_workloads(data)
}

fn drop_passed_checks(data: &mut Value) -> bool {
    let Some(Value::Array(checks)) = data.get_mut("checks") else { return false };
    let before = checks.len();
    checks.retain(|check| check["outcome"] != "passed");
    checks.len() < before
}

fn cut_one_message(data: &mut Value) -> bool {
    cut_if_message(data, false)
}

fn cut_if_message(value: &mut Value, is_message: bool) -> bool {
    match value {
        // The ellipsis adds one character.
        Value::String(text) if is_message && text.chars().count() > FREE_TEXT_MAX + 1 => {
            *text = truncate(text, FREE_TEXT_MAX);
            true
        }
        Value::Array(items) => items.iter_mut().any(|item| cut_if_message(item, is_message)),
        Value::Object(fields) => {
            fields.iter_mut().any(|(key, field)| cut_if_message(field, MESSAGES.contains(&key.as_str())))
        }
        _ => false,
    }
}

/// Drops a tenth of the longer list of names.
fn drop_workloads(data: &mut Value) -> bool {
    let count_of = |kind: &str| data["workloads"][kind]["names"].as_object().map_or(0, |names| names.len());
    let kind = if count_of("projections") > count_of("subscriptions") { "projections" } else { "subscriptions" };
    let count = count_of(kind);
    if count == 0 {
        return false;
    }

    let list = &mut data["workloads"][kind];
    let kept = list["names"].as_object().into_iter().flatten().take(count * 9 / 10);
    list["names"] = kept.map(|(name, state)| (name.clone(), state.clone())).collect();
    list["unverified"] = "there were too many to record, so some were not checked".into();
    true
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn within_limits(type_name: &str, data: Value) -> Value {
        let data = event_data(&Event::read(type_name, data).unwrap().within_limits()).unwrap();
        assert!(is_readable(&data));
        data
    }

    #[test]
    fn only_a_plan_that_is_too_large_loses_its_passed_checks() {
        for (passed, kept) in [(100, 101), (2_000, 1)] {
            let mut checks = vec![json!({ "code": "a", "found": "b", "outcome": "passed" }); passed];
            checks.push(json!({ "code": "c", "found": "d", "outcome": "failed" }));
            let plan = json!({ "voters": 3, "members": [], "order": [], "checks": checks, "digest": "e" });
            let checks = within_limits("UpdatePlanned", plan)["checks"].take();
            assert_eq!((checks.as_array().unwrap().len(), &checks[kept - 1]["code"]), (kept, &json!("c")));
        }
    }

    /// The event store's adapter then refuses it.
    #[test]
    fn an_event_without_optional_detail_stays_whole() {
        let order = vec!["esdb-1"; 11_000];
        let plan = json!({ "voters": 3, "members": [], "order": order, "checks": [], "digest": "e" });

        let data = event_data(&Event::read("UpdatePlanned", plan).unwrap().within_limits()).unwrap();
        assert!(!is_readable(&data));
        assert_eq!(data["order"], json!(order));
    }

    #[test]
    fn a_long_message_is_cut() {
        let parked = within_limits("UpdateParked", json!({ "code": "a", "found": ":,".repeat(9_000), "remedy": "b" }));
        assert_eq!(parked, json!({ "code": "a", "found": ":,".repeat(1_000) + "…", "remedy": "b" }));
    }
}
