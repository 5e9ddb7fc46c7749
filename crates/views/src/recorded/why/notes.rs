//! Facts that qualify the reason why an update is waiting, but come from other events.

use jiff::SignedDuration;

use crate::domain::reason::INTERRUPTED;
use crate::event::{Event, Outcome};
use crate::lifecycle::state::{NodeUpdate, State, Step};
use crate::recorded::events;
use crate::recorded::start_error::StartError;
use crate::text;
use crate::text::line::Text;
use crate::text::operation::noun;
use crate::update::History;

/// A rollback that was requested after the update was parked.
pub(super) fn rollback_request(state: &State) -> Option<Text> {
    (state.rollback_at > state.parked_at).then(|| "a rollback has been requested".into())
}

/// EC2's message, while the current node has failed to start.
pub(super) fn start_error(state: &State, history: &History) -> Option<Text> {
    let current = state.current.as_ref()?;
    if current.failed_starts.is_empty() || current.step >= Step::Started {
        return None;
    }

    let error = StartError::last(history)?;
    Some(text!("EC2 error: \"{}\"", Text::quoted(error.message)))
}

/// The current node's interrupted task and its drain.
pub(super) fn unfinished_work(state: &State, history: &History) -> Vec<Text> {
    let Some(NodeUpdate { node, .. }) = &state.current else { return Vec::new() };
    let update = history.update();

    let mut notes = Vec::new();
    if update.last_run(node).is_some_and(|run| run.reason.as_deref() == Some(INTERRUPTED)) {
        let task = noun(&update.spec().operation);
        notes.push(text!("the outcome of {task} on {node} is unknown, so it will be run again"));
    }
    if update.before_node_ran(node) && !update.before_node_is_undone(node) {
        notes.push(text!("before_node has run for {node}, so it may be drained"));
    }
    notes
}

/// Why the update has not failed yet, although the current node's command has.
pub fn restart_before_failure(history: &History) -> Option<Text> {
    let update = history.update();
    let restart = update.awaited_restart()?;
    let node = &history.state().current.as_ref()?.node;
    if update.last_run(node)?.outcome != Outcome::Failed {
        return None;
    }

    let (ended, _) = events(history.recorded()).rfind(|(_, event)| matches!(event, Event::TaskEnded(_)))?;
    let until = ended.at.checked_add(SignedDuration::try_from_secs_f64(restart.wait_seconds).ok()?).ok()?;
    Some(text!(
        "the failed command may have scheduled a restart, so the update fails only once {node} has restarted, or at {}",
        Text::time_as(until, "%T %Z")
    ))
}
