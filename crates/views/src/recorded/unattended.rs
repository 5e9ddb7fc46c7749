//! What the unread commands of an update amount to, while no process runs it.

use crate::event::Event;
use crate::lifecycle::state::{State, UnansweredCommand};

/// The state once the pending pauses and resumptions are processed, if there are any. The fold applies every other
/// command as soon as it is stored.
pub(crate) fn with_pending_pauses(state: &State) -> Option<State> {
    let resumes = |pending: &UnansweredCommand| matches!(pending.command.as_deref(), Ok(Event::ResumeRequested(_)));
    let pauses = |pending: &UnansweredCommand| matches!(pending.command.as_deref(), Ok(Event::PauseRequested(_)));
    if !state.unanswered.iter().any(|pending| pauses(pending) || resumes(pending)) {
        return None;
    }

    let mut expected = State { paused: state.expected_pause(), ..state.clone() };
    // Ending a pause accepts the external change that caused it.
    if state.paused.is_some() && state.unanswered.iter().any(resumes) {
        expected.foreign = None;
    }
    expected.unanswered.retain(|pending| !pauses(pending) && !resumes(pending));
    Some(expected)
}

/// Whether the update is paused or needs attention, and no pending command could change that.
pub(crate) fn waits_for_an_operator(state: &State) -> bool {
    let read_up_to = state.parked_at.max(state.holder.as_ref().map(|holder| holder.revision));
    let needs_consent = state.paused.is_some() || state.awaited.is_some();

    // A rollback and a cancellation stay pending until the update ends.
    let is_blocked = |pending: &UnansweredCommand| {
        let was_read = Some(pending.revision) < read_up_to;
        match pending.command.as_deref() {
            // It has already cleared the pauses and approvals that it overrides.
            Ok(Event::RollbackRequested(_)) => was_read || needs_consent,
            Ok(Event::CancelRequested(_)) => was_read && state.parked.is_some(),
            Ok(_) | Err(_) => needs_consent,
        }
    };

    (state.paused.is_some() || state.needs_a_person()) && state.unanswered.iter().all(is_blocked)
}
