//! What the status and the report say about recorded updates.

use std::time::Duration;

use esdb_rollout::domain::availability::{ClusterPoll, PolledNode};
use esdb_rollout::event::{Event, RollbackRequested};
use esdb_rollout::report::timeline;
use esdb_rollout::sim::model::Fault;
use esdb_rollout::views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_store::reads::read_history;
use regex_lite::Regex;

use super::*;

/// A recorded update, up to its first event of this type.
fn until(name: &str, event_type: &str) -> Vec<Value> {
    let events = recorded(name);
    events[..=positions(&events, event_type)[0]].to_vec()
}

/// Appends an event, with the metadata of the last one.
fn and(mut events: Vec<Value>, event_type: &str, data: Value) -> Vec<Value> {
    events.push(json!({ "type": event_type, "data": data, "metadata": events.last().unwrap()["metadata"] }));
    events
}

/// The status five seconds after the last event.
fn status_with(events: &[Value], heard: &LiveObservations) -> UpdateStatus {
    let history = history(events);
    let update = UpdateId::from_stream(&StreamName::from(STREAM)).unwrap();
    UpdateStatus::in_history(update, &history, heard, history.state().last_at.unwrap() + Duration::from_secs(5))
}

pub(super) fn status(events: &[Value]) -> UpdateStatus {
    status_with(events, &LiveObservations::default())
}

