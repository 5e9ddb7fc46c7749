//! Checks that the request's options and the operator's commands are honoured. It reads raw JSON, and shares no code
//! with the product.

use std::collections::BTreeMap;
use std::time::Duration;

use esdb_rollout_sim::world::World;
use serde_json::Value;

use crate::invariants::{Entry, canary_of, is_recovery, is_rolling_back};
use crate::operator::APPROVER;

/// Tolerance in seconds: a worker reads the clock shortly before it sends a decision, and the checker sees the event
/// shortly after.
const TOLERANCE: f64 = 1.0;

fn answers(e: &Entry) -> Option<u64> {
    e.data.get("answers").and_then(Value::as_u64)
}

/// The revision of the rollback command that took effect. A rollback is refused before the plan and after a
/// cancellation.
fn rollback_revision(history: &[Entry]) -> Option<u64> {
    let planned = history.iter().position(|e| e.kind == "UpdatePlanned")?;
    let asked = history[planned..].iter().find(|e| e.kind == "RollbackRequested")?;
    let cancelled = |e: &Entry| e.kind == "CancelRequested" && e.revision < asked.revision;
    (!history.iter().any(cancelled)).then_some(asked.revision)
}

/// Whether the update is paused: from the pause command until a resume or a rollback. Approvals and retries are also
/// acknowledged with `UpdateResumed`, but do not end a pause.
pub fn paused(history: &[Entry]) -> bool {
    let back = rollback_revision(history);
    let says = history.iter().rev().find_map(|e| match e.kind.as_str() {
        "RollbackRequested" if back == Some(e.revision) => Some(false),
        "PauseRequested" if e.data.is_object() => Some(true),
        "UpdatePaused" => Some(true),
        "UpdateResumed" if e.text("by") != APPROVER => Some(false),
        _ => None,
    });
    says == Some(true)
}

/// Whether an operator has paused the update, and no operator has resumed it or rolled it back since. It does not matter
/// how a worker responded, or what `apply` requested.
fn paused_by_an_operator(history: &[Entry]) -> bool {
    let back = rollback_revision(history);
    let mut newest_first = history.iter().rev().filter(|e| e.text("by") != "apply");
    let is_paused = newest_first.find_map(|e| match e.kind.as_str() {
        "RollbackRequested" if back == Some(e.revision) => Some(false),
        "PauseRequested" if e.data.is_object() => Some(true),
        "ResumeRequested" => Some(false),
        _ => None,
    });
    is_paused == Some(true)
}

/// Whether the update is on hold after a failure, with no operator decision since.
fn held(history: &[Entry]) -> bool {
    let hold = history.first().is_some_and(|e| e.text("onFailure") == "hold");
    // A rollback or cancellation is final, regardless of later failures.
    let word = is_rolling_back(history) || history.iter().any(|e| e.kind == "CancelRequested");
    let failed = history.iter().rposition(fails);
    let said = |at: usize| history[at..].iter().any(|e| decides_failure(history, e, at as u64));
    hold && !word && failed.is_some_and(|at| !said(at))
}

/// Whether `e` is an operator's decision about the failure at revision `failure`.
pub fn decides_failure(history: &[Entry], e: &Entry, failure: u64) -> bool {
    let waits = |r: u64| history.get(r as usize).is_some_and(|f| f.kind == "UpdateParked" || fails(f));
    match e.kind.as_str() {
        "RollbackRequested" | "CancelRequested" => true,
        "RetryRequested" => answers(e).is_some_and(|r| (failure..e.revision).contains(&r) && waits(r)),
        _ => false,
    }
}

/// Whether the event records a failed node update.
fn fails(e: &Entry) -> bool {
    let harmless = ["cancelled", "rolledBack", "foreignChange"];
    ["NodeFailed", "CanaryFailed"].contains(&e.kind.as_str())
        || (e.kind == "NodeRolledBack" && !harmless.contains(&e.text("code")))
}

/// Whether that gate is approved for that node. An approval counts only if it refers to the latest `ApprovalAwaited`
/// before it.
fn approved(history: &[Entry], gate: &str, node: &str) -> bool {
    history.iter().enumerate().any(|(at, e)| {
        let awaited = history[..at].iter().rev().find(|f| f.kind == "ApprovalAwaited");
        e.kind == "ApprovalGranted"
            && awaited
                .is_some_and(|f| answers(e) == Some(f.revision) && f.text("gate") == gate && f.text("node") == node)
    })
}

/// The last result of each node.
pub fn results(history: &[Entry]) -> BTreeMap<&str, &Entry> {
    let kinds = ["NodeUpdated", "NodeRolledBack", "NodeFailed", "NodeSkipped"];
    history.iter().filter(|e| kinds.contains(&e.kind.as_str())).map(|e| (e.text("node"), e)).collect()
}

