//! Tests of the recovery of an unresponsive node that has few or no peers to confirm its state.

use esdb_rollout_core::domain::catch_up::NotCaughtUp;

use super::*;

/// If no peer responds, the fault may be in this worker's own connection.
#[test]
fn a_reboot_needs_a_responding_peer_unless_the_node_has_none() {
    let mut scenario = rebooting();
    assert_eq!(scenario.violations(), Vec::<&str>::new());

    // No peer responds.
    let mut watch = scenario.watch(&scenario.observations(None), ago(scenario.polls - 1));
    (1..4).for_each(|n| watch.absorb(&name(n), NOW, Answer::Silent { why: "refused".into() }));
    let audited = scenario.evaluate_with(&fold(&scenario.history()), &watch, |state, observed| {
        audit(&scenario.action, state, observed, NOW)
    });
    let violations: Vec<String> = audited.unwrap_err().iter().map(ToString::to_string).collect();
    assert_eq!(violations, ["S6: no other node is responding either"]);

    // The node has no peers.
    *scenario.plan_mut() = small_cluster(1).plan_mut().take();
    scenario.nodes.truncate(1);
    assert_eq!(scenario.violations(), Vec::<&str>::new());
}

/// Without the node, the other voter has no leader to catch up with.
#[test]
fn a_down_voter_of_two_may_be_stopped_again_if_the_other_voter_responds() {
    // Two voters and two replicas, without a leader. esdb-1 has not responded since its start.
    let mut scenario = Scenario { polls: DOWN, replicas: 2..4, ..rebooting() };
    scenario.events.pop();
    scenario.request_mut()["acceptDowntime"] = json!(true);
    scenario.plan_mut()["voters"] = json!(2);
    scenario.plan_mut()["members"][2]["role"] = json!("ReadOnlyReplica");
    scenario.nodes[LEADER].state = NodeState::Unknown;
    scenario.nodes[2..].iter_mut().for_each(|node| node.state = NodeState::ReadOnlyLeaderless);
    assert_eq!(scenario.blockers(), []);

    scenario.silent = vec![0, 1];
    assert_eq!(scenario.blockers(), [Blocker::VoterNotReady(name(1), NotCaughtUp::Silent)]);
}
