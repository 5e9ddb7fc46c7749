//! A server that denies its peers' calls, as one does that rejects their certificates. It still makes its own calls, so it
//! gossips and replicates, but it takes no part in an election.

use super::state::World;
use crate::model::NodeIx;

impl World {
    /// Makes every later process of a node deny its peers' calls.
    pub fn deny_peers_after_restart(&mut self, n: NodeIx) {
        self.nodes[n].will_deny_peers = true;
    }

    /// Makes every later process of a node accept its peers' calls.
    pub fn accept_peers_after_restart(&mut self, n: NodeIx) {
        self.nodes[n].will_deny_peers = false;
    }

    /// Makes a node accept its peers' calls from now on, without a restart.
    pub fn accept_peers(&mut self, n: NodeIx) {
        self.accept_peers_after_restart(n);
        if let Some(process) = &mut self.nodes[n].process {
            process.denies_peers = false;
        }
    }

    /// Whether a node's process denies its peers' calls.
    pub fn denies_peers(&self, n: NodeIx) -> bool {
        self.nodes[n].process.as_ref().is_some_and(|process| process.denies_peers)
    }

    /// How many gossip calls from peers a node's metrics show as accepted. `None` if it has no metrics.
    pub fn accepted_peer_calls(&self, n: NodeIx) -> Option<u64> {
        if self.shape.has_no_metrics {
            return None;
        }
        Some(self.nodes[n].process.as_ref().map_or(0, |process| process.accepted_peer_calls))
    }
}
