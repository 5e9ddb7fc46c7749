//! An update that has ended after a failure: in a terminal, in a pipe and in the report.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use super::{START, TERMINAL, account, events_in, history, in_a_pipe, recorded, sold_out, status_screen, until};
use crate::cli::commands::list;
use crate::domain::ids::UpdateId;
use crate::report;
use crate::views::trouble::{LaterUpdates, LiveObservations, UpdateStatus};

const RELEASES: [&str; 9] =
    ["725c8da", "bd844a1f", "87b04854", "e44472f4", "4c36f8f3", "f9683269", "4791637c", "041cec58", "ef7d87f9"];

/// The command `fails` on esdb-1, with the output that only the oldest release's recording has.
fn failed_task(release: &str) -> Vec<Value> {
    let mut events = events_in(&format!("tests/fixtures/streams/{release}/command-failed.jsonl"));
    let output = json!([{ "by": "fails", "what": "the disk is full", "ageSeconds": 0 }]);
    event(&mut events, "TaskEnded")["data"]["observed"] = output;
    events
}

/// A resize from m6i.4xlarge, whose canary esdb-1 was too slow. The replica has kept its new type.
fn failed_canary() -> Vec<Value> {
    events_in("tests/fixtures/failures/canary.jsonl")
}

fn event<'a>(events: &'a mut [Value], event_type: &str) -> &'a mut Value {
    events.iter_mut().rfind(|event| event["type"] == event_type).unwrap()
}

fn with_node_left_down(mut events: Vec<Value>, node: &str) -> Vec<Value> {
    event(&mut events, "UpdateFailed")["data"]["notRunning"] = json!([node]);
    events
}

fn on_hold_after(events: Vec<Value>, event_type: &str) -> Vec<Value> {
    let mut events = until(events, event_type);
    events[0]["data"]["onFailure"] = "hold".into();
    let metadata = events.last().unwrap()["metadata"].clone();
    let remedy = "to try again: `esdb-rollout retry`";
    let parked = json!({ "code": "heldAfterFailure", "found": "the update is on hold", "remedy": remedy });
    events.push(json!({ "type": "UpdateParked", "data": parked, "metadata": metadata }));
    events
}

fn polled(events: &[Value], down: &[&str]) -> UpdateStatus {
    account(events, LiveObservations::default(), "esdb-3", down)
}

fn terminal_and_pipe(account: &UpdateStatus) -> String {
    format!("{}\n\n=== in a pipe ===\n{}", TERMINAL.screen(&status_screen(account)), in_a_pipe(account))
}

/// The text of a terminal without its line breaks, that of a pipe, and the report up to its table of events.
fn outputs(events: &[Value], down: &[&str]) -> [String; 3] {
    let account = polled(events, down);
    let report = report::render(&account, &history(events), START, None);
    let (_, body) = report.split_once("<main>").unwrap();
    let (summaries, _) = body.split_once("id=\"nodes\"").unwrap();
    [status_screen(&account).to_string(), account.to_string(), summaries.to_owned()]
}

#[test]
fn each_kind_of_failure() {
    insta::assert_snapshot!("task", terminal_and_pipe(&polled(&failed_task("041cec58"), &[])));
    insta::assert_snapshot!("sold_out", in_a_pipe(&sold_out()));
    insta::assert_snapshot!("canary", terminal_and_pipe(&polled(&failed_canary(), &[])));
    insta::assert_snapshot!("other", terminal_and_pipe(&polled(&recorded("data-lost"), &[])));

    let left_down = with_node_left_down(failed_task("041cec58"), "esdb-2");
    insta::assert_snapshot!("node_left_down", terminal_and_pipe(&polled(&left_down, &["esdb-2"])));
}

#[test]
fn a_task_of_every_release_has_its_error_output_and_retry_once() {
    for release in RELEASES {
        for output in outputs(&failed_task(release), &[]) {
            for text in ["exit code 3", "the disk is full", "esdb-rollout retry"] {
                assert_eq!(output.matches(text).count(), 1, "{release}: {text} in:\n{output}");
            }
        }
    }
}

#[test]
fn a_canary_has_its_verdict_measurements_and_rollback_once_in_either_form() {
    let left_down = with_node_left_down(failed_canary(), "esdb-2");
    for output in outputs(&failed_canary(), &[]).into_iter().chain(outputs(&left_down, &["esdb-2"])) {
        for text in ["took 235 ms", "esdb-1: median write", "a larger type", "esdb-rollout rollback"] {
            assert_eq!(output.matches(text).count(), 1, "{text} in:\n{output}");
        }
        assert!(!output.contains("esdb-rollout retry"), "{output}");
    }
}

#[test]
fn an_update_on_hold_has_its_cause_and_retry_once() {
    let task = on_hold_after(failed_task("041cec58"), "NodeFailed");
    let canary = on_hold_after(failed_canary(), "CanaryReplaced");
    for (events, cause) in [(task, "exit code 3"), (canary, "took 235 ms")] {
        for output in outputs(&events, &[]) {
            for text in [cause, "esdb-rollout retry"] {
                assert_eq!(output.matches(text).count(), 1, "{text} in:\n{output}");
            }
        }
    }
}

