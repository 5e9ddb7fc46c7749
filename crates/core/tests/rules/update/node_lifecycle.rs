//! Tests the node lifecycle's rare decisions, on both sides of the timeout or the cause that each depends on.

use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::lifecycle::action::{Again, CallOutcome};
use esdb_rollout_core::lifecycle::limits::{
    CAPACITY_COOLS, DELAY_CALLS_AFTER, LASTING, NODE_CALL_TIMEOUT, PERSON_AFTER, START_RETRY_MAX,
};

use super::decisions::{Fact, done_of, selected};
use super::later::*;
use super::steps::delayed;
use super::*;

/// Only its disk may show that a node with a small database has lost its volume.
#[test]
fn a_node_that_reported_its_disk_has_20_seconds_to_report_it_again() {
    let scenario = Scenario { instance_type: "a.new", ..after(0, &until(0, "NodeRejoined")) };
    let disk = Disk::new("/data", 100, 50).unwrap();
    let rejoined = |seconds| {
        let mut later = scenario.later(seconds).with_nothing_sent();
        later.watch.set_disk_before(&name(0), Some(disk.clone()));
        later
    };
    assert_eq!(rejoined(19).next(), "wait diskAwaited");
    assert_eq!(rejoined(20).next(), "CaughtUp");

    let mut reported = rejoined(19);
    reported.watch.absorb_disk(&name(0), ProcessId(Uuid::from_u128(1)), disk.clone());
    assert_eq!(reported.next(), "CaughtUp");
}

#[test]
fn a_lasting_lack_of_a_majority_parks_if_a_voter_was_stopped_externally() {
    let mut scenario =
        Scenario { instance_type: "a.new", silent: vec![2], ..after(REPLICA, &until(REPLICA, "NodeRejoined")) };
    scenario.nodes[0].state = NodeState::CatchingUp;
    let with_a_stopped_voter = |seconds| {
        let mut later = Later::new(&scenario, seconds);
        later.instance(2).state = InstanceState::Stopped;
        later.next()
    };

    assert_eq!(with_a_stopped_voter(LASTING.as_secs()), "wait agreementAwaited");
    assert_eq!(with_a_stopped_voter(LASTING.as_secs() + 1), "UpdateParked otherInstanceOff");

    // A voter whose instance is running only delays the update.
    assert_eq!(next_after(&scenario, LASTING.as_secs() + 1), "delay agreementAwaited");
}

/// Every view has listed a voter outside the plan as the leader for this long.
fn with_an_unplanned_leader(mut scenario: Scenario, lasts: Duration) -> Scenario {
    scenario.nodes[LEADER].state = NodeState::Follower;
    Scenario {
        unexpected_member: Some(NodeState::Leader),
        polls: lasts.as_secs() + 1,
        instance_type: "a.new",
        ..scenario
    }
}

#[test]
fn a_returning_node_parks_if_a_voter_outside_the_plan_keeps_leading() {
    let led_for = |lasts| with_an_unplanned_leader(after(0, &until(0, "NodeRejoined")), lasts);
    let too_long = LASTING + Duration::from_secs(1);
    assert_eq!(next_after(&led_for(LASTING), 120), "wait catchingUp");
    assert_eq!(next_after(&led_for(too_long), 120), "UpdateParked unplannedLeader");
    assert_eq!(next_after(&led_for(Duration::from_secs(3600)), 3600), "UpdateParked unplannedLeader", "not a stall");

    let park = format!("{:?}", Later::new(&led_for(too_long), 120).decision());
    assert!(park.contains("http://10.0.0.1:9/admin/node/resign"), "{park}");
    assert!(!park.contains("stop the server"), "{park}");
    assert!(park.contains("and esdb-1 has caught up"), "the park outlasts the resignation: {park}");

    // Only the returning node's view is outdated.
    let mut outdated = Scenario { wrong_entries: vec![(0, 1, NodeState::Follower)], ..led_for(too_long) };
    outdated.nodes[0].state = NodeState::CatchingUp;
    outdated.nodes[LEADER].state = NodeState::Leader;
    assert_eq!(next_after(&outdated, 120), "wait catchingUp");
}

