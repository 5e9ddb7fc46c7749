//! Rules for changes of the leader that go wrong.

use std::time::Duration;

use esdb_rollout_core::domain::ids::ProcessId;
use esdb_rollout_sim::world::World;

use super::canary::is_recovery;
use super::{Checker, Entry, is_rolling_back};

/// A node is down once it has been unresponsive for this long.
const DOWN_AFTER: Duration = Duration::from_secs(10);

/// The world at one of the consecutive resignations for a node or a canary.
#[derive(Debug)]
pub(super) struct Resignation {
    leader: usize,
    elections: u64,
    processes: Vec<ProcessId>,
}

impl Resignation {
    /// Whether its one election left the same leader, and another voter restarted.
    fn did_harm(&self, next: &Self) -> bool {
        let has_restarted = |n: usize| n != self.leader && self.processes[n] != next.processes[n];
        next.leader == self.leader
            && next.elections == self.elections + 1
            && (0..self.processes.len()).any(has_restarted)
    }
}

impl Checker {
    /// The `failover` rule: no resignation follows two that left the same leader and restarted a voter, and each
    /// recorded failure happened.
    pub(super) fn check_failover(&mut self, w: &World, entry: &Entry) {
        let untrue = match (entry.kind.as_str(), self.node_of(entry)) {
            ("NodeSelected" | "LeadershipTransferred" | "CanarySelected" | "CanaryStarted" | "RetryRequested", _) => {
                self.resignations.clear();
                None
            }
            ("ResignationRequested" | "ElectionRequested", Some(leader)) => {
                let processes = (0..self.voters).map(|n| w.process_id(n)).collect();
                self.resignations.push(Resignation { leader, elections: w.elections(), processes });
                self.excess_resignation(entry)
            }
            ("FailoverFailed", Some(n)) if !self.has_restarted_since_resignation(n) => {
                Some("it has not restarted".to_owned())
            }
            _ => None,
        };

        if let Some(untrue) = untrue {
            self.violation("failover", entry.at, format!("{} {}: {untrue}", entry.kind, entry.text("node")));
        }
    }

    fn excess_resignation(&self, intent: &Entry) -> Option<String> {
        let history = self.history();
        let is_rollback = is_rolling_back(history) || history.iter().any(|e| e.data.get("rollbackOf").is_some());
        if is_rollback || is_recovery(intent) {
            return None;
        }

        let harmful = self.resignations.windows(2).filter(|pair| pair[0].did_harm(&pair[1])).count();
        (harmful >= 2).then(|| format!("{harmful} resignations have restarted a voter already"))
    }

    /// A restart just before the resignation counts too, because the worker may notice it only afterwards.
    fn has_restarted_since_resignation(&self, n: usize) -> bool {
        let intent = self.history().iter().rfind(|e| e.is_one_of(&["ResignationRequested", "ElectionRequested"]));
        let Some(intent) = intent else { return false };

        let since = self.sent[&intent.id].at.saturating_sub(self.noticed_within);
        self.restarts[n].process_began.is_some_and(|began| began >= since)
    }

    /// S7: an update that does not complete may end without restoring the priority of a node that is down.
    pub(super) fn excuse_unreachable_priority(&mut self, entry: &Entry) {
        if !entry.is_end() || entry.kind == "UpdateCompleted" {
            return;
        }

        let changes = ["PriorityLoweringRequested", "ElectionPriorityRequested"];
        let change = self.history().iter().rfind(|e| changes.contains(&e.kind.as_str()));
        if let Some(n) = change.and_then(|change| self.node_of(change)) {
            let node = &mut self.nodes[n];
            node.priority_disputed |= node.unresponsive_since.is_some_and(|since| since + DOWN_AFTER <= entry.at);
        }
    }
}
