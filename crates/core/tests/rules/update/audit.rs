//! Tests of the audit of a call: mutations of a valid scenario, each of which a specific rule must reject.

use super::*;

#[test]
fn each_unsafe_stop_violates_its_rule() {
    assert_eq!(valid().violations(), Vec::<&str>::new(), "the valid scenario");
    assert_eq!(valid().blockers(), []);

    // The violated rule, the situation, and the mutation that leads to it.
    let table: [(&str, &str, Mutation); 31] = [
        ("S9", "this worker runs on it", Box::new(|s| s.own_instance = Some(id(0)))),
        ("S4", "another worker holds the lease", Box::new(|s| s.me = Incarnation(Uuid::from_u128(8)))),
        ("S4", "the intent is another worker's", Box::new(|s| s.intent = None)),
        ("S4", "the window has passed", Box::new(|s| s.intent.as_mut().unwrap().first_sent = ago(6))),
        ("S4", "the call was made", Box::new(|s| s.intent.as_mut().unwrap().called = Some((NOW, None)))),
        ("S4", "the intent was only read back", Box::new(|s| s.intent.as_mut().unwrap().acknowledged = None)),
        ("S4", "the takeover was too recent", Box::new(|s| s.took_over_at = Some(ago(9)))),
        ("S4", "the warrant is an older intent", Box::new(|s| s.action.warrant = Warrant::Intent(Revision(4)))),
        (
            "S4",
            "a recovery start does not authorize a stop",
            Box::new(|s| s.action.warrant = Warrant::RecoveryStart(Revision(5))),
        ),
        ("S5", "not the current node", Box::new(|s| s.action.node = name(2))),
        ("S5", "another node's instance", Box::new(|s| s.action.call = stop(2))),
        ("S9", "the instance has no tag", Box::new(|s| s.tags[0] = None)),
        ("S9", "the instance has another update's tag", Box::new(|s| s.tags[0] = Some(tag(OTHER, 4)))),
        (
            "S9",
            "the tag only shares a prefix with this update's",
            Box::new(|s| s.tags[0] = Some(format!("{UPDATE}0@4"))),
        ),
        ("S9", "the description is stale", Box::new(|s| s.description_age = 6)),
        ("S2", "it is the leader", Box::new(|s| s.nodes.swap(0, LEADER))),
        (
            "S2",
            "it also reports that it is the leader",
            Box::new(|s| s.wrong_entries = vec![(0, 0, NodeState::Leader)]),
        ),
        ("S2", "it is about to become the leader", Box::new(|s| s.wrong_entries = vec![(0, 0, NodeState::PreLeader)])),
        (
            "S2",
            "another node also reports that it is the leader",
            Box::new(|s| s.wrong_entries = vec![(2, 2, NodeState::Leader)]),
        ),
        (SAFETY, "most voters report it as the leader", Box::new(|s| *s = taken_for_leader())),
        ("S2", "another voter is in an older epoch", Box::new(|s| s.nodes[2].epoch = 0)),
        ("S2", "there is no leader", Box::new(|s| s.nodes[LEADER].state = NodeState::Unknown)),
        (SAFETY, "the replica is unresponsive", Box::new(|s| s.silent = vec![3])),
        ("S3", "another voter is unresponsive", Box::new(|s| s.silent = vec![2])),
        ("S3", "another voter is catching up", Box::new(|s| s.nodes[2].state = NodeState::CatchingUp)),
        ("S3", "another voter is far behind", Box::new(|s| s.nodes[2].writer = 100)),
        ("S3", "another voter's index is far behind", Box::new(|s| s.unindexed = Some(2))),
        (SAFETY, "an unexpected live member", Box::new(|s| s.unexpected_member = Some(NodeState::Follower))),
        (
            "S2",
            "an unexpected member is the leader",
            Box::new(|s| {
                s.nodes[LEADER].state = NodeState::Follower;
                s.unexpected_member = Some(NodeState::Leader);
            }),
        ),
        ("S3", "more voters are configured", Box::new(|s| s.plan_mut()["voters"] = json!(5))),
        (
            "S6",
            "the original type is not the last fallback",
            Box::new(|s| s.events[5].1["returnTypes"] = json!(["a.old", "a.new"])),
        ),
    ];

    // For a node that has never responded, the plan determines whether it is a voter.
    let unheard = Scenario { silent: vec![2, 3], ..valid() };
    let not_ready = |b: Blocker| if let Blocker::VoterNotReady(n, _) = b { Some(n) } else { None };
    let waits_for: Vec<NodeName> = unheard.blockers().into_iter().filter_map(not_ready).collect();
    assert_eq!(waits_for, [name(2)]);

    // One lost response does not mean that a node is down. A node that is down need not agree on the leader.
    let blockers_after = |failed_polls| Scenario { silent: vec![0], polls: failed_polls, ..valid() }.blockers();
    let briefly_unresponsive = blockers_after(valid().polls);
    assert!(matches!(briefly_unresponsive[..], [Blocker::NoAgreement(_)]), "{briefly_unresponsive:?}");
    assert_eq!(blockers_after(DOWN), []);

    for (rule, what, mutate) in table {
        // Accepting downtime makes no difference with three voters.
        for accepts_downtime in [false, true] {
            let mut scenario = valid();
            scenario.request_mut()["acceptDowntime"] = json!(accepts_downtime);
            mutate(&mut scenario);
            let violated = scenario.violations();
            assert!(rule == SAFETY || violated.contains(&rule), "{what}: expected {rule}, found {violated:?}");

            // The pre-stop checks also block it, independently of the audit.
            let is_blocked = !scenario.blockers().is_empty()
                || scenario
                    .judge(|input| {
                        safety::restarted_voters(input, &name(0)).into_iter().min_by_key(|found| found.runs_for)
                    })
                    .is_some();
            if matches!(rule, "S2" | "S3" | SAFETY) {
                assert!(is_blocked, "{what}: nothing blocks the stop");
            }
        }
    }
}

