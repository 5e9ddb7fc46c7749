//! Tests the decisions from a node's stop intent until its instance runs again.

use esdb_rollout_core::domain::instance::HOLD_TAG;
use esdb_rollout_core::lifecycle::limits::{EC2_CALL_TIMEOUT, HELD_MAX};
use esdb_rollout_core::update::RecoveryStart;

use super::decisions::selected;
use super::later::*;
use super::*;

const STOP: &str = "InstanceStopRequested";
const CHANGE: &str = "TypeModificationRequested";
const START: &str = "InstanceStartRequested";

/// Another process has recorded the stop intent of esdb-1, whose instance is still running.
fn with_an_unresolved_stop() -> Scenario {
    after(0, &[selected(0), stop_intent(1, &["a.new", "a.old"])]).with_field(STOP, "process", json!(Uuid::from_u128(1)))
}

#[test]
fn a_stop_without_a_visible_effect_is_repeated_only_if_that_is_safe() {
    let stop = with_an_unresolved_stop;
    let taken_over = |seconds| Scenario { took_over_at: Some(ago(seconds)), ..stop().then(&[takeover()]) }.later(60);
    let quiet = TAKE_OVER_QUIET.as_secs();
    let was_down = stop().with_field(STOP, "process", Value::Null);

    assert_next_steps(vec![
        ("the previous worker's call may be in flight", taken_over(quiet - 1), "wait tookOver"),
        ("the quiet period after the takeover is over", taken_over(quiet), STOP),
        ("the node has stopped responding", stop().down_for(0, 10).later(75), "UpdateParked stopUnresolved"),
        ("the node was down before its stop", was_down.down_for(0, 10).later(75), STOP),
        (
            "this worker has made a recovery start",
            Later { recovery_start: Some(ago(30)), ..stop().down_for(0, 10).later(60) },
            "InstanceStopped, InstanceStarted",
        ),
    ]);
}

#[test]
fn a_recovery_start_is_neither_repeated_at_once_nor_used_for_a_later_stop() {
    let store = StoreSeen { away_since: Some(ago(60)), leader_reported: Some(false), ..StoreSeen::default() };
    let leaderless = Scenario { store, ..with_its_instance_stopped() };
    let unrecorded = Scenario { events: with_an_unresolved_stop().events, ..leaderless.clone() };
    let started_before = |seconds| Later { recovery_start: Some(ago(seconds)), ..leaderless.later(60) };
    let timeout = EC2_CALL_TIMEOUT.as_secs();

    assert_next_steps(vec![
        ("the event store has no leader", leaderless.later(60), "start i-0"),
        ("the stop itself could not be recorded", unrecorded.later(60), "start i-0"),
        ("a recovery start may be in flight", started_before(timeout - 1), "delay storeAway"),
        ("a recovery start had no effect", started_before(timeout), "start i-0"),
        (
            "the node has run since its stop",
            Scenario { recovery_start_spent: true, ..leaderless.clone() }.later(60),
            CHANGE,
        ),
    ]);
}

#[test]
fn the_hold_tag_keeps_a_node_down_only_while_that_is_safe_and_wanted() {
    let held = |scenario: Scenario, seconds| scenario.later(seconds).with_tag(0, HOLD_TAG, "");
    let stopped = with_its_instance_stopped;
    let modified = Scenario { instance_type: "a.new", events: after(0, &until(0, "TypeModified")).events, ..stopped() };
    let limit = HELD_MAX.as_secs();

    assert_next_steps(vec![
        ("the instance has the tag", held(stopped(), limit - 1), "delay heldStopped"),
        ("it has been held for ten minutes", held(stopped(), limit), CHANGE),
        ("the update is cancelled", held(stopped().then(&[cancel()]), 1), START),
        ("another voter is down", held(Scenario { silent: vec![0, 2], ..stopped() }, 1), START),
        ("its type has been changed", held(modified, 1), START),
    ]);
}

#[test]
fn a_start_that_was_refused_for_its_caller_waits_for_another_caller() {
    let refused = |code: &str, refusal: Refusal| {
        with_its_instance_stopped().then(&[cancel()]).then(&refused_start("a.old", code, refusal))
    };
    let denied = || refused("UnauthorizedOperation", Refusal::Permanent);

    assert_next_steps(vec![
        ("the start was denied", denied().later(1), "UpdateParked instanceWillNotStart"),
        ("another worker has taken over since", denied().then(&[takeover()]).later(1), START),
        ("the credentials expired", refused("ExpiredToken", Refusal::Temporary).later(1), "delay credentialsRefused"),
    ]);
}

#[test]
fn a_stopped_instance_keeps_its_type_only_after_an_external_change() {
    let restored = with_its_instance_stopped().then(&successful_start("a.old"));
    let stopped_again = restored.then(&[external_change("instanceStopped", "stopped")]);
    let changed = with_its_instance_stopped().then(&[external_change("instanceType", "a.strange")]);

    assert_next_steps(vec![
        ("it was stopped again after it had returned with its original type", stopped_again.later(1), START),
        ("its type was changed while it was stopped", changed.later(1).with_type(0, "a.strange"), START),
    ]);
}

