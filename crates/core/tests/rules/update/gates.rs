//! Tests which nodes and steps a gate blocks, and which it lets pass.

use esdb_rollout_core::update::{ActiveFreeze, ClusterSizes};

use super::case::Case;
use super::decisions::selected;
use super::steps::delayed;
use super::*;

/// A situation, the change that leads to it, and the next step.
type Row = (&'static str, fn(&mut Case), &'static str);

/// Checks the next step of each row, in a planned update that `prepare` has changed first.
#[track_caller]
fn check(prepare: fn(&mut Case), rows: &[Row]) {
    for (situation, change, expected) in rows {
        let mut case = Case::planned();
        prepare(&mut case);
        change(&mut case);
        assert_eq!(case.next_step(), *expected, "{situation}");
    }
}

fn update_only(case: &mut Case, n: usize) {
    case.scenario.plan_mut()["order"] = json!([name(n)]);
}

fn make_it_a_rollback(case: &mut Case) {
    case.request(json!({ "cluster": "prod", "targetInstanceType": "a.new", "rollbackOf": OTHER }));
}

#[test]
fn the_checks_are_repeated_between_the_selection_and_the_stop() {
    fn fail_a_check(case: &mut Case) {
        let denied = json!({ "code": "ec2Denied", "found": "", "wanted": "", "remedy": "" });
        case.survey.reasons.push(serde_json::from_value(denied).unwrap());
    }

    check(
        |case| case.record(&[selected(0)]),
        &[
            ("the checks still pass", |_| {}, "InstanceStopRequested"),
            ("a check has failed since the selection", fail_a_check, "StepDelayed ec2Denied"),
        ],
    );
}

#[test]
fn a_voter_that_was_just_started_is_awaited_except_by_a_rollback() {
    fn start_the_voter(case: &mut Case) {
        case.scenario.plan_mut()["members"][0]["instanceState"] = json!("stopped");
        case.scenario.silent = vec![0];
        case.scenario.polls = DOWN;
    }

    check(
        start_the_voter,
        &[("a resize", |_| {}, "StepDelayed voterStarting"), ("a rollback", make_it_a_rollback, "NodeSelected")],
    );
}

#[test]
fn an_earlier_data_loss_blocks_only_the_other_voters_and_no_later_rollback() {
    fn find_a_data_loss(case: &mut Case) {
        let found_at = jiff::Timestamp::UNIX_EPOCH - Duration::from_secs(60);
        case.scenario.plan_mut()["dataLosses"] = json!([{ "node": name(2), "update": OTHER, "at": found_at }]);
    }

    check(
        find_a_data_loss,
        &[
            ("another voter is next", |_| {}, "UpdateParked earlierDataLoss"),
            ("the affected voter is next", |case| update_only(case, 2), "NodeSelected"),
            ("the replica is next", |case| update_only(case, 3), "NodeSelected"),
            ("a rollback was requested afterwards", make_it_a_rollback, "NodeSelected"),
        ],
    );
}

#[test]
fn another_cluster_size_blocks_only_the_stop_of_a_voter() {
    fn find_it_stopped(case: &mut Case) {
        case.scenario.plan_mut()["members"][0]["instanceState"] = json!("stopped");
        case.scenario.instance_state = InstanceState::Stopped;
        case.scenario.silent = vec![0];
        case.scenario.polls = DOWN;
    }

    check(
        |case| case.report_cluster_size(2, 5),
        &[
            ("a voter is next", |_| {}, "StepDelayed clusterSizeDiffers"),
            ("the replica is next", |case| update_only(case, 3), "NodeSelected"),
            ("a stopped voter is next", find_it_stopped, "NodeSelected"),
        ],
    );
}

#[test]
fn no_voter_is_selected_before_the_cluster_sizes_are_read() {
    let mut case = Case::planned();
    case.signals.cluster_sizes = ClusterSizes::default();

    let next = case.next();
    assert!(next.starts_with("Observe(ClusterSizes"), "the sizes are unknown, and the next step is {next}");
}

#[test]
fn a_cluster_size_that_cannot_be_read_delays_a_voter_for_thirty_seconds() {
    for (seconds, expected) in [(29, "wait surveying"), (30, "NodeSelected")] {
        let mut case = Case::planned();
        case.signals.cluster_sizes = ClusterSizes::default();
        case.report_cluster_size(1, 3);
        for failed_at in [ago(seconds), NOW] {
            case.signals.cluster_sizes.observe(name(2), ProcessId(Uuid::from_u128(3)), failed_at, None);
        }

        assert_eq!(case.next_step(), expected, "the reads have failed for {seconds} s");
    }
}

/// A freeze may last for weeks, and each decision would otherwise append an event.
#[test]
fn each_freeze_is_recorded_once() {
    let (fact, mut frozen) = delayed("frozen");
    frozen["freezeRevision"] = json!(0);
    let mut case = Case::planned();
    case.record(&[(fact, frozen)]);

    for (revision, expected) in [(0, "wait frozen"), (2, "StepDelayed frozen")] {
        case.signals.freeze = Some(Ok(Some(ActiveFreeze::new(Revision(revision), "frozen".into()))));
        assert_eq!(case.next_step(), expected, "freeze 0 is recorded, and freeze {revision} is in effect");
    }
}
