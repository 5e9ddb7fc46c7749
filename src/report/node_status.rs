//! A node's part in an update, as a label and a colour. The page's cards, the timeline and the report all show this.
//!
//! The colour of each state is in `src/serve/page/page.css`, which the page and the report share.

use serde::Serialize;

use super::nodes::result;
use crate::domain::ids::NodeName;
use crate::domain::reason::DATA_LOST;
use crate::event::{Event, NodeResult};
use crate::lifecycle::state::{Recorded, Step};
use crate::update::History;
use crate::views::progress::{NodeProgress, Progress};
use crate::views::unfinished::Unfinished;
use crate::views::update_state::UpdateState;

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct NodeStatus {
    /// The node's phase or result, in words that may change.
    pub label: String,
    /// The node has the colour of an update in this state.
    pub state: UpdateState,
}

impl NodeStatus {
    pub fn of(node: &NodeProgress, progress: &Progress, history: &History) -> Self {
        if let Some(returning) = progress.returning_type(&node.name) {
            return Self { label: format!("{returning}, {}", node.phase), state: UpdateState::Failed };
        }
        if let Some(current) = &history.state().current
            && current.node == node.name
        {
            let retries_start = !current.failed_starts.is_empty() && current.step < Step::Started;
            let state = match progress.state() {
                UpdateState::Running if retries_start => UpdateState::Waiting,
                state => state,
            };
            return Self::new(&node.phase, state);
        }
        if progress.not_running.contains(&node.name) {
            let label = if history.state().end.is_some() { "left down" } else { "not running" };
            return Self::new(label, UpdateState::Failed);
        }

        if progress.awaits_rollback(node) {
            return Self::new("to roll back", UpdateState::Queued);
        }

        let outcome = result(node, false, history);
        let is_unfinished = Unfinished::of(history.update(), &node.name, node.result).is_some();
        match node.result {
            NodeResult::Failed if lost_its_data(&node.name, history) => Self::new("data lost", UpdateState::Failed),
            NodeResult::Failed => Self::new(outcome, UpdateState::Failed),
            NodeResult::RolledBack if failed_the_update(&node.name, history) => Self::new(outcome, UpdateState::Failed),
            _ if is_unfinished || node.is_changed_externally() => Self::new(outcome, UpdateState::Waiting),
            NodeResult::RolledBack => Self::new(outcome, UpdateState::RolledBack),
            NodeResult::Updated | NodeResult::Skipped => Self::new(outcome, UpdateState::Completed),
            NodeResult::Pending if history.state().end.is_none() => Self::new("not updated yet", UpdateState::Queued),
            NodeResult::Pending => Self::new(outcome, UpdateState::Queued),
        }
    }

    fn new(label: &str, state: UpdateState) -> Self {
        Self { label: label.to_owned(), state }
    }
}

fn lost_its_data(node: &NodeName, history: &History) -> bool {
    let is_the_loss = |event: &Event| matches!(event, Event::NodeFailed(e) if e.node == *node && e.code == DATA_LOST);
    history.recorded().iter().filter_map(Recorded::event).any(is_the_loss)
}

/// Whether the node was rolled back for its own failure, and not on request or for another node's.
fn failed_the_update(node: &NodeName, history: &History) -> bool {
    let Some(failure) = &history.state().failure else { return false };
    let cause = history.recorded().iter().find(|recorded| recorded.revision == failure.revision);
    matches!(cause.and_then(Recorded::event), Some(Event::NodeRolledBack(rolled_back)) if rolled_back.node == *node)
}
