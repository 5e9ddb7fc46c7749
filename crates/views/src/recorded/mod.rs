//! Facts from an update's stream alone: what it waits for, what it has done to each node, and what that has resulted in.
//!
//! `Update::current_node` says what the update does to its node, whether that node serves, and whether a restart is
//! expected. Clippy forbids the predicates of `Step` outside `core`, because they count a scavenge as an outage.

pub(crate) mod canary;
pub mod current_node;
pub mod drift;
pub(crate) mod leader;
pub mod old_streams;
pub mod operator_actions;
pub mod origins;
pub(crate) mod other_type;
pub(crate) mod outage;
pub(crate) mod park;
pub(crate) mod reclaimed;
pub(crate) mod rollback;
pub(crate) mod start_error;
pub mod task_failure;
pub(crate) mod unattended;
pub mod unfinished;
pub mod update_state;
pub mod why;
pub(crate) mod writes;

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::domain::ids::NodeName;
use crate::event::{Event, PlannedMember};
use crate::lifecycle::state::{Body, Recorded, State};
use crate::text::seconds_between;

/// The period in which a node was the current node. `to` is `None` while it still is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct Span {
    pub from: jiff::Timestamp,
    pub to: Option<jiff::Timestamp>,
}

impl Span {
    /// The length in seconds. An open span ends at `now`.
    pub fn seconds(self, now: jiff::Timestamp) -> f64 {
        seconds_between(self.from, self.to.unwrap_or(now))
    }
}

/// The events of the history, skipping those that are unreadable or of a newer type.
pub(crate) fn events(history: &[Recorded]) -> impl DoubleEndedIterator<Item = (&Recorded, &Event)> {
    history.iter().filter_map(|recorded| match &recorded.body {
        Body::Event(event) => Some((recorded, &**event)),
        Body::Unreadable { .. } | Body::Newer { .. } => None,
    })
}

/// The span of each node's most recent update.
pub fn spans(history: &[Recorded]) -> BTreeMap<NodeName, Span> {
    let mut spans: BTreeMap<NodeName, Span> = BTreeMap::new();
    for (recorded, event) in events(history) {
        let node = event.node();
        if let (Event::NodeSelected(_), Some(node)) = (event, node) {
            spans.insert(node.clone(), Span { from: recorded.at, to: None });
        }

        let finishes_node = matches!(event, Event::NodeUpdated(_) | Event::NodeRolledBack(_) | Event::NodeFailed(_));
        // The end of the update closes every span.
        for (name, span) in &mut spans {
            if event.ends_the_update() || (finishes_node && node == Some(name)) {
                span.to.get_or_insert(recorded.at);
            }
        }
    }
    spans
}

/// The nodes that have been selected, in selection order, followed by the remaining nodes in planned order.
pub(crate) fn members(state: &State) -> impl Iterator<Item = &PlannedMember> {
    let planned = state.plan.iter().flat_map(|plan| &plan.order);
    let others = planned.filter(move |node| !state.order.contains(node));
    state.order.iter().chain(others).filter_map(move |node| state.member(node))
}