/// Checks a fact against the request and the commands. `wall` is the wall clock when the fact was sent.
pub fn check(
    history: &[Entry],
    entry: &Entry,
    sent: Duration,
    wall: Option<jiff::Timestamp>,
    w: &World,
) -> Vec<(&'static str, String)> {
    let mut broken = Vec::new();
    let request = history.first().map(|e| &e.data).unwrap_or(&Value::Null);
    let node = entry.text("node");
    let since_selected = || history.iter().rev().take_while(|e| e.kind != "NodeSelected");

    let begins = match entry.kind.as_str() {
        "NodeSelected" | "PriorityLoweringRequested" | "ResignationRequested" | "TaskStarted" => true,
        "ElectionRequested" => !is_recovery(entry),
        "HookStarted" => entry.text("hook") == "beforeNode",
        "InstanceStopRequested" => {
            !since_selected().any(|e| matches!(e.kind.as_str(), "InstanceStopped" | "TaskStarted"))
        }
        _ => false,
    };

    if begins && paused(history) {
        broken.push(("L3", "while paused".into()));
    }

    if begins && paused_by_an_operator(history) {
        broken.push(("pause", "an operator has paused the update, and none has resumed it".into()));
    }

    if (begins || entry.kind == "UpdateFailed") && held(history) {
        broken.push(("hold", "no operator has decided about the failure".into()));
    }

    if entry.kind == "UpdateAccepted"
        && let Some(at) =
            request.get("notBefore").and_then(Value::as_str).and_then(|t| t.parse::<jiff::Timestamp>().ok())
        && wall.is_some_and(|wall| at.duration_since(wall).as_secs_f64() > TOLERANCE)
    {
        broken.push(("window", format!("before {at}")));
    }

    // An operator's rollback starts immediately. An automatic rollback after a failure respects the window.
    if begins
        && rollback_revision(history).is_none()
        && let (Some(window), Some(wall)) = (request.get("window"), wall)
        && !open(window, wall)
        && !open(window, wall - jiff::SignedDuration::from_secs_f64(TOLERANCE))
    {
        broken.push(("window", format!("at {wall} the window is closed")));
    }

    let gates = request.get("gates").and_then(Value::as_array);
    let elects = begins && entry.kind == "ElectionRequested";
    if (elects || matches!(entry.kind.as_str(), "PriorityLoweringRequested" | "ResignationRequested"))
        && !is_rolling_back(history)
        && gates.is_some_and(|g| g.contains(&Value::from("beforeLeader")))
        && !approved(history, "beforeLeader", if elects { canary_of(history) } else { node })
    {
        broken.push(("gate", format!("{node} is the leader, and its gate was not approved")));
    }

    match entry.kind.as_str() {
        "UpdatePaused" => {
            let foreign = |e: &&Entry| e.kind == "ForeignChangeSeen" || e.text("code") == "foreignChange";
            let causes = history.iter().filter(|e| e.kind == "PauseRequested" || foreign(e)).count();
            if history.iter().filter(|e| e.kind == "UpdatePaused").count() >= causes {
                broken.push(("L1", "no pause was requested, and there was no external change".into()));
            }
        }
        "ApprovalAwaited" => {
            let gate = Value::from(entry.text("gate"));
            if gate != "dataUnknown" && !gates.is_some_and(|gates| gates.contains(&gate)) {
                broken.push(("L1", "that gate was not requested".into()));
            }
        }
        "NodeSelected" => selected(history, entry, request, sent, &mut broken),
        "InstanceRebootRequested" => {
            if request.get("onSilentNode").and_then(Value::as_str) != Some("reboot") {
                broken.push(("reboot", "the request does not allow a reboot".into()));
            }
            let ours = since_selected().any(|e| e.kind == "InstanceStarted" && e.text("node") == node);
            // A task counts as the node's one reboot, but a retry allows another.
            let is_retried_task =
                ["TaskEnded", "RetryRequested"].iter().all(|kind| since_selected().any(|e| e.kind == *kind));
            if !(ours || is_retried_task) || since_selected().any(|e| e.kind == "CaughtUp") {
                broken.push(("reboot", format!("{node} is not down because of the update")));
            }
            let anew = |e: &&Entry| e.kind == "RetryRequested" || e.kind == "NodeSelected";
            if history.iter().rev().take_while(|e| !anew(e)).any(|e| e.kind == "InstanceRebooted") {
                broken.push(("reboot", format!("{node} was rebooted already")));
            }
        }
        "CommandRefused" => {
            let refused = |e: &Entry| e.data.pointer("/command/revision").and_then(Value::as_u64);
            let twice = history.iter().any(|e| e.kind == "CommandRefused" && refused(e) == refused(entry));
            let command = refused(entry).and_then(|r| history.get(r as usize)).is_some_and(Entry::is_command);
            if twice || !command {
                broken.push((
                    "S8",
                    format!("refuses {:?}, which is not a command or was already refused", refused(entry)),
                ));
            }
        }
        "UpdateFailed" | "UpdateCancelled" => check_rollback(history, entry, w, &mut broken),
        _ => {}
    }
    broken
}

/// Whether a window is open. Supports only `*/n * * * *`, in a time zone with a whole-hour offset.
fn open(window: &Value, at: jiff::Timestamp) -> bool {
    let every = window.get("cron").and_then(Value::as_str).and_then(|c| c.split(['/', ' ']).nth(1)?.parse().ok());
    let minutes = window.get("minutes").and_then(Value::as_i64);
    let minute = at.as_second().div_euclid(60).rem_euclid(60);
    every.zip(minutes).is_some_and(|(every, minutes): (i64, i64)| minute % every < minutes)
}

