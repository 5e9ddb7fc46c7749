//! The condition in which an update has left a node, for people. The stored `leftIn` is worded as if it were current.

use crate::aggregate::History;
use crate::summary::node_progress::NodeProgress;
use crate::update::event::NodeResult;

/// The condition in which a node was left, apart from its instance type.
pub fn of(node: &NodeProgress, history: &History) -> Option<String> {
    node.left_in.as_ref()?;

    if node.result == NodeResult::Failed {
        let recorded = history.state().results.get(&node.name)?.left_in.as_ref()?;
        return Some(format!("{recorded}, as last recorded"));
    }

    let effects = history.side_effects(&node.name).join(", ");
    (!effects.is_empty()).then_some(effects)
}
