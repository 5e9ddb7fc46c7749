//! The failure of a reboot, command or scavenge. Every view shows it first, because it is usually the root cause.

use serde::Serialize;

use crate::domain::ids::NodeName;
use crate::event::{NodeResult, Outcome};
use crate::text::line::Text;
use crate::text::operation::on_node;
use crate::text::screen::Screen;
use crate::update::Update;

/// An unsuccessful last run of a node's task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct TaskFailure {
    /// The node on which the task ran.
    pub node: NodeName,
    /// One line that states what failed, where and why.
    pub message: String,
    /// The last lines of the task's output, oldest first.
    pub output: Vec<String>,
}

impl TaskFailure {
    /// Returns the failure of the current node's task, or else that of the most recent node whose task failed. A new
    /// run on a node replaces its earlier failure.
    pub(crate) fn of(update: &Update) -> Option<Self> {
        let state = update.state();
        let current = state.current.as_ref().map(|current| &current.node);
        if let Some(node) = current
            && !update.task_is_running()
            && let Some(failure) = Self::of_node(update, node)
        {
            return Some(failure);
        }

        let mut earlier_nodes = state.order.iter().rev().filter(|node| Some(*node) != current);
        earlier_nodes.find_map(|node| Self::of_node(update, node))
    }

    fn of_node(update: &Update, node: &NodeName) -> Option<Self> {
        let run = update.last_run(node)?;
        let has_failed = update.state().results.get(node).is_some_and(|outcome| outcome.result == NodeResult::Failed);
        let verb = match run.outcome {
            Outcome::Failed => "failed",
            Outcome::Unknown if has_failed => "ended with an unknown outcome",
            _ => return None,
        };

        let task = on_node(&update.spec().operation, node);
        let reason = run.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let message = format!("{task} {verb}{reason}");
        Some(Self { node: node.clone(), message, output: run.output.clone() })
    }

    pub(crate) fn screen(&self) -> Screen {
        let mut screen = Screen::of_lines([self.message.as_str()]);
        screen.push_all(output_lines(&self.output));
        screen
    }
}

pub(crate) fn output_lines(output: &[String]) -> impl Iterator<Item = Text> {
    output.iter().map(|line| Text::from("  | ").then(Text::quoted(line)))
}
