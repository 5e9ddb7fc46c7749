//! A node's part in an update, as a label and a colour. The page's cards, the timeline and the report all show this.
//!
//! The colour of each state is in `src/serve/page/page.css`, which the page and the report share.

use serde::Serialize;

use super::nodes::result;
use crate::aggregate::History;
use crate::domain::ids::NodeName;
use crate::update::event::{Event, NodeResult};
use crate::update::state::{Body, DATA_LOST, Step};
use crate::views::overview::Overview;
use crate::views::progress::NodeProgress;
use crate::views::unfinished::Unfinished;
use crate::views::update_state::UpdateState;

#[derive(Debug, Serialize)]
pub(crate) struct NodeStatus {
    pub label: String,
    /// The node has the colour of an update in this state.
    pub state: UpdateState,
}

impl NodeStatus {
    pub fn of(node: &NodeProgress, progress: &Overview, history: &History) -> Self {
        let current = history.state().in_hand.as_ref().filter(|current| current.node == node.name);
        let is_unfinished = Unfinished::of(history.update(), &node.name, node.result).is_some();
        let outcome = result(node, false, history);
        if let Some(returning) = progress.returning_type(&node.name) {
            return Self { label: format!("{returning}, {}", node.phase), state: UpdateState::Failed };
        }
        let (label, state) = match (current, node.result) {
            (Some(current), _) => {
                let retries_start = !current.failed_starts.is_empty() && current.step < Step::Started;
                let is_held_up = retries_start && progress.state() == UpdateState::Running;
                (node.phase.as_str(), if is_held_up { UpdateState::Waiting } else { progress.state() })
            }
            _ if progress.not_running.contains(&node.name) => ("not running", UpdateState::Failed),
            (_, NodeResult::Failed) if lost_its_data(&node.name, history) => ("data lost", UpdateState::Failed),
            (_, NodeResult::Failed) => (outcome, UpdateState::Failed),
            (_, NodeResult::RolledBack) if failed_the_update(&node.name, history) => (outcome, UpdateState::Failed),
            _ if is_unfinished || node.is_changed_externally() => (outcome, UpdateState::Waiting),
            (_, NodeResult::RolledBack) => (outcome, UpdateState::RolledBack),
            (_, NodeResult::Updated | NodeResult::Skipped) => (outcome, UpdateState::Completed),
            (_, NodeResult::Pending) if history.state().end.is_none() => ("not updated yet", UpdateState::Queued),
            (_, NodeResult::Pending) => (outcome, UpdateState::Queued),
        };
        Self { label: label.to_owned(), state }
    }
}

fn lost_its_data(node: &NodeName, history: &History) -> bool {
    let is_the_loss = |event: &Event| matches!(event, Event::NodeFailed(e) if e.node == *node && e.code == DATA_LOST);
    history.recorded().iter().any(|recorded| matches!(&recorded.body, Body::Event(event) if is_the_loss(event)))
}

/// Whether the node was rolled back for its own failure, and not on request or for another node's.
fn failed_the_update(node: &NodeName, history: &History) -> bool {
    let Some(failure) = &history.state().failure else { return false };
    let cause = history.recorded().iter().find(|recorded| recorded.revision == failure.revision);
    let Some(Body::Event(event)) = cause.map(|recorded| &recorded.body) else { return false };
    matches!(&**event, Event::NodeRolledBack(rolled_back) if rolled_back.node == *node)
}
