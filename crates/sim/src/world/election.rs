//! Leader elections, resignation, inauguration, and the leader's periodic checks.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::log::{EPOCH_STREAM, Epoch, Stored};
use super::node::{IdCache, is_leading};
use super::state::World;
use super::types::{Event, LeaderId};
use crate::model::{Fault, NodeIx, Reachability, Record};
use esdb_rollout_core::domain::cluster::NodeState;

/// `LeaderElectionTimeoutMs`: the time lost to a failed round.
const ROUND: Duration = Duration::from_secs(1);
/// How often a leader counts its followers.
const QUORUM_CHECK: Duration = Duration::from_millis(500);
/// `NoQuorumTimeout`: a leader steps down after this long without a quorum.
const NO_QUORUM: Duration = Duration::from_secs(3);
/// The interval of role assignment and of the request manager.
const TICK: Duration = Duration::from_secs(1);

impl World {
    fn majority(&self) -> usize {
        self.config.voters / 2 + 1
    }

    /// Returns the voters that can currently take part in an election.
    fn electors(&self) -> Vec<NodeIx> {
        (0..self.config.voters)
            .filter(|&n| self.reachability(n) == Reachability::Answers)
            .filter(|&n| !self.denies_peers(n) && !self.is_denied_by_peers(n))
            .filter(|&n| {
                matches!(
                    self.own_state(n),
                    NodeState::Unknown
                        | NodeState::PreReplica
                        | NodeState::CatchingUp
                        | NodeState::Clone
                        | NodeState::Follower
                        | NodeState::PreLeader
                        | NodeState::Leader
                        | NodeState::ResigningLeader
                )
            })
            .collect()
    }

    /// Requests an election on behalf of a node, after a delay.
    pub(super) fn call_election(&mut self, n: NodeIx, delay: Duration) {
        self.election.callers.insert(n);
        if !self.election.due {
            self.election.first_caller = Some(n);
            let views = self.random.election.millis(10, 110);
            self.plan_round(delay + views);
        }
    }

    fn plan_round(&mut self, delay: Duration) {
        self.election.due = true;
        self.election.round += 1;
        let number = self.election.round;
        self.schedule(delay, Event::ElectionRound { number });
    }

    /// Whether a node that called for an election still needs one.
    fn needs_election(&self, n: NodeIx) -> bool {
        let Some(p) = self.nodes[n].up() else { return false };
        if self.nodes[n].frozen || p.denied.is_some() {
            return false;
        }

        match p.state {
            NodeState::Unknown => true,
            NodeState::PreReplica | NodeState::CatchingUp | NodeState::Clone | NodeState::Follower => {
                !p.sees_its_leader_leading()
            }
            NodeState::Leader => p.sees_leader_other_than(n),
            NodeState::Initializing
            | NodeState::DiscoverLeader
            | NodeState::PreLeader
            | NodeState::Manager
            | NodeState::ShuttingDown
            | NodeState::Shutdown
            | NodeState::ReadOnlyLeaderless
            | NodeState::PreReadOnlyReplica
            | NodeState::ReadOnlyReplica
            | NodeState::ResigningLeader
            | NodeState::Unrecognized => false,
        }
    }

    /// Runs one election round. The round fails without a majority of voters. Otherwise, it is decided as soon as a
    /// majority has responded.
    pub(super) fn election_round(&mut self, number: u64) {
        if number != self.election.round {
            return;
        }

        self.election.callers = self.election.callers.iter().copied().filter(|&n| self.needs_election(n)).collect();
        self.election.due = false;
        if self.election.callers.is_empty() {
            return;
        }

        let electors = self.electors();
        match self.decide_round(&electors) {
            Some(winner) => {
                self.election.callers.clear();
                self.elect(winner, &electors);
            }
            None => self.plan_round(ROUND),
        }
    }

