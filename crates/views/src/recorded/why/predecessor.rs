//! Describes a request that waits for the update that it supersedes.

use super::Why;
use super::precedence::why;
use super::request::{no_worker, status_remedy};
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::lifecycle::state::State;
use crate::update::History;

/// What a superseding request is waiting for, based on its own state and that of the cluster's active update.
///
/// `active` is the update that must end first: either the update named in the request's `supersedes`, or an older
/// update that the named update itself supersedes. `active` is `None` if the cluster has no active update.
pub fn awaiting_predecessor(
    state: &State,
    active: Option<(UpdateId, &State, &History)>,
    now: jiff::Timestamp,
) -> Option<Why> {
    let is_waiting_to_start = state.holder.is_none() && state.end.is_none() && state.broken.is_none();
    if !is_waiting_to_start {
        return None;
    }
    let superseded = state.request.as_ref()?.supersedes?;

    // This request will be rejected if the active update is not the one that it names, unless that active update is
    // being cancelled.
    let predecessor = active.filter(|(old, old_state, _)| *old == superseded || old_state.cancelled.is_some());
    let Some((old, old_state, history)) = predecessor else { return Some(no_worker(&"ID", state, now)) };

    let cancellation = if old_state.cancelled.is_some() { "is being cancelled" } else { "has not been cancelled yet" };
    let (activity, remedy) = match why(old, old_state, history, now) {
        // A pause does not delay a cancellation, so its advice does not apply.
        Some(why) if why.code == Code::PAUSED.as_str() && old_state.current.is_none() => {
            ("it is paused".to_owned(), None)
        }
        Some(why) => (format!("{}: {}", why.code, why.detail), why.remedy),
        None => ("it has ended, and this update starts shortly".to_owned(), None),
    };

    let waits = format!("update {old} must end first and {cancellation}; {activity}");
    Some(Why::of(Code::WAITS_FOR_SUPERSEDED, waits).remedy(remedy.unwrap_or_else(|| status_remedy(old))))
}
