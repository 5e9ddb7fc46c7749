//! Tests the order of the stages and gates of `Update::decide`, where another order would put a node at risk.
//!
//! Each case shows the step that one row takes alone, and that a competing row comes before it.

use esdb_rollout_core::domain::auto_scaling::REPLACING_PROCESSES;
use esdb_rollout_core::domain::environment::CredentialsState;
use esdb_rollout_core::event::{Hook, Reason};
use esdb_rollout_core::update::{ActiveFreeze, ProbeStatus};

use super::case::{Case, GROUP, hook_intent, suspension_intent};
use super::decisions::selected;
use super::*;

/// esdb-1 is stopped, in a group that the update has suspended.
fn stopped_in_a_group() -> Case {
    let mut case = Case::planned();
    case.join_the_group();
    case.suspend_the_group();
    case.stop_the_node();
    case
}

const LIFT_RECORDED: &str = "GroupSuspensionLifted, GroupSuspendRequested, UpdateParked groupSuspensionLifted";

/// A group that was resumed from outside terminates a stopped member within seconds.
#[test]
fn recording_a_lifted_suspension_precedes_the_recovery_of_a_stopped_node() {
    let mut case = stopped_in_a_group();
    assert_eq!(case.next(), "TypeModificationRequested");

    case.report_group(&[]);
    assert_eq!(case.next(), LIFT_RECORDED);
}

/// The intent could expire during an append, and the group would then stay active.
#[test]
fn suspending_the_group_again_precedes_the_recovery_of_a_stopped_node() {
    let mut case = stopped_in_a_group();
    case.report_group(&[]);
    case.record(&[("GroupSuspensionLifted", json!({ "group": GROUP, "processes": REPLACING_PROCESSES }))]);
    let intent = case.record_intent(suspension_intent());
    assert_eq!(case.next(), format!("suspend {} of group {GROUP}", REPLACING_PROCESSES.join(", ")));

    case.signals.attempts.executing(intent);
    assert_eq!(case.next(), "TypeModificationRequested");
}

/// An append may take longer than the intent lasts, and the node would then stay down.
#[test]
fn a_due_start_precedes_recording_a_lifted_suspension() {
    let mut case = stopped_in_a_group();
    case.report_group(&[]);
    assert_eq!(case.next(), LIFT_RECORDED);

    let new_type = json!({ "type": "a.new" });
    case.record(&[("TypeModificationRequested", new_type.clone()), ("TypeModified", new_type.clone())]);
    case.scenario.instance_type = "a.new";
    case.record_intent(("InstanceStartRequested", new_type));
    assert_eq!(case.next(), Call::StartInstance { instance: id(0) }.to_string());
}

/// A check that keeps changing its result must not keep the node down.
#[test]
fn the_recovery_of_a_stopped_node_precedes_recording_a_health_check() {
    let mut case = Case::planned();
    case.fail_the_health_check();
    assert_eq!(case.next(), "HealthChanged");

    case.stop_the_node();
    assert_eq!(case.next(), "TypeModificationRequested");
}

/// The intent could expire during the append, and the node would then stay drained.
#[test]
fn a_due_hook_precedes_recording_a_health_check() {
    let mut case = Case::planned();
    case.configure(Hook::AfterNode, "undrain");
    case.finish_the_node();
    case.fail_the_health_check();
    assert_eq!(case.next(), "HealthChanged");

    case.record_intent(hook_intent(Hook::AfterNode, "undrain"));
    assert_eq!(case.next(), "run hook `undrain`");
}

/// The node still serves, but its restart could coincide with the next voter's.
#[test]
fn awaiting_a_declared_restart_precedes_the_return_of_the_node() {
    let mut case = Case::planned();
    case.request(json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "patch" } }));
    let process = Uuid::from_u128(1);
    let started = json!({ "task": "patch", "run": Uuid::nil(), "baseline": null, "process": process });
    let ended = json!({ "task": "patch", "run": Uuid::nil(), "outcome": "succeeded", "restarted": false });
    case.record(&[selected(0), ("TaskStarted", started), ("TaskEnded", ended)]);
    assert_eq!(case.next(), "NodeRejoined");

    let (_, ended) = case.scenario.events.last_mut().unwrap();
    ended["restartPending"] = json!({ "kind": "process", "waitSeconds": 600.0, "onTimeout": "park" });
    assert_eq!(case.next(), "StepDelayed restartAwaited");
}

/// A pause may last for days, during which the canary would win every election.
#[test]
fn restoring_the_priority_of_a_canary_precedes_a_pause() {
    let mut case = Case::planned();
    case.request(json!({ "cluster": "prod", "targetInstanceType": "a.new", "canary": { "seconds": 10 } }));
    case.finish_the_node();
    let canary = json!({ "type": "a.new", "resignUrl": "" });
    case.record(&[("CanarySelected", canary), ("PauseRequested", json!({}))]);
    assert_eq!(case.next(), "UpdatePaused");

    case.record(&[("ElectionPriorityRequested", json!({ "priority": 1, "original": 0 }))]);
    assert_eq!(case.next(), "ElectionPriorityRequested");
}

/// Otherwise two nodes would be drained at once.
#[test]
fn undraining_a_node_precedes_draining_the_next() {
    let mut case = Case::planned();
    case.configure(Hook::BeforeNode, "drain");
    case.finish_the_node();
    assert_eq!(case.next(), "HookStarted drain esdb-3");

    case.configure(Hook::AfterNode, "undrain");
    assert_eq!(case.next(), "HookStarted undrain esdb-1");
}

