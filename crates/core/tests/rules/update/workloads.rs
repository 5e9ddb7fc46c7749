//! Tests the record of the projections that a leader's resignation interrupts.

use esdb_rollout_core::event::{InterruptedWorkloads, WorkloadKind};
use esdb_rollout_core::update::{WorkloadError, WorkloadList, WorkloadRead};

use super::case::Case;
use super::decisions::{Fact, done, failed, selected};
use super::steps::delayed;
use super::*;

/// The epoch of the scenario's leader.
const EPOCH: i32 = 1;

impl Case {
    /// Reports the leader's response to a request for its projections, which was sent at `sent`.
    fn report_projections(&mut self, sent: Moment, found: Result<WorkloadList, WorkloadError>) {
        let update = self.fold();
        self.signals.workloads.observe(&update, WorkloadKind::Projections, WorkloadRead { sent, epoch: EPOCH, found });
    }

    /// The projections that the next step records, with an event of this type.
    #[track_caller]
    fn next_projections(&mut self, event_type: &str) -> InterruptedWorkloads {
        let entries = self.next_entries();
        let [entry] = &entries[..] else { panic!("{entries:?}") };
        assert_eq!(entry.type_name(), event_type);
        entry.workloads().unwrap().projections.clone()
    }
}

fn running(names: &[String]) -> WorkloadList {
    WorkloadList::of_projections(&names.iter().map(|name| (name.clone(), "Running".into())).collect())
}

/// Adds a record to an event, in which these projections are awaited since a resignation in `epoch`.
fn awaiting(names: &[String], epoch: i32, fact: Fact) -> Fact {
    let (event_type, mut data) = fact;
    let names: BTreeMap<_, _> = names.iter().map(|name| (name, "awaited")).collect();
    data["workloads"] =
        json!({ "epoch": epoch, "leader": name(1), "projections": { "names": names }, "subscriptions": {} });
    (event_type, data)
}

/// An update of only node `n`, which was selected as the leader and has a lowered priority.
fn before_the_resignation_of(n: usize) -> Case {
    let lowered = json!({ "node": name(n), "original": 0, "priority": -1 });
    let mut case = Case::planned();
    case.scenario.plan_mut()["order"] = json!([name(n)]);
    case.record(&[selected(n), ("PriorityLoweringRequested", lowered.clone()), ("PriorityLowered", lowered)]);
    case
}

fn resignation(n: usize, epoch: i32) -> Fact {
    ("ResignationRequested", json!({ "node": name(n), "from": Uuid::from_u128(n as u128 + 1), "epoch": epoch }))
}

#[test]
fn a_new_leader_that_ignores_requests_for_a_minute_is_stuck_even_if_no_projection_was_interrupted() {
    let ignoring_for = |seconds| {
        let transferred = ("LeadershipTransferred", json!({ "newLeader": name(1), "epoch": EPOCH }));
        let mut case = before_the_resignation_of(0);
        case.record(&[resignation(0, EPOCH - 1), transferred]);

        // The rest of the node's update, in which its priority is restored before its result.
        let mut rest = done();
        rest.insert(rest.len() - 1, ("PriorityRestored", json!({ "priority": 0, "by": "restart" })));
        case.record(&rest);
        case.scenario.instance_type = "a.new";

        case.age_events(65);
        case.report_projections(ago(seconds), Err(WorkloadError { message: "timeout".into(), is_ignored: true }));
        case
    };

    assert_eq!(ignoring_for(59).next(), "StepDelayed workloadsAwaited");
    assert_eq!(ignoring_for(60).next_projections("UpdateCompleted").stuck, Some(true));
}

#[test]
fn the_end_of_an_update_clears_the_projections_that_still_run_on_a_leader_that_never_resigned() {
    let names = ["runs".to_owned(), "vanished".to_owned()];
    let mut case = before_the_resignation_of(1);
    case.record(&[awaiting(&names, EPOCH, resignation(1, EPOCH)), failed(1, "resignationFailed")]);
    case.report_projections(NOW, Ok(running(&names[..1])));

    let interrupted = case.next_projections("UpdateFailed");
    assert_eq!(interrupted.names.keys().collect::<Vec<_>>(), ["vanished"]);
}

#[test]
fn a_projection_that_is_already_awaited_counts_once_towards_the_size_limit() {
    let thousand = |prefix: &str| (0..1000).map(|n| format!("{prefix}{n:060}")).collect::<Vec<_>>();
    let recorded_with = |active: &[String]| {
        let mut case = before_the_resignation_of(1);
        case.scenario.priority = -1;
        case.record(&[awaiting(&thousand("a"), EPOCH, delayed("electionAwaited"))]);
        case.report_projections(NOW, Ok(running(active)));
        case.next_projections("ResignationRequested")
    };

    let same = recorded_with(&thousand("a"));
    assert_eq!(same.names.len(), 1000);
    assert_eq!(same.unverified, None);

    let others = recorded_with(&thousand("b"));
    assert!(others.names.len() < 2000, "{:?}", others.unverified);
    assert!(others.unverified.is_some(), "{} names are recorded", others.names.len());
}

#[test]
fn a_resignation_that_interrupts_nothing_has_no_record() {
    let mut case = before_the_resignation_of(1);
    case.scenario.priority = -1;
    let update = case.fold();
    for kind in WorkloadKind::ALL {
        case.signals.workloads.observe(
            &update,
            kind,
            WorkloadRead { sent: NOW, epoch: EPOCH, found: Ok(running(&[])) },
        );
    }

    assert_eq!(case.next(), "ResignationRequested");
    let entries = case.next_entries();
    assert!(entries[0].workloads().is_none(), "{entries:?}");
}
