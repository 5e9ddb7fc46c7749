//! Replication: replicas' subscriptions to the leader's log, and quorum commits.

use std::sync::Arc;
use std::time::Duration;

use super::log::Stored;
use super::state::World;
use super::types::{Connection, Event, LeaderId};
use crate::model::{NodeIx, Reachability};
use esdb_rollout_core::domain::cluster::NodeState;

/// `LeaderReconnectionDelay`, `LeaderSubscriptionRetryDelay`.
const RETRY: Duration = Duration::from_millis(500);
/// `LeaderSubscriptionTimeout`.
const SUBSCRIPTION_TIMEOUT: Duration = Duration::from_secs(1);
/// `CloneThreshold`: bytes behind the leader up to which a replica counts as caught up.
const CLONE_THRESHOLD: u64 = 1024;
/// The number of bytes sent immediately to a new subscription.
const FIRST_BURST: u64 = 64 * 1024;
/// The minimum interval between sends to a replica that is catching up.
const PUMP: Duration = Duration::from_millis(10);

impl World {
    /// Closes the replication port of every node but the leader, until [`World::cease_faults`]. Such a voter follows
    /// normally. Once elected, it gets no followers, loses to the previous leader, and exits to truncate its log.
    pub fn close_followers_replication_ports(&mut self) {
        let Some(leader) = self.leader() else { return };
        for (n, node) in self.nodes.iter_mut().enumerate() {
            node.replication_is_closed = n != leader;
        }
    }

    /// Makes a process a replica of `leader` and schedules its first connection attempt.
    pub(super) fn follow(&mut self, n: NodeIx, leader: LeaderId) {
        self.disconnect_replica(n);
        let voter = self.nodes[n].voter;
        if let Some(p) = &mut self.nodes[n].process {
            p.leader = Some(leader);
        }
        self.enter(n, if voter { NodeState::PreReplica } else { NodeState::PreReadOnlyReplica });
        let delay = self.random.latency.millis(5, 60);
        self.plan_connect(n, delay);
    }

    fn plan_connect(&mut self, n: NodeIx, delay: Duration) {
        let generation = self.nodes[n].generation;
        let Some(p) = &mut self.nodes[n].process else { return };
        p.attempt += 1;
        let attempt = p.attempt;
        self.schedule(delay, Event::Connect { n, generation, attempt });
    }

    /// Attempts to subscribe a replica to its known leader.
    pub(super) fn connect(&mut self, n: NodeIx, attempt: u64) {
        let Some(p) = &self.nodes[n].process else { return };
        if p.attempt != attempt || p.connection.is_some() {
            return;
        }
        let Some(LeaderId { node: leader, process }) = p.leader else { return };

        match p.state {
            NodeState::PreReplica | NodeState::PreReadOnlyReplica => {}
            NodeState::CatchingUp | NodeState::Clone | NodeState::Follower => self.enter(n, NodeState::PreReplica),
            NodeState::ReadOnlyReplica => self.enter(n, NodeState::PreReadOnlyReplica),
            NodeState::Initializing
            | NodeState::DiscoverLeader
            | NodeState::Unknown
            | NodeState::PreLeader
            | NodeState::Leader
            | NodeState::Manager
            | NodeState::ShuttingDown
            | NodeState::Shutdown
            | NodeState::ReadOnlyLeaderless
            | NodeState::ResigningLeader
            | NodeState::Unrecognized => return,
        }

        match self.reachability(leader) {
            Reachability::Answers if self.process_id(leader) == process => {
                let promised = self.nodes[n].promised;
                let accepts = self.nodes[leader].process.as_ref().is_some_and(|p| p.accepts && p.won >= promised);
                if accepts && !self.nodes[leader].replication_is_closed {
                    self.subscribe(n, leader);
                } else {
                    self.plan_connect(n, RETRY);
                }
            }
            Reachability::Answers | Reachability::Refused => {
                self.check_peer(n, leader, process);
                self.plan_connect(n, RETRY);
            }
            Reachability::Silent => {
                self.check_peer(n, leader, process);
                self.plan_connect(n, SUBSCRIPTION_TIMEOUT);
            }
        }
    }

