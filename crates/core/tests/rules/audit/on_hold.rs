//! Tests the alert for an update on hold after a failure: the state of the nodes, and the suggested commands.

use super::decisions::{Fact, done, failed, selected};
use super::*;

/// The reported state of the nodes, and the suggested commands in order.
fn told(facts: &[Fact], mutate: fn(&mut Scenario)) -> (String, String) {
    let mut scenario = Scenario { tags: [None, None], polls: DOWN, ..calling(stop(0), 0, facts) };
    scenario.events[0].1["onFailure"] = json!("hold");
    mutate(&mut scenario);

    // EC2 never describes the other instances, so let the wait for them time out.
    let watch = scenario.watch(&scenario.observations(None), ago(DOWN - 1));
    let next = scenario.next_after(200, &watch);
    let Next::Record(recorded) = &next else { panic!("{facts:?}: {next:?}") };
    let [Event::UpdateParked(parked)] = recorded.as_slice() else { panic!("{facts:?}: {next:?}") };
    assert_eq!(parked.code, "heldAfterFailure");

    let (_, nodes) = parked.found.split_once("on hold, and ").unwrap();
    let commands = parked.remedy.split("esdb-rollout ").skip(1).map(|c| c.split(' ').next().unwrap());
    (nodes.to_owned(), commands.collect::<Vec<_>>().join(" "))
}

/// Covers every failure that can put an update on hold, combined with other problems.
#[test]
fn the_alert_after_a_failure_reports_node_states_and_only_commands_that_work() {
    let all = "every node is running";
    let again = "retry cancel";
    let anew = "cancel retry";

    // The fixture gives the leader's instance the same state as the first node's.
    let off_both = "esdb-1 is not running, esdb-2 is not running";
    let as_it_is: fn(&mut Scenario) = |_| {};
    let gone: fn(&mut Scenario) = |s| s.instance_state = InstanceState::Terminated;
    let off: fn(&mut Scenario) = |s| s.instance_state = InstanceState::Stopped;
    let silent: fn(&mut Scenario) = |s| s.silent = vec![2];
    let table = [
        ("instanceTerminated", gone, off_both, anew),
        ("otherInstanceTerminated", gone, off_both, anew),
        // EC2 stops describing a terminated instance within an hour.
        ("instanceTerminated", silent, "esdb-3 is not running", anew),
        ("stopRefused", gone, off_both, anew),
        ("unexpectedMember", as_it_is, all, anew),
        ("instanceNotTheNodes", as_it_is, all, anew),
        ("dataLost", as_it_is, all, again),
        ("voterLost", silent, "esdb-3 is not running", again),
        ("storeLost", as_it_is, all, again),
        ("InsufficientInstanceCapacity", as_it_is, all, again),
        ("stopRefused", as_it_is, all, again),
        ("stopRefused", off, off_both, again),
        ("stopRefused", |s| s.silent = vec![0], "esdb-1 is not running", again),
        ("fencedByAnother", as_it_is, all, again),
        ("fenceNotWritten", as_it_is, all, again),
        ("priorityNotLowered", as_it_is, all, again),
        ("leaderDoesNotResign", as_it_is, all, again),
        ("nodeTimedOut", as_it_is, all, again),
        ("nodeLetGo", as_it_is, all, again),
    ];

    for (code, mutate, nodes, commands) in table {
        assert_eq!(told(&[failed(0, code)], mutate), (nodes.to_owned(), commands.to_owned()), "{code}");
    }

    let later = [&done()[..], &[selected(2), failed(2, "stopRefused")]].concat();
    let (_, commands) = told(&later, |s| s.has = "a.new");
    assert_eq!(commands, "retry rollback cancel", "one node is updated, so a rollback is possible");
}
