//! Tests the decisions about a selected node that is still in service.

use esdb_rollout_core::lifecycle::action::CallOutcome;

use super::canary::with_baseline;
use super::case::Case;
use super::decisions::{Fact, done_of, selected};
use super::later::*;
use super::steps::{parked, task_started};
use super::*;

const STOP: &str = "InstanceStopRequested";

fn with_a_follower_selected() -> Scenario {
    after(0, &[selected(0)])
}

#[test]
fn a_selected_node_is_stopped_only_when_that_is_safe() {
    let follower = with_a_follower_selected;
    let without_the_lease = Scenario { me: Incarnation(Uuid::from_u128(8)), ..follower() };

    assert_next_steps(vec![
        ("the cluster is healthy", follower().later(1), STOP),
        ("another worker holds the lease", without_the_lease.later(1), "HeldByAnother"),
        ("most voters still call it the leader", follower().called_leader_by(&[2, 3, 4]).later(1), "wait calledLeader"),
        ("a minority still calls it the leader", follower().called_leader_by(&[2, 3]).later(1), STOP),
        ("another voter has a TLS error", follower().down_for(2, 5).later(1).with_a_tls_error(2), "delay tlsFailed"),
        ("another voter is unreachable", follower().unreachable_for(2, 30).later(1), "delay voterNotReady"),
    ]);
}

#[test]
fn a_waiver_covers_only_a_restart_from_before_the_plan() {
    let mut scenario = Scenario { uptimes: vec![900, 900, 60], ..with_a_follower_selected() };
    scenario.events.insert(1, ("CheckWaived", json!({ "answers": 0, "check": "voterRestarted", "why": "known" })));
    let planned_before = |seconds| Later { wall: jiff::Timestamp::from_second(seconds).unwrap(), ..scenario.later(1) };

    assert_next_steps(vec![
        ("a voter restarted before the plan", planned_before(60), STOP),
        ("a voter restarted after the plan", planned_before(61), "delay voterRestarted"),
    ]);
}

#[test]
fn a_tag_that_keeps_disappearing_is_reported_and_written_at_most_ten_times() {
    let tag_of = |attempt: u32| json!({ "attempt": attempt, "value": tag(UPDATE, 5) });
    let written = |times: u32| {
        let mut scenario = Scenario { fence: true, ..with_a_follower_selected() };
        for attempt in 1..=times {
            scenario = scenario.then(&[("TagRequested", tag_of(attempt)), ("Tagged", tag_of(attempt))]);
        }
        scenario
    };
    let writing = |attempt: u32| {
        let requested = written(attempt - 1).then(&[("TagRequested", tag_of(attempt))]);
        requested.with_own_intent(Some(CallOutcome::Accepted { request_id: None })).later(1)
    };

    assert_next_steps(vec![
        ("the second tag is not visible yet", writing(2), "wait tagAwaited"),
        ("the third tag is not visible yet", writing(3), "delay tagRemoved"),
        ("the ninth tag has disappeared", written(9).later(5), "TagRequested"),
        (
            "the tenth tag has disappeared",
            written(10).later(5),
            "ForeignChangeSeen tagRemoved: something removes the tag",
        ),
    ]);
}

#[test]
fn a_leader_needs_one_approval_unless_it_is_being_rolled_back() {
    const LOWER: &str = "PriorityLoweringRequested";
    let gated = |facts: &[Fact]| after(LEADER, facts).requesting("gates", json!(["beforeLeader"]));
    let approval = [
        ("ApprovalAwaited", json!({ "gate": "beforeLeader", "detail": "" })),
        ("ApprovalGranted", json!({ "answers": 5 })),
        ("UpdateResumed", json!({})),
    ];
    let rolling_back =
        Scenario { instance_type: "a.new", ..gated(&done_of(LEADER)).then(&[rollback(), selected(LEADER)]) };

    assert_next_steps(vec![
        ("a selected follower was elected", gated(&[selected(LEADER)]).later(1), "ApprovalAwaited"),
        ("the approval was granted", gated(&[selected(LEADER)]).then(&approval).later(1), LOWER),
        ("the leader is being rolled back", rolling_back.later(1), LOWER),
    ]);
}

fn lowering() -> [Fact; 2] {
    let lowered = json!({ "original": 0, "priority": -1 });
    [("PriorityLoweringRequested", lowered.clone()), ("PriorityLowered", lowered)]
}

fn restoration() -> Fact {
    ("PriorityRestorationRequested", json!({ "priority": 0 }))
}

/// The call that lowered the priority may still be in flight.
#[test]
fn a_priority_is_restored_even_if_gossip_still_shows_the_original_one() {
    let restoring = with_a_follower_selected().then(&lowering()[..1]).then(&[cancel(), restoration()]);

    assert_next_steps(vec![(
        "the restoration has just been recorded",
        restoring.with_own_intent(None).later(1),
        "set the priority of 10.0.0.1:0 to 0",
    )]);
}

#[test]
fn a_cancellation_does_not_wait_for_the_priority_of_a_node_that_stays_unresponsive() {
    let restoring = || with_a_follower_selected().then(&lowering()).then(&[cancel(), restoration()]);
    let was_parked = restoring().then(&[parked("priorityNotRestored")]);

    assert_next_steps(vec![
        ("it has been down for two minutes", restoring().down_for(0, 120).later(120), "delay nodeSilent"),
        ("it has been down for longer", restoring().down_for(0, 121).later(121), "UpdateCancelled"),
        (
            "it is down, and the update is parked for its priority",
            was_parked.down_for(0, 10).later(10),
            "UpdateCancelled",
        ),
    ]);
}

