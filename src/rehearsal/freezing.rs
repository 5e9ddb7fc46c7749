//! Freezes the cluster while its first node is in hand, and thaws it when the update has waited for a while.

use std::time::Duration;

use super::CLUSTER;
use super::asides::Asides;
use crate::cli::store::write_down;
use crate::domain::ids::{ClusterName, NodeName};
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog};
use crate::update::event::Event;
use crate::update::state::{Body, FROZEN, Recorded, State};
use crate::worker::{CLUSTER_FROZEN, CLUSTER_THAWED, Freeze, Thaw, freeze_stream};

/// Who asks for it.
const BY: &str = "rehearsal";

/// How far it is.
#[derive(Debug, PartialEq, Eq)]
enum FreezeStep {
    /// No node is in hand yet.
    ToCome,
    /// This node was in hand when the cluster was frozen, and is finished first.
    Frozen { node: NodeName, at: Moment },
    /// The update waits.
    Waits { node: NodeName, at: Moment, since: Moment },
    /// It is thawed, or could not be frozen: what is said of that.
    Over(String),
}

/// A freeze that is rehearsed.
pub(super) struct Freezing {
    /// So long the update waits.
    lasts: Duration,
    /// Until when it is asked for: nobody waits longer for a rehearsal.
    longest: Duration,
    step: FreezeStep,
}

impl Freezing {
    pub(super) fn new(lasts: Duration, longest: Duration) -> Self {
        Self { lasts, longest, step: FreezeStep::ToCome }
    }

    /// Does what is due, as the update stands.
    pub(super) async fn go_on(
        &mut self,
        (history, state): (&[Recorded], &State),
        log: &dyn EventLog,
        clock: &dyn Clock,
        asides: &Asides,
    ) {
        let (now, stream) = (clock.now(), freeze_stream(&ClusterName::from(CLUSTER)));
        let waits = state.delayed.as_ref().is_some_and(|delay| delay.reason == FROZEN);
        let next = match &self.step {
            FreezeStep::ToCome => {
                let Some(hand) = &state.in_hand else { return };
                let until = clock.wall().checked_add(self.longest).unwrap_or(jiff::Timestamp::MAX);
                let freeze = Freeze::until(until, Some(BY.into()), None);
                match write_down(log, clock, &stream, CLUSTER_FROZEN, &freeze).await {
                    Ok(()) => {
                        let told = format!("{} is in hand, and is finished first", hand.node);
                        asides.tell(clock.wall(), CLUSTER_FROZEN, None, told);
                        FreezeStep::Frozen { node: hand.node.clone(), at: now }
                    }
                    Err(failure) => FreezeStep::Over(format!("the cluster could not be frozen: {failure}")),
                }
            }
            FreezeStep::Frozen { node, at } if waits => FreezeStep::Waits { node: node.clone(), at: *at, since: now },
            FreezeStep::Waits { node, at, since } if now.since(*since) >= self.lasts => {
                let others = others_taken(history, node);
                match write_down(log, clock, &stream, CLUSTER_THAWED, &Thaw::new(Some(BY.into()), None)).await {
                    Ok(()) => {
                        asides.tell(clock.wall(), CLUSTER_THAWED, None, "further nodes may be taken".to_owned());
                        FreezeStep::Over(told(node, &others, clock.now().since(*at)))
                    }
                    Err(failure) => FreezeStep::Over(format!("the cluster could not be thawed: {failure}")),
                }
            }
            FreezeStep::Frozen { .. } | FreezeStep::Waits { .. } | FreezeStep::Over(_) => return,
        };
        self.step = next;
    }

    /// What the report says of it.
    pub(super) fn remark(self) -> String {
        match self.step {
            FreezeStep::ToCome => "the cluster was not frozen: no node was taken".to_owned(),
            FreezeStep::Frozen { node, .. } => {
                format!("the cluster was frozen while {node} was in hand, and the update ended without a further node")
            }
            FreezeStep::Waits { node, .. } => format!("the cluster was frozen to the end; {node} was finished before"),
            FreezeStep::Over(told) => told,
        }
    }
}

/// The nodes that were taken beside this one.
fn others_taken(history: &[Recorded], node: &NodeName) -> Vec<String> {
    let taken = history.iter().filter_map(|recorded| match &recorded.body {
        Body::Event(event) => match &**event {
            Event::NodeSelected(taken) if taken.node != *node => Some(taken.node.to_string()),
            _ => None,
        },
        Body::Unreadable { .. } | Body::Newer { .. } => None,
    });
    taken.collect()
}

fn told(node: &NodeName, others: &[String], lasted: Duration) -> String {
    let lasted =
        format!("the cluster was frozen for {:.1} s: {node}, which was in hand, was finished", lasted.as_secs_f64());
    if others.is_empty() {
        format!("{lasted}, and no other node was taken")
    } else {
        format!("{lasted}, but {} was taken: this must never happen, please report it with the seed", others.join(", "))
    }
}
