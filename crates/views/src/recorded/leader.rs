//! Who has led during an update, according to its stream. Only a poll shows who leads now.

use std::collections::BTreeSet;

use crate::domain::ids::NodeName;
use crate::event::{Event, Outcome, Role};
use crate::lifecycle::state::Recorded;
use crate::update::History;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RecordedLeaders {
    /// The last recorded leader. `None` from its resignation or its failure until a successor is recorded.
    pub last: Option<NodeName>,
    /// The same, but also while no successor is recorded.
    last_known: Option<NodeName>,
    /// The nodes that have led, and have a recorded successor.
    former: BTreeSet<NodeName>,
}

impl RecordedLeaders {
    pub fn of(history: &History) -> Self {
        let mut leaders = Self::default();
        let Some(plan) = &history.state().plan else { return leaders };
        if let Some(planned) = plan.members.iter().find(|member| member.role == Role::Leader) {
            leaders.elect(&planned.node);
        }

        for event in history.recorded().iter().filter_map(Recorded::event) {
            leaders.evolve(event);
        }
        leaders
    }

    pub fn is_former(&self, node: &NodeName) -> bool {
        self.former.contains(node)
    }

    fn evolve(&mut self, event: &Event) {
        match event {
            Event::LeadershipTransferred(transfer) => {
                self.former.insert(transfer.node.clone());
                self.elect(&transfer.new_leader);
            }
            Event::NodeSelected(selected) if selected.role == Role::Leader => self.elect(&selected.node),
            Event::NodeSelected(selected) if self.last_known.as_ref() == Some(&selected.node) => {
                self.former.insert(selected.node.clone());
                self.last = None;
            }
            Event::InstanceStopRequested(stop) if self.last.as_ref() == Some(&stop.node) => self.last = None,
            Event::ResignationRequested(_) => self.last = None,
            Event::ElectionEnded(end) if end.outcome == Outcome::Succeeded => self.elect(&end.node),
            Event::CanaryStarted(canary) => self.elect(&canary.node),
            Event::CanaryReplaced(successor) => self.elect(&successor.node),
            Event::MemberDown(down) if self.last.as_ref() == Some(&down.node) => self.last = None,
            Event::ElectionRequested(_) | Event::QuorumLost(_) => self.last = None,
            _ => {}
        }
    }

    fn elect(&mut self, leader: &NodeName) {
        if let Some(previous) = self.last_known.replace(leader.clone()) {
            self.former.insert(previous);
        }
        self.former.remove(leader);
        self.last = Some(leader.clone());
    }
}
