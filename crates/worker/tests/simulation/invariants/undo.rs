//! The rule for the operator of `../undo.rs`, who means the types that the instances had at first, or else before a
//! second resize to another type.

use esdb_rollout_core::aggregate::follow_up::KeptNodes;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry};
use crate::undo::{SECOND_TYPE, is_undone, sequel, with_recent};

impl Checker {
    /// Checks the newest event. An update that the operator has rolled back or requested ends on those types, unless it
    /// fails or is cancelled.
    pub(super) fn check_undo(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let is_cancelled = history.iter().any(|e| e.kind == "CancelRequested");
        let has_succeeded = entry.kind == "UpdateCompleted" || (entry.kind == "UpdateCancelled" && !is_cancelled);
        if has_succeeded && is_undone(history) {
            let kept = with_recent(self, |recent| recent.kept_after(recent.get(UpdateId(update))?));
            self.check_undone(w, update, &entry.kind, kept);
        }
    }

    /// Compares each instance's type with the operator's intention, because of a `claim` that `rollback` succeeded.
    /// After a retry, the nodes that it reports as `kept` count with the types that its command requests.
    pub fn check_undone(&mut self, w: &World, rollback: Uuid, claim: &str, kept: Option<KeptNodes>) {
        for n in 0..self.nodes.len() {
            let name = &self.names[n];
            // The rule `replica` checks that such a replica is down.
            let leaves_out = |e: &Entry| {
                (e.text("node") == name && (e.kind == "ReplicaLeftOut" || e.text("code") == "replicaLeftOut"))
                    || e.failed_check("replicaLeftOut", name)
            };

            let is_left_out = n >= self.voters && self.histories[&rollback].iter().any(leaves_out);
            let mut actual = w.instance_type(n).to_owned();
            let mut intended = w.config().instance_type.as_str();

            match sequel(self) {
                Some(second) if second[0].text("targetInstanceType") == SECOND_TYPE => {
                    let member = second.iter().flat_map(|e| e.list("members")).find(|member| member["node"] == *name);
                    let Some(before) = member.and_then(|member| member["oldType"].as_str()) else { continue };
                    intended = before;
                }
                Some(_) => {
                    let node = name.as_str().into();
                    if let Some(kept) = kept.as_ref().filter(|kept| kept.request.selects(&node)) {
                        let is_true =
                            actual != intended && kept.types.contains(&(node.clone(), actual.as_str().into()));
                        actual = match kept.request.wanted_type(&node) {
                            Some(target) if is_true => target.0,
                            _ => format!("{actual}, and the report is {:?}", kept.types),
                        };
                    }
                }
                None => {}
            }

            if actual != intended && !self.nodes[n].type_changed_externally && !is_left_out {
                self.violation("undo", w.now(), format!("{claim}, but {name} is {actual}"));
            }
        }
    }
}