#[test]
fn no_tag_is_needed_with_fencing_disabled() {
    let mut scenario = valid();
    scenario.fence = false;
    scenario.tags = [None, None];
    assert_eq!(scenario.violations(), Vec::<&str>::new());
}

#[test]
fn each_unsafe_tag_call_violates_its_rule() {
    let declare_stale = |s: &mut Scenario| {
        s.tags[0] = Some(tag(OTHER, 4));
        s.plan_mut()["members"][0]["staleFence"] = json!(tag(OTHER, 4));
    };
    let write_tag = |value: String| Call::Tag { instance: id(0), value };

    // The violated rule, if any, the situation, and the mutation that leads to it.
    let table: [(Option<&str>, &str, Mutation); 15] = [
        (None, "none", Box::new(|_| ())),
        (None, "the instance has this update's tag", Box::new(|s| s.tags[0] = Some(tag(UPDATE, 3)))),
        (None, "another update's tag that was declared stale", Box::new(declare_stale)),
        (
            Some("S9"),
            "a value other than the one declared stale",
            Box::new(move |s| {
                declare_stale(s);
                s.tags[0] = Some(tag(OTHER, 5));
            }),
        ),
        (Some("S9"), "another update's tag", Box::new(|s| s.tags[0] = Some(tag(OTHER, 4)))),
        (Some("S9"), "a tag that names no update", Box::new(|s| s.tags[0] = Some(String::new()))),
        (Some("S9"), "another update's tag on another instance", Box::new(|s| s.tags[1] = Some(tag(OTHER, 4)))),
        (Some("S9"), "the description is stale", Box::new(|s| s.description_age = 6)),
        (Some("S4"), "fencing is disabled", Box::new(|s| s.fence = false)),
        (Some("S4"), "the value is another intent's", Box::new(move |s| s.action.call = write_tag(tag(UPDATE, 4)))),
        (Some("S4"), "the value is another update's", Box::new(move |s| s.action.call = write_tag(tag(OTHER, 5)))),
        (Some("S4"), "the intent is another worker's", Box::new(|s| s.intent = None)),
        (Some("S4"), "the takeover was too recent", Box::new(|s| s.took_over_at = Some(ago(9)))),
        (Some("S4"), "the intent is a stop intent", Box::new(|s| s.events[5] = valid().events.remove(5))),
        (
            Some("S5"),
            "another node's instance",
            Box::new(|s| s.action.call = Call::Tag { instance: id(2), value: tag(UPDATE, 5) }),
        ),
    ];

    for (rule, what, mutate) in table {
        let mut scenario = tagging();
        mutate(&mut scenario);
        assert_audit(&scenario, rule, what);
    }

    // The same for the removal of the tag.
    let untag = |n: usize, value: String| Call::Untag { instance: id(n), value };
    let table: [(Option<&str>, &str, Mutation); 6] = [
        (None, "none", Box::new(|_| ())),
        (None, "fencing has been disabled since", Box::new(|s| s.fence = false)),
        (Some("S4"), "another update's tag", Box::new(move |s| s.action.call = untag(0, tag(OTHER, 5)))),
        (Some("S4"), "a value that was not requested", Box::new(move |s| s.action.call = untag(0, tag(UPDATE, 4)))),
        (Some("S4"), "its call was made", Box::new(|s| s.intent.iter_mut().for_each(|i| i.called = Some((NOW, None))))),
        (Some("S5"), "another node's instance", Box::new(move |s| s.action.call = untag(2, tag(UPDATE, 5)))),
    ];

    for (rule, what, mutate) in table {
        let mut scenario = untagging();
        mutate(&mut scenario);
        assert_audit(&scenario, rule, what);
    }
}

