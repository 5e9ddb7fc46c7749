//! Tests when a scavenge run is started, stopped or given up, and how the node's task then ends.

use esdb_rollout_core::event::{Outcome, TaskResult};
use esdb_rollout_core::lifecycle::action::{Again, CallOutcome};
use esdb_rollout_core::update::{EffectReport, ScavengePoll};

use super::case::Case;
use super::decisions::{Fact, done};
use super::steps::task_started;
use super::*;

const TIME_LIMIT: u64 = 3600;
const OUT_OF_TIME: &str = "its time limit of 1 h has passed";
/// The id of the scavenge that the update starts.
const RUN: &str = "ours";

fn request() -> Value {
    json!({ "cluster": "prod", "strategy": "Scavenge", "nodeTimeoutSeconds": TIME_LIMIT })
}

/// The task of esdb-1 has started, and has no run yet.
fn before_a_run() -> Case {
    let mut case = Case::selected_for(request());
    case.record(&[task_started("scavenge")]);
    case
}

fn run_intent() -> Fact {
    ("ScavengeRequested", json!({ "step": "finishStopped", "process": Uuid::from_u128(1) }))
}

/// The node has reported a run as running since it started, `seconds` ago.
fn running_for(seconds: u64) -> Case {
    let mut case = before_a_run();
    case.record(&[run_intent(), ("ScavengeStarted", json!({ "scavengeId": RUN }))]);
    case.age_events(seconds);
    case.report_scavenge(Some(RUN));
    case
}

fn stop_intent() -> Fact {
    ("TaskStopRequested", json!({ "scavengeId": RUN, "reason": "timeLimit" }))
}

impl Case {
    fn report_scavenge(&mut self, running: Option<&str>) {
        self.signals.scavenge = Some(ScavengePoll::after(None, (NOW, NOW), Ok(running.map(Into::into)), None));
    }

    /// The result and the code of the `TaskEnded` with which the next step ends.
    #[track_caller]
    fn next_task_end(&mut self) -> (TaskResult, String) {
        let entries = self.next_entries();
        match entries.last() {
            Some(Event::TaskEnded(ended)) => (ended.result.clone().unwrap(), ended.code.clone().unwrap_or_default()),
            _ => panic!("{entries:?}"),
        }
    }

    /// The outcome of the `ScavengeEnded` with which the next step starts.
    #[track_caller]
    fn next_run_outcome(&mut self) -> Outcome {
        let entries = self.next_entries();
        let Event::ScavengeEnded(ended) = &entries[0] else { panic!("{entries:?}") };
        ended.outcome
    }
}

#[test]
fn no_run_starts_after_the_time_limit() {
    let mut case = before_a_run();
    case.report_scavenge(None);
    case.age_events(TIME_LIMIT);
    assert_eq!(case.next(), "ScavengeRequested");

    case.age_events(TIME_LIMIT + 1);
    let (result, code) = case.next_task_end();
    assert_eq!(result.outcome, Outcome::Failed);
    assert_eq!(&*code, OUT_OF_TIME);
}

#[test]
fn a_task_that_ends_between_runs_first_polls_for_another_scavenge_unless_the_node_is_unresponsive() {
    let mut case = before_a_run();
    case.age_events(TIME_LIMIT + 1);
    assert!(case.next().starts_with("Observe(Scavenge"), "{}", case.next());

    case.report_scavenge(Some("theirs"));
    assert_eq!(case.next_task_end().0.left_running.as_deref(), Some("theirs"));

    case.scenario.silent = vec![0];
    let (result, code) = case.next_task_end();
    assert_eq!(result.left_running, None);
    assert_eq!(&*code, OUT_OF_TIME);
}

/// A node that lacks the latest scavenge point would report success without reaching it.
#[test]
fn a_lagging_node_gets_no_run_and_parks_the_update_after_ten_minutes() {
    let mut case = before_a_run();
    case.report_scavenge(None);
    case.scenario.unindexed = Some(0);
    case.age_events(600);
    assert_eq!(case.next(), "StepDelayed taskRuns");

    case.age_events(601);
    assert_eq!(case.next(), "UpdateParked catchUpStalled");

    case.scenario.unindexed = None;
    assert_eq!(case.next(), "ScavengeRequested");
}

#[test]
fn a_refused_start_fails_the_task_only_if_a_retry_cannot_succeed() {
    let refused_with = |code: &str| {
        let refusal = CallOutcome::Refused { code: code.into(), message: "refused".into(), again: Again::Never };
        let mut case = before_a_run();
        case.finish_effect(run_intent(), EffectReport::Call(refusal));
        assert_eq!(case.next_run_outcome(), Outcome::Failed, "{code}");
        case
    };

    assert_eq!(refused_with("http503").next(), "ScavengeEnded");
    for code in ["http401", "http403", "http404"] {
        assert_eq!(refused_with(code).next_task_end().0.outcome, Outcome::Failed, "{code}");
    }
}

/// The previous worker's call may still be in flight, and its run would then be missed.
#[test]
fn a_start_without_a_response_ends_as_unknown_once_its_call_can_no_longer_arrive() {
    let mut case = before_a_run();
    case.record(&[run_intent()]);
    case.report_scavenge(None);
    case.age_events(TAKE_OVER_QUIET.as_secs() - 1);
    assert_eq!(case.next_step(), "wait taskRuns");

    case.age_events(TAKE_OVER_QUIET.as_secs());
    assert_eq!(case.next(), "ScavengeEnded");
    assert_eq!(case.next_run_outcome(), Outcome::Unknown);

    case.signals.scavenge = None;
    assert!(case.next().starts_with("Observe(Scavenge"), "{}", case.next());
}

