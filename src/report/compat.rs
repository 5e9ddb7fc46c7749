//! The released entry points, which take events as the released `decode` reads them.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::render;
use crate::update::state::Recorded;
use crate::views::compat::history_of;
use crate::views::progress::Progress;
use crate::views::trouble::{Account, Heard};

/// The report of an update with this history, as of `at`. `zone` is where its reader is, if that is known: the update's beginning and end are told by
/// the clock there as well.
pub fn html(progress: &Progress, history: &[Recorded], at: Timestamp, zone: Option<&TimeZone>) -> String {
    let mut heard = Heard::default();
    heard.silent = progress.worker_silent_seconds;
    heard.held_back = progress.waiting.clone();
    let history = history_of(history);
    render(&Account::in_history(progress.update, &history, &heard, at), &history, at, zone)
}

/// The same, with what was heard of the update beside its history.
pub fn html_of(account: &Account, history: &[Recorded], at: Timestamp, zone: Option<&TimeZone>) -> String {
    render(account, &history_of(history), at, zone)
}
