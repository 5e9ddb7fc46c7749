//! Tests of the recovery of an unresponsive node that has few or no peers to confirm its state.

use esdb_rollout_core::domain::catch_up::NotCaughtUp;

use super::*;

/// If no peer responds, the fault may be in this worker's own connection.
#[test]
fn a_reboot_needs_a_responding_peer_unless_the_node_has_none() {
    let mut scenario = rebooting();
    assert_eq!(scenario.violations(), Vec::<&str>::new());

    let mut watch = scenario.watch(&scenario.observations(None), ago(scenario.polls - 1));
    (1..4).for_each(|n| watch.absorb(&name(n), NOW, Answer::Silent { why: "refused".into() }));
    let audited = scenario.evaluate_with(&fold(&scenario.history()), &watch, |state, observed| {
        audit(&scenario.action, state, observed, NOW)
    });
    let violations: Vec<String> = audited.unwrap_err().iter().map(ToString::to_string).collect();
    assert_eq!(violations, ["S6: no other node is responding either"]);

    scenario.events[3].1 = few(1).events.remove(3).1;
    scenario.nodes.truncate(1);
    assert_eq!(scenario.violations(), Vec::<&str>::new());
}

/// Without the node, the other voter has no leader to catch up with.
#[test]
fn a_down_voter_of_two_may_be_stopped_again_if_the_other_voter_responds() {
    let mut scenario = Scenario { polls: DOWN, replicas: 2..4, ..rebooting() };
    scenario.events.pop();
    scenario.events[0].1["acceptDowntime"] = json!(true);
    scenario.events[3].1["voters"] = json!(2);
    scenario.events[3].1["members"][2]["role"] = json!("ReadOnlyReplica");
    scenario.nodes[1].0 = NodeState::Unknown;
    scenario.nodes[2..].iter_mut().for_each(|(state, ..)| *state = NodeState::ReadOnlyLeaderless);
    assert_eq!(scenario.blockers(), []);

    scenario.silent = vec![0, 1];
    assert_eq!(scenario.blockers(), [Blocker::VoterNotReady(name(1), NotCaughtUp::Silent)]);
}