    /// Returns the winner of a round, or `None` if the round fails.
    fn decide_round(&mut self, electors: &[NodeIx]) -> Option<NodeIx> {
        // Give a recent winner up to two rounds to become leader before replacing it.
        let has_recent_winner = self.election.elected.is_some_and(|(id, at)| {
            self.now.saturating_sub(at) < 2 * ROUND && electors.iter().any(|&n| self.process_id(n) == id)
        });
        if has_recent_winner || electors.len() < self.majority() {
            return None;
        }

        // The round fails if its coordinator happens to be an unresponsive member.
        let has_unresponsive_voter = (0..self.config.voters).any(|n| self.reachability(n) == Reachability::Silent);
        if has_unresponsive_voter && self.random.election.percent(50) {
            return None;
        }

        self.winner(electors)
    }

    /// Picks the previous leader if it is up and not resigning, and otherwise the best candidate among the first
    /// majority to respond. Returns `None` if the previous leader does not respond but gossip still lists it as alive.
    fn winner(&mut self, electors: &[NodeIx]) -> Option<NodeIx> {
        let responders = self.first_majority_to_respond(electors);
        if let Some(resigned) = self.inject_reelection(electors) {
            return Some(resigned);
        }

        let best = self.best_candidate(&responders)?;
        let Some(epoch) = self.nodes[best].log.epoch() else { return Some(best) };
        let previous_leader = epoch.leader;
        if self.resigning.contains(&previous_leader) {
            return Some(best);
        }
        if let Some(n) = electors.iter().copied().find(|&n| self.process_id(n) == previous_leader) {
            return Some(n);
        }

        let is_listed_as_alive = responders
            .iter()
            .filter_map(|&n| self.nodes[n].process.as_ref())
            .any(|p| p.view.values().any(|entry| entry.process == previous_leader && entry.alive));
        if is_listed_as_alive { None } else { Some(best) }
    }

    /// Draws the order in which the electors respond, and returns the first majority.
    fn first_majority_to_respond(&mut self, electors: &[NodeIx]) -> Vec<NodeIx> {
        // The node that requested the election is usually close to the coordinator, so it tends to respond early.
        // After a resignation it does not: on real servers, a favoured voter wins at least two elections in three.
        let early_responder = self.election.first_caller.filter(|&n| !self.is_resigning(n));
        let mut responses: Vec<(u64, NodeIx)> = Vec::with_capacity(electors.len());
        for &n in electors {
            let delay = self.random.election.below(if Some(n) == early_responder { 250 } else { 1000 });
            responses.push((delay, n));
        }
        responses.sort_unstable();

        // As recorded, the others decide without a winner that they could not connect to, despite its higher epoch.
        responses.sort_by_key(|&(_, n)| {
            let node = &self.nodes[n];
            node.replication_is_closed && node.log.epoch().is_some_and(|epoch| epoch.leader == self.process_id(n))
        });
        responses.into_iter().take(self.majority()).map(|(_, n)| n).collect()
    }

    fn is_resigning(&self, n: NodeIx) -> bool {
        self.resigning.contains(&self.process_id(n))
    }

    /// Injects [`Fault::ResignedLeaderWinsAgain`], and returns the node that wins because of it.
    fn inject_reelection(&mut self, electors: &[NodeIx]) -> Option<NodeIx> {
        let resigned = electors.iter().copied().find(|&n| self.is_resigning(n))?;
        let times = self.config.faults.iter().find_map(|fault| match fault {
            Fault::ResignedLeaderWinsAgain { times } => Some(*times),
            _ => None,
        })?;
        self.inject(|f| matches!(f, Fault::ResignedLeaderWinsAgain { .. }), times)?;
        Some(resigned)
    }

