//! Tests of a canary's selection, its elections, the priorities that they change, and its verdict.

use esdb_rollout_core::event::{GateName, Hook};
use esdb_rollout_core::lifecycle::action::{Again, CallOutcome};
use esdb_rollout_core::update::{CommandReport, Decision, EffectReport, ProbeStatus};

use super::case::{Case, entry_outline, outline};
use super::decisions::{Fact, done_of, in_doubt};
use super::*;

const MEASURING: &str = "canary: measuring the writes of the canary";
const ELECTING: &str = "canary: esdb-2 resigns; waiting for the election";
const RESTORING: &str = "canary: restoring the priority of esdb-1 to 0";

/// The outline of the next step, with the details that distinguish a canary's steps.
fn step(case: &mut Case) -> String {
    let detailed = |entry: &Event| match entry {
        Event::ApprovalAwaited(awaited) => format!("ApprovalAwaited {:?}", awaited.gate),
        Event::CanaryFailed(failed) => format!("CanaryFailed {:?}", failed.fault),
        Event::ElectionPriorityRequested(change) => {
            format!("ElectionPriorityRequested {} {}", change.node, change.priority)
        }
        Event::ElectionRequested(election) => {
            format!("ElectionRequested {} {:?}", election.node, election.purpose)
        }
        Event::ElectionEnded(ended) => {
            format!("ElectionEnded {:?}: {}", ended.outcome, ended.reason.as_deref().unwrap_or_default())
        }
        _ => entry_outline(entry),
    };

    match case.with_inputs(|update, inputs| update.decide(inputs, NOW).decision) {
        Decision::Record(entries) => entries.iter().map(detailed).collect::<Vec<_>>().join(", "),
        Decision::Wait(waiting) => waiting.to_string(),
        other => outline(&other),
    }
}

/// A resize with a canary of ten seconds, whose first node was updated with these events.
fn resized(node_update: &[Fact]) -> Case {
    let mut case = Case::planned();
    case.request(json!({ "cluster": "prod", "targetInstanceType": "a.new", "canary": { "seconds": 10 } }));
    case.record(node_update);
    case.scenario.instance_type = "a.new";
    case.signals.probe.status = ProbeStatus::Writing;
    case
}

fn selection() -> Fact {
    ("CanarySelected", json!({ "type": "a.new", "resignUrl": "" }))
}

fn measurement(n: usize) -> Fact {
    ("LeaderMeasured", json!({ "node": name(n), "machine": "", "seconds": 10.0, "medianSeconds": 0.005 }))
}

fn priority_intent(priority: i32) -> Fact {
    ("ElectionPriorityRequested", json!({ "priority": priority, "original": 0 }))
}

pub(super) fn resignation_intent(attempt: u32) -> Fact {
    ("ElectionRequested", json!({ "node": name(1), "epoch": 1, "purpose": "canary", "attempt": attempt }))
}

/// esdb-1 is the canary, and esdb-2 leads.
fn selected() -> Case {
    let mut case = resized(&done_of(0));
    case.record(&[selection()]);
    case
}

/// The leader has been measured, so the canary's election is next.
pub(super) fn with_baseline() -> Case {
    let mut case = selected();
    case.record(&[measurement(1)]);
    case
}

/// The canary has led for a minute, and is watched.
fn leading() -> Case {
    let mut case = with_baseline();
    case.record(&[("CanaryStarted", json!({ "process": Uuid::from_u128(1), "epoch": 1 }))]);
    case.scenario.nodes.swap(0, LEADER);
    case.signals.canary.observe_leader(&case.scenario.observations(None), ago(60));
    case
}

fn elect_the_third_node(case: &mut Case) {
    case.scenario.nodes[1..].iter_mut().for_each(|node| node.epoch = 2);
    case.scenario.nodes[2].state = NodeState::Leader;
}

/// Records an intent whose call returned as soon as the worker saw the event, `seconds` ago.
fn record_call(case: &mut Case, intent: Fact, seconds: u64, outcome: CallOutcome) {
    let revision = case.record_intent(intent);
    case.age_events(seconds);
    case.signals.attempts.executing(revision);
    case.signals.attempts.finished(revision, ago(seconds), EffectReport::Call(outcome));
}

