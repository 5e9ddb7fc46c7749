//! Invariants of an update's history that hold despite worker crashes and event store outages.

use std::collections::BTreeMap;

use serde_json::Value;

pub fn is_end(event: &Value) -> bool {
    ["UpdateCompleted", "UpdateFailed", "UpdateCancelled", "UpdateRejected"].iter().any(|end| event["type"] == *end)
}

/// Each event's type and node, for a failure's message.
fn summary(history: &[Value]) -> Vec<String> {
    history.iter().map(|e| format!("{} {}", e["type"], e["data"]["node"])).collect()
}

/// Asserts that the update ended once and recorded no event twice. Returns each event type with its node.
pub fn assert_no_duplicates(history: &[Value]) -> Vec<(String, String)> {
    let shown = summary(history);
    assert_eq!(history.iter().filter(|e| is_end(e)).count(), 1, "{shown:#?}");

    let mut facts: BTreeMap<(String, String), usize> = BTreeMap::new();
    for event in history {
        let name = event["type"].as_str().unwrap();
        // Intents, delays and assignments may repeat after a takeover.
        let may_repeat = name.ends_with("Requested") || name == "StepDelayed" || name == "WorkerAssigned";
        if !may_repeat {
            *facts.entry((name.to_owned(), event["data"]["node"].to_string())).or_default() += 1;
        }
    }

    let twice: Vec<_> = facts.iter().filter(|(_, n)| **n > 1).collect();
    assert!(twice.is_empty(), "{twice:?}\n{shown:#?}");
    facts.into_keys().collect()
}

/// Asserts that the update completed, recorded no event twice, and stopped and started each node once.
pub fn assert_completed(history: &[Value]) {
    let facts = assert_no_duplicates(history);
    let shown = summary(history);

    let planned = history.iter().find(|e| e["type"] == "UpdatePlanned").expect("a plan");
    let nodes = planned["data"]["members"].as_array().unwrap().len();
    for fact in ["InstanceStopped", "TypeModified", "InstanceStarted", "NodeRejoined", "CaughtUp", "NodeUpdated"] {
        assert_eq!(facts.iter().filter(|(name, _)| name == fact).count(), nodes, "each node's {fact}\n{shown:#?}");
    }
    assert!(facts.iter().any(|(name, _)| name == "UpdateCompleted"), "{shown:#?}");
}
