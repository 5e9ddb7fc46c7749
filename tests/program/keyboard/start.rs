//! `start` with a start time that has passed, and beside another update.

use esdb_rollout::ports::{Clock, SystemClock};
use jiff::SignedDuration;
use regex_lite::Regex;

use super::{Terminal, assert_shows};
use crate::fixture::screen::{masked, of_command};
use crate::fixture::wait_until;

/// The request was stored, and no worker has run it.
const TIMED_OUT: i32 = 8;

#[test]
fn a_window_is_announced_only_for_a_request_that_is_not_rejected() {
    let later = SystemClock::start().wall() + SignedDuration::from_hours(48);
    let window = format!("--window '0 2 * * {}/1h/UTC'", later.strftime("%w"));
    let mut terminal = Terminal::open();
    terminal.fixture.run_retrying(&["init"]);
    let _worker = terminal.fixture.worker();
    let first = terminal.runs(&format!("start --target-type m6i.xlarge {window}")).exits(0);
    assert!(first.contains("until the maintenance window opens"), "{first}");
    wait_until("the window's delay", 60, || terminal.fixture.outcome(&["status"]).1.contains("scheduled"));

    let second = format!("start --strategy reboot {window}");
    let busy = masked(&of_command(&terminal.runs(&second).exits(3)));
    let opening = Regex::new(r"starts \w+ \d+ .* \(UTC\), in \d+ \w+").unwrap();
    insta::assert_snapshot!("busy", opening.replace(&busy, "starts [date]"));
    let followed = terminal.runs(&format!("{second} --wait")).exits(3);
    assert!(!followed.contains("window opens"), "{followed}");
}

#[test]
fn only_a_person_is_asked_about_a_start_time_that_passed_over_a_day_ago() {
    let start = |hours_ago| {
        let at = SystemClock::start().wall() - SignedDuration::from_hours(hours_ago);
        format!("start --target-type m6i.xlarge --not-before {at:.0} --wait --timeout 1")
    };
    let question = "Start the update anyway?";
    let mistyped = start(25);
    let mut terminal = Terminal::open();
    terminal.fixture.run_retrying(&["init"]);
    assert_shows(&terminal.runs(&mistyped).asks(question), &["That was 25h ago", "Without an answer in 15 minutes"]);
    assert!(terminal.types("no\n").exits(3).contains("nothing was started"));
    assert!(!terminal.fixture.outcome(&["list"]).1.contains("m6i.xlarge"));
    terminal.runs(&mistyped).confirms(question).exits(TIMED_OUT);
    assert!(terminal.fixture.outcome(&["list"]).1.contains("m6i.xlarge"));

    terminal.runs(&start(23)).exits(TIMED_OUT);
    terminal.types(&format!("bash -c 'esdb-rollout {mistyped}; exit $?'\n")).exits(TIMED_OUT);
    terminal.types(&format!("script -qec 'exec esdb-rollout {mistyped}' /dev/null\n")).exits(TIMED_OUT);
    terminal.types(&format!("esdb-rollout {mistyped}\n(exit 42)\n")).exits(TIMED_OUT);
    terminal.exits(42);
}
