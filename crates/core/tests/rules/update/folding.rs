//! Tests of folded state that the next decision does not reveal.

use super::decisions::{Fact, done, done_of, in_doubt, selected};
use super::*;

/// The state after these facts, which follow the selection of the first node.
fn after(facts: &[Fact]) -> State {
    fold(&calling(stop(0), 0, facts).history())
}

/// A successful node update, up to and including `fact`.
pub(super) fn done_upto(fact: &str) -> Vec<Fact> {
    let mut facts = done();
    facts.truncate(facts.iter().position(|(known, _)| *known == fact).unwrap() + 1);
    facts
}

fn and(before: &[Fact], more: &[Fact]) -> Vec<Fact> {
    [before, more].concat()
}

#[test]
fn a_duplicate_event_changes_nothing() {
    let history = calling(stop(0), 0, &done()).history();
    let state = fold(&history);
    for recorded in &history {
        let mut again = state.clone();
        again.evolve(recorded);
        assert_eq!(again, state, "revision {}", recorded.revision);
    }
}

/// A pause, a pending approval and a closed window do not use up the node timeout.
#[test]
fn the_node_timeout_is_suspended_while_waiting_for_an_operator_or_a_window() {
    let plain = |fact: &'static str| (fact, json!({}));
    let delayed = |reason: &str| ("StepDelayed", json!({ "step": "", "reason": reason, "detail": "", "numbers": [] }));
    let awaited = ("ApprovalAwaited", json!({ "gate": "beforeLeader", "detail": "" }));

    // The events that start a wait, and those that end it.
    let waits = [
        (vec![plain("PauseRequested"), plain("UpdatePaused")], vec![plain("ResumeRequested"), plain("UpdateResumed")]),
        (vec![awaited], vec![("ApprovalGranted", json!({ "answers": 5 }))]),
        (vec![delayed("windowClosed")], vec![delayed("throttled")]),
    ];

    for (start, end) in waits {
        let mut history = calling(stop(0), 0, &and(&start, &end)).history();
        let end_of_wait = history.len() - end.len();
        history[..end_of_wait].iter_mut().for_each(|recorded| recorded.seen = ago(300));
        history[end_of_wait..].iter_mut().for_each(|recorded| recorded.seen = ago(200));

        // The node was selected 300 s ago. The wait of 100 s moves that time forward.
        let state = fold(&history);
        assert_eq!(state.current.unwrap().selected_seen, ago(200), "{start:?}");
        assert_eq!(state.broken, None, "{start:?}");
    }
}

/// A resume selects the node again, except during a rollback, where that is unnecessary.
#[test]
fn an_externally_changed_node_is_selected_again_after_a_resume() {
    let changed = json!({ "what": "instanceType", "found": "a.strange", "expected": "a.old" });
    let seconds = json!({ "catchUp": 0, "modify": 0, "prepare": 1, "rejoin": 0, "start": 0, "stop": 0, "total": 1 });
    let result = json!({ "type": "a.strange", "seconds": seconds, "code": "foreignChange", "remedy": "" });
    let left_changed = [("ForeignChangeSeen", changed), ("NodeRolledBack", result)];
    let resumed = [("ResumeRequested", json!({})), ("UpdateResumed", json!({}))];

    for (before, keeps_its_result) in [(vec![], false), (vec![("RollbackRequested", json!({}))], true)] {
        let state = after(&[&left_changed[..], &before, &resumed].concat());
        assert_eq!(state.results.contains_key(&name(0)), keeps_its_result, "{before:?}");
        assert_eq!(state.broken, None, "{before:?}");
    }
}

#[test]
fn a_final_event_acknowledges_only_the_commands_that_it_fulfils() {
    let end = json!({ "seconds": 1.0, "nodes": [], "elections": 0, "notRunning": [] });
    let state = after(&[("PauseRequested", json!({})), ("CancelRequested", json!({})), ("UpdateCancelled", end)]);
    let unanswered: Vec<&str> = state.unanswered.iter().map(|u| &*u.type_name).collect();
    assert_eq!(unanswered, vec!["PauseRequested"]);
    assert_eq!(state.broken, None);
}

#[test]
fn only_a_cancellation_may_end_an_update_whose_priority_is_being_restored() {
    let end =
        json!({ "code": "nodeTimedOut", "remedy": "", "seconds": 1.0, "nodes": [], "elections": 0, "notRunning": [] });
    let restoring = [
        ("PriorityLoweringRequested", json!({ "original": 3, "priority": -1 })),
        ("PriorityRestorationRequested", json!({ "priority": 3 })),
    ];

    let failed = after(&and(&restoring, &[("UpdateFailed", end.clone())]));
    assert_eq!(failed.broken.as_deref(), Some("at revision 7: a final event while an intent is unresolved"));

    let cancelled = after(&and(&restoring, &[("CancelRequested", json!({})), ("UpdateCancelled", end)]));
    assert_eq!(cancelled.broken, None);
}

/// The cluster would be released for the next update while a node is down.
#[test]
fn even_an_invalid_history_does_not_end_while_its_node_is_stopped() {
    let illegal_change = ("TypeModificationRequested", json!({ "type": "a.huge" }));
    let end = json!({ "seconds": 1.0, "nodes": [], "elections": 0, "notRunning": [] });
    let facts = [illegal_change, ("CancelRequested", json!({})), ("UpdateCancelled", end)];

    let state = after(&and(&done_upto("InstanceStopped"), &facts));

    assert!(state.broken.is_some());
    assert_eq!(state.end, None, "the update has ended with a node stopped");
}

