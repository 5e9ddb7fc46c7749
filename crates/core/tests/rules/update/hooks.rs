//! Tests hooks whose result is lost, and hooks that the worker's configuration lacks.

use esdb_rollout_core::event::{Hook, Outcome};
use esdb_rollout_core::lifecycle::action::CallOutcome;
use esdb_rollout_core::update::{CommandReport, EffectReport};

use super::case::{Case, hook_intent};
use super::steps::{delayed, parked};
use super::*;

impl Case {
    /// Records that the update parked for its missing hooks, and that an operator continued it.
    fn override_missing_hooks(&mut self) {
        let revision = self.scenario.events.len();
        let (fact, mut park) = parked("hooksMissing");
        park["gate"] = json!("hooksMissing");
        self.record(&[(fact, park), ("RetryRequested", json!({ "answers": revision })), ("UpdateResumed", json!({}))]);
    }

    /// The hooks that the next step records as skipped.
    #[track_caller]
    fn next_skipped_hooks(&mut self) -> Vec<Hook> {
        let entries = self.next_entries();
        let skipped = entries
            .iter()
            .filter_map(|entry| if let Event::HookSkipped(skipped) = entry { Some(skipped.hook) } else { None });
        skipped.collect()
    }
}

#[test]
fn a_hook_whose_exit_was_not_seen_has_failed() {
    let exited = EffectReport::Command(CommandReport::default());
    let lost = EffectReport::Call(CallOutcome::Unknown { message: "the task panicked".into() });

    for (report, outcome) in [(exited, Outcome::Succeeded), (lost, Outcome::Failed)] {
        let mut case = Case::planned();
        case.configure(Hook::BeforeNode, "drain");
        case.finish_effect(hook_intent(Hook::BeforeNode, "drain"), report);

        let entries = case.next_entries();
        let Event::HookEnded(ended) = &entries[0] else { panic!("{entries:?}") };
        assert_eq!(ended.outcome, outcome);
    }
}

/// `after_node` is not due yet, and another worker may have it by then.
#[test]
fn an_override_selects_the_node_and_skips_its_missing_hooks_except_after_node() {
    let mut case = Case::planned();
    case.scenario.plan_mut()["hooks"] = json!({ "beforeNode": "drain", "afterNode": "undrain", "whileOut": "alarm" });
    assert_eq!(case.next(), "StepDelayed hooksMissing");

    case.override_missing_hooks();
    assert_eq!(case.next(), "HookSkipped, HookSkipped, NodeSelected");
    assert_eq!(case.next_skipped_hooks(), [Hook::BeforeNode, Hook::WhileOut]);
}

/// esdb-1 is updated. The update has then waited for `after_node`, which this worker lacks.
fn lacking_after_node_for(seconds: u64) -> Case {
    let mut case = Case::planned();
    case.scenario.plan_mut()["hooks"] = json!({ "afterNode": "undrain" });
    case.finish_the_node();
    case.record(&[delayed("hooksMissing")]);
    case.age_events(seconds);
    case
}

#[test]
fn a_cancelled_update_skips_a_missing_after_node_after_two_minutes() {
    let mut case = lacking_after_node_for(120);
    case.record(&[("CancelRequested", json!({}))]);
    assert_eq!(case.next_step(), "wait hooksMissing");

    case.age_events(121);
    assert_eq!(case.next_skipped_hooks(), [Hook::AfterNode]);
}

#[test]
fn an_update_completes_without_a_missing_after_node_only_after_an_override() {
    let mut case = lacking_after_node_for(121);
    case.scenario.plan_mut()["order"] = json!([name(0)]);
    assert_eq!(case.next(), "UpdateParked hooksMissing");

    case.override_missing_hooks();
    assert_eq!(case.next_skipped_hooks(), [Hook::AfterNode]);
}

#[test]
fn a_failed_before_node_parks_the_update_and_is_repeated_after_a_minute() {
    let mut case = Case::planned();
    case.configure(Hook::BeforeNode, "drain");
    let (_, mut failed) = hook_intent(Hook::BeforeNode, "drain");
    failed["outcome"] = json!("failed");
    case.record(&[hook_intent(Hook::BeforeNode, "drain"), ("HookEnded", failed)]);

    case.age_events(59);
    assert_eq!(case.next_step(), "UpdateParked hookFailed");

    case.age_events(60);
    assert_eq!(case.next_step(), "HookStarted drain esdb-1");
}