/// Checks a `NodeSelected` event.
fn selected(
    history: &[Entry],
    entry: &Entry,
    request: &Value,
    sent: Duration,
    broken: &mut Vec<(&'static str, String)>,
) {
    let node = entry.text("node");
    let named = request.get("nodes").and_then(Value::as_array);
    if named.is_some_and(|nodes| !nodes.iter().any(|n| n.as_str() == Some(node))) {
        broken.push(("S5", "the request does not list this node".into()));
    }

    // If it is unknown whether a node kept its data, the next voter needs an approval that was requested afterwards.
    let unknown = |e: &Entry| e.kind == "CaughtUp" && e.data.pointer("/dataKept/kept") == Some(&Value::from("unknown"));
    let doubt = history.iter().rposition(unknown).map(|at| at as u64);
    let says_so = |e: &Entry| {
        history.iter().any(|g| g.kind == "ApprovalGranted" && g.revision > e.revision && answers(g) == Some(e.revision))
    };
    let granted = history.iter().filter(|e| e.kind == "ApprovalAwaited" && e.text("gate") == "dataUnknown");
    let granted = granted.filter(|e| says_so(e)).map(|e| e.revision).max();
    if entry.text("role") != "ReadOnlyReplica" && doubt > granted {
        broken.push(("gate", "it is unknown whether a node kept its data".into()));
    }

    // After a node has lost its data, no node is stopped until an operator decides how to continue.
    let gone = |e: &Entry| e.data.pointer("/dataKept/kept") == Some(&Value::from("no"));
    let word = |e: &Entry| matches!(e.kind.as_str(), "RetryRequested" | "RollbackRequested");
    if history.iter().rposition(gone) > history.iter().rposition(word) {
        broken.push(("data", "a node lost its data, and no operator has decided how to continue".into()));
    }

    if is_rolling_back(history) {
        return;
    }

    let results = results(history);

    // A skipped node does not start a dwell time.
    let turn_ends = |e: &&Entry| matches!(e.kind.as_str(), "NodeUpdated" | "NodeRolledBack" | "NodeFailed");
    if let Some(dwell) = request.get("dwellSeconds").and_then(Value::as_f64)
        && let Some(last) = history.iter().filter(turn_ends).map(|e| e.at).max()
        && sent.saturating_sub(last).as_secs_f64() + TOLERANCE < dwell
    {
        broken.push(("dwell", format!("{:.1} s after the previous node", sent.saturating_sub(last).as_secs_f64())));
    }

    let done = results.values().filter(|e| e.kind == "NodeUpdated").count();
    let gates = request.get("gates").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    for gate in gates {
        let shut = match gate {
            "beforeLeader" => entry.text("role") == "Leader",
            "afterFirst" => done == 1,
            _ => done > 0,
        };
        if shut && !approved(history, gate, node) {
            broken.push(("gate", format!("{gate} of {node} was not approved")));
        }
    }
}

/// After a rollback, every updated node has its previous type, unless an event records a failure.
fn check_rollback(history: &[Entry], end: &Entry, w: &World, broken: &mut Vec<(&'static str, String)>) {
    let cancelled = history.iter().any(|e| e.kind == "CancelRequested");
    let plan = history.iter().find(|e| e.kind == "UpdatePlanned");
    let failed = history.iter().any(|e| e.kind == "NodeFailed");
    let obeyed = plan.is_some_and(|p| {
        let by_command = history.iter().any(|e| e.kind == "RollbackRequested" && e.revision > p.revision);
        by_command
            || (history.first().is_some_and(|e| e.text("onFailure") == "rollBackAll") && is_rolling_back(history))
    });

    // A node that could not be rolled back ends the rollback. A restart changes no type, so a different type is an
    // external change.
    let restarts = history.first().is_some_and(|e| e.text("strategy").starts_with("Ec2InstanceRe"));
    if cancelled || failed || !obeyed || restarts || end.text("code") == "unexpectedMember" {
        return;
    }

    let members = plan.into_iter().flat_map(|p| p.list("members"));
    let old: BTreeMap<&str, &str> =
        members.filter_map(|m| Some((m.get("node")?.as_str()?, m.get("oldType")?.as_str()?))).collect();
    for (node, result) in results(history) {
        // The rule `replica` checks that such a node is a replica that is down.
        let is_left_out =
            history.iter().any(|e| e.kind == "ReplicaLeftOut" && e.text("node") == node && e.data["skipped"] == true);
        // A node that was set back from outside needs no rollback, and so has no later result.
        let has = w.config().names.iter().position(|name| name == node).map(|n| w.instance_type(n));
        let is_restored = old.get(node) == Some(&result.text("type")) || old.get(node).copied() == has;
        if result.kind == "NodeUpdated" && !is_left_out && !is_restored {
            broken.push(("rollback", format!("{node} was left as {}", result.text("type"))));
        }
    }
}
