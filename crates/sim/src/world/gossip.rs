//! Gossip: each process's view of the cluster members, and how views are exchanged.

use std::time::Duration;

use uuid::Uuid;

use super::node::Entry;
use super::state::World;
use super::types::{Event, LeaderId};
use crate::model::{NodeIx, Reachability};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::ProcessId;

/// The number of fast gossip rounds after a process starts (`GossipServiceBase`).
pub(super) const STARTUP_ROUNDS: u32 = 20;
const STARTUP_INTERVAL: Duration = Duration::from_millis(100);
/// The default of `GossipIntervalMs`.
const INTERVAL: Duration = Duration::from_secs(2);
/// `GossipTimeoutMs`.
pub(super) const TIMEOUT: Duration = Duration::from_millis(2500);
/// `DeadMemberRemovalPeriodSec`.
const RETENTION: Duration = Duration::from_mins(30);

fn signed(position: u64) -> i64 {
    i64::try_from(position).unwrap_or(i64::MAX)
}

/// Returns whether a third party's entry for a member is newer than ours.
fn more_up_to_date(theirs: &Entry, ours: &Entry) -> bool {
    (theirs.epoch, theirs.writer, theirs.at) > (ours.epoch, ours.writer, ours.at)
}

impl World {
    /// Builds a process's current gossip entry for itself.
    pub(super) fn own_entry(&self, n: NodeIx) -> Option<Entry> {
        let node = &self.nodes[n];
        let p = node.process.as_ref()?;
        let epoch = node.log.epoch();
        let indexed = p.indexing.map_or(node.committed, |indexing| indexing.counted(self.now, node.committed));
        let last_indexed = indexed.checked_sub(1).and_then(|last| node.log.get(last));
        let writer = signed(node.log.end());

        Some(Entry {
            process: p.id,
            at: self.now,
            state: p.state,
            alive: true,
            last_commit: last_indexed.map_or(-1, |stored| signed(stored.record.position)),
            writer,
            chaser: writer,
            epoch_position: epoch.map_or(-1, |e| signed(e.position)),
            epoch: epoch.map_or(-1, |e| e.number),
            epoch_id: epoch.map_or(Uuid::nil(), |e| e.id),
            priority: p.priority,
        })
    }

    /// Refreshes a process's own entry. This happens in its gossip rounds, when gossip arrives and when its state
    /// changes.
    pub(super) fn refresh(&mut self, n: NodeIx) {
        if let (Some(entry), Some(p)) = (self.own_entry(n), &mut self.nodes[n].process) {
            p.view.insert(n, entry);
        }
    }

    pub(super) fn gossip_interval(&self) -> Duration {
        self.shape.gossip_interval.unwrap_or(INTERVAL)
    }

    /// Runs a gossip round with one random entry, which may be a dead member or a placeholder.
    pub(super) fn gossip(&mut self, n: NodeIx, generation: u64) {
        let configured = self.gossip_interval();
        let Some(p) = &mut self.nodes[n].process else { return };
        p.gossip_rounds = p.gossip_rounds.saturating_add(1);
        let interval = if p.gossip_rounds < STARTUP_ROUNDS { STARTUP_INTERVAL } else { configured };
        let others: Vec<NodeIx> = p.view.keys().copied().filter(|m| *m != n).collect();
        let delay = interval + self.random.gossip.millis(0, 10);
        self.schedule(delay, Event::Gossip { n, generation });

        let Some(peer) = self.random.gossip.pick(&others) else { return };
        self.refresh(n);
        let failed = Event::GossipFailed { n, generation, peer, asked: self.now };
        match self.node_behind(peer).map(|node| (node, self.reachability(node))) {
            // A placeholder can be an alias of the sender.
            Some((node, Reachability::Answers)) if node == n => {}
            Some((node, Reachability::Answers)) if self.may_call(n, node) => self.exchange(n, node),
            Some((_, Reachability::Answers | Reachability::Refused)) => {
                let delay = self.random.gossip.millis(2, 20);
                self.schedule(delay, failed);
            }
            Some((_, Reachability::Silent)) | None => self.schedule(TIMEOUT, failed),
        }
    }

    fn exchange(&mut self, from: NodeIx, to: NodeIx) {
        if let Some(receiver) = &mut self.nodes[to].process {
            receiver.gossip_counts.accepted += 1;
        }
        if let Some(sender) = &mut self.nodes[from].process {
            sender.gossip_counts.succeeded += 1;
        }

        self.merge(to, from);
        self.refresh(to);
        self.merge(from, to);
        self.gossip_updated(to);
        self.gossip_updated(from);
    }

    /// Merges `peer`'s view into `n`'s. Both nodes are authoritative for their own entries. For other members, the
    /// higher epoch wins, then the longer log, then the later timestamp. The exception is the entry for `n`'s leader,
    /// where `n` keeps the liveness and state that it has observed itself.
    fn merge(&mut self, n: NodeIx, peer: NodeIx) {
        let Some(peer_view) = self.nodes[peer].process.as_ref().map(|p| p.view.clone()) else { return };
        let now = self.now;
        let Some(p) = &mut self.nodes[n].process else { return };

        for (key, theirs) in peer_view {
            if key == n {
                continue;
            }
            let merged = match p.view.get(&key) {
                None => theirs,
                Some(_) if key == peer => theirs,
                Some(ours) if !more_up_to_date(&theirs, ours) => continue,
                Some(ours) if p.leader.is_some_and(|leader| leader.process == theirs.process) => {
                    Entry { alive: ours.alive, state: ours.state, at: now, ..theirs }
                }
                Some(_) => theirs,
            };
            p.view.insert(key, merged);
        }

        let is_settled = !matches!(
            p.state,
            NodeState::Initializing | NodeState::DiscoverLeader | NodeState::Unknown | NodeState::ReadOnlyLeaderless
        );
        if is_settled {
            p.view.retain(|_, e| e.alive || e.at + RETENTION > now);
        }
        self.touch();
    }