#[test]
fn a_cancellation_does_not_give_up_a_replica_that_follows_a_leader_outside_the_plan() {
    let mut facts = untagged(until(REPLICA, "NodeRejoined"));
    data_of(&mut facts, "NodeSelected")["role"] = json!("ReadOnlyReplica");
    data_of(&mut facts, "InstanceStopRequested")["baseline"] = Value::Null;
    facts.push(cancel());

    let scenario = with_an_unplanned_leader(after(REPLICA, &facts), 2 * LASTING);
    assert_eq!(next_after(&scenario, 120), "UpdateParked unplannedLeader");
}

#[test]
fn a_voter_outside_the_plan_must_resign_before_an_operator_stops_it() {
    for (state, must_resign) in [(NodeState::Follower, false), (NodeState::Leader, true)] {
        let scenario = Scenario { unexpected_member: Some(state), ..unresponsive_after_its_start() };
        let park = format!("{:?}", Later::new(&scenario, 60).decision());
        assert!(park.contains("stop the server at 10.0.0.1:9"), "{park}");
        assert_eq!(park.contains("must resign first"), must_resign, "{park}");
    }
}

fn next_with_a_tls_error(scenario: &Scenario, seconds: u64) -> String {
    let mut later = Later::new(scenario, seconds);
    later.watch.absorb_tls_error(&name(0), NOW, "unknown issuer".into());
    later.next()
}

#[test]
fn a_tls_error_of_the_started_node_is_reported_at_once_and_parks_without_a_reboot() {
    let mut scenario = unresponsive_after_its_start();
    set_in_request(&mut scenario, "onSilentNode", json!("reboot"));
    assert_eq!(next_after(&scenario, 1), "wait nodeBooting");
    assert_eq!(next_with_a_tls_error(&scenario, 1), "delay tlsFailed");

    append(&mut scenario, 0, &[delayed("tlsFailed")]);
    let limit = PERSON_AFTER.as_secs();
    assert_eq!(next_with_a_tls_error(&scenario, limit), "delay tlsFailed");
    assert_eq!(next_with_a_tls_error(&scenario, limit + 1), "UpdateParked tlsFailed");
    assert_eq!(next_after(&scenario, limit + 1), "InstanceRebootRequested");
}

#[test]
fn a_tls_error_does_not_prevent_the_rollback_of_a_cancelled_node() {
    let mut scenario = unresponsive_after_its_start();
    assert_eq!(next_with_a_tls_error(&scenario, 60), "delay tlsFailed");

    append(&mut scenario, 0, &[cancel()]);
    assert_eq!(next_with_a_tls_error(&scenario, 60), "InstanceStopRequested");
}

/// The next step for this node is the stop after which it gets its original type.
fn unresponsive_and_cancelled() -> Scenario {
    let mut scenario = unresponsive_after_its_start();
    append(&mut scenario, 0, &[cancel()]);
    scenario
}

#[test]
fn the_stop_for_a_rollback_waits_for_the_quiet_period_after_a_takeover() {
    let after_a_takeover =
        |seconds| next_after(&Scenario { took_over_at: Some(ago(seconds)), ..unresponsive_and_cancelled() }, 60);

    assert_eq!(after_a_takeover(TAKE_OVER_QUIET.as_secs() - 1), "wait tookOver");
    assert_eq!(after_a_takeover(TAKE_OVER_QUIET.as_secs()), "InstanceStopRequested");
}

#[test]
fn the_stop_for_a_rollback_parks_if_the_tag_was_removed() {
    let mut scenario = Scenario { fence: true, ..unresponsive_and_cancelled() };
    assert_eq!(next_after(&scenario, 60), "UpdateParked fenceMissing");

    scenario.tags[0] = Some(tag(UPDATE, 5));
    assert_eq!(next_after(&scenario, 60), "InstanceStopRequested");
}

#[test]
fn a_refused_stop_for_a_rollback_parks_and_is_retried_after_a_backoff() {
    let mut scenario = unresponsive_and_cancelled();
    let refusal = json!({ "what": STOP_NOT_DONE, "found": "UnauthorizedOperation", "expected": "" });
    append(&mut scenario, 0, &[stop_intent(2, &["a.old"]), ("ForeignChangeSeen", refusal)]);

    assert_eq!(next_after(&scenario, START_RETRY_MAX.as_secs() - 1), "UpdateParked nodeSilent");
    assert_eq!(next_after(&scenario, START_RETRY_MAX.as_secs()), "InstanceStopRequested");
}

