//! Tests the decisions while no node is selected: the choice of the next one, and the end of the update.

use super::canary::with_baseline;
use super::decisions::{done_of, failed, selected};
use super::later::*;
use super::steps::delayed;
use super::*;

/// esdb-1 is updated, and esdb-3 has failed.
fn after_a_failure() -> Scenario {
    after_the_first_node().then(&[selected(2), failed(2, "stopRefused")])
}

#[test]
fn a_node_that_needs_no_change_is_skipped_only_while_the_cluster_agrees_on_its_leader() {
    let resized =
        || Scenario { instance_type: "a.new", ..after(0, &[]) }.only_of(0).planned_with(0, "oldType", json!("a.new"));

    assert_next_steps(vec![
        ("the cluster is healthy", resized().later(1), "NodeSkipped"),
        ("a voter has no role", resized().with_role(2, NodeState::Unknown).later(1), "wait agreementAwaited"),
    ]);
}

/// The gate for failed replicas decides about such a node, and needs its selection to be proposed.
#[test]
fn a_replica_that_cannot_be_updated_is_proposed_instead_of_awaited() {
    let replica = || after(REPLICA, &[]).only_of(REPLICA);
    let undescribed = |scenario: Scenario| {
        let mut later = scenario.later(1);
        later.instances.remove(&id(REPLICA));
        later
    };

    assert_next_steps(vec![
        ("it responds, and EC2 omits its instance", undescribed(replica()), "delay describingInstances"),
        ("it is down, and EC2 omits its instance", undescribed(replica().down_for(REPLICA, 10)), "NodeSelected"),
        ("it is unreachable", replica().unreachable_for(REPLICA, 30).later(1), "NodeSelected"),
    ]);
}

#[test]
fn a_closed_window_never_parks_the_update_and_does_not_hold_a_requested_rollback() {
    let window = json!({ "cron": "0 2 * * *", "minutes": 60, "timeZone": "UTC" });
    let closed = || after_the_first_node().requesting("window", window.clone()).then(&[delayed("windowClosed")]);

    assert_next_steps(vec![
        ("the window has been closed for two hours", closed().later(7_200), "delay windowClosed"),
        ("an operator has requested a rollback", closed().then(&[rollback()]).later(1), "NodeSelected"),
    ]);
}

#[test]
fn an_update_that_is_resumed_beside_a_stopped_voter_names_it_and_then_parks() {
    let stopped = after_the_first_node().then(&[external_change("instanceStopped", "stopped")]);
    let resumed = stopped.then(&[("UpdatePaused", json!({}))]).then(&resume()).down_for(0, 10);
    let recorded = resumed.clone().then(&[delayed("otherInstanceOff")]);
    let later = |scenario: Scenario| scenario.later(10).with_state(0, InstanceState::Stopped);

    assert_next_steps(vec![
        ("it has just been resumed", later(resumed), "delay otherInstanceOff"),
        ("the delay is recorded", later(recorded), "UpdateParked otherInstanceOff"),
    ]);
}

#[test]
fn a_replaced_member_parks_only_an_update_that_still_needs_it() {
    const PARK: &str = "UpdateParked otherInstanceTerminated";
    let replica_updated = || Scenario { instance_type: "a.new", ..after(REPLICA, &done_of(REPLICA)) };

    assert_next_steps(vec![
        ("an updated voter was replaced", after_the_first_node().later(1).replaced(0), PARK),
        ("the update is cancelled", after_the_first_node().then(&[cancel()]).later(1).replaced(0), "UpdateCancelled"),
        ("the update has failed", after_a_failure().later(1).replaced(0), "UpdateFailed stopRefused"),
        ("an updated replica was replaced", replica_updated().later(1).replaced(REPLICA), PARK),
        ("it would be rolled back", replica_updated().then(&[rollback()]).later(1).replaced(REPLICA), "NodeSelected"),
    ]);
}

