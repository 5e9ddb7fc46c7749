//! What the projected status reports in particular situations.

use esdb_rollout::lifecycle::state::{Recorded, fold};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    CLUSTER_UPDATES, Line, STREAM, UPDATE_STATE, emitting_engine, engine, event, projected_and_folded, record,
    recorded, records, state_after,
};

#[test]
fn side_effects_of_a_node_update_are_shown_with_the_node() {
    let lines = recorded("completed");
    let updated = lines.iter().position(|line| line.event_type == "NodeUpdated").unwrap();
    let node = serde_json::from_str::<Value>(&lines[updated].data).unwrap()["node"].clone();
    let differs = |what: &str, found: &str, expected: &str| {
        let data = json!({ "node": node, "attempt": 1, "what": what, "found": found, "expected": expected });
        Line::new("ForeignChangeSeen", &data)
    };

    let changes = [
        differs("priorityLost", "0", "5"),
        differs("projectionsStopped", "a, b", "running"),
        differs("serverVersion", "24.10.14", "23.10.5.0"),
        differs("serverUpgraded", "24.10.14", "23.10.5.0"),
        Line::new("UpdatePaused", &json!({})),
    ];

    for count in 1..=changes.len() {
        let records = records(&[&lines[..=updated], &changes[..count]].concat());
        let (projected, folded) = projected_and_folded(&records).unwrap_or_else(|| panic!("{}", state_after(&records)));
        assert_eq!(projected, folded, "after {count}");

        // Only the third and the fourth change are about the version.
        let version_changes = count.saturating_sub(2).min(2);
        let left_in = folded.nodes.iter().find_map(|node| node.left_in.as_ref()).expect("a side effect");
        assert_eq!(left_in.matches("server 24.10.14, was 23.10.5.0").count(), version_changes, "{left_in}");
        assert_eq!(folded.verdict.name(), if count == changes.len() { "parked" } else { "running" });
    }
}

#[test]
fn a_superseding_request_reports_what_it_waits_for() {
    let old = Uuid::from_u128(5);
    let line = Line::new(
        "UpdateRequested",
        &json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "supersedes": old }),
    );
    let records = records(&[line]);

    let (projected, folded) = projected_and_folded(&records).expect("a trusted state");
    assert_eq!(projected, folded);

    let waiting = &state_after(&records)["waiting"];
    assert_eq!(waiting["code"], json!(folded.waiting.as_ref().unwrap().code));
    assert!(waiting["detail"].as_str().unwrap().contains(&old.to_string()));
}

#[test]
fn an_update_that_is_cancelled_before_its_plan_is_not_odd() {
    let end = json!({ "by": null, "why": null, "seconds": 0.0, "nodes": [], "elections": 0, "notRunning": [] });
    let lines = [
        Line::new("UpdateRequested", &json!({ "cluster": "prod" })),
        Line::new("CancelRequested", &json!({})),
        Line::new("UpdateCancelled", &end),
    ];

    let mut states = engine(UPDATE_STATE);
    let mut clusters = emitting_engine(CLUSTER_UPDATES);
    for (at, line) in lines.iter().enumerate() {
        states.process(&record(STREAM, at, line)).unwrap();
        clusters.process(&record(STREAM, at, line)).unwrap();
    }

    assert_eq!(states.state(STREAM).unwrap()["status"], "cancelled");
    assert_eq!(clusters.state("").unwrap()["odd"], json!(null));
}