    fn subscribe(&mut self, n: NodeIx, leader: NodeIx) {
        let common = self.nodes[n].log.common(&self.nodes[leader].log);
        if common < self.nodes[n].log.len() {
            // The log has diverged. The process exits with code 0 and truncates the log at its next start.
            self.nodes[n].cut_to = Some(common);
            let delay = self.random.lifecycle.millis(50, 300);
            self.restart_after(n, delay);
            return;
        }

        let connection = self.open_connection(n, leader, false);
        self.mark_alive(n, leader);
        self.mark_alive(leader, n);

        let bytes_behind = self.nodes[leader].log.end() - self.nodes[n].log.end();
        let state = if !self.nodes[n].voter {
            NodeState::ReadOnlyReplica
        } else if bytes_behind <= CLONE_THRESHOLD {
            NodeState::Clone
        } else {
            NodeState::CatchingUp
        };
        self.enter(n, state);

        self.schedule(Duration::ZERO, Event::Pump { connection });
        let len = self.nodes[n].log.len();
        let delay = self.random.latency.micros(300, 1500);
        self.schedule(delay, Event::Acknowledge { connection, len });

        if let Some(p) = &mut self.nodes[n].process
            && p.exits_once
        {
            p.exits_once = false;
            let delay = self.random.lifecycle.millis(200, 600);
            self.restart_after(n, delay);
        }
    }

    /// Schedules the exit of a node's process, which its supervisor then restarts.
    fn restart_after(&mut self, n: NodeIx, delay: Duration) {
        let generation = self.nodes[n].generation;
        self.schedule(delay, Event::ProcessExits { n, generation, restart: true });
    }

    /// Marks `peer` alive in `n`'s view, unless that entry is of another process.
    fn mark_alive(&mut self, n: NodeIx, peer: NodeIx) {
        let process = self.process_id(peer);
        if let Some(entry) = self.entry_in_view_mut(n, peer)
            && entry.process == process
        {
            entry.alive = true;
        }
    }

    /// Returns the ids of the matching connections, oldest first.
    pub(super) fn connections_where(&self, is_wanted: impl Fn(&Connection) -> bool) -> Vec<u64> {
        self.connections.iter().filter(|(_, c)| is_wanted(c)).map(|(id, _)| *id).collect()
    }

    fn open_connection(&mut self, n: NodeIx, leader: NodeIx, current: bool) -> u64 {
        self.connected += 1;
        let connection = self.connected;
        let sent = self.nodes[n].log.len();
        let subscription = self.random.ids.uuid();
        self.connections.insert(
            connection,
            Connection {
                leader,
                replica: n,
                subscription,
                sent,
                acknowledged: if current { sent } else { 0 },
                bytes: 0,
                current,
                credit: FIRST_BURST,
                pumped: self.now,
                arrives: self.now,
            },
        );
        if let Some(p) = &mut self.nodes[n].process {
            p.connection = Some(connection);
        }
        connection
    }

    /// Opens a subscription that is already caught up.
    pub(super) fn connect_live(&mut self, n: NodeIx, leader: NodeIx) {
        self.open_connection(n, leader, true);
    }

    /// Ends a connection; both sides notice.
    pub(super) fn drop_connection(&mut self, connection: u64) {
        let Some(c) = self.connections.remove(&connection) else { return };
        let connected_leader = self.leader_id(c.leader);
        if self.nodes[c.leader].process.is_some() {
            self.check_peer(c.leader, c.replica, self.process_id(c.replica));
        }

        let generation = self.nodes[c.replica].generation;
        let Some(p) = &mut self.nodes[c.replica].process else { return };
        if p.connection != Some(connection) {
            return;
        }
        p.connection = None;

        let leader = p.leader.unwrap_or(connected_leader);
        let delay = self.random.latency.millis(1, 4);
        self.schedule(delay, Event::ConnectionLost { n: c.replica, generation, leader });
    }

    /// Ends a replica's connection from its own side.
    pub(super) fn disconnect_replica(&mut self, n: NodeIx) {
        if let Some(connection) = self.nodes[n].process.as_mut().and_then(|p| p.connection.take()) {
            self.connections.remove(&connection);
        }
    }

    /// Closes all connections of a process that has exited. Its peers notice immediately.
    pub(super) fn close_connections_of(&mut self, n: NodeIx) {
        for connection in self.connections_where(|c| c.leader == n || c.replica == n) {
            let Some(&Connection { leader, replica, .. }) = self.connections.get(&connection) else { continue };
            if leader == n {
                self.drop_connection(connection);
            } else {
                self.connections.remove(&connection);
                if let Some(entry) = self.entry_in_view(leader, replica) {
                    self.check_peer(leader, replica, entry.process);
                }
            }
        }
    }

