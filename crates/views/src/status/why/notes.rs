//! Facts that qualify the reason why an update is waiting, but come from other events.

use crate::aggregate::History;
use crate::aggregate::codes::INTERRUPTED;
use crate::status::outcome::start_error::StartError;
use crate::text::operation::noun;
use crate::update::state::{InHand, State, Step};

/// A rollback that was requested after the update was parked.
pub(super) fn rollback_request(state: &State) -> Option<String> {
    (state.rollback_at > state.parked_at).then(|| "a rollback has been requested".to_owned())
}

/// EC2's message, while the current node has failed to start.
pub(super) fn start_error(state: &State, history: &History) -> Option<String> {
    state.in_hand.as_ref().filter(|current| !current.failed_starts.is_empty() && current.step < Step::Started)?;
    Some(format!("EC2 error: \"{}\"", StartError::last(history)?.message))
}

/// The current node's interrupted task and its drain.
pub(super) fn unfinished_work(state: &State, history: &History) -> Vec<String> {
    let (Some(InHand { node, .. }), update) = (&state.in_hand, history.update()) else { return Vec::new() };
    let is_interrupted = update.last_run(node).is_some_and(|run| run.reason.as_deref() == Some(INTERRUPTED));
    let task = noun(&update.spec().operation);
    let task = is_interrupted.then(|| format!("the outcome of {task} on {node} is unknown, so it will be run again"));
    let is_drained = update.before_node_ran(node) && !update.before_node_is_undone(node);
    let drain = is_drained.then(|| format!("before_node has run for {node}, so it may be drained"));
    task.into_iter().chain(drain).collect()
}