    fn best_candidate(&self, responders: &[NodeIx]) -> Option<NodeIx> {
        let resigning_loses_ties = self.version_at_least(24, 10);
        responders.iter().copied().max_by_key(|&n| {
            let node = &self.nodes[n];
            let epoch = node.log.epoch().map_or(-1, |epoch| epoch.number);
            let id = self.process_id(n);
            let loses_ties = resigning_loses_ties && self.resigning.contains(&id);
            let priority = node.process.as_ref().map_or(0, |p| p.priority);
            (epoch, node.log.end(), Reverse(loses_ties), priority, id)
        })
    }

    /// Completes an election. From now on, no elector acknowledges writes from another leader.
    fn elect(&mut self, winner: NodeIx, electors: &[NodeIx]) {
        let leader = self.leader_id(winner);
        self.resigning.clear();
        self.election.elected = Some((leader.process, self.now));

        // One leader change can raise the epoch by more than one. Recordings show it jumping from 1 to 3, and from 0 to
        // 7.
        let skipped = if self.random.election.percent(30) { self.random.election.below(7) } else { 0 };
        self.election.decided += 1 + skipped;
        let number = self.election.decided;
        if let Some(p) = &mut self.nodes[winner].process {
            p.won = number;
        }
        for &n in electors {
            self.nodes[n].promised = number;
        }

        for &n in electors.iter().filter(|n| **n != winner) {
            let Some(connection) = self.nodes[n].process.as_ref().and_then(|p| p.connection) else { continue };
            let follows_winner = self.connections.get(&connection).is_some_and(|c| c.leader == winner);
            if !follows_winner {
                self.drop_connection(connection);
            }
        }

        let winner_delay = self.random.election.millis(3, 15);
        for n in 0..self.config.voters {
            if self.reachability(n) != Reachability::Answers || self.stays_unknown(n) {
                continue;
            }
            let extra_delay = if n == winner { Duration::ZERO } else { self.random.election.millis(2, 35) };
            let generation = self.nodes[n].generation;
            self.schedule(winner_delay + extra_delay, Event::ElectionsDone { n, generation, leader });
        }
    }

    /// Delivers the election result to a voter.
    pub(super) fn elections_done(&mut self, n: NodeIx, leader: LeaderId) {
        let state = self.own_state(n);
        if matches!(
            state,
            NodeState::Initializing | NodeState::DiscoverLeader | NodeState::ShuttingDown | NodeState::Shutdown
        ) {
            return;
        }
        let node_count = self.nodes.len();
        let Some(p) = &mut self.nodes[n].process else { return };

        // Keep the nodes' timestamps, so that any newer gossip replaces these assumed states. Nothing else refreshes
        // the other entries, and each election extends their retention.
        for (&key, entry) in &mut p.view {
            if key >= node_count {
                entry.at = self.now;
            }
            if key != n {
                entry.state = if key == leader.node { NodeState::Leader } else { NodeState::Unknown };
            }
        }

        if n == leader.node {
            self.accept_win(n, state, leader);
        } else if p.leader != Some(leader) || is_leading(state) || state == NodeState::Unknown {
            self.leave_leadership(n);
            self.follow(n, leader);
        }
        self.touch();
    }

    /// Makes the winner of an election, which is in `state`, work towards a new epoch.
    fn accept_win(&mut self, n: NodeIx, state: NodeState, leader: LeaderId) {
        if state == NodeState::Leader {
            self.election.elected = None;
            self.write_epoch(n);
            self.refresh(n);
        } else if state != NodeState::PreLeader {
            self.become_pre_leader(n, leader);
        } else if let Some(p) = &mut self.nodes[n].process
            && p.accepts
        {
            // Another node may have written a higher epoch meanwhile, and would later win with a stale log.
            p.accepts = false;
            let term = p.term;
            let generation = self.nodes[n].generation;
            self.schedule(Duration::ZERO, Event::Inaugurate { n, generation, term });
        }
    }

