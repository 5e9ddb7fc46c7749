//! Tests the alert for an update on hold after a failure: the state of the nodes, and the suggested commands.

use super::decisions::{Fact, done, failed, selected};
use super::*;

/// What the alert about an update on hold says.
struct Alert {
    /// The reported state of the nodes.
    nodes: String,
    /// The names of the suggested commands, in order.
    commands: String,
}

fn alert_after(facts: &[Fact], mutate: fn(&mut Scenario)) -> Alert {
    let mut scenario = Scenario { tags: [None, None], polls: DOWN, ..calling(stop(0), 0, facts) };
    scenario.request_mut()["onFailure"] = json!("hold");
    mutate(&mut scenario);

    // EC2 never describes the other instances, so let the wait for them time out.
    let watch = scenario.watch(&scenario.observations(None), ago(DOWN - 1));
    let next = scenario.next_after(200, &watch);
    let Proposal::Record(recorded) = &next else { panic!("{facts:?}: {next:?}") };
    let [Event::UpdateParked(parked)] = recorded.as_slice() else { panic!("{facts:?}: {next:?}") };
    assert_eq!(parked.code, "heldAfterFailure");

    let (_, nodes) = parked.found.split_once("on hold, and ").unwrap();
    let commands = parked.remedy.split("esdb-rollout ").skip(1).map(|rest| rest.split(' ').next().unwrap());
    Alert { nodes: nodes.to_owned(), commands: commands.collect::<Vec<_>>().join(" ") }
}

/// Covers every failure that can put an update on hold, combined with other problems.
#[test]
fn the_alert_after_a_failure_reports_node_states_and_only_commands_that_work() {
    let all_running = "every node is running";
    // The fixture gives the leader's instance the same state as the first node's.
    let two_down = "esdb-1 is not running, esdb-2 is not running";
    let retry_first = "retry cancel";
    let cancel_first = "cancel retry";

    let healthy: fn(&mut Scenario) = |_| {};
    let terminated: fn(&mut Scenario) = |s| s.instance_state = InstanceState::Terminated;
    let stopped: fn(&mut Scenario) = |s| s.instance_state = InstanceState::Stopped;
    let voter_down: fn(&mut Scenario) = |s| s.silent = vec![2];

    // The failure's code, the other problem, and the alert's nodes and commands.
    let table = [
        ("instanceTerminated", terminated, two_down, cancel_first),
        ("otherInstanceTerminated", terminated, two_down, cancel_first),
        // EC2 stops describing a terminated instance within an hour.
        ("instanceTerminated", voter_down, "esdb-3 is not running", cancel_first),
        ("stopRefused", terminated, two_down, cancel_first),
        ("unexpectedMember", healthy, all_running, cancel_first),
        ("instanceNotTheNodes", healthy, all_running, cancel_first),
        ("dataLost", healthy, all_running, retry_first),
        ("voterLost", voter_down, "esdb-3 is not running", retry_first),
        ("storeLost", healthy, all_running, retry_first),
        ("InsufficientInstanceCapacity", healthy, all_running, retry_first),
        ("stopRefused", healthy, all_running, retry_first),
        ("stopRefused", stopped, two_down, retry_first),
        ("stopRefused", |s| s.silent = vec![0], "esdb-1 is not running", retry_first),
        ("fencedByAnother", healthy, all_running, retry_first),
        ("fenceNotWritten", healthy, all_running, retry_first),
        ("priorityNotLowered", healthy, all_running, retry_first),
        ("leaderDoesNotResign", healthy, all_running, retry_first),
        ("nodeTimedOut", healthy, all_running, retry_first),
        ("nodeLetGo", healthy, all_running, retry_first),
    ];

    for (code, mutate, nodes, commands) in table {
        let alert = alert_after(&[failed(0, code)], mutate);
        assert_eq!(alert.nodes, nodes, "{code}");
        assert_eq!(alert.commands, commands, "{code}");
    }

    let later = [&done()[..], &[selected(2), failed(2, "stopRefused")]].concat();
    let alert = alert_after(&later, |s| s.instance_type = "a.new");
    assert_eq!(alert.commands, "retry rollback cancel", "one node is updated, so a rollback is possible");
}