#[test]
fn a_recovery_start_authorizes_only_the_start() {
    let start = |n: usize| Call::StartInstance { instance: id(n) };
    let away = |seconds: u64, leader_reported: Option<bool>| StoreSeen {
        away_since: Some(ago(seconds)),
        leader_reported,
        voters: 3,
        folded_from_majority: false,
    };

    // The instance is stopped, and the event store has had no leader for ten seconds.
    let recovering_with = |call: Call| Scenario {
        action: Action { node: name(0), call, warrant: Warrant::RecoveryStart(Revision(5)) },
        instance_state: InstanceState::Stopped,
        silent: vec![0, 1, 2],
        intent: None,
        store: away(10, Some(false)),
        ..valid()
    };
    let allowed = || recovering_with(start(0));
    let with_store = |store: StoreSeen| Scenario { store, ..allowed() };
    let failing_appends = |seconds| Scenario { appends_fail: Some(seconds), ..with_store(StoreSeen::default()) };
    let running = |scenario: Scenario| Scenario { instance_state: InstanceState::Running, ..scenario };
    let tagged_by_another = || Scenario { tags: [Some(tag(OTHER, 4)), None], ..allowed() };
    let modify = Call::ModifyType { instance: id(0), to: InstanceType::from("a.old") };

    // The situation, its scenario, and the violated rule, if any.
    let table = [
        ("the store has no leader", allowed(), None),
        ("the node has recovered since its stop", Scenario { recovery_start_spent: true, ..allowed() }, Some("S4")),
        ("the description is stale", Scenario { description_age: 6, ..allowed() }, Some("S6")),
        ("the instance has another update's tag", tagged_by_another(), Some("S9")),
        ("the same, with fencing disabled", Scenario { fence: false, ..tagged_by_another() }, None),
        ("the instance has no tag", Scenario { tags: [None, None], ..allowed() }, None),
        ("the store has been unavailable for only 9 s", with_store(away(9, Some(false))), Some("S4")),
        ("the store reports a leader", with_store(away(10, Some(true))), Some("S4")),
        ("it is unknown whether the store has a leader", with_store(away(10, None)), Some("S4")),
        ("the store is available", with_store(StoreSeen::default()), Some("S4")),
        ("the store has a leader, but has accepted no writes for a minute", failing_appends(60), None),
        ("the same, for less than a minute", failing_appends(59), Some("S4")),
        ("a type change", recovering_with(modify), Some("S4")),
        ("the instance is running", running(allowed()), Some("S6")),
        ("a stop", running(recovering_with(stop(0))), Some("S4")),
        ("another node's instance", recovering_with(start(2)), Some("S5")),
    ];

    for (what, scenario, rule) in table {
        assert_audit(&scenario, rule, what);
    }
}

