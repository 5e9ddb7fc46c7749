//! Calls between servers that are denied, for example because of a certificate, and the metrics that show it.
//!
//! A server that denies its peers still makes its own calls. One that its peers deny still receives theirs. Either can
//! gossip and replicate, but takes no part in an election.

use super::state::World;
use crate::model::NodeIx;

/// What becomes of a voter whose calls its peers deny. Real ones have done both. A replica always catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeniedNode {
    /// It learns of the leader from a peer's call.
    CatchesUp,
    /// It waits for an election, which it cannot start.
    StaysUnknown,
}

/// How the nodes respond to `GET /metrics`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Metrics {
    #[default]
    Complete,
    /// With status 404.
    Disabled,
    /// With status 500.
    Failing,
    /// Without any series about gossip.
    WithoutGossip,
    /// Without the series of the node's own calls.
    WithoutOwnCalls,
}

/// The gossip calls that a process has counted. A series is absent from its metrics while its count is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipCounts {
    /// The calls from peers that it has accepted.
    pub accepted: u64,
    /// Its own calls that have succeeded.
    pub succeeded: u64,
    /// Its own calls that have failed.
    pub failed: u64,
}

impl World {
    /// Makes every later process of a node deny its peers' calls.
    pub fn deny_peers_after_restart(&mut self, n: NodeIx) {
        self.nodes[n].will_deny_peers = true;
    }

    /// Makes the peers deny the calls of every later process of a node.
    pub fn deny_node_after_restart(&mut self, n: NodeIx, outcome: DeniedNode) {
        let outcome = if self.nodes[n].voter { outcome } else { DeniedNode::CatchesUp };
        self.nodes[n].will_be_denied = Some(outcome);
    }

    /// Makes every later process of a node accept its peers' calls, and be accepted by them.
    pub fn accept_peers_after_restart(&mut self, n: NodeIx) {
        self.nodes[n].will_deny_peers = false;
        self.nodes[n].will_be_denied = None;
    }

    /// Like [`Self::accept_peers_after_restart`], but from now on.
    pub fn accept_peers(&mut self, n: NodeIx) {
        self.accept_peers_after_restart(n);
        if let Some(process) = &mut self.nodes[n].process {
            process.denies_peers = false;
            process.denied = None;
        }
    }

    /// Whether a node's process denies its peers' calls.
    pub fn denies_peers(&self, n: NodeIx) -> bool {
        self.nodes[n].process.as_ref().is_some_and(|process| process.denies_peers)
    }

    /// Whether the peers deny the calls of a node's process.
    pub fn is_denied_by_peers(&self, n: NodeIx) -> bool {
        self.nodes[n].process.as_ref().is_some_and(|process| process.denied.is_some())
    }

    /// Whether a call of `caller` to `peer` is authorised.
    pub(super) fn may_call(&self, caller: NodeIx, peer: NodeIx) -> bool {
        !self.is_denied_by_peers(caller) && !self.denies_peers(peer)
    }

    /// Whether a node follows no leader until its peers accept its calls.
    pub(super) fn stays_unknown(&self, n: NodeIx) -> bool {
        self.nodes[n].process.as_ref().is_some_and(|process| process.denied == Some(DeniedNode::StaysUnknown))
    }

    pub fn metrics(&self) -> Metrics {
        self.shape.metrics
    }

    /// The counts that a node's metrics show.
    ///
    /// # Errors
    /// Returns the HTTP status if the node serves no metrics.
    pub fn gossip_counts(&self, n: NodeIx) -> Result<GossipCounts, u16> {
        let counts = self.nodes[n].process.as_ref().map(|process| process.gossip_counts).unwrap_or_default();
        match self.shape.metrics {
            Metrics::Complete => Ok(counts),
            Metrics::Disabled => Err(404),
            Metrics::Failing => Err(500),
            Metrics::WithoutGossip => Ok(GossipCounts::default()),
            Metrics::WithoutOwnCalls => Ok(GossipCounts { succeeded: 0, failed: 0, ..counts }),
        }
    }
}