    /// Moves the winner to `PreLeader` and schedules its inauguration.
    fn become_pre_leader(&mut self, n: NodeIx, leader: LeaderId) {
        self.leave_leadership(n);
        self.disconnect_replica(n);

        let generation = self.nodes[n].generation;
        let Some(p) = &mut self.nodes[n].process else { return };
        p.term += 1;
        p.leader = Some(leader);
        p.attempt += 1;
        let term = p.term;

        self.enter(n, NodeState::PreLeader);
        let delay = self.random.election.millis(10, 60);
        self.schedule(delay, Event::Inaugurate { n, generation, term });
    }

    fn state_in_term(&self, n: NodeIx, term: u64) -> Option<NodeState> {
        self.nodes[n].up().filter(|p| p.term == term).map(|p| p.state)
    }

    /// Writes the winner's epoch record and lets replicas subscribe.
    pub(super) fn inaugurate(&mut self, n: NodeIx, term: u64) {
        if self.state_in_term(n, term) != Some(NodeState::PreLeader) {
            return;
        }

        self.write_epoch(n);
        let len = self.nodes[n].log.len();
        if let Some(p) = &mut self.nodes[n].process {
            p.accepts = true;
            p.inaugurated_at = len;
            p.no_quorum_since = None;
            p.ids = IdCache::default();
        }

        self.refresh(n);
        self.start_ticks(n);
        self.advance_commit(n);
    }

    /// Schedules the winner's transition to `Leader`, once its epoch record is committed.
    pub(super) fn await_inauguration(&mut self, n: NodeIx) {
        let generation = self.nodes[n].generation;
        let Some(term) = self.nodes[n].process.as_ref().map(|p| p.term) else { return };
        let slow = self.version_at_least(25, 0);
        let delay = self.random.election.millis(2, if slow { 900 } else { 400 });
        self.schedule(delay, Event::Inaugurated { n, generation, term });
    }

    pub(super) fn inaugurated(&mut self, n: NodeIx, term: u64) {
        if self.state_in_term(n, term) == Some(NodeState::PreLeader) {
            self.elections += 1;
            self.interrupt_workloads();
            self.election.elected = None;
            self.enter(n, NodeState::Leader);
            self.gossip_updated(n);
        }
    }

    /// Writes the record that begins an epoch.
    pub(super) fn write_epoch(&mut self, n: NodeIx) {
        let leader = self.process_id(n);
        let id = self.random.ids.uuid();
        let record_id = self.random.ids.uuid();

        let log = &self.nodes[n].log;
        let position = log.end();
        // Using the election number ensures that no two leaders start an epoch with the same number.
        let won = self.nodes[n].process.as_ref().map_or(0, |p| p.won);
        let number = i32::try_from(won).unwrap_or(i32::MAX);
        let epoch = Epoch { number, id, position, leader };

        let data = format!(
            r#"{{"leaderInstanceId":"{}","epochNumber":{number},"epochPosition":{position},"epochId":"{id}"}}"#,
            leader.0
        )
        .into_bytes();
        let record = Record {
            position,
            size: super::write::record_size(EPOCH_STREAM, data.len(), 0),
            stream: EPOCH_STREAM.to_owned(),
            revision: log.next_revision(EPOCH_STREAM),
            id: record_id,
            event_type: EPOCH_STREAM.to_owned(),
            is_json: true,
            data,
            metadata: Vec::new(),
            created_ticks: self.ticks(),
        };
        self.append(n, Arc::new(Stored { record, epoch: Some(epoch) }));
    }

    /// Starts the leader's periodic checks.
    pub(super) fn start_ticks(&mut self, n: NodeIx) {
        let generation = self.nodes[n].generation;
        let Some(term) = self.nodes[n].process.as_ref().map(|p| p.term) else { return };
        self.schedule(QUORUM_CHECK, Event::QuorumTick { n, generation, term });
        let role_delay = self.random.election.millis(0, 1000);
        self.schedule(role_delay, Event::RoleTick { n, generation, term });
        let request_delay = self.random.election.millis(0, 1000);
        self.schedule(request_delay, Event::RequestTick { n, generation, term });
    }

