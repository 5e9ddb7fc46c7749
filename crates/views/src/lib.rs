//! Read models of an update, for operators and scripts: status, history, plan and problem diagnosis.
//!
//! Every view is computed from the update's event history, at a time that the caller passes in. Views make no
//! decisions, and the crate is pure: no I/O, no clock, no randomness.
//!
//! | folder | contents |
//! | --- | --- |
//! | `status/` | what is happening now: progress, problems, notices and next steps |
//! | `plan/` | what an update would do |
//! | `timeline/` | what has happened, as one line per event |
//! | `text/` | screens, tables, and the wording that those three share |
//! | `compat/` | released items that the program no longer uses |
//!
//! Other crates import the modules of `status/` and `text/` from this root, where they were released.
//!
//! Facts come from the fields of events, except in [`old_streams`]. A view may add notes to a stored message, or
//! rebuild an outdated one from fields, but never edits its text.

use esdb_rollout_core::{aggregate, domain, foreground, lease, update};

pub mod article;
#[doc(hidden)]
pub mod compat;
pub mod old_streams;
pub mod plan;
#[doc(hidden)]
pub mod status;
#[cfg(test)]
mod test_history;
mod text;
pub mod timeline;
#[doc(hidden)]
pub mod verdict;

use std::collections::BTreeMap;

use serde::Deserialize;

pub use self::compat::projected;
pub use self::status::nodes::current_node;
#[doc(hidden)]
pub use self::status::nodes::{absence, inventory, members};
#[doc(hidden)]
pub use self::status::notices::{notice, update_notices};
pub use self::status::outcome::{drift, task_failure, unfinished};
#[doc(hidden)]
pub use self::status::outcome::{final_alerts, final_incident, node_condition};
pub use self::status::{hearing, overview, progress, trouble, why};
#[doc(hidden)]
pub use self::status::{operator_actions, steps, update_state};
#[doc(hidden)]
pub use self::text::{canary, screen};
pub use self::text::{columns, gate, operation, plain, quoted, short_seconds};
use self::text::{length, names};
use crate::domain::ids::NodeName;
use crate::update::event::{Event, PlannedMember};
use crate::update::state::{Body, Recorded, State, node_of};

/// The period in which a node was the current node. `to` is `None` while it still is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
struct Span {
    from: jiff::Timestamp,
    to: Option<jiff::Timestamp>,
}

impl Span {
    /// The length in seconds. An open span ends at `now`.
    fn seconds(self, now: jiff::Timestamp) -> f64 {
        seconds_between(self.from, self.to.unwrap_or(now))
    }
}

/// The events of the history, skipping those that are unreadable or of a newer type.
fn events(history: &[Recorded]) -> impl DoubleEndedIterator<Item = (&Recorded, &Event)> {
    history.iter().filter_map(|recorded| match &recorded.body {
        Body::Event(event) => Some((recorded, &**event)),
        Body::Unreadable { .. } | Body::Newer { .. } => None,
    })
}

/// The span of each node's most recent update.
fn spans(history: &[Recorded]) -> BTreeMap<NodeName, Span> {
    let mut spans: BTreeMap<NodeName, Span> = BTreeMap::new();
    for (recorded, event) in events(history) {
        let node = node_of(event);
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
fn members(state: &State) -> impl Iterator<Item = &PlannedMember> {
    let planned = state.plan.iter().flat_map(|plan| &plan.order);
    let others = planned.filter(move |node| !state.order.contains(node));
    state.order.iter().chain(others).filter_map(move |node| state.member(node))
}

/// Seconds from `a` to `b`. The result is clamped at zero because the clocks of different writers can disagree.
fn seconds_between(a: jiff::Timestamp, b: jiff::Timestamp) -> f64 {
    crate::update::state::round_ms(b.duration_since(a).as_secs_f64().max(0.0))
}
