//! What this process has observed of the calls that peers make to a restarted node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::time::Moment;
use crate::domain::watch::ClusterWatch;
use crate::update::Update;

/// How long a node is watched. On real servers, some peer lists a denying node as dead at least every six seconds.
pub(super) const WATCHED_FOR: Duration = Duration::from_secs(30);

/// What a node's metrics show about its peers' calls to its current process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcceptedCalls {
    AtLeastOne,
    NoneYet,
    /// The node has no metrics, or denies them to the worker's user.
    Unreadable,
}

#[derive(Debug, Default)]
pub struct PeerCallsWatch {
    /// Each node's latest metrics, and when they were requested.
    metrics: BTreeMap<NodeName, (Moment, AcceptedCalls)>,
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
    pub fn observe_metrics(&mut self, node: NodeName, sent: Moment, calls: AcceptedCalls) {
        self.metrics.insert(node, (sent, calls));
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

    /// The metrics of the node's current process, if they have been read.
    pub(super) fn accepted_calls(&self, node: &NodeName, watch: &ClusterWatch) -> Option<AcceptedCalls> {
        let (sent, calls) = self.metrics.get(node)?;
        let process_seen_at = watch.node(node)?.process_seen_at()?;
        (*sent >= process_seen_at).then_some(*calls)
    }

    /// The peer that has listed `process` as dead, alive and dead again.
    pub(super) fn flapping_at(&self, process: ProcessId) -> Option<&NodeName> {
        let listings = self.listings.as_ref().filter(|listings| listings.process == process)?;
        listings.flapping_at.as_ref()
    }
}
