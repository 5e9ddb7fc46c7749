//! Tests of the pre-stop checks: what blocks the stop of a node, or the resignation of a leader.

use super::*;

/// A test case: name, node, scenario, the blockers of its stop, and the blockers of its resignation.
type Blocked = (&'static str, usize, Scenario, &'static [&'static str], &'static [&'static str]);

fn down(s: Scenario, nodes: &[usize]) -> Scenario {
    Scenario { silent: nodes.to_vec(), polls: DOWN, ..s }
}

fn refusing_downtime(mut s: Scenario) -> Scenario {
    s.request_mut()["acceptDowntime"] = json!(false);
    s
}

/// Removes the events after the plan, so that there is no current node.
fn unselected(mut s: Scenario) -> Scenario {
    s.events.truncate(4);
    s
}

/// Makes esdb-1 the leader.
fn leading(mut s: Scenario) -> Scenario {
    s.nodes.swap(0, LEADER);
    s
}

/// The plan has this cluster size, although it lists three voters.
fn with_cluster_size(voters: usize) -> Scenario {
    let mut s = valid();
    s.plan_mut()["voters"] = json!(voters);
    s
}

fn with_unexpected(member: NodeState, s: Scenario) -> Scenario {
    Scenario { unexpected_member: Some(member), ..s }
}

/// Node `reporter` lists node `n` as a leader.
fn reports_leader(reporter: usize, n: usize) -> Scenario {
    Scenario { wrong_entries: vec![(reporter, n, NodeState::Leader)], ..valid() }
}

/// The replica has not responded to this many polls, but its peers report it alive.
fn replica_unreachable(polls: u64) -> Scenario {
    Scenario { silent: vec![REPLICA], gossiping: true, polls, ..unselected(valid()) }
}

/// Each case must report exactly the expected blockers.
#[test]
fn stops_and_resignations_report_exactly_their_blockers() {
    let rows: Vec<Blocked> = vec![
        ("a follower", 0, valid(), &[], &["agreementAwaited"]),
        ("the leader", 1, unselected(valid()), &["leads"], &[]),
        ("not the current node", 2, valid(), &["outOfService"], &["agreementAwaited"]),
        ("the replica", 3, unselected(valid()), &[], &["agreementAwaited"]),
        ("a node outside the plan", 7, valid(), &["notPlanned"], &["agreementAwaited"]),
        ("the current node is the leader", 0, leading(valid()), &["leads"], &[]),
        ("one other voter reports it as the leader", 0, reports_leader(2, 0), &[], &["agreementAwaited"]),
        ("most voters report it as the leader", 0, taken_for_leader(), &["calledLeader"], &["agreementAwaited"]),
        (
            "it also reports itself as the leader",
            0,
            reports_leader(0, 0),
            &["agreementAwaited", "voterNotReady"],
            &["agreementAwaited", "voterNotReady"],
        ),
        ("the replica reports another leader", 0, reports_leader(3, 2), &[], &["agreementAwaited"]),
        ("down", 0, down(valid(), &[0]), &[], &["agreementAwaited"]),
        (
            "another voter down",
            0,
            down(valid(), &[2]),
            &["agreementAwaited", "voterNotReady"],
            &["agreementAwaited", "voterNotReady"],
        ),
        (
            "the replica, while a voter is down",
            3,
            unselected(down(valid(), &[2])),
            &["agreementAwaited"],
            &["agreementAwaited", "voterNotReady"],
        ),
        (
            "another voter is catching up",
            0,
            valid().with_role(2, NodeState::CatchingUp),
            &["voterNotReady"],
            &["agreementAwaited", "voterNotReady"],
        ),
        (
            "the leader, while another voter is catching up",
            1,
            unselected(valid().with_role(2, NodeState::CatchingUp)),
            &["leads", "voterNotReady"],
            &["voterNotReady"],
        ),
        ("the replica catches up", 0, valid().with_role(3, NodeState::PreReadOnlyReplica), &[], &["agreementAwaited"]),
        ("the replica is down", 0, down(valid(), &[3]), &[], &["agreementAwaited"]),
        (
            "the replica is down, and was last listed as a voter",
            0,
            Scenario { replicas: 0..0, ..down(valid(), &[3]) },
            &["agreementAwaited"],
            &["agreementAwaited"],
        ),
        (
            "the replica does not respond, and gossip may not show its end yet",
            0,
            replica_unreachable(30),
            &["agreementAwaited"],
            &["agreementAwaited"],
        ),
        ("the replica is unreachable", 0, replica_unreachable(31), &[], &["agreementAwaited"]),
        (
            "the replica, while it is unreachable",
            3,
            replica_unreachable(31),
            &["agreementAwaited"],
            &["agreementAwaited"],
        ),
        (
            "one more voter is configured",
            0,
            with_cluster_size(4),
            &["unexpectedMember"],
            &["unexpectedMember", "agreementAwaited"],
        ),
        ("a seed that was not reached", 0, with_unexpected(NodeState::Manager, valid()), &[], &["agreementAwaited"]),
        (
            "an unexpected live member",
            0,
            with_unexpected(NodeState::Follower, valid()),
            &["unexpectedMember"],
            &["unexpectedMember", "agreementAwaited"],
        ),
        (
            "the leader, with an unexpected member",
            1,
            with_unexpected(NodeState::Follower, unselected(valid())),
            &["unexpectedMember", "leads"],
            &["unexpectedMember"],
        ),
        (
            "one voter fewer is configured",
            0,
            with_cluster_size(2),
            &["unexpectedMember", "tooFewVoters"],
            &["unexpectedMember", "agreementAwaited"],
        ),
        ("one of two", 0, small_cluster(2), &[], &["agreementAwaited"]),
        ("one of two, not accepted", 0, refusing_downtime(small_cluster(2)), &["tooFewVoters"], &["agreementAwaited"]),
        ("one of two, down", 0, down(small_cluster(2), &[0]), &[], &["agreementAwaited"]),
        ("the leader of two", 0, leading(small_cluster(2)), &["leads"], &[]),
        (
            "one of two, the other down",
            0,
            down(small_cluster(2), &[1]),
            &["agreementAwaited", "voterNotReady"],
            &["agreementAwaited", "voterNotReady"],
        ),
        (
            "one of three that are down, where downtime is accepted",
            0,
            down(small_cluster(3), &[0, 1, 2]),
            &["agreementAwaited", "voterNotReady", "voterNotReady"],
            &["agreementAwaited", "voterNotReady", "voterNotReady"],
        ),
        ("the only voter", 0, small_cluster(1), &[], &[]),
        ("the only voter, not accepted", 0, refusing_downtime(small_cluster(1)), &["tooFewVoters", "leads"], &[]),
        ("the only voter, down", 0, down(small_cluster(1), &[0]), &[], &["agreementAwaited"]),
        (
            "the only voter, down, not accepted",
            0,
            refusing_downtime(down(small_cluster(1), &[0])),
            &["tooFewVoters", "agreementAwaited"],
            &["agreementAwaited"],
        ),
        (
            "the only voter, briefly unresponsive",
            0,
            Scenario { silent: vec![0], ..small_cluster(1) },
            &["agreementAwaited"],
            &["agreementAwaited"],
        ),
    ];

    for (what, n, scenario, stop, resignation) in rows {
        let codes = |blockers: Vec<Blocker>| blockers.iter().map(Blocker::code).collect::<Vec<_>>();
        scenario.judge(|input| {
            assert_eq!(codes(safety::stop_blockers(input, &name(n))), stop, "the stop: {what}");
            assert_eq!(codes(safety::resign_blockers(input, &name(n))), resignation, "the resignation: {what}");
        });
    }
}

const DAY: u64 = 24 * 60 * 60;

/// The wait does not apply if an update caused the restart.
#[test]
fn a_recently_restarted_voter_blocks_stopping_the_others() {
    let uptimes = |seconds: [u64; 3]| Scenario { uptimes: seconds.to_vec(), ..valid() };
    let restarted = |n: usize| Scenario { restarted: Some(n), ..valid() };

    // The situation, the node to stop, the scenario, and the voter that blocks the stop, with its uptime in seconds.
    let rows = [
        ("no node reports its uptime", 0, valid(), None),
        ("a new process was observed", 0, restarted(2), Some((name(2), 3))),
        ("a replica has no vote", 0, restarted(3), None),
        ("stopping a replica does not affect the quorum", 3, restarted(2), None),
        ("a node's own restart does not block its stop", 2, restarted(2), None),
        (
            "a node that is already down may be stopped",
            0,
            Scenario { silent: vec![0], polls: DOWN, ..restarted(2) },
            None,
        ),
        ("the node reports a short uptime", 0, uptimes([DAY, DAY, 60]), Some((name(2), 60))),
        ("the most recent of two restarts counts", 0, uptimes([DAY, 200, 60]), Some((name(2), 60))),
        ("the whole cluster was started", 0, uptimes([130, 60, 70]), Some((name(1), 60))),
        ("it has run for long enough", 0, uptimes([DAY, DAY, 300]), None),
        ("an update caused the restart", 0, Scenario { started_by_update: Some(2), ..uptimes([DAY, DAY, 60]) }, None),
    ];

    for (what, n, scenario, expected) in rows {
        let restart = scenario
            .judge(|input| safety::restarted_voters(input, &name(n)).into_iter().min_by_key(|found| found.runs_for));
        assert_eq!(restart.map(|restart| (restart.node, restart.runs_for.as_secs())), expected, "{what}");
    }
}

#[test]
fn the_remedy_for_an_unexpected_member_gives_its_address_and_a_warning() {
    let mut s = Scenario { unexpected_member: Some(NodeState::Follower), tags: [None, None], ..valid() };
    s.events.pop();

    let Proposal::Record(facts) = s.next() else { panic!("{:?}", s.next()) };
    let [Event::NodeFailed(failed)] = facts.as_slice() else { panic!("{facts:?}") };

    let parts =
        [address(9).to_string(), "before you stop or restart any node".into(), format!("esdb-rollout retry {UPDATE}")];
    for part in parts {
        assert!(failed.remedy.contains(&part), "`{part}` is missing: {failed:?}");
    }
}