#[test]
fn the_original_type_and_the_current_one_take_turns_if_neither_works() {
    let [_, not_changed] = refused_start("a.old", "InvalidParameterValue", Refusal::Permanent);
    let cancelled = Scenario { events: after(0, &until(0, "TypeModified")).events, ..with_its_instance_stopped() };
    let unchanged = cancelled.then(&[cancel(), (CHANGE, json!({ "type": "a.old" })), not_changed]);
    let not_started = unchanged.clone().then(&failed_start("a.new"));

    assert_next_steps(vec![
        ("the change to the original type has failed", unchanged.later(1).with_type(0, "a.new"), START),
        ("the start with the current type has failed too", not_started.later(1).with_type(0, "a.new"), CHANGE),
    ]);
}

#[test]
fn a_stop_that_ec2_no_longer_describes_is_reported_and_then_parks() {
    let stopping = Scenario { instance_state: InstanceState::Stopping, ..with_an_unresolved_stop().down_for(0, 10) };
    let undescribed = |seconds| stopping.later(seconds).without_ec2_for(seconds);

    assert_next_steps(vec![
        ("EC2 has not responded for 30 s", undescribed(30), "wait instanceStopping"),
        ("EC2 has not responded for longer", undescribed(31), "delay describingInstances"),
        ("EC2 stays unavailable", undescribed(121), "UpdateParked instanceUnseen"),
    ]);
}

#[test]
fn a_replica_that_cannot_start_is_left_stopped_only_if_a_cancellation_does_not_have_to_restore_it() {
    let replica = |planned_as: &str| {
        let scenario = after(REPLICA, &untagged(until(REPLICA, "InstanceStopped")))
            .with_field("NodeSelected", "role", json!("ReadOnlyReplica"))
            .with_field(STOP, "baseline", Value::Null)
            .planned_with(REPLICA, "instanceState", json!(planned_as))
            .then(&refused_start("a.old", "Unsupported", Refusal::Permanent));
        Scenario { instance_state: InstanceState::Stopped, ..scenario.down_for(REPLICA, 10) }
    };
    const GIVE_UP: &str = "NodeFailed replicaLeftOut";

    assert_next_steps(vec![
        (
            "cancelled, and its instance was running before",
            replica("running").then(&[cancel()]).later(1),
            "UpdateParked instanceWillNotStart",
        ),
        ("cancelled, and its instance was stopped before", replica("stopped").then(&[cancel()]).later(1), GIVE_UP),
        ("a rollback of the voters is waiting", replica("running").then(&[rollback()]).later(1), GIVE_UP),
    ]);
}

/// Without that authorization, the node would stay stopped for as long as the event store is unavailable.
#[test]
fn only_the_return_of_its_own_instance_ends_a_recovery_start() {
    let state = fold(&with_its_instance_stopped().history());
    let confirmed = |n: usize, state: InstanceState| InstanceSeen {
        times: 2,
        ..InstanceSeen::first(instance::instance(id(n), "a.old".into(), state), NOW)
    };

    let mut recovery = RecoveryStart::default();
    recovery.note_return(&state, &confirmed(0, InstanceState::Stopped));
    recovery.note_return(&state, &confirmed(2, InstanceState::Running));
    assert!(!recovery.spent);

    recovery.note_return(&state, &confirmed(0, InstanceState::Running));
    assert!(recovery.spent);
}

/// The failure of a previous start does not apply to a start whose intent is not acknowledged yet.
#[test]
fn a_start_that_was_not_called_has_not_failed() {
    let mut s = valid();
    let start = json!({ "node": name(0), "attempt": 1, "instance": id(0), "type": "a.old", "observed": [] });
    let mut stopped = start.clone();
    stopped["ec2"] = json!({ "state": "stopped" });
    s.events.push(("InstanceStopped", stopped));
    s.events.push(("InstanceStartRequested", start));
    s.instance_state = InstanceState::Stopped;
    s.silent = vec![0];
    s.pending_seen = true;

    let read_back = |at| CurrentIntent { revision: Revision(7), first_sent: at, acknowledged: None, called: None };
    s.intent = Some(read_back(ago(2)));
    assert!(s.next().waiting().is_some_and(|w| w.code == "storeAwaited"), "{:?}", s.next());

    // An expired intent is retried. The slow event store is also reported.
    s.intent = Some(read_back(ago(6)));
    let Proposal::Record(facts) = s.next() else { panic!("{:?}", s.next()) };
    assert!(matches!(facts[..], [Event::TypeModificationRequested(_), Event::StepDelayed(_)]), "{facts:?}");

    // The same description after a call does show a failure.
    s.intent.as_mut().unwrap().called = Some((ago(1), None));
    assert!(
        matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::InstanceStartFailed(_)])),
        "{:?}",
        s.next()
    );
}
