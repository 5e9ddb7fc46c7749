//! Tests what the stream shows about members that go down outside the update's plan.

use super::case::Case;
use super::*;

struct EarlierOutage {
    was_flapping: bool,
    /// The time from its end until the next outage.
    seconds_up: i64,
}

/// The replica has been down for 20 s. Returns whether its outage is recorded as flapping, given one earlier outage.
fn flaps_after(earlier: EarlierOutage) -> bool {
    let EarlierOutage { was_flapping, seconds_up } = earlier;
    let at = |second| jiff::Timestamp::from_second(second).unwrap();
    let down = json!({ "node": name(REPLICA), "since": at(-3600), "flapping": was_flapping });
    let up = json!({ "node": name(REPLICA), "until": at(-20 - seconds_up) });
    let mut case = Case::planned();
    case.record(&[("MemberDown", down), ("MemberUp", up)]);
    case.record(&[("PauseRequested", json!({})), ("UpdatePaused", json!({}))]);

    case.scenario.silent = vec![REPLICA];
    case.scenario.polls = 21;
    let watch = case.scenario.watch(&case.scenario.observations(None), ago(20));
    let update = case.fold();
    case.signals.outages.observe(&update, &watch, &BTreeMap::new(), NOW);

    let entries = case.next_entries();
    let Event::MemberDown(down) = &entries[0] else { panic!("{entries:?}") };
    down.flapping
}

#[test]
fn a_flapping_member_keeps_that_status_until_it_has_been_up_for_fifteen_minutes() {
    assert!(flaps_after(EarlierOutage { was_flapping: true, seconds_up: 899 }));
    assert!(!flaps_after(EarlierOutage { was_flapping: true, seconds_up: 900 }));
    assert!(!flaps_after(EarlierOutage { was_flapping: false, seconds_up: 899 }));
}

#[test]
fn a_failure_for_a_termination_marks_a_member_as_terminated_only_if_no_other_is_down() {
    let terminated_after = |code: &str, not_running: &[NodeName]| {
        let failed = json!({ "code": code, "remedy": "", "seconds": 1.0, "nodes": [], "elections": 0,
                             "notRunning": not_running });
        let mut case = Case::planned();
        case.record(&[("UpdateFailed", failed)]);

        let update = case.fold();
        (0..4).filter(|n| update.is_terminated(&name(*n))).collect::<Vec<_>>()
    };

    assert_eq!(terminated_after("instanceTerminated", &[name(0)]), [0]);
    assert_eq!(terminated_after("otherInstanceTerminated", &[name(2)]), [2]);
    assert!(terminated_after("instanceTerminated", &[name(0), name(2)]).is_empty());
    assert!(terminated_after("startRefused", &[name(0)]).is_empty());
}
