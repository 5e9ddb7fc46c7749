//! `start` beside another update.

use esdb_rollout::ports::{Clock, SystemClock};
use jiff::SignedDuration;
use regex_lite::Regex;

use super::Terminal;
use crate::fixture::screen::{masked, of_command};
use crate::fixture::{exit, wait_until};

#[test]
fn a_window_is_announced_only_for_a_request_that_is_not_rejected() {
    let later = SystemClock::start().wall() + SignedDuration::from_hours(48);
    let window = format!("--window '0 2 * * {}/1h/UTC'", later.strftime("%w"));
    let mut terminal = Terminal::open();
    terminal.fixture.run_retrying(&["init"]);
    let _worker = terminal.fixture.worker();

    let first = terminal.runs(&format!("start --target-type m6i.xlarge {window}")).exits(0);
    assert!(first.contains("until the maintenance window opens"), "{first}");
    wait_until("the window's delay", 60, || terminal.fixture.output_of(&["status"]).contains("scheduled"));

    // A second request is rejected, because the cluster is busy.
    let second = format!("start --strategy reboot {window}");
    let busy = masked(&of_command(&terminal.runs(&second).exits(exit::REFUSED)));
    let opening = Regex::new(r"starts \w+ \d+ .* \(UTC\), in \d+ \w+").unwrap();
    insta::assert_snapshot!("busy", opening.replace(&busy, "starts [date]"));

    let followed = terminal.runs(&format!("{second} --wait")).exits(exit::REFUSED);
    assert!(!followed.contains("window opens"), "{followed}");
}