#[test]
fn a_change_to_a_type_that_the_stop_intent_does_not_list_is_illegal() {
    let state =
        after(&and(&done_upto("InstanceStopped"), &[("TypeModificationRequested", json!({ "type": "a.huge" }))]));

    let why = "at revision 9: TypeModificationRequested to a.huge, which the stop intent does not list";
    assert_eq!(state.broken.as_deref(), Some(why));
}

/// After an illegal event, facts that recover a stopped node still apply, but none that would take a node out of
/// service.
#[test]
fn an_invalid_history_only_lets_a_stopped_node_recover() {
    let (_, accepted) = valid().events[2].clone();
    let second_acceptance = [("UpdateAccepted", accepted)];
    let lowering = ("PriorityLoweringRequested", json!({ "original": 3, "priority": -1 }));
    let stopped = ("InstanceStopped", json!({}));

    // The events before the illegal one, the event after it, and whether that event is applied.
    for (before, next, is_applied) in [(vec![], lowering, false), (done_upto("InstanceStopRequested"), stopped, true)] {
        let invalid = and(&before, &second_acceptance);
        let state = after(&invalid);
        let continued = after(&and(&invalid, &[next]));

        assert!(state.broken.is_some());
        assert_eq!(continued.current != state.current, is_applied, "{:?}", continued.current);
    }
}

/// A rollback restores the type that was set externally before the node was selected.
#[test]
fn an_externally_set_type_becomes_the_original_type() {
    for (what, found, original_type) in
        [("instanceType", "a.strange", "a.strange"), ("instanceStopped", "by ada", "a.old")]
    {
        let changed = json!({ "node": name(2), "what": what, "found": found, "expected": "" });
        let state = after(&and(&done(), &[("ForeignChangeSeen", changed), selected(2)]));

        assert_eq!(state.current.unwrap().old_type, InstanceType::from(original_type), "{what}");
        assert_eq!(state.broken, None, "{what}");
    }
}

#[test]
fn an_approval_does_not_cover_later_possible_data_loss() {
    let mut facts = in_doubt(done());
    // Five events come first: the request, assignment, acceptance, plan and first selection.
    let answers = 5 + facts.len();
    facts.push(("ApprovalAwaited", json!({ "gate": "dataUnknown", "node": name(2), "detail": "" })));
    facts.extend(in_doubt(done_of(2)));

    let nodes_in_doubt = |state: State| state.data_unknown.into_iter().map(|(_, node)| node).collect::<Vec<_>>();
    assert_eq!(nodes_in_doubt(after(&facts)), [name(0), name(2)]);

    facts.push(("ApprovalGranted", json!({ "answers": answers })));
    assert_eq!(nodes_in_doubt(after(&facts)), [name(2)]);
}

#[test]
fn a_capacity_shortage_is_recorded_per_zone() {
    let start = ("InstanceStartRequested", json!({ "type": "a.new" }));
    let failed = |code: &str| ("InstanceStartFailed", json!({ "type": "a.new", "code": code, "again": true }));

    // Throttling does not count as a shortage.
    let throttled = and(&done_upto("InstanceStartRequested"), &[failed("RequestLimitExceeded")]);
    assert_eq!(after(&throttled).lacked.len(), 0);

    let mut scenario = calling(stop(0), 0, &and(&throttled, &[start.clone(), failed("InsufficientInstanceCapacity")]));
    for n in 0..4 {
        scenario.plan_mut()["members"][n]["zone"] = json!(format!("zone {n}"));
    }

    let state = fold(&scenario.history());
    let lacked: Vec<_> = state.lacked.into_keys().collect();
    assert_eq!(lacked, vec![("a.new".into(), Some("zone 0".to_owned()))]);
    assert_eq!(state.broken, None);

    // A later successful start clears the record.
    let started = ("InstanceStarted", json!({ "type": "a.new", "ec2": { "state": "running" } }));
    let lacking_then_started = [start.clone(), failed("InsufficientInstanceCapacity"), start, started];
    let state = after(&and(&throttled, &lacking_then_started));
    assert_eq!(state.lacked.len(), 0);
    assert_eq!(state.broken, None);
}

/// Only a permanent error parks the update.
#[test]
fn only_a_permanent_error_counts_as_a_refused_reboot() {
    let codes = [
        (None, None),
        (Some("RequestLimitExceeded"), None),
        (Some("outcomeUnknown"), None),
        (Some("UnauthorizedOperation"), Some("UnauthorizedOperation")),
    ];

    for (code, refused) in codes {
        let reboot = [("InstanceRebootRequested", json!({})), ("InstanceRebooted", json!({ "code": code }))];
        let state = after(&and(&done_upto("InstanceStarted"), &reboot));
        assert_eq!(state.current.unwrap().reboot_refused.as_deref(), refused, "{code:?}");
        assert_eq!(state.broken, None, "{code:?}");
    }
}

#[test]
fn an_update_that_needs_attention_has_the_verdict_parked() {
    let parked = ("UpdateParked", json!({ "code": "x", "found": "", "remedy": "" }));
    assert_eq!(after(&[]).verdict().name(), "running");
    assert_eq!(after(&[parked]).verdict().name(), "parked");
}
