//! Facts that qualify the reason why an update is waiting, but come from other events.

use crate::domain::reason::INTERRUPTED;
use crate::lifecycle::state::{NodeUpdate, State, Step};
use crate::recorded::start_error::StartError;
use crate::text::operation::noun;
use crate::update::History;

/// A rollback that was requested after the update was parked.
pub(super) fn rollback_request(state: &State) -> Option<String> {
    (state.rollback_at > state.parked_at).then(|| "a rollback has been requested".to_owned())
}

/// EC2's message, while the current node has failed to start.
pub(super) fn start_error(state: &State, history: &History) -> Option<String> {
    let current = state.current.as_ref()?;
    if current.failed_starts.is_empty() || current.step >= Step::Started {
        return None;
    }

    let error = StartError::last(history)?;
    Some(format!("EC2 error: \"{}\"", error.message))
}

/// The current node's interrupted task and its drain.
pub(super) fn unfinished_work(state: &State, history: &History) -> Vec<String> {
    let Some(NodeUpdate { node, .. }) = &state.current else { return Vec::new() };
    let update = history.update();

    let mut notes = Vec::new();
    if update.last_run(node).is_some_and(|run| run.reason.as_deref() == Some(INTERRUPTED)) {
        let task = noun(&update.spec().operation);
        notes.push(format!("the outcome of {task} on {node} is unknown, so it will be run again"));
    }
    if update.before_node_ran(node) && !update.before_node_is_undone(node) {
        notes.push(format!("before_node has run for {node}, so it may be drained"));
    }
    notes
}