/// esdb-1 has resigned, has run a command without a restart, and has caught up.
fn after_a_command_on_the_leader() -> Case {
    let mut case = selected_for_a_command();
    case.record(&until(0, "Tagged")[1..]);
    case.record(&lowering());
    case.record(&[
        ("ResignationRequested", json!({ "from": Uuid::from_u128(1) })),
        ("LeadershipTransferred", json!({ "newLeader": name(LEADER), "epoch": 1 })),
        task_started("patch"),
    ]);
    case.return_from_the_task("patch");
    case.scenario.tags[0] = Some(tag(UPDATE, 5));
    case
}

#[test]
fn a_former_leader_that_did_not_restart_gets_its_priority_back_and_loses_its_tag() {
    let mut case = after_a_command_on_the_leader();
    assert_eq!(case.next_step(), "PriorityRestorationRequested", "no restart has reset the priority");

    case.record(&[restoration(), cancel()]);
    case.scenario = case.scenario.down_for(0, 121);
    assert_eq!(case.next_step(), "TagRequested", "the tag must be removed before the update is cancelled");
}

#[test]
fn no_leader_resigns_for_a_canary_in_the_quiet_period_after_a_takeover() {
    let mut case = with_baseline();
    case.record(&[takeover()]);

    case.scenario.took_over_at = Some(ago(TAKE_OVER_QUIET.as_secs() - 1));
    assert_eq!(case.next_step(), "wait tookOver");

    case.scenario.took_over_at = Some(ago(TAKE_OVER_QUIET.as_secs()));
    assert_eq!(case.next_step(), "ElectionPriorityRequested");
}

/// Only a new process starts with its configured priority.
#[test]
fn a_lowered_priority_does_not_count_as_restored_while_the_same_process_runs() {
    const STOPPED_PROCESS: u128 = 50;
    let caught_up_in = |process: u128| {
        let mut facts = untagged(until(0, "CaughtUp"));
        facts.splice(1..1, lowering());
        let scenario = after(0, &facts)
            .with_field(STOP, "process", json!(Uuid::from_u128(STOPPED_PROCESS)))
            .with_field("CaughtUp", "instanceIdOfProcess", json!(Uuid::from_u128(process)));
        Scenario { instance_type: "a.new", ..scenario }.later(1)
    };

    assert_next_steps(vec![
        ("a new process", caught_up_in(1), "PriorityRestored, NodeUpdated"),
        ("the same process", caught_up_in(STOPPED_PROCESS), "wait priorityAwaited"),
    ]);
}

/// Even with accepted downtime, because a resignation without that voter could elect nobody.
#[test]
fn a_leader_does_not_resign_beside_a_voter_that_is_down() {
    let leader = || after(LEADER, &[selected(LEADER)]).requesting("acceptDowntime", json!(true));
    assert_next_steps(vec![
        ("every voter is ready", leader().later(1), "PriorityLoweringRequested"),
        ("a voter is down", leader().down_for(2, 10).later(1), "wait agreementAwaited"),
    ]);
}

#[test]
fn a_pause_or_cancellation_aborts_a_pending_stop() {
    let stops = |s: &Scenario| matches!(s.next(), Proposal::Act(a) if a.call == stop(0));
    let unfenced = || Scenario { fence: false, ..valid() };
    let mut s = unfenced();
    assert!(stops(&s), "{:?}", s.next());

    s.events.push(("PauseRequested", json!({})));
    assert!(matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::UpdatePaused(_)])), "{:?}", s.next());

    s.events.push(("UpdatePaused", json!({})));
    assert!(s.next().waiting().is_some_and(|w| w.code == "stopCalledOff"), "{:?}", s.next());

    let mut s = unfenced();
    s.events.push(("CancelRequested", json!({})));
    assert!(s.next().waiting().is_some_and(|w| w.code == "stopCalledOff"), "{:?}", s.next());
}

/// The node was unresponsive before and the call was never made, so no operator is needed.
#[test]
fn an_expired_stop_intent_is_retried_or_aborted_even_if_the_node_is_unresponsive() {
    let mut s = Scenario { silent: vec![0], polls: DOWN, fence: false, ..valid() };
    let expired = CurrentIntent { revision: Revision(5), first_sent: ago(6), acknowledged: Some(ago(6)), called: None };
    s.intent = Some(expired);
    let is_retried = |next| matches!(next, Proposal::Record(f) if matches!(f[..], [Event::InstanceStopRequested(_)]));
    assert!(is_retried(s.next()), "{:?}", s.next());

    s.events.push(("CancelRequested", json!({})));
    let is_aborted = |next: Proposal| match next {
        Proposal::Record(facts) => {
            matches!(&facts[..], [Event::ForeignChangeSeen(f)] if (&*f.what, &*f.found) == (STOP_NOT_DONE, TURNED_BACK))
        }
        _ => false,
    };
    assert!(is_aborted(s.next()), "{:?}", s.next());
}

#[test]
fn a_tag_is_confirmed_by_two_recent_descriptions() {
    let mut scenario = tagging();
    scenario.tags[0] = Some(tag(UPDATE, 5));

    // How often EC2 has reported the tag, the seconds between the first and the last report, and the age of the last.
    for (times, apart, age, is_confirmed) in [(2, 1, 3, true), (1, 1, 3, false), (2, 0, 3, false), (2, 1, 4, false)] {
        let next = scenario.evaluate(|state, observed| {
            let mut instances = observed.instances.clone();
            let seen = instances.get_mut(&id(0)).unwrap();
            seen.at = ago(age);
            seen.fence_since = ago(age + apart);
            seen.fence_times = times;
            next_step(state, &Observed { instances: &instances, ..observed.clone() }, NOW)
        });
        assert_eq!(
            matches!(next, Proposal::Record(_)),
            is_confirmed,
            "{times} times, {apart} s apart, {age} s ago: {next:?}"
        );
    }
}
