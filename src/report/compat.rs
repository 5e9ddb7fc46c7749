//! The public entry points from earlier releases. They take `Recorded` events, as returned by `decode`.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::render;
use crate::update::state::Recorded;
use crate::views::compat::history_of;
use crate::views::progress::Progress;
use crate::views::trouble::{Account, Heard};

/// Renders the report of an update as of `at`. If the reader's time `zone` is known, the start and end are also shown
/// in it.
pub fn html(progress: &Progress, history: &[Recorded], at: Timestamp, zone: Option<&TimeZone>) -> String {
    let mut heard = Heard::default();
    heard.silent = progress.worker_silent_seconds;
    heard.held_back = progress.waiting.clone();
    let history = history_of(history);
    render(&Account::in_history(progress.update, &history, &heard, at), &history, at, zone)
}

/// Like [`html`], but takes an [`Account`], which includes live observations such as an unresponsive worker.
pub fn html_of(account: &Account, history: &[Recorded], at: Timestamp, zone: Option<&TimeZone>) -> String {
    render(account, &history_of(history), at, zone)
}