#[test]
fn each_other_unsafe_call_violates_its_rule() {
    let age_the_intent = |s: &mut Scenario, ms: u64| {
        let intent = s.intent.as_mut().unwrap();
        intent.first_sent = Moment(NOW.0 - Duration::from_millis(ms));
    };
    let call_instead = |call: Call| move |s: &mut Scenario| s.action.call = call.clone();
    let recent_takeover = |s: &mut Scenario| s.took_over_at = Some(ago(9));

    // The situation, a scenario and its mutation, and the violated rule, if any.
    let rows: Vec<(&str, Scenario, Mutation, Option<&str>)> = vec![
        ("the window's last moment", valid(), Box::new(move |s| age_the_intent(s, 5_000)), None),
        (
            "the quiet period after a takeover is over",
            valid(),
            Box::new(|s| s.took_over_at = Some(Moment(NOW.0 - TAKE_OVER_QUIET))),
            None,
        ),
        ("past the window", valid(), Box::new(move |s| age_the_intent(s, 5_001)), Some("S4")),
        (
            "stops a node that is already down",
            valid(),
            Box::new(|s| {
                s.silent = vec![0];
                s.polls = DOWN;
            }),
            None,
        ),
        ("lowers", lowering(-1), Box::new(|_| ()), None),
        ("restores", lowering(3), Box::new(|_| ()), None),
        ("sets another priority", lowering(0), Box::new(|_| ()), Some("S7")),
        (
            "lowers another node's priority",
            lowering(-1),
            Box::new(call_instead(Call::SetPriority { address: address(0), priority: -1 })),
            Some("S5"),
        ),
        ("lowers after a takeover", lowering(-1), Box::new(recent_takeover), Some("S4")),
        ("resigns", resigning(), Box::new(|_| ()), None),
        ("another resigns", resigning(), Box::new(call_instead(Call::Resign { address: address(0) })), Some("S5")),
        ("a follower resigns", resigning(), Box::new(|s| s.nodes.swap(0, LEADER)), Some("S2")),
        ("resigns after a takeover", resigning(), Box::new(recent_takeover), Some("S4")),
        ("resigns while another voter is unresponsive", resigning(), Box::new(|s| s.silent = vec![2]), Some("S3")),
        ("resigns while another voter lags", resigning(), Box::new(|s| s.nodes[2].writer = 100), Some("S3")),
        ("stops on another intent", stopped("TypeModificationRequested", stop(0)), Box::new(|_| ()), Some("S6")),
        ("changes the type, even after a takeover", modifying("a.new"), Box::new(recent_takeover), None),
        ("changes to a type that the stop intent does not list", modifying("a.huge"), Box::new(|_| ()), Some("S6")),
        (
            "changes the type of a running instance",
            modifying("a.new"),
            Box::new(|s| s.instance_state = InstanceState::Running),
            Some("S6"),
        ),
        (
            "changes another instance's type",
            modifying("a.new"),
            Box::new(call_instead(Call::ModifyType { instance: id(1), to: "a.new".into() })),
            Some("S5"),
        ),
        (
            "starts, even after a takeover",
            stopped("InstanceStartRequested", Call::StartInstance { instance: id(0) }),
            Box::new(recent_takeover),
            None,
        ),
        (
            "starts another",
            stopped("InstanceStartRequested", Call::StartInstance { instance: id(1) }),
            Box::new(|_| ()),
            Some("S5"),
        ),
        ("reboots", rebooting(), Box::new(|_| ()), None),
        (
            "reboots without permission",
            rebooting(),
            Box::new(|s| s.request_mut()["onSilentNode"] = json!("hold")),
            Some("S6"),
        ),
        ("reboots a responsive node", rebooting(), Box::new(|s| s.silent = vec![]), Some("S6")),
        ("reboots before the timeout", rebooting(), Box::new(|s| s.polls = 8), Some("S6")),
        ("reboots a node that others report alive", rebooting(), Box::new(|s| s.gossiping = true), Some("S6")),
        ("reboots while no node is reachable", rebooting(), Box::new(|s| s.silent = vec![0, 1, 2, 3]), Some("S6")),
        (
            "reboots a stopped instance",
            rebooting(),
            Box::new(|s| s.instance_state = InstanceState::Stopped),
            Some("S6"),
        ),
        ("reboots another", rebooting(), Box::new(call_instead(Call::RebootInstance { instance: id(1) })), Some("S5")),
        ("reboots its own machine", rebooting(), Box::new(|s| s.own_instance = Some(id(0))), Some("S9")),
        ("reboots after a takeover", rebooting(), Box::new(recent_takeover), Some("S4")),
        ("stops the only voter, which is the leader", small_cluster(1), Box::new(|_| ()), None),
        (
            "the same, not accepted",
            small_cluster(1),
            Box::new(|s| s.request_mut()["acceptDowntime"] = json!(false)),
            Some("S2"),
        ),
        ("stops one of two", small_cluster(2), Box::new(|_| ()), None),
        (
            "the same, not accepted",
            small_cluster(2),
            Box::new(|s| s.request_mut()["acceptDowntime"] = json!(false)),
            Some("S3"),
        ),
        ("stops the leader of two", small_cluster(2), Box::new(|s| s.nodes.swap(0, LEADER)), Some("S2")),
        ("the other of two is unresponsive", small_cluster(2), Box::new(|s| s.silent = vec![1]), Some("S3")),
    ];

    for (what, mut scenario, mutate, rule) in rows {
        mutate(&mut scenario);
        assert_audit(&scenario, rule, what);
    }
}