fn accepted() -> CallOutcome {
    CallOutcome::Accepted { request_id: None }
}

#[test]
fn a_voter_with_a_fallback_type_is_tried_but_one_with_its_old_type_is_not() {
    for (instance_type, is_tried) in [("a.spare", true), ("a.old", false)] {
        let mut node_update = done_of(0);
        for (event_type, data) in &mut node_update {
            if *event_type == "InstanceStopRequested" {
                data["returnTypes"] = json!(["a.new", "a.spare", "a.old"]);
            } else if data["type"] == "a.new" {
                data["type"] = json!(instance_type);
            }
        }
        let mut case = resized(&node_update);
        case.scenario.plan_mut()["members"][1]["oldType"] = json!("a.other");

        assert_eq!(case.fold().due_canary(), is_tried.then_some(&name(0)), "{instance_type}");
    }
}

#[test]
fn a_canary_that_may_have_lost_its_data_needs_an_approval_before_its_election() {
    for (node_update, expected) in
        [(done_of(0), "ElectionPriorityRequested esdb-1 1"), (in_doubt(done_of(0)), "ApprovalAwaited DataUnknown")]
    {
        let mut case = resized(&node_update);
        case.record(&[selection(), measurement(1)]);
        assert_eq!(step(&mut case), expected);
    }
}

#[test]
fn a_probe_that_cannot_write_parks_the_canary_after_two_minutes() {
    let mut case = selected();
    case.signals.canary.observe_writes(vec![], Some(ago(120)));
    assert_eq!(step(&mut case), "canary: measuring the writes of the leader");

    case.signals.canary.observe_writes(vec![], Some(ago(121)));
    assert_eq!(step(&mut case), "UpdateParked canaryNotMeasured");
}

#[test]
fn the_election_for_a_baseline_favours_a_voter_of_another_type() {
    let mut case = selected();
    case.scenario.nodes.swap(0, LEADER);
    assert_eq!(step(&mut case), "ElectionPriorityRequested esdb-2 1");

    case.scenario.priority = 1;
    assert_eq!(step(&mut case), "ElectionRequested esdb-1 Baseline");

    // Every voter has the canary's type, so none can be its baseline.
    let mut alike = resized(&[]);
    alike.scenario.instance_type = "a.old";
    alike.record(&[("CanarySelected", json!({ "node": name(1), "type": "a.old", "resignUrl": "" }))]);
    assert_eq!(step(&mut alike), "UpdateParked canaryNotElected");
}

#[test]
fn a_canary_that_loses_six_elections_parks_the_update() {
    let mut case = with_baseline();
    for attempt in 1..=6 {
        assert_eq!(step(&mut case), "ElectionPriorityRequested esdb-1 1", "attempt {attempt}");
        let lost = ("ElectionEnded", json!({ "node": name(1), "outcome": "succeeded" }));
        case.record(&[resignation_intent(attempt), lost]);
    }

    assert_eq!(step(&mut case), "UpdateParked canaryNotElected");
}

#[test]
fn an_election_without_a_winner_ends_after_the_timeout_of_its_cause() {
    let refused = CallOutcome::Refused { code: "401".into(), message: "not in $ops".into(), again: Again::Never };

    // The call's outcome, the leader's state, the last second of the wait, and the step that follows it.
    for (outcome, leader_state, last_wait, expected) in [
        (refused, NodeState::Leader, 4, "ElectionEnded Failed: not in $ops"),
        (accepted(), NodeState::Leader, 15, "ElectionEnded Failed: it did not resign"),
        (accepted(), NodeState::Unknown, 60, "ElectionEnded Unknown: no voter has stayed the leader"),
    ] {
        let step_after = |seconds| {
            let mut case = with_baseline();
            record_call(&mut case, resignation_intent(1), seconds, outcome.clone());
            case.scenario.nodes[LEADER].state = leader_state;
            step(&mut case)
        };

        assert_eq!(step_after(last_wait), ELECTING, "{expected}");
        assert_eq!(step_after(last_wait + 1), expected);
    }
}

