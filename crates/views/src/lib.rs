//! Read models of an update, for operators and scripts: status, history, plan and problem diagnosis.
//!
//! Every view is computed from the update's event history, at a time that the caller passes in. Views make no
//! decisions, and the crate is pure: no I/O, no clock, no randomness.

use esdb_rollout_core::{aggregate, domain, foreground, lease, update};

#[doc(hidden)]
pub mod absence;
mod account;
mod ansi;
pub mod article;
#[doc(hidden)]
pub mod canary;
#[doc(hidden)]
pub mod compat;
pub mod current_node;
pub mod drift;
#[doc(hidden)]
pub mod final_alerts;
#[doc(hidden)]
pub mod final_incident;
pub mod gate;
pub mod hearing;
#[doc(hidden)]
pub mod inventory;
#[doc(hidden)]
pub mod members;
mod notices;
pub mod old_streams;
pub mod operation;
#[doc(hidden)]
pub mod operator_actions;
pub mod overview;
pub mod plan;
pub mod progress;
mod reclaimed;
#[doc(hidden)]
pub mod screen;
mod server_versions;
mod start_error;
#[doc(hidden)]
pub mod status;
#[doc(hidden)]
pub mod steps;
pub mod task_failure;
#[cfg(test)]
mod test_history;
pub mod timeline;
pub mod trouble;
mod unattended;
pub mod unfinished;
#[doc(hidden)]
pub mod update_state;
pub mod why;

use std::collections::BTreeMap;

use serde::Deserialize;

pub use self::compat::projected;
#[doc(hidden)]
pub use self::notices::{notice, update_notices};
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
            if event.ends_the_update() || finishes_node && node == Some(name) {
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

/// Joins node names with commas.
fn names(nodes: &[NodeName]) -> String {
    nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

/// Seconds from `a` to `b`. The result is clamped at zero because the clocks of different writers can disagree.
fn seconds_between(a: jiff::Timestamp, b: jiff::Timestamp) -> f64 {
    crate::update::state::round_ms(b.duration_since(a).as_secs_f64().max(0.0))
}

/// Makes text safe for one line of a terminal: removes ANSI escape sequences and replaces other control characters with
/// `·`. Anyone who can append an event could otherwise control the terminal that shows it.
pub fn plain(text: &str) -> String {
    ansi::strip(text).chars().map(|c| if c.is_control() { '·' } else { c }).collect()
}

/// Quotes a word for a POSIX shell, if it needs quoting.
pub fn quoted(word: &str) -> String {
    domain::words::shell_word(word)
}

/// Formats rows as aligned columns that are two spaces apart, without trailing whitespace.
pub fn columns(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| plain(cell)).collect()).collect();
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        for (i, cell) in row.iter().enumerate() {
            let width = cell.chars().count();
            match widths.get_mut(i) {
                Some(known) => *known = (*known).max(width),
                None => widths.push(width),
            }
        }
    }
    let mut text = String::new();
    for row in &rows {
        let line: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        text.push_str(line.join("  ").trim_end());
        text.push('\n');
    }
    text
}

/// Formats a duration compactly: `42s`, `3m07s`, `2h05m`.
pub fn short_seconds(seconds: f64) -> String {
    let whole = seconds.max(0.0).round() as u64;
    match (whole / 3600, whole / 60 % 60, whole % 60) {
        (0, 0, s) => format!("{s}s"),
        (0, m, s) => format!("{m}m{s:02}s"),
        (h, m, _) => format!("{h}h{m:02}m"),
    }
}

/// Formats the time from `since` to `until`. With `or_earlier`, the period may have begun before `since`.
fn length(since: jiff::Timestamp, or_earlier: bool, until: jiff::Timestamp) -> String {
    format!("{}{}", if or_earlier { "at least " } else { "" }, short_seconds(seconds_between(since, until)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_escape_sequences_and_with_other_control_characters_as_dots() {
        let rows = [vec!["NODE".into(), "ROLE".into()], vec!["esdb-\u{1b}[31m1\u{7}".into(), "é".into()]];
        assert_eq!(columns(&rows), "NODE     ROLE\nesdb-1·  é\n");
    }

    #[test]
    fn durations_are_formatted_compactly() {
        for (seconds, text) in [(0.4, "0s"), (59.6, "1m00s"), (187.0, "3m07s"), (7500.0, "2h05m"), (-3.0, "0s")] {
            assert_eq!(short_seconds(seconds), text);
        }
    }
}