    /// Makes a leader step down after three seconds without a quorum of subscribed voters.
    pub(super) fn quorum_tick(&mut self, n: NodeIx, term: u64) {
        let Some(state) = self.state_in_term(n, term) else { return };
        let followers = self.connections.values().filter(|c| c.leader == n && self.nodes[c.replica].voter).count();
        let has_quorum = followers >= self.config.voters / 2;
        let now = self.now;
        let generation = self.nodes[n].generation;

        let Some(p) = &mut self.nodes[n].process else { return };
        if has_quorum {
            p.no_quorum_since = None;
        } else {
            p.no_quorum_since.get_or_insert(now);
        }

        let has_timed_out = p.no_quorum_since.is_some_and(|since| now.saturating_sub(since) >= NO_QUORUM);
        if has_timed_out && matches!(state, NodeState::Leader | NodeState::PreLeader) {
            self.step_down(n);
        } else {
            self.schedule(QUORUM_CHECK, Event::QuorumTick { n, generation, term });
        }
    }

    /// Moves a leader to `Unknown` and requests an election.
    fn step_down(&mut self, n: NodeIx) {
        self.leave_leadership(n);
        if let Some(p) = &mut self.nodes[n].process {
            p.leader = None;
        }
        self.enter(n, NodeState::Unknown);
        self.call_election(n, Duration::ZERO);
    }

    /// Ends a node's leadership: drops its subscriptions, invalidates its timers and cancels its pending writes.
    pub(super) fn leave_leadership(&mut self, n: NodeIx) {
        let Some(p) = &mut self.nodes[n].process else { return };
        p.term += 1;
        p.accepts = false;
        p.no_quorum_since = None;
        if is_leading(p.state) {
            self.cancel_writes(n);
        }

        for connection in self.connections_where(|c| c.leader == n) {
            self.drop_connection(connection);
        }
    }

    /// Promotes the leader's clones to followers.
    pub(super) fn role_tick(&mut self, n: NodeIx, term: u64) {
        if self.state_in_term(n, term).is_none() {
            return;
        }

        let clones = self.connections_where(|c| c.leader == n && self.own_state(c.replica) == NodeState::Clone);
        for connection in clones {
            let delay = self.random.latency.micros(500, 3000);
            self.schedule(delay, Event::Assign { connection });
        }

        let generation = self.nodes[n].generation;
        self.schedule(TICK, Event::RoleTick { n, generation, term });
    }

    /// Runs the request manager's tick, which expires overdue writes and makes a resigning leader step down.
    pub(super) fn request_tick(&mut self, n: NodeIx, term: u64) {
        let Some(state) = self.state_in_term(n, term) else { return };
        self.expire_writes(n);
        if state == NodeState::ResigningLeader {
            self.step_down(n);
        } else {
            let generation = self.nodes[n].generation;
            self.schedule(TICK, Event::RequestTick { n, generation, term });
        }
    }

    /// Requests that a node resign. This has no effect unless it is the leader and a majority of voters responds.
    pub fn resign(&mut self, n: NodeIx) {
        if self.own_state(n) != NodeState::Leader {
            return;
        }

        let ignored_times = self.config.faults.iter().find_map(|fault| match fault {
            Fault::ResignationsIgnored { times } => Some(*times),
            _ => None,
        });
        if let Some(times) = ignored_times
            && self.inject(|f| matches!(f, Fault::ResignationsIgnored { .. }), times).is_some()
        {
            return;
        }

        self.resigning.insert(self.process_id(n));
        let generation = self.nodes[n].generation;
        let delay = self.random.election.millis(5, 60);
        self.schedule(delay, Event::ResignationAgreed { n, generation });
    }

    pub(super) fn resignation_agreed(&mut self, n: NodeIx) {
        if self.own_state(n) == NodeState::Leader && self.electors().len() >= self.majority() {
            self.enter(n, NodeState::ResigningLeader);
        }
    }
}
