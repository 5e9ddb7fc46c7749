//! Describes an illegal history, a park and a recorded delay.

use super::Why;
use crate::domain::reason::{self, Code, WINDOW_CLOSED};
use crate::event::{UpdateParked, window};
use crate::lifecycle::state::{HISTORY_ILLEGAL_REMEDY, State};
use crate::recorded::old_streams::lacks_added_fields;
use crate::text::line::Text;
use crate::update::History;

pub(super) fn illegal_history(state: &State) -> Option<Why> {
    let problem = state.broken.as_deref()?;
    Some(Why::of(Code::HISTORY_ILLEGAL, problem).remedy(Text::stored(&state.with_region(HISTORY_ILLEGAL_REMEDY))))
}

/// A rollback request outdates the remedy of an earlier park, except at a gate. If the update still needs attention,
/// the worker parks it again with a new remedy. Older workers do not, so their remedy is kept.
pub(super) fn parked(park: &UpdateParked, state: &State, history: &History) -> Why {
    let is_renewed = history.update().parked_gate().is_none() && !lacks_added_fields(history);
    let is_outdated = state.rollback_at > state.parked_at && is_renewed;
    let why = Why::of_parked(park);
    if is_outdated { Why { remedy: None, ..why } } else { why }
}

pub(super) fn delayed(state: &State, now: jiff::Timestamp) -> Option<Why> {
    let delay = state.delayed.as_ref()?;
    // A rollback ends a pause before any worker records that.
    if delay.reason == reason::PAUSED && state.paused.is_none() {
        return None;
    }

    // A closed window is described from the request, because the time until it opens changes.
    if delay.reason == WINDOW_CLOSED
        && let Some(window) = state.request.as_ref().and_then(|request| request.window.as_ref())
        && let Some(closed) = window::closed(window, now)
    {
        return Some(Why::of(Code::WINDOW_CLOSED, closed));
    }
    Some(Why::of_delay(delay))
}
