//! Tests of `Update::audit`. Each takes a decision that was safe, and changes the facts before its execution.

use esdb_rollout_core::domain::auto_scaling::{Group, GroupMember, ProcessNames, REQUIRED_PROCESSES};
use esdb_rollout_core::event::Hook;
use esdb_rollout_core::update::{Decision, GroupWatch, Inputs, SideEffect};

use super::auto_scaling::{about_to_reboot, about_to_resume, about_to_stop, resume_intent};
use super::canary::{resignation_intent, with_baseline};
use super::case::{Case, GROUP, hook_intent, outline};
use super::steps::{delayed, step_outline, task_started};
use super::*;

/// A description of a change, and the change.
type Change = (&'static str, fn(&mut Case));

/// The next decision, which must have this outline and pass the audit.
fn safe_decision(case: &mut Case, expected: &str) -> Decision {
    let decision = case.with_inputs(|update, inputs| update.decide(inputs, NOW).decision);
    assert_eq!(outline(&decision), expected);
    assert_eq!(violated_rules(case, &decision), Vec::<&str>::new());
    decision
}

fn violated_rules(case: &mut Case, decision: &Decision) -> Vec<&'static str> {
    let violations = case.with_inputs(|update, inputs| update.audit(decision, inputs, NOW).err());
    violations.into_iter().flatten().map(|violation| violation.rule).collect()
}

#[test]
fn an_effect_needs_the_lease_and_a_due_intent() {
    let changes: [Change; 3] = [
        ("another worker holds the lease", |case| case.scenario.me = Incarnation(Uuid::from_u128(8))),
        ("the intent has expired", |case| case.signals.attempts.expire()),
        ("the effect has started", |case| {
            case.signals.attempts.executing(case.scenario.intent.as_ref().unwrap().revision)
        }),
    ];

    for (what, change) in changes {
        let mut case = Case::planned();
        case.configure(Hook::BeforeNode, "drain");
        case.record_intent(hook_intent(Hook::BeforeNode, "drain"));
        let hook = safe_decision(&mut case, "run hook `drain`");

        change(&mut case);
        assert_eq!(violated_rules(&mut case, &hook), ["S4"], "{what}");
    }
}

#[test]
fn a_resignation_for_a_canary_needs_every_voter_to_follow_in_the_epoch_of_the_intent() {
    let changes: [Change; 4] = [
        ("another voter leads", |case| case.scenario.nodes.swap(0, LEADER)),
        ("a voter is catching up", |case| case.scenario.nodes[2].state = NodeState::CatchingUp),
        ("a voter is unresponsive", |case| case.scenario.silent = vec![2]),
        ("the leader was elected again", |case| case.scenario.nodes.iter_mut().for_each(|node| node.epoch = 2)),
    ];

    for (what, change) in changes {
        let mut case = with_baseline();
        case.record_intent(resignation_intent(1));
        let resignation = safe_decision(&mut case, &SideEffect::Resign(address(1)).to_string());

        change(&mut case);
        assert_eq!(violated_rules(&mut case, &resignation), ["S3"], "{what}");
    }
}

#[test]
fn a_stop_needs_a_read_after_its_intent_that_shows_the_group_suspended() {
    let mut case = about_to_stop();
    let stop = safe_decision(&mut case, &stop(0).to_string());

    // The suspended processes, and when they were read. The intent was sent a second ago.
    for (suspended, sent, is_safe) in [
        (&REQUIRED_PROCESSES[..], ago(1), true),
        (&REQUIRED_PROCESSES[..], ago(2), false),
        (&["HealthCheck"][..], NOW, false),
        (&["ReplaceUnhealthy"][..], NOW, false),
    ] {
        let group = Group {
            suspended: suspended.iter().map(|process| process.to_string()).collect(),
            members: vec![GroupMember::new(id(0), "InService", true)],
            ..Group::default()
        };
        case.signals.groups = GroupWatch::default();
        case.signals.groups.observe(GROUP, sent, Ok(group));

        let expected = if is_safe { vec![] } else { vec!["S6"] };
        assert_eq!(violated_rules(&mut case, &stop), expected, "{suspended:?}, read at {sent:?}");
    }
}

