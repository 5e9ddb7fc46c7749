//! Tests that the text of a park, a failure or a refusal names the real cause, and gives only advice that applies.

use esdb_rollout_core::lifecycle::action::{Again, CallOutcome};
use esdb_rollout_core::lifecycle::steps::expected_refusal;

use super::decisions::{Fact, selected};
use super::later::*;
use super::steps::{parked, task_started};
use super::*;

/// What the texts of a decision must have, or must not have.
enum Phrase {
    Says(&'static str),
    Omits(&'static str),
}

use Phrase::{Omits, Says};

/// Checks a table of situations, which all lead to `step`. Reports every row that differs.
#[track_caller]
fn assert_texts(step: &str, rows: Vec<(&str, Later, Phrase)>) {
    let mut differences = Vec::new();
    for (situation, later, phrase) in rows {
        let decision = later.decision();
        let text = format!("{decision:?}");
        if outline(&decision) != step {
            differences.push(format!("{situation}: the next step is not `{step}`: {text}"));
            continue;
        }

        let difference = match phrase {
            Says(phrase) if !text.contains(phrase) => format!("`{phrase}` is missing"),
            Omits(phrase) if text.contains(phrase) => format!("`{phrase}` does not apply"),
            Says(_) | Omits(_) => continue,
        };
        differences.push(format!("{situation}: {difference}: {text}"));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn the_alert_about_an_unresponsive_node_gives_advice_that_applies() {
    const STOP_THE_OTHER: &str = "stop the server at 10.0.0.1:9";
    const ROLL_BACK: &str = "esdb-rollout rollback";
    let started = unresponsive_after_its_start;
    let beside_a_voter = |scenario: Scenario| Scenario { unexpected_member: Some(NodeState::Follower), ..scenario };
    let replica =
        Scenario { instance_type: "a.new", ..after(REPLICA, &until(REPLICA, "InstanceStarted")) }.down_for(REPLICA, 10);
    let unsafe_stop = json!([{ "code": "recoveryStopUnsafe", "node": name(0), "found": "" }]);
    let refused = || {
        started().then(&[cancel(), stop_intent(2, &["a.old"]), external_change(STOP_NOT_DONE, "UnauthorizedOperation")])
    };
    let unchanged = with_its_instance_stopped().then(&successful_start("a.old"));

    assert_texts(
        "UpdateParked nodeSilent",
        vec![
            ("it has its new type", started().later(60), Says(ROLL_BACK)),
            ("it has its original type", unchanged.later(60).with_state(0, InstanceState::Running), Omits(ROLL_BACK)),
            ("the update is cancelled", refused().later(60), Omits(ROLL_BACK)),
            ("EC2 refused a second stop", refused().later(60), Says("could not be stopped: UnauthorizedOperation")),
            ("a voter outside the plan has its place", beside_a_voter(started()).later(60), Says(STOP_THE_OTHER)),
            ("a replica competes with no voter", beside_a_voter(replica).later(60), Omits(STOP_THE_OTHER)),
            (
                "its instance must not be stopped",
                started().with_field("UpdatePlanned", "checks", unsafe_stop).later(60),
                Says("stopping its instance is unsafe"),
            ),
        ],
    );
}

#[test]
fn the_alert_about_a_follower_that_does_not_catch_up_names_a_voter_outside_the_plan() {
    let slow = rejoined().requesting("nodeTimeoutSeconds", json!(300)).with_role(0, NodeState::CatchingUp);
    let displaced = Scenario { unexpected_member: Some(NodeState::Follower), ..slow.clone() };

    assert_texts(
        "UpdateParked catchUpTakesLong",
        vec![
            ("the membership is as planned", slow.later(700), Says("check the node's log")),
            ("a voter outside the plan follows", displaced.later(700), Says("10.0.0.1:9 is not in the plan")),
        ],
    );
}

#[test]
fn the_alert_after_a_command_claims_no_restart_that_was_never_tried() {
    let ended = json!({ "task": "patch", "run": Uuid::nil(), "outcome": "succeeded", "restarted": true });
    let mut case = selected_for_a_command();
    case.record(&[task_started("patch"), ("TaskEnded", ended)]);
    case.scenario = case.scenario.down_for(0, 10);
    case.age_events(60);

    let entries = case.next_entries();
    let Event::UpdateParked(park) = &entries[0] else { panic!("{entries:?}") };
    assert!(park.found.ends_with("although its instance is running (refused)"), "{}", park.found);
}

#[test]
fn a_failure_of_a_node_names_its_cause() {
    let another_machine = external_change(STOP_NOT_DONE, "instanceNotTheNodes: i-0 was stopped");
    let wrong_instance = after(0, &untagged(until(0, "InstanceStarted"))).then(&[another_machine]);
    assert_texts(
        "NodeFailed instanceNotTheNodes",
        vec![("it does not run on its instance", wrong_instance.later(1), Says("correct the instance_id"))],
    );

    let fenced = after(0, &[selected(0), external_change("fenceNotWritten", "fencedByAnother: i-2 is tagged")]);
    assert_texts(
        "NodeFailed fencedByAnother",
        vec![("another update's tag stays", fenced.later(1), Says("delete-tags --resources i-2"))],
    );

    assert_texts(
        "NodeFailed instanceTerminated",
        vec![("it was replaced", rejoined().later(1).replaced(0), Says("serves on another instance"))],
    );
}

#[test]
fn a_failed_start_quotes_only_ec2s_message_about_that_failure() {
    let refused = |message: &str| {
        let starting = with_its_instance_stopped().then(&[("InstanceStartRequested", json!({}))]);
        let outcome = CallOutcome::Refused { code: "Unsupported".into(), message: message.into(), again: Again::Never };

        let mut later = starting.with_own_intent(Some(outcome)).later(1);
        later.instance(0).state_reason = Some("Client.UserInitiatedShutdown".into());
        later.instance(0).transition_reason = Some("User initiated".into());
        later
    };

    assert_texts(
        "InstanceStartFailed Unsupported",
        vec![
            ("the refusal has a message", refused("not in this zone"), Says("Unsupported: not in this zone")),
            ("the last transition was the stop", refused(""), Omits("User initiated")),
        ],
    );
}

#[test]
fn a_pause_offers_to_restore_only_a_type_that_the_update_has_set() {
    let changed = |n: usize| {
        let mut scenario = after_the_first_node();
        append(&mut scenario, n, &[external_change("instanceType", "a.strange")]);
        scenario.later(1).with_type(n, "a.strange")
    };

    assert_texts(
        "UpdatePaused",
        vec![
            ("an updated node was changed", changed(0), Says("to restore a.new instead")),
            ("the next node was changed", changed(2), Omits("to restore")),
        ],
    );
}

#[test]
fn a_refused_rollback_says_why() {
    let mut unplanned = after(0, &[]);
    unplanned.events.truncate(2);
    let again = ("RollbackRequested", json!({ "why": "again" }));
    let after_a_node = |commands: &[Fact]| after_the_first_node().then(commands).later(1);

    assert_texts(
        "CommandRefused",
        vec![
            ("there is no plan yet", unplanned.then(&[rollback()]).later(1), Says("has not changed anything yet")),
            ("the update is cancelled", after_a_node(&[cancel(), rollback()]), Says("is being cancelled")),
            ("a rollback is running", after_a_node(&[rollback(), again]), Says("already being rolled back")),
        ],
    );
}

/// The prediction would be wrong for a retry or an approval that is pending behind another.
#[test]
fn a_refusal_is_predicted_only_for_a_pause_a_resumption_or_a_rollback() {
    let mut scenario = after(0, &[selected(0)]);
    let revision = |scenario: &Scenario| scenario.events.len() as u64 - 1;
    let is_refused = |scenario: &Scenario| {
        expected_refusal(&scenario.later(1).state, Revision(revision(scenario)), UPDATE).is_some()
    };

    scenario = scenario.then(&[("ApprovalAwaited", json!({ "gate": "beforeLeader", "detail": "" }))]);
    let approval = ("ApprovalGranted", json!({ "answers": revision(&scenario) }));
    scenario = scenario.then(&[parked("ownMachine")]);
    let retry = ("RetryRequested", json!({ "answers": revision(&scenario) }));

    scenario = scenario.then(&[approval, retry]);
    assert!(!is_refused(&scenario), "a valid retry follows a pending approval");

    scenario = scenario.then(&[("ResumeRequested", json!({}))]);
    assert!(is_refused(&scenario), "the update is not paused");
}
