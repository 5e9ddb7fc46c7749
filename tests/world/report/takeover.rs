//! The report of an update whose worker was killed.

use std::time::Duration;

use super::*;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};

/// Adds a takeover 47 s after the first event of this type. A command that is stored meanwhile shows no worker.
fn killed_after(name: &str, event_type: &str) -> Vec<Value> {
    let mut events = recorded(name);
    let rest = events.split_off(positions(&events, event_type)[0] + 1);
    let delayed = |mut event: Value, seconds| {
        if let Some(at) = event["metadata"]["at"].as_str() {
            event["metadata"]["at"] = json!(at.parse::<jiff::Timestamp>().unwrap() + Duration::from_secs(seconds));
        }
        event
    };

    let metadata = events.last().unwrap()["metadata"].clone();
    for (event_type, data, seconds) in [
        ("PauseRequested", json!({ "by": "apply", "why": "recovering (operator ann)" }), 30),
        ("WorkerAssigned", json!({ "worker": "w2", "incarnation": Uuid::from_u128(7), "reason": "silent" }), 47),
    ] {
        events.push(delayed(json!({ "type": event_type, "data": data, "metadata": metadata }), seconds));
    }

    let until_the_next_node = rest.into_iter().take_while(|event| event["type"] != "NodeSelected");
    events.extend(until_the_next_node.map(|event| delayed(event, 47)));
    events
}

/// The phases of the first node.
fn first_phases(html: &str) -> String {
    read(between(html, "<ul class=\"phases\">", "</ul>"))
}

#[test]
fn the_time_without_a_worker_belongs_to_no_phase() {
    let undisturbed = first_phases(&report(&recorded("completed")));
    for (event_type, phase) in [("InstanceStopRequested", "stop"), ("NodeRejoined", "catch up")] {
        let html = report(&killed_after("completed", event_type));
        assert_eq!(first_phases(&html), undisturbed.replace(phase, &format!("no worker for up to 47s\n{phase}")));
        let text = read(&html);
        assert!(text.contains("No worker was active (up to 47s)"), "{text}");
        assert!(text.contains("58s out of service"), "{text}");
    }
}

#[test]
fn a_gap_is_shown_before_another_worker_takes_over() {
    let events = recorded("completed");
    let history = history(&events[..=positions(&events, "InstanceStopRequested")[0]]);
    let at = history.recorded().last().unwrap().at + Duration::from_secs(47);
    let phases = |silent| {
        let mut heard = LiveObservations::default();
        heard.silent = silent;
        first_phases(&render(
            &UpdateStatus::in_history(UpdateId(Uuid::nil()), &history, &heard, at),
            &history,
            at,
            None,
        ))
    };
    assert_eq!(phases(None), "stop 47s\n");
    assert_eq!(phases(Some(45.0)), "no worker for up to 47s\n");
}

#[test]
fn a_wait_for_an_approval_is_no_gap() {
    let mut events = killed_after("steered", "ApprovalAwaited");
    events.truncate(positions(&events, "WorkerAssigned")[1] + 1);
    let text = read(&report(&events));
    assert!(text.contains("w2 took over"), "{text}");
    assert!(!text.contains("No worker was active"), "{text}");
}

#[test]
fn apply_is_not_named_as_an_operator() {
    let text = read(&report(&killed_after("completed", "InstanceStopRequested")));
    assert!(text.contains("The update was paused: recovering (operator ann)"), "{text}");
    assert!(!text.contains("apply paused"), "{text}");
}