#[test]
fn the_leader_resigns_only_after_the_priority_call_has_returned() {
    let mut case = with_baseline();
    let intent = case.record_intent(priority_intent(1));
    case.signals.attempts.executing(intent);
    assert_eq!(step(&mut case), "canary: setting the priority of esdb-1 to 1");

    case.signals.attempts.finished(intent, NOW, EffectReport::Call(accepted()));
    assert_eq!(step(&mut case), "ElectionRequested esdb-2 Canary");
}

#[test]
fn a_priority_that_another_voter_has_overtaken_is_raised_again() {
    let mut case = with_baseline();
    record_call(&mut case, priority_intent(1), 1, accepted());
    assert_eq!(step(&mut case), "ElectionRequested esdb-2 Canary");

    case.scenario.priority = 4;
    assert_eq!(step(&mut case), "ElectionPriorityRequested esdb-1 5");
}

/// The call that raises the priority could otherwise arrive after the one that restores it.
#[test]
fn a_priority_is_not_restored_while_a_call_may_be_in_flight() {
    let mut case = leading();
    let intent = case.record_intent(priority_intent(1));
    case.signals.attempts.executing(intent);
    assert_eq!(step(&mut case), RESTORING);

    case.signals.attempts.finished(intent, NOW, EffectReport::Call(accepted()));
    assert_eq!(step(&mut case), "ElectionPriorityRequested esdb-1 0");

    case.scenario.took_over_at = Some(ago(14));
    assert_eq!(step(&mut case), RESTORING);
}

#[test]
fn a_restoration_that_had_no_effect_is_repeated_after_five_seconds() {
    for (seconds, reported_priority, expected) in
        [(4, 1, RESTORING), (5, 1, "ElectionPriorityRequested esdb-1 0"), (5, 0, "ElectionPriorityRestored")]
    {
        let mut case = leading();
        case.record(&[priority_intent(1)]);
        record_call(&mut case, priority_intent(0), seconds, accepted());
        case.scenario.others_priority = reported_priority;

        assert_eq!(step(&mut case), expected, "priority {reported_priority} after {seconds} s");
    }
}

/// A priority is held in memory, so it ends with the process.
#[test]
fn the_priority_of_a_stopped_instance_counts_as_restored() {
    for (instance_state, age, expected) in [
        (InstanceState::Running, 0, RESTORING),
        (InstanceState::Stopped, 0, "ElectionPriorityRestored"),
        (InstanceState::Stopped, 3, RESTORING),
    ] {
        let mut case = leading();
        record_call(&mut case, priority_intent(1), 2, accepted());
        case.scenario.silent = vec![0];
        case.scenario.instance_state = instance_state;
        case.scenario.description_age = age;

        assert_eq!(step(&mut case), expected, "{instance_state}, described {age} s ago");
    }
}

#[test]
fn a_canary_fails_when_it_steps_down_or_another_voter_is_elected() {
    assert_eq!(step(&mut leading()), MEASURING);

    let mut stepped_down = leading();
    stepped_down.scenario.nodes[0].state = NodeState::Unknown;
    assert_eq!(step(&mut stepped_down), "CanaryFailed LostLeadership");

    // The canary still reports itself as the leader of the previous epoch.
    let mut deposed = leading();
    elect_the_third_node(&mut deposed);
    assert_eq!(step(&mut deposed), "CanaryFailed LostLeadership");
}

/// The status advises operators to make a paused canary resign.
#[test]
fn a_canary_that_was_replaced_during_a_pause_fails_only_if_it_is_unresponsive() {
    let mut case = leading();
    case.record(&["PauseRequested", "UpdatePaused", "ResumeRequested", "UpdateResumed"].map(|fact| (fact, json!({}))));
    elect_the_third_node(&mut case);
    case.scenario.nodes[0] = NodeStatus { state: NodeState::Follower, epoch: 2, writer: 500 };
    case.scenario.polls = DOWN;
    assert_eq!(step(&mut case), "ElectionPriorityRequested esdb-1 1");

    case.scenario.silent = vec![0];
    assert_eq!(step(&mut case), "CanaryFailed LostLeadership");
}

