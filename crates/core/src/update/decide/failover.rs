//! Detects a cluster that cannot fail over. Only a leader's replication port gets connections, so a voter whose port is
//! closed follows normally. Once elected, it loses to the old leader, and exits to truncate its log. Each such attempt
//! interrupts writes and takes a voter down.

use std::collections::BTreeSet;

use super::DecisionContext;
use crate::domain::ids::NodeName;
use crate::event::{Event, FailoverFailed, FollowerProcess};
use crate::update::Update;

/// The attempts end after this many failures. A single one may be a coincidence.
const FAILURES_MAX: usize = 2;

impl Update {
    /// The diagnosis and what to check, once no further resignation may be made.
    pub(in crate::update) fn cannot_fail_over(&self) -> Option<(String, String)> {
        let failed = &self.failovers.failed;
        if failed.len() < FAILURES_MAX {
            return None;
        }
        // A rollback keeps all its attempts.
        if self.is_rollback() {
            return None;
        }

        let voters: BTreeSet<String> =
            failed.iter().map(|failure| format!("{} ({})", failure.node, failure.replication)).collect();
        let found = format!(
            "the cluster may be unable to fail over: {} resignations left the same leader and restarted a voter",
            failed.len()
        );
        let voters = Vec::from_iter(voters).join(" and ");
        let check = format!(
            "do not stop the leader; check that the other voters can reach the replication address of {voters}"
        );
        Some((found, check))
    }
}

impl DecisionContext<'_> {
    /// The other voters' processes, to record with the resignation of `leader`.
    pub(in crate::update) fn followers(&self, leader: &NodeName) -> Vec<FollowerProcess> {
        let others = self.responding_voters().filter(|(voter, _)| voter.node != *leader);
        others.map(|(voter, own)| FollowerProcess { node: voter.node.clone(), process: own.process }).collect()
    }

    /// The failure of the last resignation, if it is not recorded yet.
    pub(super) fn failover_failure(&self) -> Option<Event> {
        let resignation = self.update.failovers.open.as_ref()?;
        let (leader, leader_entry) = self.leader()?;
        let is_reelected = leader.node == resignation.leader && leader_entry.epoch > resignation.epoch;
        if !is_reelected {
            return None;
        }

        for FollowerProcess { node, process } in &resignation.followers {
            if let Some(entry) = self.own_entry(node)
                && entry.process != *process
            {
                let failure = FailoverFailed {
                    node: node.clone(),
                    replication: entry.replication.clone(),
                    leader: resignation.leader.clone(),
                };
                return Some(failure.into());
            }
        }
        None
    }
}