#[test]
fn a_canary_that_was_left_leading_is_first_made_to_resign() {
    let mut events = until(failed_canary(), "CanaryFailed");
    let metadata = events.last().unwrap()["metadata"].clone();
    let end = json!({ "seconds": 60, "nodes": [], "elections": 2, "notRunning": [] });
    events.push(json!({ "type": "CancelRequested", "data": {}, "metadata": { "at": metadata["at"] } }));
    events.push(json!({ "type": "UpdateCancelled", "data": end, "metadata": metadata }));

    let account = account(&events, LiveObservations::default(), "esdb-1", &[]);
    insta::assert_snapshot!("canary_left_leading", TERMINAL.screen(&status_screen(&account)));
}

#[test]
fn the_stored_prose_is_shown_if_the_typed_form_would_omit_something() {
    // A command that reports success fails if the node lacks the expected version. Only the prose says so.
    let mut missed_effect = failed_task("041cec58");
    let ended = event(&mut missed_effect, "TaskEnded")["data"].as_object_mut().unwrap();
    ended.remove("code");
    ended.insert("outcome".into(), "succeeded".into());

    let mut failed_rollback = failed_canary();
    let rolled_back = event(&mut failed_rollback, "NodeRolledBack");
    rolled_back["type"] = "NodeFailed".into();
    rolled_back["data"] = json!({
        "node": "esdb-1", "attempt": 1, "code": "rollBackFailed", "remedy": "try again", "leftIn": "running as m6i.large"
    });

    let left_down = with_node_left_down(recorded("rolled-back"), "esdb-1");
    for mut events in [missed_effect, failed_rollback, left_down] {
        let stored = event(&mut events, "UpdateFailed")["data"]["remedy"].as_str().unwrap().to_owned();
        let account = polled(&events, &[]);
        let failure = &json!(account)["failure"];
        assert!(failure["cause"].is_null() && failure["remedy"] == json!(account.progress.remedy), "{failure}");
        for output in [status_screen(&account).to_string(), account.to_string()] {
            assert_eq!(output.matches(&stored).count(), 1, "{output}");
        }
    }
}

#[test]
fn the_repair_of_the_cluster_precedes_the_steps_of_a_failure() {
    let text = status_screen(&polled(&failed_task("041cec58"), &["esdb-2"])).to_string();
    let (_, steps) = text.split_once("Next: check that the instance").unwrap_or_else(|| panic!("{text}"));
    assert!(text.contains("esdb-2 is DOWN") && steps.contains("\nThen: fix the cause"), "{text}");
}

#[test]
fn a_node_that_was_left_down_is_reported_until_a_poll_shows_that_it_serves() {
    let events = with_node_left_down(recorded("rolled-back"), "esdb-1");
    let unpolled = UpdateStatus::in_history(super::UPDATE, &history(&events), &LiveObservations::default(), START);
    for (account, is_reported) in
        [(unpolled, true), (polled(&events, &["esdb-1"]), true), (polled(&events, &[]), false)]
    {
        for output in [status_screen(&account).to_string(), account.to_string()] {
            assert_eq!(output.contains("NOT RUNNING: esdb-1"), is_reported, "{output}");
        }
    }
}

fn followed_by(events: &[Value], later: LaterUpdates) -> UpdateStatus {
    let mut heard = LiveObservations::default();
    heard.later = later;
    account(events, heard, "esdb-3", &[])
}

const LATER: UpdateId = UpdateId(Uuid::from_u128(7));

#[test]
fn a_stored_remedy_gives_way_to_the_update_that_has_done_its_work() {
    let mut events = recorded("rolled-back");
    event(&mut events, "UpdateFailed")["data"]["code"] = "VcpuLimitExceeded".into();
    event(&mut events, "UpdateFailed")["data"]["remedy"] = "try again: `esdb-rollout retry`".into();
    assert!(polled(&events, &[]).to_string().contains("try again"));

    let account = followed_by(&events, LaterUpdates { done_by: Some(LATER), ..LaterUpdates::default() });
    for output in [account.to_string(), json!(account).to_string()] {
        assert!(output.contains("no retry is needed") && !output.contains("try again"), "{output}");
    }
}

#[test]
fn a_data_loss_outlasts_a_retry_that_has_skipped_its_node() {
    let account = followed_by(&recorded("data-lost"), LaterUpdates { done_by: Some(LATER), ..LaterUpdates::default() });
    let text = account.to_string();
    assert!(text.contains("LOST ITS DATA") && text.contains("find out why the data volume"), "{text}");
    assert!(!text.contains("esdb-rollout retry"), "{text}");

    let listed = list::screen(&[account], &[], true, START).to_string();
    assert!(listed.contains("LOST ITS DATA") && listed.contains("--waive earlierDataLoss"), "{listed}");
}

#[test]
fn a_failed_command_that_may_restart_its_node_says_when_the_update_fails() {
    let mut events = until(failed_task("285868a2"), "TaskEnded");
    let pending = json!({ "kind": "machine", "waitSeconds": 600, "onTimeout": "continue" });
    event(&mut events, "TaskEnded")["data"]["restartPending"] = pending;

    let history = history(&events);
    let until = (history.state().last_at.unwrap() + Duration::from_mins(10)).strftime("%H:%M:%S UTC").to_string();
    let text = polled(&events, &[]).to_string();
    assert!(text.contains(&format!("the update fails only once esdb-1 has restarted, or at {until}")), "{text}");
}
