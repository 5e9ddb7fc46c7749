//! Rehearses a change freeze: freezes the cluster during the first node update, and thaws it after the update has
//! waited for a given time.

use std::time::Duration;

use super::CLUSTER;
use super::side_events::Asides;
use crate::app::freeze::{lift_freeze, set_freeze};
use crate::domain::ids::{ClusterName, NodeName};
use crate::domain::reason::FROZEN;
use crate::domain::time::Moment;
use crate::event::Event;
use crate::lifecycle::state::{Body, Recorded, State};
use crate::ports::{Clock, EventLog};
use crate::worker::{CLUSTER_FROZEN, CLUSTER_THAWED, Freeze, Thaw};

/// The author recorded in the freeze and thaw events.
const BY: &str = "rehearsal";

/// The progress of the rehearsed freeze.
#[derive(Debug, PartialEq, Eq)]
enum FreezeStep {
    /// No node has been selected yet.
    Pending,
    /// The cluster is frozen. `node` was the current node at the time, so its update finishes first.
    Frozen { node: NodeName, at: Moment },
    /// The update is blocked by the freeze.
    Blocking { node: NodeName, at: Moment, since: Moment },
    /// The cluster was thawed, or the freeze or thaw failed. Holds the note for the report.
    Over(String),
}

/// A state machine that freezes and thaws the rehearsal's cluster.
pub(super) struct RehearsedFreeze {
    /// How long the freeze blocks the update.
    lasts: Duration,
    /// The duration of the recorded freeze. It equals the rehearsal's timeout, so the freeze cannot expire while the
    /// rehearsal runs.
    longest: Duration,
    step: FreezeStep,
}

impl RehearsedFreeze {
    pub(super) fn new(lasts: Duration, longest: Duration) -> Self {
        Self { lasts, longest, step: FreezeStep::Pending }
    }

    /// Freezes or thaws the cluster if the update's state calls for it.
    pub(super) async fn advance(
        &mut self,
        history: &[Recorded],
        state: &State,
        log: &dyn EventLog,
        clock: &dyn Clock,
        asides: &Asides,
    ) {
        let now = clock.now();
        let cluster = ClusterName::from(CLUSTER);
        let is_blocked = state.delayed.as_ref().is_some_and(|delay| delay.reason == FROZEN);

        let next = match &self.step {
            FreezeStep::Pending => {
                let Some(current) = &state.current else { return };
                let until = clock.wall().checked_add(self.longest).unwrap_or(jiff::Timestamp::MAX);
                let freeze = Freeze::until(until, Some(BY.into()), None);
                match set_freeze(log, clock, &cluster, &freeze).await {
                    Ok(()) => {
                        let message = format!("the current node, {}, finishes first", current.node);
                        asides.push(clock.wall(), CLUSTER_FROZEN, None, message);
                        FreezeStep::Frozen { node: current.node.clone(), at: now }
                    }
                    Err(failure) => FreezeStep::Over(format!("the cluster could not be frozen: {failure}")),
                }
            }
            FreezeStep::Frozen { node, at } if is_blocked => {
                FreezeStep::Blocking { node: node.clone(), at: *at, since: now }
            }
            FreezeStep::Blocking { node, at, since } if now.since(*since) >= self.lasts => {
                let others = other_selected_nodes(history, node);
                match lift_freeze(log, clock, &cluster, &Thaw::new(Some(BY.into()), None)).await {
                    Ok(()) => {
                        asides.push(clock.wall(), CLUSTER_THAWED, None, "the update can continue".to_owned());
                        FreezeStep::Over(summary(node, &others, clock.now().since(*at)))
                    }
                    Err(failure) => FreezeStep::Over(format!("the cluster could not be thawed: {failure}")),
                }
            }
            FreezeStep::Frozen { .. } | FreezeStep::Blocking { .. } | FreezeStep::Over(_) => return,
        };
        self.step = next;
    }

    /// Summarises the freeze for the report.
    pub(super) fn remark(self) -> String {
        match self.step {
            FreezeStep::Pending => "the cluster was not frozen, because no node was selected".to_owned(),
            FreezeStep::Frozen { node, .. } => {
                format!("the cluster was frozen while {node} was being updated, and the update ended with that node")
            }
            FreezeStep::Blocking { node, .. } => {
                format!("the cluster was still frozen at the end; {node} had finished")
            }
            FreezeStep::Over(summary) => summary,
        }
    }
}

/// Returns the selected nodes other than `node`.
fn other_selected_nodes(history: &[Recorded], node: &NodeName) -> Vec<String> {
    let selected = history.iter().filter_map(|recorded| match &recorded.body {
        Body::Event(event) => match &**event {
            Event::NodeSelected(selected) if selected.node != *node => Some(selected.node.to_string()),
            _ => None,
        },
        Body::Unreadable { .. } | Body::Newer { .. } => None,
    });
    selected.collect()
}

fn summary(node: &NodeName, others: &[String], lasted: Duration) -> String {
    let lasted =
        format!("the cluster was frozen for {:.1} s: the current node, {node}, finished", lasted.as_secs_f64());
    if others.is_empty() {
        format!("{lasted}, and no other node was selected")
    } else {
        format!("{lasted}, but {} was also selected; this is a bug, please report it with the seed", others.join(", "))
    }
}