#[test]
fn each_restart_for_a_rollback_tries_the_type_change_again_until_it_has_failed_twice() {
    let stopped = until(0, "InstanceStopped").pop().unwrap();
    let mut scenario = unresponsive_and_cancelled();
    let started = json!({ "type": "a.new", "returnTicket": true });
    let change = json!({ "type": "a.old" });
    let refusal = json!({ "type": "a.old", "code": "UnauthorizedOperation", "again": false });

    for next in ["InstanceStopRequested", "UpdateParked nodeSilent"] {
        scenario.instance_state = InstanceState::Stopped;
        append(&mut scenario, 0, &[stop_intent(1, &["a.new", "a.old"]), stopped.clone()]);
        assert_eq!(next_after(&scenario, 60), "TypeModificationRequested");

        scenario.instance_state = InstanceState::Running;
        let restart = [
            ("TypeModificationRequested", change.clone()),
            ("InstanceStartFailed", refusal.clone()),
            ("InstanceStarted", started.clone()),
        ];
        append(&mut scenario, 0, &restart);
        assert_eq!(next_after(&scenario, 60), next);
    }
}

#[test]
fn an_expired_stop_for_a_rollback_is_not_retried_if_the_node_has_caught_up() {
    let mut scenario = unresponsive_and_cancelled();
    append(&mut scenario, 0, &[stop_intent(2, &["a.old"])]);
    let revision = Revision(scenario.events.len() as u64 - 1);
    scenario.intent = Some(CurrentIntent { revision, first_sent: ago(60), acknowledged: Some(ago(60)), called: None });
    assert_eq!(next_after(&scenario, 60), "InstanceStopRequested");

    scenario.silent.clear();
    assert_eq!(next_after(&scenario, 60), format!("ForeignChangeSeen {TURNED_BACK}"));
}

/// Otherwise the replica would block the cancellation indefinitely.
#[test]
fn a_lasting_delay_gives_up_a_cancelled_replica_only_if_it_was_down_before_its_stop() {
    let mut facts = untagged(until(REPLICA, "InstanceStarted"));
    data_of(&mut facts, "NodeSelected")["role"] = json!("ReadOnlyReplica");
    facts.extend([cancel(), delayed("agreementAwaited")]);
    let mut scenario = Scenario { silent: vec![REPLICA], instance_type: "a.new", ..after(REPLICA, &facts) };

    // A second leader blocks the stop for the rollback.
    scenario.nodes[2].state = NodeState::Leader;
    let limit = DELAY_CALLS_AFTER.as_secs();
    assert_eq!(next_after(&scenario, limit + 1), "UpdateParked agreementAwaited");

    data_of(&mut scenario.events, "InstanceStopRequested")["baseline"] = Value::Null;
    assert_eq!(next_after(&scenario, limit), "delay agreementAwaited");
    assert_eq!(next_after(&scenario, limit + 1), "NodeFailed replicaLeftOut");
}

/// If the node still responds, it runs on another machine, and the stopped instance must keep its type.
#[test]
fn after_a_takeover_a_type_change_waits_for_the_first_poll_of_the_node() {
    let mut scenario = after(0, &until(0, "InstanceStopped"));
    scenario.instance_state = InstanceState::Stopped;
    scenario.silent = vec![0];
    scenario.took_over_at = Some(ago(1));
    let without_a_poll =
        |seconds| Later { watch: scenario.observations(None), ..Later::new(&scenario, seconds) }.next();
    let timeout = NODE_CALL_TIMEOUT.as_secs();

    assert_eq!(without_a_poll(timeout - 1), "wait instanceStopping");
    assert_eq!(without_a_poll(timeout), "TypeModificationRequested");
    assert_eq!(next_after(&scenario, timeout - 1), "TypeModificationRequested");
}

