//! The condition in which an update has left a node, for people. The stored `leftIn` is worded as if it were current.

use crate::domain::reason;
use crate::event::{Event, NodeResult};
use crate::lifecycle::state::End;
use crate::recorded::events;
use crate::summary::node_progress::NodeProgress;
use crate::update::History;

/// The condition in which a node was left, apart from its instance type.
pub fn of(node: &NodeProgress, history: &History) -> Option<String> {
    node.left_in.as_ref()?;

    if is_left_serving_by_a_failed_task(node, history) {
        return Some("left in service".to_owned());
    }
    if node.result == NodeResult::Failed {
        let recorded = history.state().results.get(&node.name)?.left_in.as_ref()?;
        return Some(format!("{recorded}, as last recorded"));
    }

    let effects = history.side_effects(&node.name).join(", ");
    (!effects.is_empty()).then_some(effects)
}

/// The stored condition of such a node repeats the update's failure.
fn is_left_serving_by_a_failed_task(node: &NodeProgress, history: &History) -> bool {
    let Some(End::Failed(end)) = &history.state().end else { return false };
    if node.result != NodeResult::Failed || end.code != reason::TASK_FAILED || end.not_running.contains(&node.name) {
        return false;
    }

    let last_code = events(history.recorded()).rev().find_map(|(_, event)| match event {
        Event::NodeFailed(failed) if failed.node == node.name => Some(failed.code.as_str()),
        _ => None,
    });
    last_code == Some(reason::TASK_FAILED)
}
