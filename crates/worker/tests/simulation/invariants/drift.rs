//! The `drift` rule: the result of an update lists each managed node that it resized, with the type that it really has.

use esdb_rollout_core::aggregate::History;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_sim::world::World;
use esdb_rollout_views::trouble::{Account, Heard};
use uuid::Uuid;

use super::{Checker, Entry, START};

impl Checker {
    pub(super) fn check_drift(&mut self, w: &World, update: Uuid, entry: &Entry) {
        if !entry.is_end() {
            return;
        }

        let events = &self.histories[&update];
        let history: History = events.iter().map(|e| e.decode(update)).collect();
        let drift = Account::in_history(UpdateId(update), &history, &Heard::default(), START + w.now()).progress.drift;

        let untrue = |n: usize| {
            let name = &self.names[n];
            let actual = w.instance_type(n);
            let planned = events.iter().flat_map(|e| e.list("members")).find(|member| member["node"] == **name)?;
            let is_in_group = w.facts().instances[n].auto_scaling_group.is_some();
            let is_managed = is_in_group || w.client_token(w.instance_of(n)).is_some();
            let mut listed = drift.iter().flat_map(|drift| &drift.nodes);
            match listed.find(|node| node.managed.node.as_str() == name).map(|node| node.instance_type.as_str()) {
                _ if self.nodes[n].type_changed_externally => None,
                Some(reported) if reported != actual => {
                    Some(format!("{name} is {actual}, and is listed as {reported}"))
                }
                None if is_managed && planned["oldType"] != actual => {
                    Some(format!("{name} is {actual}, and is not listed"))
                }
                Some(_) | None => None,
            }
        };

        if let Some(problem) = (0..self.nodes.len()).find_map(untrue) {
            self.violation("drift", w.now(), problem);
        }
    }
}
