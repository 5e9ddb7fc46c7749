//! Tests the outcome of a command or reboot, and the waits that hold it back.

use esdb_rollout_core::event::{CommandTerms, Outcome};
use esdb_rollout_core::lifecycle::action::{Again, CallOutcome};
use esdb_rollout_core::lifecycle::limits::HOLD_CALLS_AFTER;
use esdb_rollout_core::update::{Decision, EffectReport};

use super::case::Case;
use super::decisions::{Fact, done};
use super::later::cancel;
use super::steps::{delayed, entries_of, parked, step_outline, task_started};
use super::*;

fn before_a_command() -> Case {
    Case::selected_for(json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "patch" } }))
}

fn restart(kind: &str) -> Value {
    json!({ "kind": kind, "waitSeconds": 600.0, "onTimeout": "park" })
}

fn command_that_restarts(kind: &str) -> Fact {
    let (fact, mut started) = task_started("patch");
    started["timeoutSeconds"] = json!(900.0);
    started["restart"] = restart(kind);
    (fact, started)
}

#[test]
fn a_node_counts_as_updated_only_if_it_runs_the_expected_version() {
    // The expected version, the version that the node reports, and the result.
    let verdicts = [
        ("24.10.14", Some("24.10.14"), "NodeUpdated"),
        ("24.10.14", Some("24.10.14.2203"), "NodeUpdated"),
        ("24.10.14", Some("24.10.14-rc1"), "NodeUpdated"),
        ("24.10", Some("24.10.14"), "NodeUpdated"),
        ("24.10.1", Some("24.10.14"), "NodeFailed"),
        ("24.10.14", Some("24.10"), "NodeFailed"),
        ("24.10.14", Some("23.10.14"), "NodeFailed"),
        ("24.10.14", None, "NodeFailed"),
    ];

    for (expected, reported, verdict) in verdicts {
        let run = json!({ "command": "upgrade", "expectVersion": expected });
        let mut case = Case::selected_for(json!({ "cluster": "prod", "strategy": "Command", "run": run }));
        case.record(&[task_started("upgrade")]);
        case.return_from_the_task("upgrade");

        let mut view = case.scenario.view(0, case.scenario.polls + 1);
        view.members[0].version = reported.map(Into::into);
        let entries = entries_of(case.decide_with(|watch, _| {
            watch.absorb(&name(0), NOW, Answer::View { view, live: Some(true) });
        }));
        assert_eq!(entries[0].type_name(), verdict, "{expected} expected, {reported:?} reported");

        if let Event::NodeFailed(failed) = &entries[0] {
            assert_eq!(failed.code, "taskFailed");
            assert!(failed.remedy.contains(&format!("but {expected} was expected")), "{}", failed.remedy);
        }
    }
}

/// Such a command may stop and start the instance itself. The end of the task lets the worker start the instance.
#[test]
fn only_a_command_that_restarts_the_machine_may_keep_its_instance_stopped_for_a_minute() {
    // What the command restarts, the state of the instance, for how many seconds it has had it, and the next step.
    let steps = [
        ("machine", InstanceState::Stopping, 300, "StepDelayed instanceStopped"),
        ("machine", InstanceState::Stopped, 59, "StepDelayed instanceStopped"),
        ("machine", InstanceState::Stopped, 60, "TaskEnded"),
        ("process", InstanceState::Stopping, 1, "TaskEnded"),
        ("process", InstanceState::Stopped, 1, "TaskEnded"),
    ];

    for (kind, state, seconds, step) in steps {
        let mut case = before_a_command();
        case.start_effect(command_that_restarts(kind));
        case.scenario.instance_state = state;
        case.scenario.silent = vec![0];

        let decision = case.decide_with(|_, instances| instances.get_mut(&id(0)).unwrap().state_since = ago(seconds));
        assert_eq!(step_outline(&decision), step, "{kind} restart, {state} for {seconds} s");
    }
}

/// A command runs on the worker's machine, so it outlives the instance.
#[test]
fn a_terminated_node_fails_at_once_only_if_its_command_never_started() {
    let mut case = before_a_command();
    let intent = case.record_intent(task_started("patch"));
    case.scenario.instance_state = InstanceState::Terminated;
    case.scenario.silent = vec![0];
    case.signals.attempts.expire();
    assert_eq!(case.next(), "NodeFailed");

    case.signals.attempts.executing(intent);
    assert_eq!(case.next(), "UpdateParked instanceTerminated");
}

/// An older worker recorded no time limit, so only this worker's configuration shows when the command must have exited.
#[test]
fn an_orphaned_command_does_not_end_while_its_time_limit_is_unknown() {
    let mut case = before_a_command();
    case.record(&[task_started("patch")]);
    case.age_events(3600);
    assert_eq!(case.next(), "StepDelayed commandUnknown");

    let missing = json!({ "code": "commandUnknown", "found": "no such command", "wanted": "", "remedy": "add it" });
    case.signals.setup.command = Some(Err(serde_json::from_value(missing).unwrap()));
    assert_eq!(case.next(), "StepDelayed commandUnknown");

    case.record(&[delayed("commandUnknown")]);
    let decision = case.decide_with(|_, _| {});
    assert!(matches!(&decision, Decision::Wait(waiting) if waiting.for_another), "{decision:?}");

    case.signals.setup.command = Some(Ok(CommandTerms::new(Duration::from_secs(900), None)));
    assert_eq!(case.next(), "TaskEnded");
}