/// A sole node refreshes its gossip entry only when its state changes.
#[test]
fn a_response_without_a_refresh_shows_that_a_stop_had_no_effect_only_in_a_single_node_cluster() {
    let mut scenario = Scenario { refreshed: 0, ..after(0, &[selected(0), stop_intent(1, &["a.new", "a.old"])]) };
    data_of(&mut scenario.events, "InstanceStopRequested")["process"] = json!(Uuid::from_u128(1));
    set_in_request(&mut scenario, "acceptDowntime", json!(true));
    let next = |scenario: &Scenario| {
        Later { watch: scenario.observations(Some(ago(101))), ..Later::new(scenario, 100) }.next()
    };
    assert_eq!(next(&scenario), "wait stopUnresolved");

    // The same in a single-node cluster.
    scenario.nodes = vec![NodeStatus::up_to_date(NodeState::Leader)];
    let plan = data_of(&mut scenario.events, "UpdatePlanned");
    plan["members"].as_array_mut().unwrap().truncate(1);
    plan["voters"] = json!(1);
    plan["order"] = json!([name(0)]);
    assert_eq!(next(&scenario), "InstanceStopRequested");
}

/// Planning rejects such a window, but a worker that takes over may lack its time zone.
#[test]
fn a_closed_window_parks_only_if_it_never_opens_again() {
    let next_in = |time_zone: &str| {
        let mut scenario = after(0, &[selected(0)]);
        set_in_request(&mut scenario, "window", json!({ "cron": "0 2 * * *", "minutes": 60, "timeZone": time_zone }));
        next_after(&scenario, 1)
    };

    assert_eq!(next_in("UTC"), "delay windowClosed");
    assert_eq!(next_in("Nowhere/Unknown"), "UpdateParked windowClosed");
}

#[test]
fn a_cancelled_rollback_fails_its_node_only_if_the_original_type_did_not_start() {
    let next = |starts: &[Fact]| {
        let stop = [selected(0), stop_intent(1, &["a.old", "a.new"]), ("InstanceStopped", json!({ "type": "a.new" }))];
        // The node then starts with the new type, and catches up.
        let mut returns = until(0, "CaughtUp");
        returns.drain(..until(0, "TypeModified").len());

        let mut scenario = Scenario { instance_type: "a.new", ..after(0, &done_of(0)) };
        for facts in [&[("RollbackRequested", json!({}))][..], &stop, starts, &[cancel()], &returns] {
            append(&mut scenario, 0, facts);
        }
        next_after(&scenario, 1)
    };

    assert_eq!(next(&[]), "NodeUpdated");
    assert_eq!(next(&failed_start("a.old")), "NodeFailed rollBackFailed");
}

#[test]
fn a_leader_that_is_abandoned_because_of_a_new_member_fails_with_that_cause() {
    let lowered = json!({ "original": 0, "priority": -1 });
    let facts = [
        selected(1),
        ("PriorityLoweringRequested", lowered.clone()),
        ("PriorityLowered", lowered),
        ("PriorityRestorationRequested", json!({ "priority": 0 })),
    ];
    let mut scenario = after(1, &facts);
    assert_eq!(next_after(&scenario, 1), "PriorityRestored, NodeFailed nodeLetGo");

    scenario.unexpected_member = Some(NodeState::Follower);
    assert_eq!(next_after(&scenario, 1), "PriorityRestored, NodeFailed unexpectedMember");
}

#[test]
fn an_unresponsive_node_that_has_the_target_type_is_skipped_only_if_it_is_a_replica() {
    let next = |n: usize| next_after(&Scenario { silent: vec![n], instance_type: "a.new", ..after(n, &[]) }, 1);

    assert_eq!(next(REPLICA), "NodeSkipped");
    assert_eq!(next(0), "delay nodeNotReady");
}