#[test]
fn each_state_has_one_word_in_the_terminal_the_report_and_json() {
    let requested = until("completed", "UpdateRequested");
    let planned = until("completed", "UpdatePlanned");
    let mut scheduled = until("completed", "WorkerAssigned");
    scheduled[0]["data"]["notBefore"] = json!("2036-01-05T00:00:00Z");
    let delay = |reason: &str| json!({ "step": "between nodes", "reason": reason, "detail": "x" });
    let mut wrong = Vec::new();

    // The events, the word for their state, and the verdict in the JSON.
    for (events, word, verdict) in [
        (requested.clone(), "queued", "running"),
        (and(requested, "CancelRequested", json!({})), "cancelled", "running"),
        (scheduled, "scheduled", "running"),
        (and(planned.clone(), "StepDelayed", delay("windowClosed")), "scheduled", "running"),
        (and(planned, "StepDelayed", delay("frozen")), "waiting", "running"),
        (and(until("completed", "NodeUpdated"), "StepDelayed", delay("windowClosed")), "waiting", "running"),
        (until("completed", "InstanceStopped"), "running", "running"),
        (until("steered", "ApprovalAwaited"), "waiting", "parked"),
        (until("paused-and-cancelled", "UpdatePaused"), "pausing", "running"),
        (and(until("completed", "NodeUpdated"), "PauseRequested", json!({})), "paused", "running"),
        (until("changed-by-others", "UpdatePaused"), "paused", "parked"),
        (until("held-and-retried", "UpdateParked"), "parked", "parked"),
        (recorded("rolled-back-on-request"), "rolled back", "cancelled"),
        (recorded("superseded"), "superseded", "cancelled"),
    ] {
        let status = status(&events);
        let report = read(&report(&events)).to_lowercase();
        let headline = status.progress.headline();
        let json = json!(status);

        let headline_has_word = headline.contains(&format!(": {word}")) && !headline.contains(", paused");
        let report_has_word = report.contains(&format!("result\n{word}"));

        // The JSON has no state of its own for a pause that waits for a node.
        let json_word = if word == "pausing" { "paused" } else { word };
        let json_has_word = json["state"] == json_word;

        let has_waiting_line = status.to_string().contains("\nwaiting: ");
        let needs_waiting_line = word == "waiting" && status.problem().is_none();

        if !headline_has_word || !report_has_word || !json_has_word || has_waiting_line != needs_waiting_line {
            wrong.push(format!("{word}: {headline}"));
        }
        assert_eq!(json["verdict"], verdict, "{word}");
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_node_that_somebody_else_resized_is_not_called_rolled_back() {
    let events = until("changed-by-others", "UpdatePaused");
    for text in [status(&events).to_string(), read(between(&report(&events), "</header>", "<h2 id=\"checks\">"))] {
        assert!(!text.contains("rolledBack"), "{text}");
        assert!(!text.contains("rolled back"), "{text}");
        assert!(text.contains("changed externally"), "{text}");
    }
    assert!(json!(status(&events))["nodes"].to_string().contains(r#""phase":"rolledBack""#));
}

#[test]
fn a_rollback_shows_the_types_in_its_own_direction() {
    let text = status(&until("rolled-back-on-request", "NodeRolledBack")).to_string();
    assert!(!text.contains("  updated"), "{text}");
    assert!(text.contains("m6i.xlarge → m6i.large"), "{text}");
    assert!(!text.contains("→ m6i.xlarge"), "{text}");
}

#[test]
fn an_observer_that_reaches_nothing_suspects_its_own_network() {
    let events = until("completed", "InstanceStopped");
    let history = history(&events);
    let mut poll = ClusterPoll::default();
    let members = &history.state().plan.as_ref().unwrap().members;
    poll.nodes = members.iter().map(|member| PolledNode::silent(member.address.clone())).collect();
    let heard = LiveObservations::with_store_away(Duration::from_secs(70)).with_poll(history.state(), Some(&poll));

    let notices = status_with(&events, &heard).status.notices;
    let about_the_network = notices.iter().filter(|n| n.remedy.as_ref().is_some_and(|remedy| remedy.contains("VPN")));
    assert_eq!(Vec::from_iter(about_the_network.map(|n| &n.code)), ["storeAway", "nodeUnreachable"], "{notices:#?}");
}

#[test]
fn an_outage_that_a_worker_found_at_its_first_poll_has_a_minimum_length() {
    let worker = json!({ "worker": "w2", "incarnation": Uuid::from_u128(7), "reason": "silent" });
    let watched = until("completed", "NodeUpdated");
    let taken_over = and(watched.clone(), "WorkerAssigned", worker);

    for (events, is_minimum) in [(until("completed", "UpdatePlanned"), true), (taken_over, true), (watched, false)] {
        let since = history(&events).state().last_at.unwrap();
        let down = and(events, "MemberDown", json!({ "node": "esdb-2", "since": since }));
        let up = and(down.clone(), "MemberUp", json!({ "node": "esdb-2", "until": since + Duration::from_secs(5) }));

        let length = if is_minimum { "at least 5s" } else { "5s" };
        assert!(status(&down).to_string().contains(&format!("esdb-2 is DOWN ({length})")), "{}", status(&down));
        assert!(status(&up).to_string().contains(&format!("esdb-2 was down for {length}")), "{}", status(&up));
    }
}

#[test]
fn resume_is_advised_with_the_change_that_it_accepts_even_if_the_worker_is_dead() {
    let events = until("changed-by-others", "UpdatePaused");
    let change = events.last().unwrap()["data"]["why"].as_str().unwrap();
    for silent in [None, Some(60.0)] {
        let mut heard = LiveObservations::default();
        heard.silent = silent;
        let text = status_with(&events, &heard).to_string();
        // Beside a dead worker, a step names it again, just before the `resume` that accepts it.
        assert_eq!(text.matches(change).count(), if silent.is_some() { 2 } else { 1 }, "{text}");
        assert_eq!(text.matches("esdb-rollout resume").count(), 1, "{text}");
    }
}

#[test]
fn the_remedy_for_a_node_that_was_left_down_follows_from_its_instance() {
    for (instance, remedy) in [("stopped", "start-instances"), ("running", "node's log"), ("terminated", "replace")] {
        let mut events = recorded("completed");
        let mut end = events.pop().unwrap()["data"].take();
        end["notRunning"] = json!(["esdb-2"]);
        let down = json!({ "node": "esdb-2", "since": "2026-01-01T00:01:00Z", "instanceState": instance });

        let text = status(&and(and(events, "MemberDown", down), "UpdateCompleted", end)).to_string();
        assert!(text.contains(remedy), "{text}");
        assert_eq!(text.contains("start-instances"), instance == "stopped", "{text}");
    }
}

#[test]
fn a_projection_that_stopped_on_the_new_leader_is_a_warning_with_a_command() {
    let mut events = recorded("completed");
    let transfer = events[positions(&events, "LeadershipTransferred")[0]]["data"].clone();

    // Insert the change after the last node has caught up.
    let rest = events.split_off(positions(&events, "CaughtUp").pop().unwrap() + 1);
    let history = history(&events);
    let member = |field: &str| history.state().member(&transfer[field].as_str().unwrap().into()).unwrap();
    let change = json!({
        "node": transfer["node"], "attempt": 1, "what": "projectionsStopped",
        "found": "$by_category, a b", "expected": "running"
    });
    let events = [and(events, "ForeignChangeSeen", change), rest].concat();

    let url = |name: &str| format!("://{}/projection/{name}/command/enable", member("newLeader").address);
    let status = status(&events);
    for text in [status.to_string(), json!(status)["notices"].to_string(), read(&report(&events))] {
        assert!(text.contains(&url("%24by_category")), "{text}");
        assert!(text.contains(&url("a%20b")), "{text}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_rollback_of_a_node_that_does_not_rejoin_keeps_its_alert_and_has_a_second_stop() {
    let mut config = quick_world(77);
    config.faults.push(Fault::StaysSilent { node: 3, for_: None });
    let rig = Rig::new(config);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = rig.spawn(0);
    rig.until("UpdateParked", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    rig.until("InstanceStarted", 2).await;

    let stored = read_history(&*rig.log, rig.update, Moment::default()).await.unwrap();
    let last_start = stored.recorded().iter().rposition(|r| matches!(r.event(), Some(Event::InstanceStarted(_))));
    let booting: History = stored.recorded()[..=last_start.unwrap()].iter().cloned().collect();
    let now = rig.clock.wall();
    let status = UpdateStatus::in_history(rig.update, &booting, &LiveObservations::default(), now);
    assert_eq!(status.problem().and_then(|alert| alert.title.as_deref()), Some("esdb-4 is DOWN"), "{status}");

    let report = timeline(&status, &booting, now, &TimeZone::UTC);
    let steps = Regex::new(r"<summary>(Stop|Rejoin) <span>(\d+m)?[^,<]*(, given up)?").unwrap();
    let steps =
        steps.captures_iter(&report).map(|step| (step[1].to_owned(), step.get(2).is_some(), step.get(3).is_some()));
    let expected = [("Stop", false, false), ("Rejoin", true, true), ("Stop", false, false), ("Rejoin", false, false)];
    assert_eq!(
        Vec::from_iter(steps),
        expected.map(|(name, is_long, is_given_up)| (name.to_owned(), is_long, is_given_up))
    );
}
