//! Applies the facts about a node's return to service and its outcome.

use crate::domain::ids::{ProcessId, Revision};
use crate::domain::reason;
use crate::event::*;
use crate::lifecycle::state::{ForeignChange, NodeUpdate, Recorded, State, Step};

impl NodeUpdate {
    pub(super) fn rejoin(&mut self, e: &NodeRejoined, recorded: &Recorded) {
        self.note_process(e.instance_id_of_process);
        self.rejoined.get_or_insert_with(|| e.clone());
        self.reach(Step::Rejoined, recorded);
    }

    pub(super) fn catch_up(&mut self, e: &CaughtUp, recorded: &Recorded) {
        self.note_process(e.instance_id_of_process);
        self.caught_up = Some(e.clone());
        self.reach(Step::CaughtUp, recorded);
    }

    /// Notes a late restart. A task can end before the restart that it causes.
    fn note_process(&mut self, process: ProcessId) {
        self.kept_running &= self.process_before == Some(process);
    }
}

impl State {
    pub(super) fn node_updated(&mut self, e: &NodeUpdated) {
        self.phases.insert(e.node.clone(), e.seconds.clone());
        self.current = None;
        self.settle(&e.node, NodeResult::Updated, None);
    }

    pub(super) fn node_rolled_back(&mut self, e: &NodeRolledBack, revision: Revision) {
        let is_failure = ![reason::CANCELLED, reason::ROLLED_BACK, reason::FOREIGN_CHANGE].contains(&e.code.as_str());
        if e.code == reason::FOREIGN_CHANGE && self.foreign.is_none() {
            // An operator who resumed during the node's update has not seen this outcome, so pause again.
            self.foreign = Some(ForeignChange {
                node: e.node.clone(),
                what: reason::INSTANCE_TYPE.to_owned(),
                found: e.instance_type.to_string(),
            });
        } else if is_failure {
            self.fail(&e.code, &e.remedy, revision);
        }

        self.phases.insert(e.node.clone(), e.seconds.clone());
        self.current = None;
        self.settle(&e.node, NodeResult::RolledBack, Some(format!("running as {}", e.instance_type)));
    }

    pub(super) fn node_failed(&mut self, e: &NodeFailed, revision: Revision) {
        if let Some(current) = self.current.take() {
            // A replica that cannot be restored is no reason to leave the voters unrestored.
            let is_lost_replica = current.role == Role::ReadOnlyReplica
                && [reason::REPLICA_LEFT_OUT, reason::INSTANCE_TERMINATED].contains(&e.code.as_str());
            if current.rolling_back && !is_lost_replica {
                self.rollback_failed = true;
            }
        }

        if e.code != reason::REPLICA_LEFT_OUT {
            self.fail(&e.code, &e.remedy, revision);
        }
        self.settle(&e.node, NodeResult::Failed, Some(e.left_in.clone()));
    }
}