    /// Marks a peer dead after a failed gossip request. The leader is never marked dead here, because the replication
    /// connection determines its liveness.
    pub(super) fn gossip_failed(&mut self, n: NodeIx, peer: NodeIx, asked: Duration) {
        let Some(p) = &mut self.nodes[n].process else { return };
        p.gossip_counts.failed += 1;

        let is_leader = p.leader.is_some_and(|leader| leader.node == peer);
        let was_seen_since = p.view.get(&peer).is_some_and(|entry| entry.at > asked && entry.alive);
        if !is_leader && !was_seen_since {
            self.mark_dead(n, peer);
        }
    }

    /// Completes [`Self::check_peer`]: merges the member's view if it responds, and otherwise marks it dead.
    pub(super) fn peer_lost(&mut self, n: NodeIx, peer: NodeIx, process: ProcessId) {
        if self.reachability(peer) == Reachability::Answers && self.may_call(n, peer) {
            self.merge(n, peer);
            self.gossip_updated(n);
        } else if self.entry_in_view(n, peer).is_some_and(|entry| entry.process == process) {
            self.mark_dead(n, peer);
        }
    }

    /// Returns the entry for `peer` in `n`'s view.
    pub(super) fn entry_in_view(&self, n: NodeIx, peer: NodeIx) -> Option<&Entry> {
        self.nodes[n].process.as_ref()?.view.get(&peer)
    }

    pub(super) fn entry_in_view_mut(&mut self, n: NodeIx, peer: NodeIx) -> Option<&mut Entry> {
        self.nodes[n].process.as_mut()?.view.get_mut(&peer)
    }

    /// Marks a member dead in `n`'s view. Its last state and positions are kept.
    fn mark_dead(&mut self, n: NodeIx, peer: NodeIx) {
        let now = self.now;
        if let Some(entry) = self.entry_in_view_mut(n, peer)
            && entry.alive
        {
            entry.alive = false;
            entry.at = now;
            self.touch();
            self.gossip_updated(n);
        }
    }

    /// Schedules a direct gossip request to a member whose replication connection was lost.
    pub(super) fn check_peer(&mut self, n: NodeIx, peer: NodeIx, process: ProcessId) {
        let generation = self.nodes[n].generation;
        let delay = match self.reachability(peer) {
            Reachability::Silent => TIMEOUT,
            Reachability::Refused => self.random.gossip.millis(20, 300),
            Reachability::Answers => self.random.gossip.millis(5, 100),
        };
        self.schedule(delay, Event::PeerLost { n, generation, peer, process });
    }

    /// Returns the live leader in a view, or `None` unless there is exactly one.
    pub(super) fn sole_leader(&self, n: NodeIx) -> Option<LeaderId> {
        let p = self.nodes[n].process.as_ref()?;
        let mut leaders = p.view.iter().filter(|(_, entry)| entry.is_live_leader());
        match (leaders.next(), leaders.next()) {
            (Some((&node, entry)), None) => Some(LeaderId { node, process: entry.process }),
            _ => None,
        }
    }

    fn follow_sole_leader(&mut self, n: NodeIx) {
        if !self.stays_unknown(n)
            && let Some(leader) = self.sole_leader(n)
        {
            self.follow(n, leader);
        }
    }

    /// Reacts to a possible change in a process's view.
    pub(super) fn gossip_updated(&mut self, n: NodeIx) {
        let Some(p) = &self.nodes[n].process else { return };
        match p.state {
            NodeState::DiscoverLeader | NodeState::ReadOnlyLeaderless => self.follow_sole_leader(n),
            NodeState::Unknown if p.denied.is_some() => self.follow_sole_leader(n),
            NodeState::PreReplica | NodeState::CatchingUp | NodeState::Clone | NodeState::Follower => {
                if !p.sees_its_leader_leading() {
                    self.call_election(n, Duration::ZERO);
                }
            }
            NodeState::PreReadOnlyReplica | NodeState::ReadOnlyReplica => {
                if p.leader_state() != Some(NodeState::Leader) {
                    self.disconnect_replica(n);
                    if let Some(p) = &mut self.nodes[n].process {
                        p.leader = None;
                    }
                    self.enter(n, NodeState::ReadOnlyLeaderless);
                }
            }
            NodeState::Leader => {
                if p.sees_leader_other_than(n) {
                    let delay = self.random.election.millis(150, 350);
                    self.call_election(n, delay);
                }
            }
            // A node that missed the last election requests a new one.
            NodeState::Unknown => self.call_election(n, Duration::ZERO),
            NodeState::Initializing
            | NodeState::PreLeader
            | NodeState::Manager
            | NodeState::ShuttingDown
            | NodeState::Shutdown
            | NodeState::ResigningLeader
            | NodeState::Unrecognized => {}
        }
    }
}