#[test]
fn a_pause_reports_a_stopped_voter_but_not_a_stopped_replica() {
    let stopped = |n: usize| {
        after_the_first_node().then(&pause()).down_for(n, 10).later(10).with_state(n, InstanceState::Stopped)
    };

    assert_next_steps(vec![
        ("a voter was stopped", stopped(2), "delay otherInstanceOff"),
        ("the replica was stopped", stopped(REPLICA), "wait paused"),
    ]);
}

#[test]
fn an_update_ends_only_with_a_true_result() {
    let cancelled = || after_the_first_node().then(&[cancel()]);
    let finished = || after_the_first_node().only_of(0);
    let rolling_back = after_a_failure().requesting("onFailure", json!("rollBackAll")).down_for(2, 10);

    assert_next_steps(vec![
        ("a member has only just stopped responding", cancelled().down_for(2, 9).later(9), "wait answerAwaited"),
        ("a member is down", cancelled().down_for(2, 10).later(10), "UpdateCancelled"),
        (
            "a member has not been polled since its termination",
            cancelled().later(1).with_state(2, InstanceState::Terminated),
            "wait answerAwaited",
        ),
        (
            "a termination prevents the rollback after a failure",
            rolling_back.later(10).with_state(2, InstanceState::Terminated),
            "UpdateFailed stopRefused",
        ),
        ("EC2 confirms the new type", finished().later(1), "UpdateCompleted"),
        ("EC2 has stopped responding", finished().later(130).without_ec2_for(120), "delay describingInstances"),
        ("EC2 stays unavailable", finished().later(130).without_ec2_for(121), "UpdateParked instanceUnseen"),
        (
            "EC2 reported the old type, and then stayed unavailable",
            after_the_first_node().later(130).with_type(0, "a.old").without_ec2_for(121),
            "UpdateParked instanceUnseen",
        ),
    ]);
}

#[test]
fn a_paused_update_does_not_complete_before_its_canary_has_passed() {
    let mut case = with_baseline();
    case.scenario = case.scenario.only_of(0);
    case.record(&pause());

    assert_eq!(case.next_step(), "wait paused");
}

#[test]
fn a_rollbacks_first_wait_ends_a_park_and_a_stored_retry_of_it_stays_legal() {
    let park = ("UpdateParked", json!({ "code": "otherInstanceTerminated", "found": "", "remedy": "" }));
    let parked = after_the_first_node().then(&[park]);
    let answers = parked.events.len() - 1;
    assert!(parked.clone().then(&[delayed("voterRestarted")]).later(1).state.needs_a_person());

    let waiting = parked.then(&[rollback(), delayed("voterRestarted")]);
    assert!(!waiting.later(1).state.needs_a_person());

    let retried = waiting.then(&[("RetryRequested", json!({ "answers": answers })), ("UpdateResumed", json!({}))]);
    assert_eq!(retried.later(1).state.broken, None);
}

/// A replica that stays down would otherwise block the stop of the other replica.
#[test]
fn a_replica_that_is_down_is_selected_first() {
    let mut scenario = valid();
    scenario.events.truncate(4);

    // Add a second replica, and update only the two replicas.
    let plan = scenario.plan_mut();
    let mut another = plan["members"][REPLICA].clone();
    another["node"] = json!(name(4));
    another["instance"] = json!(id(4));
    another["address"]["port"] = json!(4);
    plan["members"].as_array_mut().unwrap().push(another);
    plan["order"] = json!([name(3), name(4)]);
    scenario.nodes.push(NodeStatus::up_to_date(NodeState::ReadOnlyReplica));
    scenario.polls = DOWN;

    for down in [3, 4] {
        scenario.silent = vec![down];
        let next = scenario.evaluate(|state, observed| {
            let mut instances = observed.instances.clone();
            instances.extend([3, 4].map(|n| (id(n), instances[&id(0)].clone())));
            next_step(state, &Observed { instances: &instances, ..observed.clone() }, NOW)
        });

        let Proposal::Record(facts) = &next else { panic!("{next:?}") };
        assert!(matches!(&facts[..], [Event::NodeSelected(selected)] if selected.node == name(down)), "{next:?}");
    }
}
