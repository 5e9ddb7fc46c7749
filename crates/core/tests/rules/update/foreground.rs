//! Tests when a command in the foreground pauses its update or exits.

use esdb_rollout_core::foreground::{
    Decision, Directive, Ending, Goal, HolderHeartbeat, LISTEN_FOR, Members, OwnWorker, Reason, Signals, Wait, decide,
};
use esdb_rollout_core::update::History;

use super::case::Case;
use super::decisions::Fact;
use super::history::completed;
use super::*;

/// A change to what a command knows.
type Change = fn(&mut Signals);

/// The directive for a command that has just read the update. Its own worker is running and holds the lease.
fn directive(case: &Case, goal: Goal, adjust: impl FnOnce(&mut Signals)) -> Directive {
    let history = History::from_iter(case.entries());
    let update = history.update();
    let mut signals = Signals::default();
    signals.restart(goal, ago(1));
    signals.worker.started = Some(ago(1));
    signals.worker.incarnations.insert(ME);
    // The command started before the plan, so every later event is new to it.
    signals.note_read(&Case::planned().fold(), None, ago(1));
    signals.note_read(update, None, NOW);

    adjust(&mut signals);
    decide(update, None, &signals, NOW)
}

fn park() -> Fact {
    ("UpdateParked", json!({ "code": "voterNotReady", "found": "", "remedy": "" }))
}

fn interrupt(signals: &mut Signals) {
    signals.interrupt = Some((NOW, "SIGINT"));
}

/// The superseding request may name a type that the node can start with.
#[test]
fn a_recovery_before_a_superseding_request_does_not_wait_for_a_node_that_cannot_start() {
    let mut case = Case::planned();
    case.stop_the_node();
    let superseding: Change = |signals| signals.supersedes = true;
    let not_superseding: Change = |signals| signals.supersedes = false;
    assert_eq!(directive(&case, Goal::Recover, superseding).decision, Decision::Pause(Reason::Recovering));

    let failure = json!({ "code": "InsufficientInstanceCapacity", "again": true });
    case.record(&[("InstanceStartRequested", json!({})), ("InstanceStartFailed", failure)]);
    assert_eq!(directive(&case, Goal::Recover, superseding).decision, Decision::Exit(Ending::Completed));
    assert_eq!(directive(&case, Goal::Recover, not_superseding).decision, Decision::Pause(Reason::Recovering));
}

/// A standing worker would continue the update.
#[test]
fn an_interrupted_command_pauses_only_after_it_has_listened_for_a_standing_worker() {
    let decision_after = |seconds| {
        let interrupt_after_listening = |signals: &mut Signals| {
            interrupt(signals);
            signals.listening_since = ago(seconds);
        };
        directive(&Case::planned(), Goal::Finish, interrupt_after_listening).decision
    };

    assert_eq!(decision_after(LISTEN_FOR.as_secs() - 1), Decision::Wait);
    assert_eq!(decision_after(LISTEN_FOR.as_secs()), Decision::Pause(Reason::Interrupted("SIGINT")));
}

/// A standing worker would continue by itself once the cause is gone.
#[test]
fn a_recovery_pauses_a_parked_update_only_if_a_standing_worker_holds_it() {
    let mut case = Case::planned();
    case.record(&[park()]);

    for (is_standing, expected) in [(true, Decision::Pause(Reason::Recovering)), (false, Decision::StopWorker)] {
        let held_by_another = |signals: &mut Signals| {
            signals.worker.incarnations.clear();
            signals.holder = Some(HolderHeartbeat { is_standing, offers_the_lease: false, alive_at: Some(NOW) });
        };
        assert_eq!(directive(&case, Goal::Recover, held_by_another).decision, expected, "standing: {is_standing}");
    }
}

/// A repeated `apply` would otherwise lift its own pause, and continue an update that an operator has paused too.
#[test]
fn only_a_pause_by_apply_is_replaced_and_only_by_an_operator() {
    // Who pauses first, who pauses second, and whose pause is then in effect.
    for (first, second, holder) in [("apply", "bob", "bob"), ("bob", "apply", "bob"), ("ann", "bob", "ann")] {
        for is_acknowledged in [false, true] {
            let mut case = Case::planned();
            case.record(&[("PauseRequested", json!({ "by": first }))]);
            if is_acknowledged {
                case.record(&[("UpdatePaused", json!({ "by": first }))]);
            }
            case.record(&[("PauseRequested", json!({ "by": second }))]);

            let update = case.fold();
            let pause = update.state().expected_pause().unwrap();
            assert_eq!(pause.by.as_deref(), Some(holder), "{first}, then {second}");

            // The second pause is acknowledged only if it replaces the first.
            if is_acknowledged {
                let answer = esdb_rollout_core::lifecycle::steps::answer_command(update.state(), &"").unwrap();
                assert_eq!(matches!(answer, Event::UpdatePaused(_)), holder == second, "{first}, then {second}");
            }
        }
    }
}

