//! What the update has decided about members that are down.

use std::collections::{BTreeMap, BTreeSet};

use super::{Folded, IntentRecord};
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::event::Event;
use crate::lifecycle::state::State;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct DownMembers {
    /// The read-only replicas without which the update continues.
    pub left_out: BTreeSet<NodeName>,
    /// The first wait for each voter that was starting.
    pub start_awaited: BTreeMap<NodeName, IntentRecord>,
}

impl DownMembers {
    /// Folds one event. `state` must already include it.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State) {
        match folded.event {
            Some(Event::ReplicaLeftOut(e)) if state.member(&e.node).is_some() => {
                self.left_out.insert(e.node.clone());
            }
            Some(Event::StepDelayed(delay)) if delay.reason == reason::VOTER_STARTING => {
                if let Some(member) = delay.node.as_ref().and_then(|node| state.member(node)) {
                    self.start_awaited.entry(member.node.clone()).or_insert(folded.intent_record());
                }
            }
            _ => {}
        }
    }
}
