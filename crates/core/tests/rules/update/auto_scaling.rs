//! Tests of what keeps a member of an Auto Scaling group up, and of when the group is resumed.

use esdb_rollout_core::domain::auto_scaling::{Group, ProcessNames, REPLACING_PROCESSES, REQUIRED_PROCESSES};
use esdb_rollout_core::lifecycle::action::CallOutcome;
use esdb_rollout_core::lifecycle::limits::ACT_WINDOW;
use esdb_rollout_core::lifecycle::observed::SurveyedMember;
use esdb_rollout_core::update::{Decision, GroupWatch, Inputs, RecoverySuspension, SuspensionPermit};

use super::case::{Case, GROUP, outline};
use super::decisions::{Fact, selected};
use super::steps::task_started;
use super::*;

/// The outline of a decision, or the code and detail of a wait.
fn outline_or_wait(decision: &Decision) -> String {
    if let Decision::Wait(waiting) = decision { waiting.to_string() } else { outline(decision) }
}

fn step(case: &mut Case) -> String {
    case.with_inputs(|update, inputs| outline_or_wait(&update.decide(inputs, NOW).decision))
}

fn suspended() -> Case {
    let mut case = Case::planned();
    case.join_the_group();
    case.suspend_the_group();
    case
}

/// The intent to stop esdb-1 has just been recorded.
pub(super) fn about_to_stop() -> Case {
    let mut case = suspended();
    case.record(&[selected(0)]);
    case.record_intent(valid().events.remove(5));
    case
}

