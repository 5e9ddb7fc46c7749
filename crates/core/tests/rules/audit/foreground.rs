//! Tests when a command in the foreground pauses its update or exits.

use esdb_rollout_core::foreground::{
    Decision, Directive, Ending, Goal, HolderHeartbeat, LISTEN_FOR, Reason, Signals, Wait, decide,
};

use super::case::Case;
use super::decisions::Fact;
use super::*;

/// The directive for a command that has just read the update. Its own worker is running and holds the lease.
fn directive(case: &Case, goal: Goal, adjust: impl FnOnce(&mut Signals)) -> Directive {
    let update = case.fold();
    let mut signals = Signals::default();
    signals.restart(goal, ago(1));
    signals.worker.started = Some(ago(1));
    signals.worker.incarnations.insert(ME);
    // The command started before the plan, so every later event is new to it.
    signals.note_read(&Case::planned().fold(), None, ago(1));
    signals.note_read(&update, None, NOW);

    adjust(&mut signals);
    decide(&update, None, &signals, NOW)
}

fn park() -> Fact {
    ("UpdateParked", json!({ "code": "voterNotReady", "found": "", "remedy": "" }))
}

/// The superseding request may name a type that the node can start with.
#[test]
fn a_recovery_before_a_superseding_request_does_not_wait_for_a_node_that_cannot_start() {
    let mut case = Case::planned();
    case.stop_the_node();
    let decision =
        |case: &Case, supersedes| directive(case, Goal::Recover, |signals| signals.supersedes = supersedes).decision;
    assert_eq!(decision(&case, true), Decision::Pause(Reason::Recovering));

    let failure = json!({ "code": "InsufficientInstanceCapacity", "again": true });
    case.record(&[("InstanceStartRequested", json!({})), ("InstanceStartFailed", failure)]);
    assert_eq!(decision(&case, true), Decision::Exit(Ending::Completed));
    assert_eq!(decision(&case, false), Decision::Pause(Reason::Recovering));
}

/// A standing worker would continue the update.
#[test]
fn an_interrupted_command_pauses_only_after_it_has_listened_for_a_standing_worker() {
    let decision_after = |seconds| {
        let interrupt = |signals: &mut Signals| {
            signals.interrupt = Some((NOW, "SIGINT"));
            signals.listening_since = ago(seconds);
        };
        directive(&Case::planned(), Goal::Finish, interrupt).decision
    };

    assert_eq!(decision_after(LISTEN_FOR.as_secs() - 1), Decision::Wait);
    assert_eq!(decision_after(LISTEN_FOR.as_secs()), Decision::Pause(Reason::Interrupted("SIGINT")));
}

/// A standing worker would continue by itself once the cause is gone.
#[test]
fn a_recovery_pauses_a_parked_update_only_if_a_standing_worker_holds_it() {
    let mut case = Case::planned();
    case.record(&[park()]);
    let held_by_another = |is_standing| {
        let hear_the_holder = |signals: &mut Signals| {
            signals.worker.incarnations.clear();
            signals.holder = Some(HolderHeartbeat { is_standing, offers_the_lease: false, alive_at: Some(NOW) });
        };
        directive(&case, Goal::Recover, hear_the_holder).decision
    };

    assert_eq!(held_by_another(true), Decision::Pause(Reason::Recovering));
    assert_eq!(held_by_another(false), Decision::StopWorker);
}

/// `watch` starts no worker that would acknowledge the pause.
#[test]
fn a_pending_pause_delays_the_exit_from_a_parked_update_except_for_watch() {
    let mut case = Case::planned();
    case.record(&[park(), ("PauseRequested", json!({}))]);
    assert_eq!(directive(&case, Goal::Watch, |_| {}).decision, Decision::Exit(Ending::NeedsOperator));

    let finish = directive(&case, Goal::Finish, |_| {});
    assert_eq!((finish.decision, finish.waits), (Decision::Wait, vec![Wait::Cleanup]));
}

/// Another start lifts the park, but the node needs an operator until it has rejoined.
#[test]
fn watch_exits_despite_a_pending_pause_while_a_parked_node_is_started_again() {
    let mut case = Case::planned();
    case.stop_the_node();
    case.record(&[park(), ("InstanceStartRequested", json!({})), ("PauseRequested", json!({}))]);
    assert_eq!(case.fold().state().parked, None);

    assert_eq!(directive(&case, Goal::Watch, |_| {}).decision, Decision::Exit(Ending::NeedsOperator));
}