    /// Handles the loss of a replica's connection.
    pub(super) fn connection_lost(&mut self, n: NodeIx, leader: LeaderId) {
        let Some(p) = &self.nodes[n].process else { return };
        if p.connection.is_some() || p.leader != Some(leader) {
            return;
        }
        if !matches!(
            p.state,
            NodeState::PreReplica
                | NodeState::CatchingUp
                | NodeState::Clone
                | NodeState::Follower
                | NodeState::PreReadOnlyReplica
                | NodeState::ReadOnlyReplica
        ) {
            return;
        }

        // In recordings, a read-only replica usually keeps its previous leader until the two exchange gossip.
        if self.nodes[n].voter || self.random.latency.percent(30) {
            self.check_peer(n, leader.node, leader.process);
        }
        self.plan_connect(n, RETRY);
    }

    /// Schedules heartbeat timeouts for the peers of a frozen process (700 ms interval, 700 ms timeout).
    pub(super) fn miss_heartbeats(&mut self, n: NodeIx) {
        for connection in self.connections_where(|c| c.leader == n || c.replica == n) {
            let delay = self.random.latency.millis(1400, 2200);
            self.schedule(delay, Event::HeartbeatMissed { connection, frozen: n });
        }
    }

    pub(super) fn heartbeat_missed(&mut self, connection: u64, frozen: NodeIx) {
        if !self.nodes[frozen].frozen {
            return;
        }
        let Some(c) = self.connections.get(&connection) else { return };
        assert!(c.leader == frozen || c.replica == frozen, "the frozen node must be one end of the connection");
        // The frozen side notices when it resumes, because its events are deferred.
        self.drop_connection(connection);
    }

    /// Sends a lagging replica as many records as the catch-up rate allows.
    pub(super) fn pump(&mut self, connection: u64) {
        let Some(c) = self.connections.get_mut(&connection) else { return };
        if c.current {
            return;
        }

        let rate = self.config.catch_up_bytes_per_second.max(1);
        let earned = u128::from(rate) * self.now.saturating_sub(c.pumped).as_micros() / 1_000_000;
        c.credit = c.credit.saturating_add(u64::try_from(earned).unwrap_or(u64::MAX));
        c.pumped = self.now;

        let log = &self.nodes[c.leader].log;
        let sent_before = c.sent;
        let mut missing_credit = None;
        while let Some(stored) = log.get(c.sent) {
            let size = stored.record.size;
            if size > c.credit {
                missing_credit = Some(size - c.credit);
                break;
            }
            c.credit -= size;
            c.bytes += size;
            c.sent += 1;
        }
        c.current = missing_credit.is_none();

        let sent = c.sent;
        if sent > sent_before {
            self.deliver_later(connection, sent);
        }
        if let Some(missing) = missing_credit {
            let wait = Duration::from_secs_f64(missing as f64 / rate as f64).max(PUMP);
            self.schedule(wait, Event::Pump { connection });
        }
    }

    fn deliver_later(&mut self, connection: u64, len: usize) {
        let delay = self.random.latency.micros(400, 2500);
        let Some(c) = self.connections.get_mut(&connection) else { return };
        let at = (self.now + delay).max(c.arrives);
        c.arrives = at;
        self.schedule_at(at, Event::Deliver { connection, len });
    }

    /// Appends a record to the leader's log and sends it to the replicas that are caught up.
    pub(super) fn append(&mut self, n: NodeIx, stored: Arc<Stored>) {
        let size = stored.record.size;
        self.nodes[n].log.push(stored);
        let len = self.nodes[n].log.len();

        for connection in self.connections_where(|c| c.leader == n && c.current) {
            if let Some(c) = self.connections.get_mut(&connection) {
                c.sent = len;
                c.bytes += size;
            }
            self.deliver_later(connection, len);
        }

        self.advance_commit(n);
        self.touch();
    }

