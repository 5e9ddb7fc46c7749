//! What this process has observed of the calls between a restarted node and its peers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::metrics::{MetricsRead, NodeMetrics};
use crate::domain::gossip_calls::{GossipCalls, OwnCalls};
use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::time::Moment;
use crate::domain::watch::{ClusterWatch, NodeTrack};
use crate::update::Update;

/// How long a node is watched. On real servers, some peer lists a denying node as dead at least every six seconds.
pub(super) const WATCHED_FOR: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct PeerCallsWatch {
    metrics: BTreeMap<NodeName, NodeMetrics>,
    listings: Option<Listings>,
}

/// How the peers have listed one process.
#[derive(Debug)]
struct Listings {
    process: ProcessId,
    by_peer: BTreeMap<NodeName, DeadListing>,
    /// The first peer that has listed it as dead, alive and dead again.
    flapping_at: Option<NodeName>,
}

/// When a peer last listed the process as dead.
#[derive(Debug)]
struct DeadListing {
    at: Moment,
    has_been_alive_since: bool,
}

impl Listings {
    fn note(&mut self, peer: &NodeName, is_alive: bool, at: Moment) {
        if is_alive {
            if let Some(dead) = self.by_peer.get_mut(peer) {
                dead.has_been_alive_since = true;
            }
            return;
        }

        let previous = self.by_peer.insert(peer.clone(), DeadListing { at, has_been_alive_since: false });
        if previous.is_some_and(|dead| dead.has_been_alive_since && at.since(dead.at) <= WATCHED_FOR) {
            self.flapping_at.get_or_insert_with(|| peer.clone());
        }
    }
}

impl PeerCallsWatch {
    /// Records a node's metrics, which were requested at `sent`.
    pub fn observe_metrics(&mut self, node: NodeName, sent: Moment, read: MetricsRead) {
        self.metrics.entry(node).or_default().note(sent, read);
    }

    /// Records how the peers list the restarted node. A node that is still catching up may be too busy to respond to
    /// them, so that time does not count.
    pub fn observe_gossip(&mut self, update: &Update, watch: &ClusterWatch, at: Moment) {
        let restarted = update.peer_calls.restarted.as_ref().filter(|restarted| restarted.caught_up.is_some());
        let own_entry = restarted.and_then(|restarted| watch.node(&restarted.node)?.own(at));
        // The peers are right about a node that does not respond to this process either.
        let Some(own_entry) = own_entry else { return };

        let process = own_entry.process;
        self.listings.take_if(|listings| listings.process != process);
        let listings =
            self.listings.get_or_insert_with(|| Listings { process, by_peer: BTreeMap::new(), flapping_at: None });

        for (peer, track) in watch.nodes() {
            let Some(view) = track.fresh_view(at) else { continue };
            if let Some(entry) = view.members.iter().find(|entry| entry.process == process) {
                listings.note(peer, entry.is_alive, at);
            }
        }
    }

    /// The counts of the node's current process, unless they were requested before `since`.
    pub(super) fn calls_since(&self, node: &NodeName, watch: &ClusterWatch, since: Moment) -> Option<GossipCalls> {
        let process_seen_at = watch.node(node)?.process_seen_at()?;
        self.metrics.get(node)?.calls_since(since.max(process_seen_at))
    }

    /// The counts of the node's current process, if they have been read.
    pub(super) fn calls(&self, node: &NodeName, watch: &ClusterWatch) -> Option<GossipCalls> {
        self.calls_since(node, watch, Moment::default())
    }

    /// Whether the metrics of the node's current process have been unreadable since `since`.
    pub(super) fn is_unreadable_since(&self, node: &NodeName, watch: &ClusterWatch, since: Moment) -> bool {
        let Some(process_seen_at) = watch.node(node).and_then(NodeTrack::process_seen_at) else { return false };
        self.metrics.get(node).is_some_and(|metrics| metrics.is_unreadable_since(since.max(process_seen_at)))
    }

    /// Whether no call of the node's current process to a peer has succeeded, although it has run for [`WATCHED_FOR`].
    /// The first calls of a healthy process may fail too.
    pub(in crate::update) fn is_denied_by_peers(&self, node: &NodeName, watch: &ClusterWatch, now: Moment) -> bool {
        let Some(process_seen_at) = watch.node(node).and_then(NodeTrack::process_seen_at) else { return false };
        let have_all_failed = self.calls(node, watch).is_some_and(|calls| calls.own == OwnCalls::AllFailed);
        have_all_failed && now.since(process_seen_at) >= WATCHED_FOR
    }

    /// The peer that has listed `process` as dead, alive and dead again.
    pub(super) fn flapping_at(&self, process: ProcessId) -> Option<&NodeName> {
        let listings = self.listings.as_ref().filter(|listings| listings.process == process)?;
        listings.flapping_at.as_ref()
    }
}
