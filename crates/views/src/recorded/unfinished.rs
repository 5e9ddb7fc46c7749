//! Work that was started on a node and not completed.

use crate::domain::ids::NodeName;
use crate::event::{NodeResult, Outcome};
use crate::update::Update;

/// What was left unfinished on a node that is not the current node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfinished {
    /// The node's update was abandoned, and the operation has nothing to roll back.
    Abandoned,
    /// The node's task has an unknown outcome.
    TaskUnknown,
    /// The node's task was stopped before it finished.
    TaskStopped,
    /// The node's `before_node` hook was undone by its `after_node` hook.
    HookUndone,
    /// The node's `before_node` hook has started, and has not been undone.
    HookStarted,
}

impl Unfinished {
    /// The unfinished work on a node that has this result, if there is any.
    pub fn of(update: &Update, node: &NodeName, result: NodeResult) -> Option<Self> {
        match (result, update.last_run(node).map(|run| run.outcome)) {
            (NodeResult::RolledBack, _) if !update.spec().operation.is_reversible() => Some(Self::Abandoned),
            (NodeResult::Pending, Some(Outcome::Unknown)) => Some(Self::TaskUnknown),
            (NodeResult::Pending, Some(Outcome::Suspended)) => Some(Self::TaskStopped),
            (NodeResult::Pending, _) if update.before_node_is_undone(node) => Some(Self::HookUndone),
            (NodeResult::Pending, _) if update.before_node_ran(node) => Some(Self::HookStarted),
            _ => None,
        }
    }

    /// The node's phase, as `status` shows it.
    pub fn phase(self) -> &'static str {
        match self {
            Self::Abandoned => "not completed",
            Self::TaskUnknown => "outcome unknown",
            Self::TaskStopped => "stopped early",
            Self::HookUndone => "before_node undone",
            Self::HookStarted => "before_node started",
        }
    }
}