    /// Delivers records to a replica.
    pub(super) fn deliver(&mut self, connection: u64, len: usize) {
        let Some(&Connection { leader, replica: n, .. }) = self.connections.get(&connection) else { return };
        let already_stored = self.nodes[n].log.len();
        let delivered = self.nodes[leader].log.records().get(already_stored..len).unwrap_or_default().to_vec();
        for stored in delivered {
            self.nodes[n].log.push(stored);
        }

        if self.own_state(n) == NodeState::CatchingUp
            && self.nodes[leader].log.end() - self.nodes[n].log.end() <= CLONE_THRESHOLD
        {
            self.enter(n, NodeState::Clone);
        }

        let delay = self.random.latency.micros(300, 1500);
        self.schedule(delay, Event::Acknowledge { connection, len });
        let committed = self.nodes[leader].committed;
        self.learn_commit(n, committed);
        self.touch();
    }

    /// Delivers a replica's acknowledgement to the leader.
    pub(super) fn acknowledge(&mut self, connection: u64, len: usize) {
        let Some(c) = self.connections.get_mut(&connection) else { return };
        c.acknowledged = c.acknowledged.max(len);
        let leader = c.leader;
        self.advance_commit(leader);
        let committed = self.nodes[leader].committed;
        self.announce(connection, committed);
    }

    /// Sends the commit position to one replica.
    fn announce(&mut self, connection: u64, len: usize) {
        let delay = self.random.latency.micros(300, 1500);
        self.schedule(delay, Event::Announce { connection, len });
    }

    pub(super) fn announced(&mut self, connection: u64, len: usize) {
        let Some(n) = self.connections.get(&connection).map(|c| c.replica) else { return };
        self.learn_commit(n, len);
    }

    fn learn_commit(&mut self, n: NodeIx, len: usize) {
        let node = &mut self.nodes[n];
        let known = len.min(node.log.len());
        if known > node.committed {
            node.committed = known;
            self.touch();
        }
    }

    pub(super) fn assigned(&mut self, connection: u64) {
        let Some(n) = self.connections.get(&connection).map(|c| c.replica) else { return };
        if self.own_state(n) == NodeState::Clone {
            self.enter(n, NodeState::Follower);
        }
    }

    /// Commits the records that are stored on a majority of voters. The leader counts towards that majority. Records
    /// from an earlier term are committed only together with this term's epoch record.
    pub(super) fn advance_commit(&mut self, n: NodeIx) {
        let node = &self.nodes[n];
        let Some(p) = node.up() else { return };
        if !p.accepts || !matches!(p.state, NodeState::Leader | NodeState::PreLeader) || p.won < node.promised {
            return;
        }

        let inaugurated_at = p.inaugurated_at;
        let committed_before = node.committed;
        let len = self.stored_on_majority(n);
        if len < inaugurated_at || len <= committed_before {
            return;
        }

        self.nodes[n].committed = len;
        self.extend_acknowledged_log(n, len);
        self.touch();

        self.complete_writes(n);
        for connection in self.connections_where(|c| c.leader == n && c.current) {
            self.announce(connection, len);
        }
        if committed_before < inaugurated_at && self.own_state(n) == NodeState::PreLeader {
            self.await_inauguration(n);
        }
    }

    /// Returns how many records of its log a leader knows to be on a majority of voters.
    fn stored_on_majority(&self, leader: NodeIx) -> usize {
        let mut stored_by_voter = vec![0; self.config.voters];
        stored_by_voter[leader] = self.nodes[leader].log.len();
        for c in self.connections.values().filter(|c| c.leader == leader && self.nodes[c.replica].voter) {
            stored_by_voter[c.replica] = stored_by_voter[c.replica].max(c.acknowledged);
        }

        stored_by_voter.sort_unstable_by(|a, b| b.cmp(a));
        stored_by_voter[self.config.voters / 2]
    }

    /// Records that a quorum has acknowledged the first `len` records of a leader's log.
    fn extend_acknowledged_log(&mut self, leader: NodeIx, len: usize) {
        let log = &self.nodes[leader].log;
        if let Some(last_shared) = self.acknowledged_log.len().min(len).checked_sub(1) {
            let acknowledged = &self.acknowledged_log[last_shared];
            assert!(
                log.get(last_shared).is_some_and(|stored| Arc::ptr_eq(stored, acknowledged)),
                "records acknowledged by a quorum must never be lost"
            );
        }

        for at in self.acknowledged_log.len()..len {
            if let Some(stored) = log.get(at) {
                self.acknowledged_log.push(Arc::clone(stored));
            }
        }
    }
}
