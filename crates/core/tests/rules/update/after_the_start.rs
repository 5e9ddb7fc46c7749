//! Tests the decisions from the start of a node's instance until the node's outcome.

use esdb_rollout_core::lifecycle::limits::{LASTING, PERSON_AFTER};
use esdb_rollout_core::lifecycle::steps::serves_unheard;

use super::decisions::{Fact, done_of};
use super::later::*;
use super::steps::{parked, task_started};
use super::*;

const STOP: &str = "InstanceStopRequested";
const NOT_REACHED: &str = "UpdateParked nodeNotReached";

/// Long enough for a node that serves, but does not respond to the worker, to park the update.
const UNREACHED: u64 = PERSON_AFTER.as_secs() + 1;

#[test]
fn a_node_that_stops_responding_after_it_rejoined_is_diagnosed() {
    assert_next_steps(vec![
        ("it may be restarting", rejoined().down_for(0, 8).later(60), "wait nodeSilent"),
        ("it stays down", rejoined().down_for(0, 9).later(60), "UpdateParked nodeSilent"),
        ("it has a TLS error", rejoined().down_for(0, 9).later(60).with_a_tls_error(0), "delay tlsFailed"),
        ("its peers report it in service", rejoined().unreachable_for(0, UNREACHED).later(UNREACHED), NOT_REACHED),
    ]);
}

#[test]
fn a_started_node_that_does_not_rejoin_is_restarted_only_if_that_can_help() {
    let started = unresponsive_after_its_start;
    let on_its_machine = |scenario: Scenario| Scenario { own_instance: Some(id(0)), ..scenario };
    let may_reboot = started().requesting("onSilentNode", json!("reboot"));
    let old_process = Scenario { silent: vec![], ..started().with_field(STOP, "process", json!(Uuid::from_u128(1))) };
    let restarted = started()
        .then(&[cancel(), stop_intent(2, &["a.old"]), ("InstanceStopped", json!({ "type": "a.new" }))])
        .then(&successful_start("a.old"));

    assert_next_steps(vec![
        ("its peers report it in service", started().unreachable_for(0, UNREACHED).later(UNREACHED), NOT_REACHED),
        (
            "the process from before the stop still responds",
            old_process.later(60),
            "ForeignChangeSeen instanceNotTheNodes: i-0 was stopped",
        ),
        ("the request allows a reboot", may_reboot.later(60), "InstanceRebootRequested"),
        ("the reboot would end this worker", on_its_machine(may_reboot).later(60), "delay ownMachine"),
        ("its original type did not help", restarted.later(60).with_type(0, "a.old"), "UpdateParked nodeSilent"),
    ]);
}

#[test]
fn a_node_that_replicates_without_its_volume_parks_or_is_rolled_back() {
    let on_the_root_disk = |scenario: Scenario, seconds| {
        scenario.with_role(0, NodeState::CatchingUp).later(seconds).with_database_on("/", 1)
    };
    let lasting = LASTING.as_secs();
    let cancelled = || rejoined().then(&[cancel()]);
    let on_its_machine = Scenario { own_instance: Some(id(0)), ..cancelled() };

    assert_next_steps(vec![
        ("it has just rejoined", on_the_root_disk(rejoined(), lasting), "wait catchingUp"),
        ("it is still replicating", on_the_root_disk(rejoined(), lasting + 1), "UpdateParked dataLost"),
        ("the update is cancelled", on_the_root_disk(cancelled(), lasting + 1), STOP),
        ("the stop would end this worker", on_the_root_disk(on_its_machine, lasting + 1), "delay ownMachine"),
    ]);
}

#[test]
fn a_node_has_caught_up_only_with_a_single_leader_that_the_worker_can_reach() {
    let later = |scenario: Scenario| scenario.later(30).with_nothing_sent();

    assert_next_steps(vec![
        ("the cluster is healthy", later(rejoined()), "CaughtUp"),
        ("two voters claim to lead", later(rejoined().with_role(2, NodeState::Leader)), "wait agreementAwaited"),
        ("the leader is unreachable", later(rejoined().unreachable_for(LEADER, 30)), "delay voterNotReady"),
    ]);
}

#[test]
fn a_node_that_has_caught_up_counts_as_intact_only_with_evidence() {
    let later = |scenario: Scenario| scenario.later(30).with_nothing_sent();
    let after_many_writes = || {
        let mut scenario = rejoined();
        scenario.nodes.iter_mut().for_each(|node| node.writer = 1_000_000);
        scenario
    };
    let first_without_data = rejoined()
        .with_field("NodeRejoined", "instanceIdOfProcess", json!(Uuid::from_u128(50)))
        .with_field("NodeRejoined", "epoch", json!(-1));

    assert_next_steps(vec![
        ("its database is on the root disk", later(rejoined()).with_database_on("/", 1), "CaughtUp, data kept: no"),
        (
            "its volume was mounted after its first start",
            later(first_without_data).with_database_on("/", 50).with_database_on("/data", 1),
            "CaughtUp",
        ),
        ("this worker has polled it since its stop", later(after_many_writes()), "CaughtUp"),
        (
            "it may have been refilled during a takeover",
            later(after_many_writes().then(&[takeover()])),
            "CaughtUp, data kept: unknown",
        ),
    ]);
}