#[test]
fn a_reboot_needs_a_suspended_group_unless_the_instance_has_left_it() {
    let mut case = about_to_reboot();
    let reboot = safe_decision(&mut case, "reboot i-0");

    for (member, expected) in [(0, vec!["S6"]), (2, vec![])] {
        let resumed = Group { members: vec![GroupMember::new(id(member), "InService", true)], ..Group::default() };
        case.signals.groups.observe(GROUP, NOW, Ok(resumed));

        assert_eq!(violated_rules(&mut case, &reboot), expected, "the resumed group has only {}", id(member));
    }
}

/// No worker writes this history, but the fold accepts it. The instance's start has then taken the task's place.
#[test]
fn a_task_is_refused_on_a_node_that_was_already_started() {
    let mut case = Case::selected_for(json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" }));
    case.record_intent(task_started("reboot"));
    let Decision::Execute(mut reboot) = safe_decision(&mut case, "reboot i-0") else { unreachable!() };

    case.record(&[
        ("InstanceStarted", json!({ "returnTicket": true })),
        ("ForeignChangeSeen", json!({ "what": STOP_NOT_DONE, "found": "", "expected": "" })),
    ]);
    reboot.intent = case.record_intent(task_started("reboot"));
    assert_eq!(violated_rules(&mut case, &Decision::Execute(reboot)), ["S6"]);
}

#[test]
fn only_processes_that_the_update_suspended_may_be_resumed() {
    let mut case = about_to_resume();
    case.record_intent(resume_intent());
    let all = "resume AZRebalance, HealthCheck, InstanceRefresh, ReplaceUnhealthy, Terminate of group esdb-prod";
    let Decision::Execute(mut resume) = safe_decision(&mut case, all) else { unreachable!() };

    for (group, processes) in [(GROUP, ["HealthCheck", "Launch"]), ("other", REQUIRED_PROCESSES)] {
        let names = ProcessNames::new(processes).unwrap();
        resume.effect = SideEffect::ResumeGroup { group: group.into(), processes: names };
        assert_eq!(violated_rules(&mut case, &Decision::Execute(resume.clone())), ["S6"], "{processes:?} of {group}");
    }
}

/// Most violations clear with the next observation.
#[test]
fn a_blocked_call_is_recorded_as_a_delay_only_once_it_has_lasted() {
    let step_after = |seconds| {
        let mut case = about_to_stop();
        case.scenario.intent.as_mut().unwrap().first_sent = ago(seconds);
        let decision = case.with_inputs(|update, inputs| update.after_failed_audit("stop", "S1", inputs, NOW));
        step_outline(&decision)
    };

    assert_eq!(step_after(2), "wait lastLookObjects");
    assert_eq!(step_after(3), "StepDelayed lastLookObjects");
}

#[test]
fn an_outage_of_the_event_store_is_recorded_only_once_it_has_ended() {
    let step = |heartbeats_fail_since| {
        let mut case = about_to_stop();
        case.scenario.intent.as_mut().unwrap().first_sent = ago(3);
        case.record(&[delayed("lastLookObjects")]);
        case.with_inputs(|update, inputs| {
            let mut inputs = Inputs::new(inputs.observed.clone(), inputs.signals);
            inputs.store_outage = Some((ago(60), ago(30)));
            inputs.heartbeats_fail_since = heartbeats_fail_since;
            step_outline(&update.after_failed_audit("stop", "S1", &inputs, NOW))
        })
    };

    assert_eq!(step(None), "StepDelayed storeAway");
    assert_eq!(step(Some(ago(60))), "wait lastLookObjects");
}