#[test]
fn a_command_that_may_still_run_does_not_park_the_update_after_an_hour() {
    let (fact, mut started) = task_started("patch");
    started["timeoutSeconds"] = json!(3 * HOLD_CALLS_AFTER.as_secs());

    let mut case = before_a_command();
    case.scenario.request_mut()["nodeTimeoutSeconds"] = started["timeoutSeconds"].clone();
    case.record(&[(fact, started), delayed("taskRuns")]);
    case.age_events(HOLD_CALLS_AFTER.as_secs() + 1);
    assert_eq!(case.next_step(), "wait taskRuns");
}

/// Two reasons for a park would keep replacing each other.
#[test]
fn an_overdue_restart_of_an_interrupted_command_parks_only_an_update_that_is_not_parked() {
    let mut case = before_a_command();
    let interrupted = json!({ "task": "patch", "run": Uuid::nil(), "outcome": "unknown", "code": "interrupted",
                              "restarted": false, "restartPending": restart("process") });
    case.record(&[command_that_restarts("process"), ("TaskEnded", interrupted)]);
    case.record(&[("PauseRequested", json!({})), ("UpdatePaused", json!({}))]);
    case.age_events(599);
    assert_eq!(case.next(), "StepDelayed restartAwaited");

    case.age_events(600);
    assert_eq!(case.next(), "UpdateParked restartNotSeen");

    case.record(&[parked("nodeSilent")]);
    assert_eq!(case.next_step(), "wait paused");
}

/// A node that was unresponsive may have been restarted from outside.
#[test]
fn a_new_process_proves_a_reboot_only_if_ec2_accepted_it_or_the_node_responded_before() {
    let accepted = CallOutcome::Accepted { request_id: None };
    let lost = CallOutcome::Unknown { message: "timeout".into() };

    // The call's outcome, whether the node responded before the reboot, and the task's outcome.
    let outcomes =
        [(&accepted, false, Outcome::Succeeded), (&lost, true, Outcome::Succeeded), (&lost, false, Outcome::Unknown)];

    for (call, has_responded, outcome) in outcomes {
        let (fact, mut started) = task_started("reboot");
        started["process"] = json!(Uuid::from_u128(100));
        if !has_responded {
            started["baseline"] = Value::Null;
        }
        let mut case = Case::selected_for(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" }));
        case.finish_effect((fact, started), EffectReport::Call(call.clone()));

        let entries = case.next_entries();
        let Event::TaskEnded(result) = &entries[0] else { panic!("{entries:?}") };
        assert_eq!(result.result.as_ref().unwrap().outcome, outcome, "{call:?}, responded: {has_responded}");
    }
}

#[test]
fn a_throttled_reboot_is_retried_only_after_ten_seconds() {
    for (seconds, step) in [(9, "wait taskRuns"), (10, "TaskEnded")] {
        let throttled =
            CallOutcome::Refused { code: "RequestLimitExceeded".into(), message: String::new(), again: Again::Soon };

        let mut case = Case::selected_for(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" }));
        let intent = case.start_effect(task_started("reboot"));
        case.age_events(seconds);
        case.signals.attempts.finished(intent, ago(seconds), EffectReport::Call(throttled));
        assert_eq!(case.next_step(), step, "{seconds} s after the refusal");
    }
}

/// The command would fail, and the update with it, although another worker may have it.
#[test]
fn a_worker_that_takes_over_a_selected_node_without_its_command_offers_the_lease() {
    let mut case = before_a_command();
    assert_eq!(case.next(), "TaskStarted");

    let missing = json!({ "code": "commandUnknown", "found": "no such command", "wanted": "", "remedy": "add it" });
    case.signals.setup.command = Some(Err(serde_json::from_value(missing).unwrap()));
    assert_eq!(case.next(), "StepDelayed commandUnknown");

    let offered_for = case.with_inputs(|update, inputs| update.decide(inputs, NOW).needs_another_worker);
    assert_eq!(offered_for, Some(name(0)));
}

/// An event after the final one would make the history invalid.
#[test]
fn a_cancellation_that_replaces_a_nodes_result_is_the_last_event() {
    let unknown = json!({ "task": "reboot", "run": Uuid::nil(), "outcome": "unknown", "code": "outcomeUnknown",
                          "restarted": true });
    let mut returned = done();
    returned.retain(|(fact, _)| ["NodeRejoined", "CaughtUp"].contains(fact));

    let mut case = Case::selected_for(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" }));
    case.scenario.plan_mut()["members"][0]["version"] = json!("24.10.14");
    case.record(&[task_started("reboot"), ("TaskEnded", unknown)]);
    case.record(&returned);
    assert_eq!(case.next(), "NodeFailed, ForeignChangeSeen", "the node's version has changed");

    case.record(&[cancel()]);
    assert_eq!(case.next(), "UpdateCancelled");
}