#[test]
fn a_canary_fails_when_a_write_gap_exceeds_the_limit() {
    for (gap, expected) in [(5.0, MEASURING), (5.1, "CanaryFailed WriteGap")] {
        let mut case = leading();
        let writes = json!({ "acknowledged": 9, "longestGapSeconds": gap, "errors": 0, "missing": 0, "doubled": 0 });
        case.record(&[("WritesProbed", json!({ "by": "w", "writes": writes, "limitSeconds": 5.0 }))]);

        assert_eq!(step(&mut case), expected);
    }
}

#[test]
fn a_canary_fails_when_it_responds_but_acknowledges_no_write_for_a_whole_period() {
    for (write_waited, polls, expected) in
        [(9, 30, MEASURING), (10, 30, "CanaryFailed SlowWrites"), (30, 10, MEASURING)]
    {
        let mut case = leading();
        case.scenario.polls = polls;
        case.signals.canary.observe_writes(vec![], Some(ago(write_waited)));

        assert_eq!(step(&mut case), expected, "{write_waited} s, {polls} polls");
    }
}

#[test]
fn a_measured_canary_has_no_verdict_while_it_does_not_respond() {
    let mut case = leading();
    case.record(&[measurement(0)]);
    assert_eq!(step(&mut case), "CanaryPassed");

    case.scenario.silent = vec![0];
    let next = step(&mut case);
    assert!(next.starts_with("agreementAwaited: "), "{next}");
}

#[test]
fn a_canary_passes_only_if_its_health_check_passes_or_is_overridden() {
    let measured = || {
        let mut case = leading();
        case.configure(Hook::WhileOut, "alarm");
        case.record(&[measurement(0), ("HealthChanged", json!({ "command": "alarm", "healthy": true }))]);
        case
    };
    assert_eq!(step(&mut measured()), "hookRuns: while_out `alarm` is polled before the canary passes");

    let mut healthy = measured();
    healthy.signals.health.observe(NOW, name(0), &CommandReport::default());
    assert_eq!(step(&mut healthy), "CanaryPassed");

    let mut overridden = measured();
    let parked = json!({ "code": "hookFailed", "found": "", "remedy": "", "gate": GateName::WhileOut });
    let retry = json!({ "answers": overridden.scenario.events.len() });
    overridden.record(&[("UpdateParked", parked), ("RetryRequested", retry), ("UpdateResumed", json!({}))]);
    assert_eq!(step(&mut overridden), "CanaryPassed");
}

#[test]
fn a_canary_fails_if_it_restarts_even_if_it_is_elected_again() {
    let mut case = leading();
    let (_, started) = case.scenario.events.last_mut().unwrap();
    started["process"] = json!(Uuid::from_u128(100));
    case.scenario.nodes.iter_mut().for_each(|node| node.epoch = 2);

    assert_eq!(step(&mut case), "CanaryFailed Restarted");
}

/// The event store may be the cluster, so the gap itself can keep its measurement from being recorded.
#[test]
fn a_canary_does_not_pass_with_a_write_gap_that_is_not_recorded_yet() {
    for (gap, expected) in [(5.0, "WritesProbed, CanaryPassed"), (5.1, "WritesProbed, CanaryFailed WriteGap")] {
        let writes = json!({ "acknowledged": 9, "longestGapSeconds": gap, "errors": 0, "missing": 0, "doubled": 0 });
        let probed = json!({ "by": "w", "writes": writes, "limitSeconds": 5.0 });

        let mut case = leading();
        case.record(&[measurement(0)]);
        case.signals.probe.unrecorded = Some(serde_json::from_value(probed).unwrap());
        case.scenario.store.away_since = Some(ago(5));
        assert_eq!(step(&mut case), expected, "a gap of {gap} s");
    }
}

#[test]
fn a_worker_without_the_health_check_does_not_pass_the_canary() {
    let mut case = leading();
    case.record(&[measurement(0)]);
    case.scenario.plan_mut()["hooks"] = json!({ "whileOut": "alarm" });

    assert_eq!(step(&mut case), "StepDelayed hooksMissing", "the canary is judged without its health check");
}