#[test]
fn a_node_that_kept_running_through_its_task_has_kept_its_data() {
    let mut case = selected_for_a_command();
    case.record(&[task_started("patch")]);
    case.return_from_the_task("patch");
    case.scenario.events.pop();
    case.age_events(30);

    let entries = case.next_entries();
    let Event::CaughtUp(caught_up) = &entries[0] else { panic!("{entries:?}") };
    assert_eq!(caught_up.data_kept.how, "its process did not restart");
}

#[test]
fn the_outcome_of_a_node_has_its_real_type_and_the_reason_for_it() {
    // The events after the start, without the result.
    let returned = &done_of(0)[until(0, "InstanceStarted").len()..until(0, "Untagged").len()];
    let caught_up = |while_stopped: &[Fact], started_as: &str| {
        let stopped = after(0, &until(0, "InstanceStopped")).then(while_stopped);
        stopped.then(&successful_start(started_as)).then(returned).later(1).with_type(0, started_as)
    };
    let accepted_change = [&[external_change("instanceType", "a.strange")][..], &pause(), &resume()].concat();
    let stale_start = after(0, &until(0, "Untagged")).with_field("InstanceStarted", "type", json!("a.old"));

    assert_next_steps(vec![
        (
            "its new type lacked capacity",
            caught_up(&failed_start("a.new"), "a.old"),
            "NodeRolledBack InsufficientInstanceCapacity",
        ),
        (
            "its type was set externally, and the update was resumed",
            caught_up(&accepted_change, "a.strange"),
            "NodeRolledBack foreignChange",
        ),
        ("its start was recorded from a stale description", stale_start.later(1).with_type(0, "a.new"), "NodeUpdated"),
    ]);
}

#[test]
fn a_cancelled_replica_is_not_given_up_if_its_peers_report_it_alive() {
    let replica = || {
        Scenario { instance_type: "a.new", ..after(REPLICA, &untagged(until(REPLICA, "InstanceStarted"))) }
            .with_field("NodeSelected", "role", json!("ReadOnlyReplica"))
            .with_field(STOP, "baseline", Value::Null)
            .then(&[cancel()])
    };

    assert_next_steps(vec![(
        "the restart has repaired it, but it is unreachable",
        replica().unreachable_for(REPLICA, UNREACHED).later(UNREACHED),
        NOT_REACHED,
    )]);
}

/// A worker may shut down while its node serves, but must finish a node that it can reach.
#[test]
fn a_node_no_longer_counts_as_unreachable_once_it_responds() {
    let is_unreachable = |scenario: Scenario| {
        let later = scenario.then(&[parked("nodeNotReached")]).later(1);
        serves_unheard(&later.state, &later.watch, NOW)
    };

    assert!(is_unreachable(rejoined().unreachable_for(0, UNREACHED)), "only its peers reach it");
    assert!(!is_unreachable(rejoined()), "it responds again");
}

/// The time for which a node was down does not count as a stalled catch-up.
#[test]
fn a_node_that_was_down_for_long_is_given_time_to_catch_up() {
    let scenario = catching_up();
    let watch = scenario.observations(Some(ago(700)));
    for (seconds_since_rejoin, is_stalled) in [(1, false), (700, true)] {
        let next = scenario.next_after(seconds_since_rejoin, &watch);
        assert_eq!(
            matches!(next, Proposal::Record(_)),
            is_stalled,
            "{seconds_since_rejoin} s after it rejoined: {next:?}"
        );
    }
}

#[test]
fn a_slow_catch_up_parks_after_the_node_timeout() {
    for (seconds_since_rejoin, limit, parks) in [(700, 800, false), (700, 300, true), (400, 300, false)] {
        let mut scenario = catching_up();
        scenario.request_mut()["nodeTimeoutSeconds"] = json!(limit);
        let next = scenario.next_after(seconds_since_rejoin, &scenario.observations(None));
        assert_eq!(matches!(next, Proposal::Record(_)), parks, "{seconds_since_rejoin} s of {limit}: {next:?}");
    }
}

/// A supervisor restarts the process once after a truncation, so only repeated restarts park the update.
#[test]
fn a_crash_looping_node_parks_the_update() {
    let scenario = catching_up();
    for (starts, parks) in [(3, false), (4, true)] {
        let mut watch = scenario.observations(None);
        for start in 1..=starts {
            let mut view = scenario.view(0, scenario.polls + start);
            view.members[0].process = ProcessId(Uuid::from_u128(100 + u128::from(start)));
            watch.absorb(&name(0), NOW, Answer::View { view, live: Some(true) });
        }

        let next = scenario.next_after(1, &watch);
        assert_eq!(matches!(next, Proposal::Record(_)), parks, "{starts} starts: {next:?}");
    }
}

/// A node reports the priority that it had when it last refreshed its gossip entry.
#[test]
fn a_restored_priority_needs_a_refreshed_gossip_entry() {
    let lowered = json!({ "original": 3, "priority": -1 });
    let facts = [
        ("PriorityLoweringRequested", lowered.clone()),
        ("PriorityLowered", lowered),
        ("PriorityRestorationRequested", json!({ "priority": 3 })),
    ];

    // The call is made at poll 4 of 5, so only the last refresh follows it.
    for (refreshed, is_restored) in [(5, true), (4, false)] {
        let restoring = calling(Call::SetPriority { address: address(1), priority: 3 }, LEADER, &facts);
        let mut scenario = Scenario { refreshed, priority: 3, ..restoring };
        scenario.intent.as_mut().unwrap().called = Some((ago(1), None));
        assert_eq!(matches!(scenario.next(), Proposal::Record(_)), is_restored, "{:?}", scenario.next());
    }
}
