//! The failure of a reboot, command or scavenge. Every view shows it first: what follows is usually its consequence.

use std::fmt;

use serde::Serialize;

use super::operation::{noun, preposition};
use super::plain;
use crate::aggregate::{Outcome, Update};
use crate::domain::ids::NodeName;
use crate::update::event::NodeResult;

/// The last run of a node's task, which did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TaskFailure {
    /// The node.
    pub node: NodeName,
    /// What failed, where and why, in one line.
    pub message: String,
    /// The last lines of its output, in order.
    pub output: Vec<String>,
}

impl TaskFailure {
    /// The failure of the current node's task, else that of the last node which failed. A new run supersedes it.
    pub(crate) fn of(update: &Update) -> Option<Self> {
        let (state, operation) = (update.state(), &update.spec().operation);
        let current = state.in_hand.as_ref().map(|hand| &hand.node);
        let has_failed = |node: &NodeName| state.results.get(node).is_some_and(|r| r.result == NodeResult::Failed);
        let ended = state.order.iter().rev().filter(|node| Some(*node) != current);
        current.filter(|_| !update.task_is_running()).into_iter().chain(ended).find_map(|node| {
            let run = update.last_run(node)?;
            let verb = match run.outcome {
                Outcome::Failed => "failed",
                Outcome::Unknown if has_failed(node) => "ended with an unknown outcome",
                _ => return None,
            };
            let reason = run.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            let message = format!("{} {} {node} {verb}{reason}", noun(operation), preposition(operation));
            Some(Self { node: node.clone(), message, output: run.output.clone() })
        })
    }
}

impl fmt::Display for TaskFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", plain(&self.message))?;
        self.output.iter().try_for_each(|line| writeln!(f, "  | {}", plain(line)))
    }
}
