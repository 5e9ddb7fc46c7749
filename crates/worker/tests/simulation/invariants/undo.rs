//! The rule for the operator of `../undo.rs`, who means the types that the instances had at first, or else before a
//! second resize to another type.

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::update::follow_up::KeptNodes;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry, has_event, planned_member};
use crate::undo::{SECOND_TYPE, is_undone, sequel, with_recent};

/// The type that a node has after the command that a report of `kept` nodes advises. If the report is not true of the
/// node, this is a description of that, which equals no type.
fn type_after_advice(kept: &KeptNodes, name: &str, actual: &str, intended: &str) -> String {
    let node = name.into();
    if !kept.request.selects(&node) {
        return actual.to_owned();
    }

    let is_report_true = actual != intended && kept.types.contains(&(node.clone(), actual.into()));
    match kept.request.wanted_type(&node) {
        Some(target) if is_report_true => target.0,
        _ => format!("{actual}, and the report is {:?}", kept.types),
    }
}

impl Checker {
    /// Checks the newest event. An update that the operator has rolled back or requested ends on those types, unless it
    /// fails or is cancelled.
    pub(super) fn check_undo(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let is_cancelled = has_event(history, "CancelRequested");
        // A rollback within an update ends as `UpdateCancelled`, although nobody has cancelled it.
        let has_succeeded = entry.kind == "UpdateCompleted" || (entry.kind == "UpdateCancelled" && !is_cancelled);
        if has_succeeded && is_undone(history) {
            let kept = with_recent(self, |recent| recent.kept_after(recent.get(UpdateId(update))?));
            self.check_undone(w, update, &entry.kind, kept);
        }
    }

    /// Compares each instance's type with the operator's intention, because of a `claim` that `rollback` succeeded.
    /// After a retry, the nodes that it reports as `kept` count with the types that its command requests.
    pub fn check_undone(&mut self, w: &World, rollback: Uuid, claim: &str, kept: Option<KeptNodes>) {
        let is_after_retry = sequel(self).is_some() && self.second_resize().is_none();

        for n in 0..self.nodes.len() {
            if self.nodes[n].type_changed_externally || self.is_replica_left_out(rollback, n) {
                continue;
            }

            let name = &self.names[n];
            let Some(intended) = self.intended_type(w, n) else { continue };
            let actual = match &kept {
                Some(kept) if is_after_retry => type_after_advice(kept, name, w.instance_type(n), intended),
                _ => w.instance_type(n).to_owned(),
            };

            if actual != intended {
                self.violation("undo", w.now(), format!("{claim}, but {name} is {actual}"));
            }
        }
    }

    /// The history of the sequel, if that is a resize to another type and not a retry.
    fn second_resize(&self) -> Option<&Vec<Entry>> {
        sequel(self).filter(|history| history[0].text("targetInstanceType") == SECOND_TYPE)
    }

    /// The type that the operator means. `None` if a second resize has not planned the node.
    fn intended_type<'a>(&'a self, w: &'a World, n: usize) -> Option<&'a str> {
        match self.second_resize() {
            Some(history) => planned_member(history, &self.names[n])?["oldType"].as_str(),
            None => Some(w.config().instance_type.as_str()),
        }
    }

    /// The rule `replica` checks that such a replica is down.
    fn is_replica_left_out(&self, rollback: Uuid, n: usize) -> bool {
        let name = &self.names[n];
        let leaves_it_out = |e: &Entry| {
            let leaves_out_a_replica = e.kind == "ReplicaLeftOut" || e.text("code") == "replicaLeftOut";
            (leaves_out_a_replica && e.text("node") == name) || e.failed_check("replicaLeftOut", name)
        };
        n >= self.voters && self.histories[&rollback].iter().any(leaves_it_out)
    }
}