/// Every failed start would extend the next node's downtime.
#[test]
fn a_node_without_a_fallback_type_is_not_selected_soon_after_a_lack_of_capacity() {
    // The target type lacked capacity, so esdb-1 got the fallback type.
    let mut facts = done_of(0);
    for (_, data) in facts.iter_mut().filter(|(_, data)| data["type"] == "a.new") {
        data["type"] = json!("a.spare");
    }
    data_of(&mut facts, "InstanceStopRequested")["returnTypes"] = json!(["a.new", "a.spare", "a.old"]);
    let stopped = until(0, "InstanceStopped").len();
    facts.splice(stopped..stopped, failed_start("a.new"));

    // The next node can fall back to that type too.
    let mut scenario = Scenario { instance_type: "a.spare", ..after(0, &facts) };
    set_in_request(&mut scenario, "fallbackTypes", json!(["a.spare"]));
    let backoff = CAPACITY_COOLS.as_secs();
    assert_eq!(next_after(&scenario, backoff - 1), "NodeSelected");

    // The next node already has the only fallback type.
    data_of(&mut scenario.events, "UpdatePlanned")["members"][2]["oldType"] = json!("a.spare");
    let next = |seconds| {
        let mut later = Later::new(&scenario, seconds);
        later.instance(2).instance_type = "a.spare".into();
        later.next()
    };
    assert_eq!(next(backoff - 1), "delay capacityAwaited");
    assert_eq!(next(backoff), "NodeSelected");

    scenario.silent = vec![2];
    let stopped = scenario.later(backoff - 1).with_type(2, "a.spare").with_state(2, InstanceState::Stopped);
    assert_eq!(stopped.next(), "NodeSelected", "waiting extends the downtime of a node that is already stopped");
}

#[test]
fn an_expired_stop_is_not_retried_while_most_voters_report_the_node_as_the_leader() {
    let mut scenario = after(0, &[selected(0), stop_intent(1, &["a.new", "a.old"])]);
    scenario.intent =
        Some(CurrentIntent { revision: Revision(5), first_sent: ago(6), acknowledged: Some(ago(6)), called: None });

    let next_with_stale_views = |voters: &[usize]| next_after(&scenario.clone().called_leader_by(voters), 6);
    assert_eq!(next_with_stale_views(&[2, 3, 4]), "wait calledLeader");
    assert_eq!(next_with_stale_views(&[2, 3]), "InstanceStopRequested");
}

#[test]
fn a_voter_whose_instance_ec2_has_forgotten_parks_the_update() {
    let next_after_omissions = |ages: &[u64]| {
        let mut later = Later::new(&Scenario { silent: vec![2], ..after(0, &[selected(0)]) }, 30);
        later.instances.remove(&id(2));
        ages.iter().for_each(|age| later.watch.absorb_description(&name(2), ago(*age), false));
        later.next()
    };

    assert_eq!(next_after_omissions(&[29, 15, 0]), "wait agreementAwaited");
    assert_eq!(next_after_omissions(&[30, 15, 0]), "UpdateParked otherInstanceTerminated");
}

/// A leftover tag does not affect the database.
#[test]
fn a_denied_removal_of_the_tag_is_recorded_even_if_ec2_does_not_describe_the_instance() {
    let mut facts = until(0, "Untagged");
    facts.pop();

    let next = |outcome| {
        let mut scenario = Scenario { fence: true, instance_type: "a.new", ..after(0, &facts) };
        let revision = Revision(scenario.events.len() as u64 - 1);
        let called = Some((ago(1), outcome));
        scenario.intent = Some(CurrentIntent { revision, first_sent: ago(1), acknowledged: Some(ago(1)), called });

        let mut later = Later::new(&scenario, 1);
        later.instances.remove(&id(0));
        later.next()
    };

    let denied = CallOutcome::Refused {
        code: "UnauthorizedOperation".into(),
        message: String::new(),
        again: Again::AfterMending,
    };

    assert_eq!(next(None), "wait tagAwaited");
    assert_eq!(next(Some(denied)), "Untagged UnauthorizedOperation");
}

/// The node that the plan took for a dropped voter may be another one, and only gossip could confirm it.
#[test]
fn an_end_at_which_no_node_responds_lists_the_voter_that_was_missing_from_the_plan() {
    let not_running = |checks: Value| {
        let mut scenario = Scenario { silent: vec![0, 1, 2, 3], ..after(0, &[cancel()]) };
        data_of(&mut scenario.events, "UpdatePlanned")["checks"] = checks;
        let Proposal::Record(facts) = Later::new(&scenario, 60).decision() else { panic!("the update does not end") };
        let [Event::UpdateCancelled(end)] = &facts[..] else { panic!("{facts:?}") };
        end.not_running.clone()
    };
    let check = |code: &str, n: usize| json!({ "code": code, "node": name(n), "found": "" });

    assert_eq!(not_running(json!([check("missingMember", 4)])), []);
    assert_eq!(not_running(json!([check("missingMember", 4), check("droppedVoter", 2)])), [name(4)]);
}