#[test]
fn a_run_whose_status_cannot_be_read_is_abandoned_after_ten_minutes() {
    let unreadable_for = |seconds: u64| {
        let mut case = running_for(1000);
        case.signals.scavenge = (0..=seconds).rev().map(ago).fold(None, |previous, at| {
            Some(ScavengePoll::after(previous.as_ref(), (at, at), Err("HTTP 500".into()), None))
        });
        case
    };
    assert_eq!(unreadable_for(600).next_step(), "wait taskRuns");

    let mut case = unreadable_for(601);
    assert_eq!(case.next_run_outcome(), Outcome::Unknown);
    assert_eq!(case.next_task_end().0.outcome, Outcome::Unknown);
}

#[test]
fn a_run_that_is_stopped_at_the_time_limit_fails_the_task_for_that_reason() {
    assert_eq!(running_for(TIME_LIMIT).next_step(), "wait taskRuns");

    let mut case = running_for(TIME_LIMIT + 1);
    assert_eq!(case.next(), "TaskStopRequested");

    let stopped = serde_json::from_value(json!({ "result": "Stopped" })).unwrap();
    case.signals.scavenge = Some(ScavengePoll::after(None, (NOW, NOW), Ok(None), Some(stopped)));
    assert_eq!(case.next_task_end().1, "it was stopped externally");

    case.record(&[stop_intent()]);
    let (result, code) = case.next_task_end();
    assert_eq!(result.outcome, Outcome::Failed);
    assert_eq!(&*code, OUT_OF_TIME);
}

#[test]
fn a_stop_whose_intent_expired_is_requested_again_at_once() {
    let mut case = running_for(TIME_LIMIT + 1);
    case.record_intent(stop_intent());
    assert_eq!(case.next(), format!("stop scavenge {RUN} on {}", address(0)));

    case.signals.attempts.expire();
    assert_eq!(case.next(), "TaskStopRequested");
}

#[test]
fn a_stop_of_the_previous_worker_is_requested_again_once_its_call_can_no_longer_arrive() {
    for (age, step) in
        [(TAKE_OVER_QUIET.as_secs() - 1, "wait taskRuns"), (TAKE_OVER_QUIET.as_secs(), "TaskStopRequested")]
    {
        let mut case = running_for(TIME_LIMIT + 100);
        case.record(&[stop_intent()]);
        case.seen.push(ago(age));
        assert_eq!(case.next_step(), step);
    }
}

/// An earlier release recorded no runs, and may have left deleted data on the node.
#[test]
fn a_scavenge_completes_only_if_each_node_is_known_to_have_reached_a_new_point() {
    let mut updated = done().pop().unwrap();
    updated.1["type"] = json!("a.old");

    let end_after = |runs: &[Fact]| {
        let mut case = before_a_run();
        case.scenario.plan_mut()["order"] = json!([name(0)]);
        case.record(runs);
        case.return_from_the_task("scavenge");
        case.record(std::slice::from_ref(&updated));
        case.next_entries()
    };

    let created = ("ScavengeRequested", json!({ "step": "createPoint", "process": Uuid::from_u128(1) }));
    let succeeded = ("ScavengeEnded", json!({ "step": "createPoint", "outcome": "succeeded" }));

    let verified = end_after(&[created, succeeded]);
    assert_eq!(verified.iter().map(Event::type_name).collect::<Vec<_>>(), ["UpdateCompleted"]);

    let unverified = end_after(&[]);
    let Event::UpdateFailed(failed) = &unverified[0] else { panic!("{unverified:?}") };
    assert_eq!(failed.code, "scavengeUnverified");
}

#[test]
fn a_run_that_ignores_five_stops_fails_the_task_with_the_way_to_stop_it() {
    let after_stop = |attempt: u32| {
        let (fact, mut stop) = stop_intent();
        stop["attempt"] = json!(attempt);

        let mut case = running_for(TIME_LIMIT + 1000);
        let intent = case.start_effect((fact, stop));
        case.signals.attempts.finished(
            intent,
            ago(120),
            EffectReport::Call(CallOutcome::Accepted { request_id: None }),
        );
        case
    };
    assert_eq!(after_stop(4).next(), "TaskStopRequested");
    assert_eq!(after_stop(5).next(), "ScavengeEnded, TaskEnded", "the stop is repeated for ever");

    let (result, code) = after_stop(5).next_task_end();
    assert_eq!(result.outcome, Outcome::Failed);
    assert!(code.ends_with("DELETE /admin/scavenge/ours"), "{code}");
}

#[test]
fn a_node_that_is_unresponsive_for_ten_minutes_of_its_run_parks_the_update() {
    for (seconds, step) in [(600, "StepDelayed nodeSilent"), (601, "UpdateParked nodeSilent")] {
        let mut case = running_for(1000);
        case.scenario.silent = vec![0];
        case.scenario.polls = seconds + 1;
        assert_eq!(case.next_step(), step, "unresponsive for {seconds} s");
    }
}

/// A leader has no lag to measure, and knows every scavenge point.
#[test]
fn a_node_that_was_elected_during_its_task_gets_its_next_run() {
    let mut case = before_a_run();
    case.report_scavenge(None);
    case.scenario.nodes.swap(0, LEADER);
    assert_eq!(case.next_step(), "ScavengeRequested", "the leader waits to catch up with itself");
}