#[test]
fn a_stop_needs_a_free_reservation_for_each_type() {
    let reservation = |zone: Option<&str>, instance_type: &str, is_free| {
        Reservation::new("cr-1".into(), instance_type.into(), zone.map(str::to_owned), is_free, tag(UPDATE, 4))
    };
    let free = |instance_type: &str| reservation(None, instance_type, true);
    let taken = |instance_type: &str| reservation(None, instance_type, false);
    let both_free = vec![taken("a.old"), free("a.old"), free("a.new")];
    let one_taken = vec![taken("a.old"), free("a.new")];
    let one_elsewhere = vec![free("a.old"), reservation(Some("b"), "a.new", true)];
    let scenario = valid();

    let count_violations = |reported: Option<(u64, &[Reservation])>, scenario: &Scenario| {
        let reported = reported.map(|(age, reservations)| (ago(age), reservations));
        let audited = scenario.evaluate(|state, _| audit_capacity(&scenario.action, state, reported, NOW));
        audited.err().map_or(0, |violations| violations.len())
    };

    // The age in seconds and the content of EC2's list, and the number of types that lack a reservation.
    for (reported, expected) in [
        (Some((2, &*both_free)), 0),
        (Some((9, &*both_free)), 2),
        (Some((2, &*one_taken)), 1),
        (Some((2, &*one_elsewhere)), 1),
        (None, 2),
    ] {
        assert_eq!(count_violations(reported, &scenario), expected, "{reported:?}");
    }

    let start = Call::StartInstance { instance: id(0) };
    let starts = Scenario { action: Action { call: start, ..scenario.action.clone() }, ..scenario };
    assert_eq!(count_violations(None, &starts), 0, "recovering a node needs no reservation");
}