/// The rollback then makes it resign, as it would any leader.
#[test]
fn a_failed_canary_that_wins_six_elections_is_rolled_back() {
    let mut case = leading();
    case.record(&[("CanaryFailed", json!({ "fault": "slowWrites", "found": "", "remedy": "" }))]);

    for attempt in 1..=6 {
        assert_eq!(step(&mut case), "ElectionPriorityRequested esdb-1 -1", "attempt {attempt}");
        let resignation = ("ElectionRequested", json!({ "epoch": 1, "purpose": "recovery", "attempt": attempt }));
        case.record(&[resignation, ("ElectionEnded", json!({ "outcome": "succeeded" }))]);
    }
    assert_eq!(step(&mut case), "NodeSelected");
}

#[test]
fn the_priority_of_an_unresponsive_canary_does_not_block_a_cancellation() {
    let mut case = with_baseline();
    record_call(&mut case, priority_intent(1), 200, accepted());
    case.scenario.silent = vec![0];
    case.scenario.polls = 200;
    case.record(&[("CancelRequested", json!({}))]);

    assert_eq!(step(&mut case), "UpdateCancelled");
}

/// Two such failures end the resignations, and blame a closed replication port.
#[test]
fn a_restarted_voter_counts_as_a_failed_failover_only_if_the_leader_was_elected_again() {
    // The situation, the node that leads, its epoch, and the next step.
    let rows = [
        ("the leader has not resigned yet", 1, 1, ELECTING),
        ("another voter was elected", 2, 2, ELECTING),
        ("the leader was elected again", 1, 2, "FailoverFailed"),
    ];

    for (what, leader, epoch, expected) in rows {
        let (fact, mut resignation) = resignation_intent(1);
        resignation["followers"] = json!([{ "node": name(0), "process": Uuid::from_u128(100) }]);

        let mut case = with_baseline();
        record_call(&mut case, (fact, resignation), 1, accepted());
        case.scenario.nodes.swap(1, leader);
        case.scenario.nodes.iter_mut().for_each(|node| node.epoch = epoch);
        assert_eq!(step(&mut case), expected, "esdb-1 has restarted, and {what}");
    }
}

/// Without that record, the loss of its leadership would not fail it.
#[test]
fn a_canary_that_leads_is_recorded_as_started_before_it_is_measured() {
    let mut case = with_baseline();
    case.scenario.nodes.swap(0, LEADER);
    assert_eq!(step(&mut case), "CanaryStarted");
}

/// The update tracks one changed priority, so the first would never be restored.
#[test]
fn the_priority_of_another_voter_is_restored_before_that_of_the_canary_is_raised() {
    let (fact, mut change) = priority_intent(1);
    change["node"] = json!(name(2));

    let mut case = with_baseline();
    record_call(&mut case, (fact, change), 1, accepted());
    assert_eq!(step(&mut case), "ElectionPriorityRequested esdb-3 0");
}

#[test]
fn a_canary_fails_only_on_the_third_failed_health_check() {
    let mut case = leading();
    case.configure(Hook::WhileOut, "alarm");
    case.record(&[("HealthChanged", json!({ "command": "alarm", "healthy": false }))]);
    case.signals.health.observe(NOW, name(0), &CommandReport::default());

    for failures in 1..=3 {
        case.fail_the_health_check();
        let next = step(&mut case);
        assert_eq!(next.contains("CanaryFailed"), failures == 3, "after {failures} failures: {next}");
    }
}

/// `apply` would otherwise wait for a cleanup that no worker will do.
#[test]
fn an_update_that_has_ended_has_no_pending_cleanup() {
    let mut case = with_baseline();
    case.record(&[priority_intent(1)]);
    assert!(case.fold().has_pending_cleanup());

    case.cancel();
    assert!(!case.fold().has_pending_cleanup());
}

#[test]
fn the_leader_does_not_resign_if_a_voter_has_failed_since_the_intent() {
    let mut case = with_baseline();
    case.record_intent(resignation_intent(1));
    let resignation = step(&mut case);
    assert!(resignation.contains("resign") && resignation != ELECTING, "{resignation}");

    case.scenario.silent = vec![2];
    assert_eq!(step(&mut case), ELECTING);
}
