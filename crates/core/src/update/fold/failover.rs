//! The resignations that left the same leader and restarted a voter, for the current node or the canary's election.

use super::{Folded, ends_a_node_update};
use crate::domain::ids::NodeName;
use crate::event::{Event, FailoverFailed, FollowerProcess, GateName, Outcome, ResignationRequested};

/// The cluster before a resignation.
#[derive(Clone, Debug)]
pub(in crate::update) struct Resignation {
    pub leader: NodeName,
    pub epoch: i32,
    pub followers: Vec<FollowerProcess>,
}

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct Failovers {
    /// The last resignation, until it has changed the leader or is recorded as failed.
    pub open: Option<Resignation>,
    pub failed: Vec<FailoverFailed>,
}

impl Failovers {
    /// Folds one event. `retried` is the gate that the event overrides.
    pub fn evolve(&mut self, folded: Folded<'_>, retried: Option<GateName>) {
        if retried == Some(GateName::Canary) || starts_over(folded) {
            *self = Self::default();
            return;
        }

        match folded.event {
            Some(Event::ResignationRequested(e @ ResignationRequested { followers: Some(followers), .. })) => {
                self.open =
                    e.epoch.map(|epoch| Resignation { leader: e.node.clone(), epoch, followers: followers.clone() });
            }
            Some(Event::ElectionRequested(e)) => {
                self.open =
                    Some(Resignation { leader: e.node.clone(), epoch: e.epoch, followers: e.followers.clone() });
            }
            Some(Event::ElectionEnded(e)) => {
                self.open.take_if(|open| open.leader != e.node || e.outcome == Outcome::NotStarted);
            }
            Some(Event::FailoverFailed(e)) if self.open.is_some() => {
                self.open = None;
                self.failed.push(e.clone());
            }
            _ => {}
        }
    }
}

/// Whether the earlier resignations no longer count after this event.
fn starts_over(folded: Folded<'_>) -> bool {
    let is_node_progress = folded.event.is_some_and(|event| match event {
        Event::NodeSelected(_)
        | Event::LeadershipTransferred(_)
        | Event::InstanceStopRequested(_)
        | Event::TaskStarted(_) => true,
        _ => ends_a_node_update(event),
    });
    let is_canary_progress = matches!(folded.event, Some(Event::CanarySelected(_) | Event::CanaryStarted(_)));
    is_node_progress || is_canary_progress
}
