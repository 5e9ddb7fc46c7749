//! Tests when a capacity reservation is requested, and what happens if it cannot be cancelled.

use super::case::Case;
use super::steps::parked;
use super::*;

impl Case {
    /// Records a request for the current type of esdb-1 and its outcome. Returns the request's revision.
    fn record_reservation(&mut self, mut outcome: Value) -> u64 {
        let revision = self.scenario.events.len() as u64;
        outcome["request"] = json!(revision);
        let requested = json!({ "places": 1, "until": jiff::Timestamp::UNIX_EPOCH });
        self.record(&[("CapacityRequested", requested), ("CapacityReserved", outcome)]);
        revision
    }
}

fn needing_capacity() -> Case {
    let mut case = Case::planned();
    case.require_capacity();
    case
}

/// The update has one reservation, which a running instance has consumed.
fn with_a_consumed_reservation() -> Case {
    let mut case = needing_capacity();
    let revision = case.record_reservation(json!({ "outcome": "succeeded" }));
    let consumed = Reservation::new("cr-1".into(), "a.old".into(), None, false, tag(UPDATE, revision));
    case.signals.reservations.observe(NOW, NOW, Ok(vec![consumed]));
    case
}

/// The update is cancelled, and EC2 still lists its reservation after this many attempts to release it.
fn releasing(attempts: u32) -> Case {
    let mut case = with_a_consumed_reservation();
    case.record(&[("CancelRequested", json!({})), ("CapacityReleaseRequested", json!({ "attempt": attempts }))]);
    case
}

#[test]
fn a_throttled_request_is_repeated_after_five_seconds_and_a_refused_one_after_a_minute() {
    // Whether the failure is transient, the seconds since it, and the next step.
    let steps = [
        (true, 4, "wait capacityNotHeld"),
        (true, 5, "CapacityRequested"),
        (false, 59, "StepDelayed capacityNotHeld"),
        (false, 60, "CapacityRequested"),
    ];

    for (is_transient, seconds, step) in steps {
        let mut case = needing_capacity();
        case.record_reservation(json!({ "outcome": "failed", "transient": is_transient }));
        case.age_events(seconds);
        assert_eq!(case.next_step(), step, "transient: {is_transient}, after {seconds} s");
    }
}

#[test]
fn a_consumed_reservation_is_followed_by_another_only_below_the_configured_maximum() {
    let mut case = with_a_consumed_reservation();
    case.scenario.max_reserved_places = 2;
    assert_eq!(case.next(), "CapacityRequested");

    case.scenario.max_reserved_places = 1;
    assert_eq!(case.next(), "StepDelayed capacityNotHeld");
}

#[test]
fn five_failed_releases_park_the_update_and_the_attempts_continue() {
    for (attempts, step) in [(4, "CapacityReleaseRequested"), (5, "UpdateParked capacityNotReleased")] {
        let mut case = releasing(attempts);
        case.age_events(50);
        assert_eq!(case.next(), step);

        case.record(&[parked("capacityNotReleased")]);
        assert_eq!(case.next(), "CapacityReleaseRequested");
    }
}

#[test]
fn a_release_without_an_error_is_recorded_as_a_delay_after_a_minute() {
    let mut case = releasing(7);
    case.age_events(60);
    assert_eq!(case.next_step(), "wait capacityNotReleased");

    case.age_events(61);
    assert_eq!(case.next_step(), "StepDelayed capacityNotReleased");
}

/// The previous worker's calls may still create or cancel a reservation.
#[test]
fn no_reservation_is_released_in_the_quiet_period_after_a_takeover() {
    let mut case = with_a_consumed_reservation();
    case.record(&[("CancelRequested", json!({}))]);

    case.scenario.took_over_at = Some(ago(TAKE_OVER_QUIET.as_secs() - 1));
    assert_eq!(case.next_step(), "wait capacityNotReleased");

    case.scenario.took_over_at = Some(ago(TAKE_OVER_QUIET.as_secs()));
    assert_eq!(case.next_step(), "CapacityReleaseRequested");
}

/// A reservation in an old list may have been consumed or cancelled since.
#[test]
fn an_old_list_of_reservations_decides_nothing_while_the_polls_fail() {
    for (age, step) in [(1, "CapacityRequested"), (60, "StepDelayed capacityNotHeld")] {
        let mut case = needing_capacity();
        case.signals.reservations = Default::default();
        case.signals.reservations.observe(ago(age), ago(age), Ok(vec![]));
        case.signals.reservations.observe(NOW, NOW, Err("throttled".into()));

        assert_eq!(case.next_step(), step, "the last list is {age} s old");
    }
}