/// `watch` starts no worker that would acknowledge the pause.
#[test]
fn a_pending_pause_delays_the_exit_from_a_parked_update_except_for_watch() {
    let mut case = Case::planned();
    case.record(&[park(), ("PauseRequested", json!({}))]);
    assert_eq!(directive(&case, Goal::Watch, |_| {}).decision, Decision::Exit(Ending::NeedsOperator));

    let finish = directive(&case, Goal::Finish, |_| {});
    assert_eq!(finish.decision, Decision::Wait);
    assert_eq!(finish.waits, vec![Wait::Cleanup]);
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

#[test]
fn watch_exits_after_a_signal_or_its_timeout() {
    let rows: [(&str, Change, Decision); 3] = [
        ("its timeout has not passed", |signals| signals.deadline = Some(NOW.after(LISTEN_FOR)), Decision::Wait),
        ("its timeout has passed", |signals| signals.deadline = Some(NOW), Decision::Exit(Ending::TimedOut)),
        ("a signal has arrived", interrupt, Decision::Exit(Ending::Interrupted)),
    ];

    for (situation, change, expected) in rows {
        assert_eq!(directive(&Case::planned(), Goal::Watch, change).decision, expected, "{situation}");
    }
}

#[test]
fn watch_exits_from_an_invalid_history_unless_the_update_is_being_cancelled() {
    let mut case = Case::planned();
    let second_acceptance = case.scenario.events[2].clone();
    case.scenario.events.push(second_acceptance);
    assert_eq!(directive(&case, Goal::Watch, |_| {}).decision, Decision::Exit(Ending::Unreadable));

    case.record(&[("CancelRequested", json!({}))]);
    assert_eq!(directive(&case, Goal::Watch, |_| {}).decision, Decision::Wait);
}

/// An approval would let the next worker stop the node, although the user has interrupted or paused the update.
#[test]
fn no_approval_is_asked_for_after_an_interrupt_or_during_a_pause() {
    let is_asked = |case: &Case, change: Change| {
        let at_a_terminal = |signals: &mut Signals| {
            signals.asks_at_gates = true;
            signals.stays = true;
            change(signals);
        };
        directive(case, Goal::Finish, at_a_terminal).gate_to_ask.is_some()
    };

    let mut case = Case::planned();
    case.record(&[("ApprovalAwaited", json!({ "gate": "eachNode", "detail": "" }))]);
    assert!(is_asked(&case, |_| {}), "the user is not asked at the gate");
    assert!(!is_asked(&case, interrupt), "the user is asked after an interrupt");

    case.record(&[("PauseRequested", json!({}))]);
    assert!(!is_asked(&case, |_| {}), "the user is asked during a pause");
}

#[test]
fn a_stopped_node_is_left_to_a_standing_worker_only_if_that_worker_can_start_it() {
    fn hand_over(signals: &mut Signals, offers_the_lease: bool) {
        signals.worker = OwnWorker::default();
        signals.holder = Some(HolderHeartbeat { is_standing: true, offers_the_lease, alive_at: Some(NOW) });
    }

    let rows: [(&str, Change, Decision); 3] = [
        ("the standing worker has the lease", |signals| hand_over(signals, false), Decision::Exit(Ending::Interrupted)),
        ("the standing worker offers the lease", |signals| hand_over(signals, true), Decision::StartWorker),
        ("this command has the lease", |_| {}, Decision::Pause(Reason::Interrupted("SIGINT"))),
    ];

    let mut case = Case::planned();
    case.stop_the_node();
    for (situation, change, expected) in rows {
        let beside_a_standing_worker = |signals: &mut Signals| {
            signals.standing_worker_at = Some(NOW);
            interrupt(signals);
            change(signals);
        };
        assert_eq!(directive(&case, Goal::Finish, beside_a_standing_worker).decision, expected, "{situation}");
    }
}

#[test]
fn a_stopped_node_that_needs_an_operator_is_reported_once() {
    let mut case = Case::planned();
    case.stop_the_node();
    case.record(&[park()]);
    let needs_an_operator = Wait::Node(Reason::NeedsOperator);
    assert_eq!(directive(&case, Goal::Finish, |_| {}).waits, [needs_an_operator]);

    let interrupted = Wait::Node(Reason::Interrupted("SIGINT"));
    assert_eq!(directive(&case, Goal::Finish, interrupt).waits, [interrupted, needs_an_operator]);
}

/// A member may have failed since the poll.
#[test]
fn a_success_needs_a_recent_poll_of_the_members() {
    fn poll_before_a_clock_jump(signals: &mut Signals) {
        signals.members.note(Members::Up, NOW);
        signals.forget_latest_polls();
    }

    let rows: [(&str, Change, Decision); 3] = [
        ("10 s old", |signals| signals.members.note(Members::Up, ago(10)), Decision::Exit(Ending::Completed)),
        ("11 s old", |signals| signals.members.note(Members::Up, ago(11)), Decision::CheckMembers),
        ("from before a clock jump", poll_before_a_clock_jump, Decision::CheckMembers),
    ];

    let mut case = Case::planned();
    case.scenario.plan_mut()["order"] = json!([name(0)]);
    case.finish_the_node();
    case.record(&[completed()]);
    for (age, poll, expected) in rows {
        let after_the_worker_has_stopped = |signals: &mut Signals| {
            signals.worker.ended = Some((NOW, None));
            poll(signals);
        };
        assert_eq!(directive(&case, Goal::Finish, after_the_worker_has_stopped).decision, expected, "a poll {age}");
    }
}

#[test]
fn an_interrupted_command_waits_at_most_two_minutes_for_a_cleanup() {
    let mut case = Case::planned();
    case.record(&[("PauseRequested", json!({}))]);

    for (seconds, expected) in [(119, Decision::Wait), (120, Decision::StopWorker)] {
        let interrupted = |signals: &mut Signals| signals.interrupt = Some((ago(seconds), "SIGINT"));
        assert_eq!(directive(&case, Goal::Finish, interrupted).decision, expected, "{seconds} s after the signal");
    }
}