#[test]
fn the_park_of_a_precondition_ends_with_its_worker_or_with_the_wait_that_follows_its_repair() {
    let lines = recorded("rolled-back-on-request");
    let at = |kind: &str| lines.iter().position(|l| l.event_type == kind).unwrap();
    let delayed =
        |reason| Line::new("StepDelayed", &json!({ "step": "between nodes", "reason": reason, "detail": "x" }));
    let assigned = || lines[at("WorkerAssigned")].clone();

    // The park's gate and code, the event that follows it, and the verdict after that event.
    for (gate, code, next, verdict) in [
        ("clock", "clockDiffers", delayed("windowClosed"), "running"),
        ("clusterSize", "clusterSizeDiffers", delayed("voterRestarted"), "running"),
        ("clusterSize", "clusterSizeDiffers", assigned(), "parked"),
        ("credentials", "credentialsExpiring", assigned(), "running"),
        ("credentials", "credentialsExpiring", delayed("windowClosed"), "parked"),
    ] {
        let parked = Line::new("UpdateParked", &json!({ "gate": gate, "code": code, "found": "x", "remedy": "y" }));
        let records = records(&[&lines[..=at("NodeUpdated")], &[parked, next][..]].concat());
        let (projected, folded) = projected_and_folded(&records).expect("a trusted state");
        assert_eq!(projected, folded);
        assert_eq!(folded.verdict.name(), verdict, "{code}");
    }

    // Any park ends with the wait of a later rollback.
    let parked = Line::new("UpdateParked", &json!({ "code": "x", "found": "x", "remedy": "y" }));
    let more = [parked, Line::new("RollbackRequested", &json!({})), delayed("voterRestarted")];
    let (projected, folded) = projected_and_folded(&records(&[&lines[..=at("NodeUpdated")], &more].concat())).unwrap();
    assert_eq!(projected, folded);
    assert_eq!(folded.verdict.name(), "running");
}

#[test]
fn pauses_and_approvals_are_reported_during_a_node_update_and_a_rollback() {
    let lines = recorded("rolled-back-on-request");
    let at = |kind: &str| lines.iter().position(|l| l.event_type == kind).unwrap();
    let awaited = |gate: &str| Line::new("ApprovalAwaited", &json!({ "gate": gate, "node": "esdb-1", "detail": "x" }));
    let pause = Line::new("PauseRequested", &json!({}));
    let paused = Line::new("UpdatePaused", &json!({}));
    let selected = lines[..=at("NodeSelected")].to_vec();
    let updated = lines[..=at("NodeUpdated")].to_vec();
    let rollback = Line::new("RollbackRequested", &json!({}));

    // The start of a history, the events that follow it, and the code of the wait.
    for (prefix, more, code) in [
        (&selected, vec![awaited("beforeLeader")], "approvalAwaited"),
        (&selected, vec![pause.clone(), paused.clone()], "paused"),
        (&selected, vec![pause, paused, rollback.clone()], "safeToStopAwaited"),
        (&updated, vec![rollback.clone()], "rollingBack"),
        (&updated, vec![rollback, awaited("dataUnknown")], "approvalAwaited"),
    ] {
        let records = records(&[prefix.clone(), more].concat());
        let (projected, folded) = projected_and_folded(&records).expect("a trusted state");
        assert_eq!(projected, folded);
        assert_eq!(folded.waiting.as_ref().unwrap().code, code);

        let reported = state_after(&records)["waiting"]["code"].clone();
        let is_left_to_the_current_node = reported.is_null() && projected.current.is_some();
        assert!(reported == json!(code) || is_left_to_the_current_node, "{reported}, expected {code}");
    }
}

#[test]
fn a_failure_reselects_updated_nodes_only_with_roll_back_all_and_no_terminated_instance() {
    for (policy, code, reselects) in [
        ("rollBackAll", "nodeTimeout", true),
        ("rollBackAll", "instanceTerminated", false),
        ("rollBackNode", "nodeTimeout", false),
        ("hold", "nodeTimeout", false),
    ] {
        // Remove the operator's rollback, and give the request this policy.
        let mut lines = recorded("rolled-back-on-request");
        lines.retain(|line| line.event_type != "RollbackRequested");
        let mut request: Value = serde_json::from_str(&lines[0].data).unwrap();
        request["onFailure"] = policy.into();
        lines[0].data = request.to_string();

        // Turn the last updated node into a failed one, and keep the selection that follows it.
        let failed = lines.iter().rposition(|line| line.event_type == "NodeUpdated").unwrap();
        let mut end: Value = serde_json::from_str(&lines[failed].data).unwrap();
        end["code"] = code.into();
        end["remedy"] = "look".into();
        lines[failed].event_type = "NodeRolledBack".to_owned();
        lines[failed].data = end.to_string();
        lines.truncate(failed + 2);

        let records = records(&lines);
        let history: Vec<Recorded> = records.iter().map(event).collect();
        assert_eq!(fold(&history).broken.is_none(), reselects, "{policy} {code}");

        let compared = projected_and_folded(&records);
        assert_eq!(compared.is_some(), reselects, "{policy} {code}: {}", state_after(&records));
        if let Some((projected, folded)) = compared {
            assert_eq!(projected, folded);
        }
    }
}
