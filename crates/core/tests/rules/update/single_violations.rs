//! Tests the audit's conditions that another condition of the same rule usually hides. Each case compares the text of
//! every violation.

use super::later::*;
use super::*;

fn violations(scenario: &Scenario) -> Vec<String> {
    let state = fold(&scenario.history());
    let watch = scenario.watch(&scenario.observations(None), ago(scenario.polls - 1));
    let audited =
        scenario.evaluate_with(&state, &watch, |state, observed| audit(&scenario.action, state, observed, NOW));
    audited.err().unwrap_or_default().iter().map(ToString::to_string).collect()
}

/// The second stop of esdb-1, which did not respond after its start. These `commands` precede the intent.
fn second_stop(commands: &[decisions::Fact]) -> Scenario {
    let facts = [&folding::done_upto("InstanceStarted")[..], commands, &[stop_intent(2, &["a.old"])]].concat();
    calling(stop(0), 0, &facts).down_for(0, 10)
}

/// A recovery start that refers to the intent at `revision`.
fn recovery_start(revision: u64) -> Scenario {
    let call = Call::StartInstance { instance: id(0) };
    let action = Action { node: name(0), call, warrant: Warrant::RecoveryStart(Revision(revision)) };
    let scenario = valid().then(&[stop_intent(2, &["a.new", "a.old"])]);
    Scenario { action, instance_state: InstanceState::Stopped, appends_fail: Some(60), ..scenario }
}

#[test]
fn each_condition_refuses_a_call_on_its_own() {
    let of_five = || valid().called_leader_by(&[]);
    let accepted_twice = valid().events.swap_remove(2);

    // The situation, its scenario, and all of its violations.
    let rows: Vec<(&str, Scenario, &[&str])> = vec![
        ("a stop of one of five voters", of_five(), &[]),
        ("the same, while another is down", of_five().down_for(4, 10), &["S3: 3 of 4 other voters are up"]),
        ("a stop after an illegal event", valid().then(&[accepted_twice]), &["S6: the update's history is invalid"]),
        ("a second stop, after a cancellation", second_stop(&[cancel()]), &[]),
        (
            "a second stop, without a reason",
            second_stop(&[]),
            &["S6: a second stop requires a cancellation, rollback or failure"],
        ),
        ("a recovery start for the latest stop intent", recovery_start(6), &[]),
        (
            "a recovery start for an earlier one",
            recovery_start(5),
            &["S4: the recovery start does not refer to the latest stop"],
        ),
        (
            "a reboot of a node that responds",
            Scenario { silent: vec![], ..rebooting() },
            &["S6: the node is responding"],
        ),
    ];

    for (what, scenario, expected) in rows {
        assert_eq!(violations(&scenario), expected, "{what}");
    }
}
