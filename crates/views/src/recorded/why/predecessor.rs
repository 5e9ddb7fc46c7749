//! Describes a request that waits for the update that it supersedes.

use super::Why;
use super::precedence::why;
use super::request::status_remedy;
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::text;
use crate::update::History;

/// What a superseding request is waiting for, while update `old` must end first.
pub fn awaiting_predecessor(old: UpdateId, history: &History, now: jiff::Timestamp) -> Why {
    let old_state = history.state();
    let cancellation = if old_state.cancelled.is_some() { "is being cancelled" } else { "has not been cancelled yet" };
    let (activity, remedy) = match why(old, old_state, history, now) {
        // A pause does not delay a cancellation, so its advice does not apply.
        Some(why) if why.code == Code::PAUSED.as_str() && old_state.current.is_none() => ("it is paused".into(), None),
        Some(why) => (text!("{}: {}", why.code, why.detail), why.remedy),
        None => ("it has ended, and this update starts shortly".into(), None),
    };

    let waits = text!("update {} must end first and {cancellation}; {}", old, activity);
    Why::of(Code::WAITS_FOR_SUPERSEDED, waits).remedy(remedy.unwrap_or_else(|| status_remedy(old)))
}
