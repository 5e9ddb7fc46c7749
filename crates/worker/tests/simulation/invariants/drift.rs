//! The `drift` rule: the result of an update lists each managed node that it resized, with the type that it really has.

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::update::History;
use esdb_rollout_sim::world::World;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use uuid::Uuid;

use super::groups::group_of;
use super::{Checker, Entry, START, planned_member};

impl Checker {
    pub(super) fn check_drift(&mut self, w: &World, update: Uuid, entry: &Entry) {
        if !entry.is_end() {
            return;
        }

        let events = &self.histories[&update];
        let history: History = events.iter().map(|e| e.decode(update)).collect();
        let drift = UpdateStatus::in_history(UpdateId(update), &history, &LiveObservations::default(), START + w.now())
            .progress
            .drift;

        let listed_type = |n: usize| {
            let mut listed = drift.iter().flat_map(|drift| &drift.nodes);
            listed.find(|node| node.managed.node.as_str() == self.names[n]).map(|node| node.instance_type.as_str())
        };
        if let Some(problem) = (0..self.nodes.len()).find_map(|n| self.untrue_drift(w, events, n, listed_type(n))) {
            self.violation("drift", w.now(), problem);
        }
    }

    /// What is wrong with the type that the result lists for node `n`, or with its absence.
    fn untrue_drift(&self, w: &World, history: &[Entry], n: usize, listed_type: Option<&str>) -> Option<String> {
        let name = &self.names[n];
        let planned = planned_member(history, name)?;
        if self.nodes[n].type_changed_externally {
            return None;
        }

        let actual = w.instance_type(n);
        let is_resized = planned["oldType"] != actual;
        let is_managed = group_of(w, n).is_some() || w.client_token(w.instance_of(n)).is_some();
        match listed_type {
            Some(listed) if listed != actual => Some(format!("{name} is {actual}, and is listed as {listed}")),
            None if is_managed && is_resized => Some(format!("{name} is {actual}, and is not listed")),
            Some(_) | None => None,
        }
    }
}
