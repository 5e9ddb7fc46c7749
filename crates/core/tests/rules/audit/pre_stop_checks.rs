//! Tests of the pre-stop checks: what blocks the stop of a node, or the resignation of a leader.

use super::*;

/// A test case: name, node, scenario, the blockers of its stop, and the blockers of its resignation.
type Blocked = (&'static str, usize, Scenario, &'static [&'static str], &'static [&'static str]);

/// Each case must report exactly the expected blockers.
#[test]
fn stops_and_resignations_report_exactly_their_blockers() {
    let down = |s: Scenario, who: &[usize]| Scenario { silent: who.to_vec(), polls: DOWN, ..s };
    let refusing = |mut s: Scenario| {
        s.events[0].1["acceptDowntime"] = json!(false);
        s
    };

    let unselected = |mut s: Scenario| {
        s.events.truncate(4);
        s
    };
    let leading = |mut s: Scenario| {
        s.nodes.swap(0, 1);
        s
    };

    let voters = |mut s: Scenario, voters: usize| {
        s.events[3].1["voters"] = json!(voters);
        s
    };
    let beside =
        |unexpected_member: NodeState, s: Scenario| Scenario { unexpected_member: Some(unexpected_member), ..s };
    let wrong_entries = |by: usize, who: usize, state| Scenario { wrong_entries: vec![(by, who, state)], ..valid() };

    let of = |n: usize, state: NodeState| {
        let mut s = valid();
        s.nodes[n].0 = state;
        s
    };

    let listed_alive = |polls: u64| Scenario { silent: vec![3], gossiping: true, polls, ..unselected(valid()) };
    let rows: Vec<Blocked> = vec![
        ("a follower", 0, valid(), &[], &["agreementAwaited"]),
        ("the leader", 1, unselected(valid()), &["leads"], &[]),
        ("not the current node", 2, valid(), &["outOfService"], &["agreementAwaited"]),
        ("the replica", 3, unselected(valid()), &[], &["agreementAwaited"]),
        ("a node outside the plan", 7, valid(), &["notPlanned"], &["agreementAwaited"]),
        ("the current node is the leader", 0, leading(valid()), &["leads"], &[]),
        (
            "one other voter reports it as the leader",
            0,
            wrong_entries(2, 0, NodeState::Leader),
            &[],
            &["agreementAwaited"],
        ),
        ("most voters report it as the leader", 0, taken_for_leader(), &["calledLeader"], &["agreementAwaited"]),
        (
            "it also reports itself as the leader",
            0,
            wrong_entries(0, 0, NodeState::Leader),
            &["agreementAwaited", "voterNotReady"],
            &["agreementAwaited", "voterNotReady"],
        ),
        ("the replica reports another leader", 0, wrong_entries(3, 2, NodeState::Leader), &[], &["agreementAwaited"]),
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
            of(2, NodeState::CatchingUp),
            &["voterNotReady"],
            &["agreementAwaited", "voterNotReady"],
        ),
        (
            "the leader, while another voter is catching up",
            1,
            unselected(of(2, NodeState::CatchingUp)),
            &["leads", "voterNotReady"],
            &["voterNotReady"],
        ),
        ("the replica catches up", 0, of(3, NodeState::PreReadOnlyReplica), &[], &["agreementAwaited"]),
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
            listed_alive(30),
            &["agreementAwaited"],
            &["agreementAwaited"],
        ),
        ("the replica is unreachable", 0, listed_alive(31), &[], &["agreementAwaited"]),
        ("the replica, while it is unreachable", 3, listed_alive(31), &["agreementAwaited"], &["agreementAwaited"]),
        (
            "one more voter is configured",
            0,
            voters(valid(), 4),
            &["unexpectedMember"],
            &["unexpectedMember", "agreementAwaited"],
        ),
        ("a seed that was not reached", 0, beside(NodeState::Manager, valid()), &[], &["agreementAwaited"]),
        (
            "an unexpected live member",
            0,
            beside(NodeState::Follower, valid()),
            &["unexpectedMember"],
            &["unexpectedMember", "agreementAwaited"],
        ),
        (
            "the leader, with an unexpected member",
            1,
            beside(NodeState::Follower, unselected(valid())),
            &["unexpectedMember", "leads"],
            &["unexpectedMember"],
        ),
        (
            "one voter fewer is configured",
            0,
            voters(valid(), 2),
            &["unexpectedMember", "tooFewVoters"],
            &["unexpectedMember", "agreementAwaited"],
        ),
        ("one of two", 0, few(2), &[], &["agreementAwaited"]),
        ("one of two, not accepted", 0, refusing(few(2)), &["tooFewVoters"], &["agreementAwaited"]),
        ("one of two, down", 0, down(few(2), &[0]), &[], &["agreementAwaited"]),
        ("the leader of two", 0, leading(few(2)), &["leads"], &[]),
        (
            "one of two, the other down",
            0,
            down(few(2), &[1]),
            &["agreementAwaited", "voterNotReady"],
            &["agreementAwaited", "voterNotReady"],
        ),
        (
            "one of three that are down, where downtime is accepted",
            0,
            down(few(3), &[0, 1, 2]),
            &["agreementAwaited", "voterNotReady", "voterNotReady"],
            &["agreementAwaited", "voterNotReady", "voterNotReady"],
        ),
        ("the only voter", 0, few(1), &[], &[]),
        ("the only voter, not accepted", 0, refusing(few(1)), &["tooFewVoters", "leads"], &[]),
        ("the only voter, down", 0, down(few(1), &[0]), &[], &["agreementAwaited"]),
        (
            "the only voter, down, not accepted",
            0,
            refusing(down(few(1), &[0])),
            &["tooFewVoters", "agreementAwaited"],
            &["agreementAwaited"],
        ),
        (
            "the only voter, briefly unresponsive",
            0,
            Scenario { silent: vec![0], ..few(1) },
            &["agreementAwaited"],
            &["agreementAwaited"],
        ),
    ];

    for (what, n, scenario, stop, resignation) in rows {
        let codes = |blockers: Vec<Blocker>| blockers.iter().map(Blocker::code).collect::<Vec<_>>();
        let found =
            scenario.judge(|s| [safety::stop_blockers(s, &name(n)), safety::resign_blockers(s, &name(n))].map(codes));
        assert_eq!(found, [stop, resignation], "{what}");
    }
}

const DAY: u64 = 24 * 60 * 60;

/// The wait does not apply if an update caused the restart.
#[test]
fn a_recently_restarted_voter_blocks_stopping_the_others() {
    let beside = |n: usize, s: Scenario| {
        s.judge(|scenario| safety::restarted_beside(scenario, &name(n)).map(|r| (r.node, r.runs_for.as_secs())))
    };
    let ages = |ages: [u64; 3]| Scenario { ages: ages.map(|age| (age, false)).to_vec(), ..valid() };
    let restarted = |n: usize| Scenario { restarted: Some(n), ..valid() };
    let began = |ages: &[(u64, bool)]| Scenario { ages: ages.to_vec(), ..valid() };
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
        ("the node reports a short uptime", 0, ages([DAY, DAY, 60]), Some((name(2), 60))),
        ("the most recent of two restarts counts", 0, ages([DAY, 200, 60]), Some((name(2), 60))),
        ("the whole cluster was started", 0, ages([130, 60, 70]), Some((name(1), 60))),
        ("it has run for long enough", 0, ages([DAY, DAY, 300]), None),
        ("an update caused the restart", 0, began(&[(DAY, false), (DAY, false), (60, true)]), None),
    ];

    for (what, n, scenario, found) in rows {
        assert_eq!(beside(n, scenario), found, "{what}");
    }
}

#[test]
fn the_remedy_for_an_unexpected_member_gives_its_address_and_a_warning() {
    let mut s = Scenario { unexpected_member: Some(NodeState::Follower), tags: [None, None], ..valid() };
    s.events.pop();
    let Next::Record(facts) = s.next() else { panic!("{:?}", s.next()) };
    let [Event::NodeFailed(failed)] = facts.as_slice() else { panic!("{facts:?}") };
    let told =
        [address(9).to_string(), "before you stop or restart any node".into(), format!("esdb-rollout retry {UPDATE}")];
    assert!(told.iter().all(|part| failed.remedy.contains(part)), "{failed:?}");
}