/// A drained node may fail the group's health checks, and be replaced.
#[test]
fn undraining_the_last_node_precedes_resuming_its_group() {
    let mut case = Case::planned();
    case.scenario.plan_mut()["order"] = json!([name(0)]);
    case.join_the_group();
    case.suspend_the_group();
    case.finish_the_node();
    assert_eq!(case.next(), "GroupResumeRequested");

    case.configure(Hook::AfterNode, "undrain");
    assert_eq!(case.next(), "HookStarted undrain esdb-1");
}

/// A change to a case, and the step that its gate then takes.
type Gate = (fn(&mut Case), &'static str);

/// The gates that prepare a node, in their order.
const PREPARATIONS: [Gate; 3] = [
    (Case::join_the_group, "GroupSuspendRequested"),
    (Case::require_capacity, "CapacityRequested"),
    (|case| case.configure(Hook::BeforeNode, "drain"), "HookStarted drain esdb-1"),
];

/// A suspension may be refused and capacity may be lacking for days. Nothing is billed or drained meanwhile.
#[test]
fn a_suspension_precedes_a_reservation_which_precedes_a_drain() {
    let mut case = Case::planned();
    assert_eq!(case.next(), "NodeSelected");

    for (require, step) in PREPARATIONS.into_iter().rev() {
        require(&mut case);
        assert_eq!(case.next(), step);
    }
}

/// While the node may not be stopped, no group is suspended, no capacity is billed, and the node stays in use.
#[test]
fn a_gate_that_only_reads_precedes_every_preparation() {
    fn freeze(case: &mut Case) {
        case.signals.freeze = Some(Ok(Some(ActiveFreeze::new(Revision(0), "frozen".into()))));
    }
    fn expire_the_credentials(case: &mut Case) {
        let at = jiff::Timestamp::UNIX_EPOCH + Duration::from_secs(60);
        case.environment.credentials = CredentialsState::Expiring { at, remedy: String::new() };
    }
    fn fail_a_check(case: &mut Case) {
        let denied = json!({ "code": "ec2Denied", "found": "", "wanted": "", "remedy": "" });
        case.survey.reasons.push(serde_json::from_value::<Reason>(denied).unwrap());
    }
    fn find_a_data_loss(case: &mut Case) {
        let loss = json!({ "node": name(2), "update": OTHER, "at": jiff::Timestamp::UNIX_EPOCH });
        case.scenario.plan_mut()["dataLosses"] = json!([loss]);
    }
    fn lose_the_probe(case: &mut Case) {
        case.scenario.request_mut()["probe"] = json!({ "maxWriteGapSeconds": 5.0 });
        case.signals.probe.status = ProbeStatus::Unresponsive { name: "web".into(), duration: Duration::from_secs(60) };
    }
    fn record_a_failing_health_check(case: &mut Case) {
        case.fail_the_health_check();
        case.record(&[("HealthChanged", json!({ "command": "alarm", "healthy": false }))]);
    }

    let gates: [Gate; 8] = [
        (freeze, "StepDelayed frozen"),
        (expire_the_credentials, "StepDelayed credentialsExpiring"),
        (fail_a_check, "StepDelayed ec2Denied"),
        (find_a_data_loss, "UpdateParked earlierDataLoss"),
        (|case| case.report_cluster_size(2, 5), "StepDelayed clusterSizeDiffers"),
        (|case| case.scenario.plan_mut()["hooks"] = json!({ "afterNode": "undrain" }), "StepDelayed hooksMissing"),
        (lose_the_probe, "UpdateParked writeGap"),
        (record_a_failing_health_check, "StepDelayed hookFailed"),
    ];

    for (block, blocked) in gates {
        for (require, preparation) in PREPARATIONS {
            let mut case = Case::planned();
            require(&mut case);
            assert_eq!(case.next(), preparation);

            block(&mut case);
            assert_eq!(case.next(), blocked);
        }
    }
}

/// Acknowledgements are appends, which can fail for as long as the node is down.
#[test]
fn node_recovery_comes_before_acknowledging_commands() {
    let mut s = valid();
    let stopped = json!({ "node": name(0), "attempt": 1, "instance": id(0), "type": "a.old", "ec2": { "state": "stopped" }, "observed": [] });
    s.events.push(("InstanceStopped", stopped));
    s.events.push(("PauseRequested", json!({})));
    s.instance_state = InstanceState::Stopped;
    s.silent = vec![0];
    s.intent = None;
    assert!(
        matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::TypeModificationRequested(_)])),
        "{:?}",
        s.next()
    );

    // Without a leader of the event store, the worker makes a recovery start.
    s.store = StoreSeen { away_since: Some(Moment::default()), leader_reported: Some(false), ..StoreSeen::default() };
    let starts = |next: Proposal| match next {
        Proposal::Act(a) => {
            a.call == Call::StartInstance { instance: id(0) } && a.warrant == Warrant::RecoveryStart(Revision(5))
        }
        _ => false,
    };
    assert!(starts(s.next()), "{:?}", s.next());

    // Commands are acknowledged while the node's recovery only has to wait.
    s.store = StoreSeen::default();
    s.instance_state = InstanceState::Stopping;
    assert!(matches!(s.next(), Proposal::Record(f) if matches!(f[..], [Event::UpdatePaused(_)])), "{:?}", s.next());
}