/// The intent to reboot esdb-1 has just been recorded.
pub(super) fn about_to_reboot() -> Case {
    let mut case = Case::selected_for(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" }));
    case.join_the_group();
    case.suspend_the_group();
    case.record_intent(task_started("reboot"));
    case
}

/// The last node is updated, so only the group's resume precedes the end.
pub(super) fn about_to_resume() -> Case {
    let mut case = suspended();
    case.scenario.plan_mut()["order"] = json!([name(0)]);
    case.finish_the_node();
    case
}

pub(super) fn resume_intent() -> Fact {
    ("GroupResumeRequested", json!({ "group": GROUP, "processes": REPLACING_PROCESSES }))
}

/// Replaces all reads of the group with one that failed.
fn fail_the_read(case: &mut Case, sent: Moment) {
    case.signals.groups = GroupWatch::default();
    case.signals.groups.observe(GROUP, sent, Err("throttled".into()));
}

/// Notes a suspension without the event store, for a lift from before the latest event. It has no outcome in flight.
fn suspend_without_an_intent(case: &mut Case, outcome: Option<CallOutcome>) {
    let resumed = Group { name: GROUP.into(), ..Group::default() };

    let call = RecoverySuspension {
        found: (ago(2), resumed),
        processes: ProcessNames::new(REQUIRED_PROCESSES).unwrap(),
        called_at: jiff::Timestamp::UNIX_EPOCH,
        outcome,
    };
    case.signals.groups.observe_recovery(GROUP, call);
}

/// A plan that adopted nothing would leave the group of the superseded update suspended for good.
#[test]
fn no_plan_is_recorded_while_the_superseded_update_is_unreadable() {
    let mut case = Case::planned();
    case.request(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot", "supersedes": OTHER }));
    case.scenario.events.truncate(2);
    for n in 0..4 {
        let instance = instance::instance(id(n), "a.old".into(), InstanceState::Running);
        let member =
            SurveyedMember { address: address(n as u16), resolved: vec![], instance, is_own_machine: Some(false) };
        case.survey.members.insert(name(n), member);
    }

    let step_after_the_survey = |case: &mut Case| {
        case.with_inputs(|update, inputs| {
            let survey = inputs.survey.map(|(_, survey)| survey);
            let surveyed = Inputs::new(Observed { survey, ..inputs.observed.clone() }, inputs.signals);
            outline_or_wait(&update.decide(&surveyed, NOW).decision)
        })
    };

    case.signals.groups_to_adopt = Some(Err("timed out".into()));
    assert_eq!(step_after_the_survey(&mut case), "storeAway: cannot read the superseded update: timed out");

    case.signals.groups_to_adopt = Some(Ok(vec![]));
    assert_eq!(step_after_the_survey(&mut case), "UpdateAccepted, UpdatePlanned");
}

/// That voter may be leaving its group, which would cost the quorum a second vote.
#[test]
fn no_voter_is_selected_while_the_group_of_another_voter_is_unreadable() {
    for (read, expected) in
        [(Ok(Group::default()), "NodeSelected"), (Err("throttled".into()), "StepDelayed groupNotSuspended")]
    {
        let mut case = suspended();
        case.signals.groups.observe("other", NOW, read);

        let decision = case.with_inputs(|update, inputs| {
            let mut instances = inputs.observed.instances.clone();
            instances.get_mut(&id(2)).unwrap().instance.auto_scaling_group = Some("other".into());
            let mut moved = Inputs::new(Observed { instances: &instances, ..inputs.observed.clone() }, inputs.signals);
            moved.survey = inputs.survey;
            update.decide(&moved, NOW).decision
        });
        assert_eq!(outline(&decision), expected);
    }
}

#[test]
fn a_failed_read_of_the_group_blocks_a_due_stop_and_is_repeated_after_a_second() {
    let mut case = about_to_stop();
    assert_eq!(step(&mut case), stop(0).to_string());

    fail_the_read(&mut case, ago(1).after(Duration::from_millis(1)));
    assert_eq!(
        step(&mut case),
        "groupNotSuspended: esdb-1 stays up, because the suspension of Auto Scaling group esdb-prod is unconfirmed"
    );

    fail_the_read(&mut case, ago(1));
    assert_eq!(step(&mut case), r#"Observe(Group("esdb-prod"))"#);
}

/// The node then counts as in service while its stop is blocked.
#[test]
fn an_expired_stop_is_aborted_instead_of_repeated_if_a_precondition_is_unmet() {
    let mut case = about_to_stop();
    case.age_events(6);
    case.scenario.intent.as_mut().unwrap().first_sent = ago(6);
    assert_eq!(step(&mut case), "InstanceStopRequested");

    case.report_cluster_size(2, 5);
    assert_eq!(step(&mut case), "ForeignChangeSeen");
}

#[test]
fn a_pause_is_acknowledged_while_a_reboot_only_waits_for_the_group() {
    let mut case = suspended();
    let rebooting = rebooting();
    let (_reboot_intent, until_the_start) = rebooting.events[4..].split_last().unwrap();
    let (_, request) = &rebooting.events[0];
    case.request(request.clone());
    case.record(until_the_start);
    case.scenario.silent = vec![0];
    case.scenario.polls = DOWN;
    case.age_events(DOWN);
    assert_eq!(step(&mut case), "InstanceRebootRequested");

    case.signals.groups = GroupWatch::default();
    assert_eq!(step(&mut case), "groupNotSuspended: reading Auto Scaling group esdb-prod");

    case.record(&[("PauseRequested", json!({}))]);
    assert_eq!(step(&mut case), "UpdatePaused");
}

/// A resumed group at once replaces a member that has become unhealthy since.
#[test]
fn a_group_is_not_resumed_on_health_results_older_than_eight_seconds() {
    let mut case = about_to_resume();
    case.age_events(15);
    case.signals.groups.observe_health(GROUP, ago(8), vec![]);
    assert_eq!(step(&mut case), "GroupResumeRequested");

    case.signals.groups.observe_health(GROUP, ago(9), vec![]);
    assert_eq!(step(&mut case), "StepDelayed groupNotResumed");
}

/// The call could otherwise resume the group after the successor has adopted it.
#[test]
fn a_superseded_update_leaves_an_unreadable_group_only_once_no_resume_can_be_in_flight() {
    let mut case = about_to_resume();
    case.record(&[resume_intent(), ("CancelRequested", json!({ "supersededBy": OTHER }))]);
    fail_the_read(&mut case, NOW);

    case.age_events(14);
    assert_eq!(step(&mut case), "groupNotResumed: resuming Auto Scaling group esdb-prod");

    case.age_events(15);
    assert_eq!(step(&mut case), "GroupLeftSuspended");
}

/// Only the outcome says which processes the update must resume, and the call could arrive after the resume.
#[test]
fn a_recovery_suspension_in_flight_is_neither_recorded_nor_overtaken_by_the_resume() {
    let mut case = about_to_resume();
    assert_eq!(step(&mut case), "GroupResumeRequested");

    suspend_without_an_intent(&mut case, None);
    assert_eq!(step(&mut case), "groupNotResumed: resuming Auto Scaling group esdb-prod");

    suspend_without_an_intent(&mut case, Some(CallOutcome::Accepted { request_id: None }));
    assert_eq!(step(&mut case), "GroupSuspensionRestored");
}

#[test]
fn an_update_completes_if_an_operator_resumes_the_group_that_the_worker_could_not() {
    let refused = json!({ "group": GROUP, "processes": [], "outcome": "failed", "reason": "AccessDenied" });
    let mut case = about_to_resume();
    case.record(&[resume_intent(), ("GroupResumed", refused)]);
    assert_eq!(step(&mut case), "StepDelayed groupNotResumed");

    case.report_group(&[]);
    assert_eq!(step(&mut case), "UpdateCompleted");
}

#[test]
fn a_failed_read_of_the_group_blocks_a_due_reboot() {
    let mut case = about_to_reboot();
    assert_eq!(step(&mut case), format!("reboot {}", id(0)));

    fail_the_read(&mut case, NOW);
    assert_eq!(
        step(&mut case),
        "groupNotSuspended: esdb-1 stays up, because the suspension of Auto Scaling group esdb-prod is unconfirmed"
    );
}

/// The outcome could not be recorded after the final event.
#[test]
fn an_update_does_not_complete_while_its_resume_call_is_in_flight() {
    let mut case = about_to_resume();
    case.start_effect(resume_intent());
    case.report_group(&[]);

    assert_eq!(step(&mut case), "groupNotResumed: resuming Auto Scaling group esdb-prod");
}

/// The group is suspended again by then, so no later read shows that somebody has resumed it.
#[test]
fn a_recovery_suspension_is_recorded_with_the_lift_that_caused_it() {
    let mut case = suspended();
    case.age_events(3);
    suspend_without_an_intent(&mut case, Some(CallOutcome::Accepted { request_id: None }));

    let next = step(&mut case);
    assert!(next.starts_with("GroupSuspensionLifted, GroupSuspensionRestored"), "the lift is missing: {next}");
}

fn permit_while_the_node_is_stopped() -> SuspensionPermit {
    let mut case = suspended();
    case.stop_the_node();
    let polls = case.with_inputs(|update, inputs| update.decide(inputs, NOW).polls);
    polls.groups.unwrap().permits[GROUP].clone()
}

/// The owner may have changed the group since that read.
#[test]
fn a_recovery_suspension_needs_a_recent_read_of_an_unprotected_group() {
    let permit = permit_while_the_node_is_stopped();

    let resumed = Group::default();
    assert!(permit.processes(&resumed, ago(ACT_WINDOW.as_secs()), NOW).is_some());
    assert!(permit.processes(&resumed, ago(ACT_WINDOW.as_secs() + 1), NOW).is_none(), "the read is too old");

    let protected = Group { suspended: REQUIRED_PROCESSES.map(str::to_owned).into(), ..Group::default() };
    assert!(permit.processes(&protected, NOW, NOW).is_none(), "the group already protects its members");
}

/// Another worker may have ended the update and resumed the group, and a later update may have stopped another node.
#[test]
fn a_worker_that_is_cut_off_suspends_a_group_only_for_its_own_stopped_node() {
    let permit = permit_while_the_node_is_stopped();

    // None of the three voters responds, and so none reports a leader.
    let responses = (0, 3);
    let leader_reported = false;
    let stopped = |n| [instance::instance(id(n), "a.old".into(), InstanceState::Stopped)];
    assert!(permit.has_no_leader(responses, leader_reported, &stopped(0)));
    assert!(!permit.has_no_leader(responses, leader_reported, &stopped(2)));
}

/// A group replaces a stopped member, even if an operator has acknowledged the lift.
#[test]
fn a_group_that_is_not_suspended_is_suspended_again_while_its_member_is_down() {
    let mut case = suspended();
    case.stop_the_node();
    case.record(&[("GroupSuspensionLifted", json!({ "group": GROUP, "processes": REPLACING_PROCESSES }))]);
    let park = json!({ "code": "groupSuspensionLifted", "found": "", "remedy": "", "gate": "groupLifted" });
    case.record(&[("UpdateParked", park)]);
    let answers = case.scenario.events.len() - 1;
    case.record(&[("RetryRequested", json!({ "answers": answers })), ("UpdateResumed", json!({}))]);
    case.age_events(60);
    case.report_group(&[]);

    assert_eq!(step(&mut case), "GroupSuspendRequested");
}
