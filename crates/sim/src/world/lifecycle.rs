//! The lifecycle of server processes: start, exit, supervision, freezing and state changes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::node::{Entry, IdCache, Indexing, Phase, Process};
use super::peer_calls::GossipCounts;
use super::state::World;
use super::types::Event;
use crate::model::{Fault, NodeIx};
use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::ProcessId;
use esdb_rollout_core::domain::instance::InstanceState;

/// The maximum duration of `DiscoverLeader` (`ClusterVNodeController`).
const DISCOVERY: Duration = Duration::from_secs(3);

impl World {
    /// Creates a process in its initial state.
    pub(super) fn new_process(&mut self, n: NodeIx) -> Process {
        self.workloads.stuck.remove(&n);
        let seeds = self.seeds.iter().filter(|key| **key != n).map(|key| (*key, Entry::seed(self.now)));
        let view: BTreeMap<NodeIx, Entry> = seeds.collect();
        Process {
            id: ProcessId(self.random.ids.uuid()),
            version: self.nodes[n].installed.clone(),
            state: NodeState::Initializing,
            priority: self.configured_priority(n),
            live: false,
            view,
            gossip_rounds: 0,
            denies_peers: self.nodes[n].will_deny_peers,
            denied: self.nodes[n].will_be_denied,
            gossip_counts: GossipCounts::default(),
            leader: None,
            connection: None,
            attempt: 0,
            term: 0,
            won: 0,
            accepts: false,
            inaugurated_at: 0,
            no_quorum_since: None,
            ids: IdCache::default(),
            indexing: None,
            exits_once: false,
            terminating: None,
        }
    }

    /// Starts a process that responds after `boot`.
    pub(super) fn start_process(&mut self, n: NodeIx, boot: Duration) {
        if self.is_in_memory(n) {
            self.lose_data(n, 0);
        }
        let node = &mut self.nodes[n];
        node.phase = Phase::Starting;
        node.started = Some(self.now);
        node.generation += 1;
        let generation = node.generation;
        self.schedule(boot, Event::ProcessListens { n, generation });
        self.touch();
    }

    /// Starts a process that accepts connections but does not respond, for a period or indefinitely.
    pub(super) fn start_unresponsive_process(&mut self, n: NodeIx, for_: Option<Duration>) {
        let node = &mut self.nodes[n];
        node.phase = Phase::Unresponsive;
        node.started = Some(self.now);
        node.generation += 1;
        let generation = node.generation;
        if let Some(period) = for_ {
            self.schedule(period, Event::ProcessRecovers { n, generation });
        }
        self.touch();
    }

    /// Makes an unresponsive process start normally.
    pub(super) fn process_recovers(&mut self, n: NodeIx, generation: u64) {
        if self.nodes[n].generation == generation && self.nodes[n].phase == Phase::Unresponsive {
            self.process_begins(n);
        }
    }

    /// Makes a starting process listen, after truncating its log if necessary. From version 24.6, a process that has
    /// truncated its log exits instead of listening.
    pub(super) fn process_listens(&mut self, n: NodeIx, generation: u64) {
        let node = &mut self.nodes[n];
        if node.generation != generation || node.phase != Phase::Starting {
            return;
        }

        if let Some(len) = node.cut_to.take() {
            node.log.truncate(len);
            node.committed = node.committed.min(len);
            if self.version_at_least(24, 6) {
                self.end_process(n);
                self.await_supervisor(n);
                return;
            }
        }
        self.process_begins(n);
    }

    fn process_begins(&mut self, n: NodeIx) {
        let mut process = self.new_process(n);
        process.exits_once = self.inject(|f| *f == Fault::ExitsOnceAfterRejoining { node: n }, 1).is_some();

        // Recordings show that indexing takes 0.2 to 0.6 s, and that it can start from a position in the first half of
        // the log.
        let mut indexing_time = self.random.lifecycle.millis(100, 600);
        let already_indexed = self.random.lifecycle.below(self.nodes[n].committed as u64 + 1);
        let mut from = usize::try_from(already_indexed).unwrap_or(usize::MAX);
        if let Some(rebuild_time) = self.nodes[n].index_rebuild.take() {
            from = 0;
            indexing_time = rebuild_time;
        }
        process.indexing = Some(Indexing { from, began: self.now, ends: self.now + indexing_time });

        let node = &mut self.nodes[n];
        node.phase = Phase::Up;
        node.process = Some(process);
        self.refresh(n);

        let generation = self.nodes[n].generation;
        let gossip_delay = self.random.gossip.millis(1, 60);
        self.schedule(gossip_delay, Event::Gossip { n, generation });
        self.schedule(indexing_time, Event::ProcessReady { n, generation });
        self.touch();
    }

    /// Handles the end of storage initialization.
    pub(super) fn process_ready(&mut self, n: NodeIx) {
        let generation = self.nodes[n].generation;
        let voter = self.nodes[n].voter;
        if let Some(p) = &mut self.nodes[n].process {
            p.indexing = None;
        }

        if !voter {
            self.enter(n, NodeState::ReadOnlyLeaderless);
        } else if self.config.voters == 1 {
            self.enter(n, NodeState::Unknown);
            self.call_election(n, Duration::ZERO);
        } else {
            self.enter(n, NodeState::DiscoverLeader);
            self.schedule(DISCOVERY, Event::DiscoveryEnds { n, generation });
        }
        self.gossip_updated(n);
    }

    pub(super) fn discovery_ends(&mut self, n: NodeIx) {
        if self.own_state(n) == NodeState::DiscoverLeader {
            self.enter(n, NodeState::Unknown);
            self.call_election(n, Duration::ZERO);
        }
    }

    /// Sends SIGTERM. The process exits after 0.3 to 0.6 s, without resigning.
    pub(super) fn terminate_process(&mut self, n: NodeIx, restart: bool) {
        let generation = self.nodes[n].generation;
        match self.nodes[n].phase {
            Phase::Off => {}
            Phase::Starting | Phase::Unresponsive => {
                self.end_process(n);
                if restart {
                    self.await_supervisor(n);
                }
            }
            Phase::Up => {
                // A frozen process handles SIGTERM only when it resumes. Stopping its instance still kills it.
                if self.own_state(n) != NodeState::ShuttingDown && !self.nodes[n].frozen {
                    self.enter(n, NodeState::ShuttingDown);
                }
                if let Some(p) = &mut self.nodes[n].process {
                    p.terminating = Some(restart);
                }
                let delay = self.random.lifecycle.millis(300, 600);
                self.schedule(delay, Event::ProcessEnds { n, generation, restart });
            }
        }
    }

    pub(super) fn process_ends(&mut self, n: NodeIx, generation: u64, restart: bool) {
        if self.nodes[n].generation == generation && !self.nodes[n].frozen {
            self.end_process(n);
            if restart {
                self.await_supervisor(n);
            }
        }
    }

    /// Ends a process immediately and closes its connections.
    pub(super) fn end_process(&mut self, n: NodeIx) {
        if self.nodes[n].phase == Phase::Off {
            return;
        }

        self.leave_leadership(n);
        let node = &mut self.nodes[n];
        node.phase = Phase::Off;
        node.generation += 1;
        node.frozen = false;
        node.deferred.clear();
        node.unwritten.clear();
        node.process = None;

        self.interrupt_scavenge(n);
        self.close_connections_of(n);
        self.end_writes_of(n);
        self.touch();
    }

    fn await_supervisor(&mut self, n: NodeIx) {
        let generation = self.nodes[n].generation;
        let delay = self.random.lifecycle.millis(950, 1100);
        self.schedule(delay, Event::ProcessStarts { n, generation });
    }

    pub(super) fn supervise(&mut self, n: NodeIx, generation: u64) {
        let node = &self.nodes[n];
        if node.generation == generation && node.phase == Phase::Off && node.machine.state == InstanceState::Running {
            let boot = self.process_boot();
            self.start_process(n, boot);
        }
    }

    /// Shuts down a node's process as `/admin/shutdown` or SIGTERM does. It exits with code 0 and is not restarted.
    pub fn shutdown(&mut self, n: NodeIx) {
        self.terminate_process(n, false);
    }

    /// Kills the process of a node (SIGKILL); its supervisor starts it again after a second.
    pub fn kill(&mut self, n: NodeIx) {
        if self.nodes[n].phase != Phase::Off {
            self.end_process(n);
            self.await_supervisor(n);
        }
    }

    /// Reboots a node as `shutdown -r` does. The instance stays `running`, and the new process responds after `outage`.
    pub fn restart_from_inside(&mut self, n: NodeIx, outage: Duration) {
        if self.nodes[n].machine.state == InstanceState::Running {
            self.end_process(n);
            self.nodes[n].machine.reboots += 1;
            if self.loses_its_volume(n) {
                self.unmount(n);
            }
            self.start_process(n, outage);
        }
    }

    /// Installs another server version on a node. Its next process reports that version in gossip, but behaves the
    /// same.
    pub fn install(&mut self, n: NodeIx, version: &str) {
        self.nodes[n].installed = version.to_owned();
    }

    /// Makes a node's next process rebuild its whole index before it joins the cluster.
    pub fn rebuild_index(&mut self, n: NodeIx, takes: Duration) {
        self.nodes[n].index_rebuild = Some(takes);
    }

    /// Freezes a node's process (SIGSTOP). It stops responding, but its connections stay open.
    pub fn freeze(&mut self, n: NodeIx) {
        let node = &mut self.nodes[n];
        if node.phase == Phase::Up && !node.frozen {
            node.frozen = true;
            self.miss_heartbeats(n);
            self.touch();
        }
    }

    /// Makes a node's volume hang. A replica stops acknowledging and a leader stops accepting writes, but both keep
    /// responding and gossiping. The hang survives a process restart and ends when the instance stops.
    pub fn hang_volume(&mut self, n: NodeIx) {
        if self.nodes[n].machine.state == InstanceState::Running {
            self.nodes[n].volume_hangs = true;
        }
    }

    /// Makes a node's volume slow: it hangs, but flushes all pending writes once per `every`.
    pub fn crawl_volume(&mut self, n: NodeIx, every: Duration) {
        self.hang_volume(n);
        self.schedule(every, Event::VolumeWrites { n, every });
    }

    /// Ends a volume hang and flushes all pending writes.
    pub fn free_volume(&mut self, n: NodeIx) {
        self.nodes[n].volume_hangs = false;
        for event in std::mem::take(&mut self.nodes[n].unwritten) {
            self.schedule(Duration::ZERO, event);
        }
    }

    /// Flushes the pending writes of a slow volume and schedules the next flush.
    pub(super) fn volume_writes(&mut self, n: NodeIx, every: Duration) {
        if !self.nodes[n].volume_hangs {
            return;
        }

        self.nodes[n].volume_hangs = false;
        for event in std::mem::take(&mut self.nodes[n].unwritten) {
            self.dispatch(event);
        }
        self.nodes[n].volume_hangs = true;
        self.schedule(every, Event::VolumeWrites { n, every });
    }

    /// Resumes a frozen process (SIGCONT), which immediately handles all deferred events.
    pub fn unfreeze(&mut self, n: NodeIx) {
        let node = &mut self.nodes[n];
        if node.frozen {
            node.frozen = false;
            for event in std::mem::take(&mut node.deferred) {
                self.schedule(Duration::ZERO, event);
            }
            if let Some(restart) = self.nodes[n].process.as_ref().and_then(|p| p.terminating) {
                self.terminate_process(n, restart);
            }
            self.touch();
        }
    }

    /// Returns whether the instance is running but its process is absent or unresponsive, and so needs intervention.
    /// This is also true briefly between an exit and a restart by the supervisor.
    pub fn is_stuck(&self, n: NodeIx) -> bool {
        let node = &self.nodes[n];
        node.machine.state == InstanceState::Running && matches!(node.phase, Phase::Off | Phase::Unresponsive)
    }

    /// Sets a process's in-memory election priority. A read-only replica ignores it.
    pub fn set_priority(&mut self, n: NodeIx, priority: i32) {
        if self.nodes[n].voter
            && let Some(p) = &mut self.nodes[n].process
        {
            p.priority = priority;
            self.touch();
        }
    }

    /// Changes a process's state, and updates its liveness, pending writes and gossip entry to match.
    pub(super) fn enter(&mut self, n: NodeIx, state: NodeState) {
        let Some(p) = &mut self.nodes[n].process else { return };
        if p.state == state {
            return;
        }

        let before = p.state;
        p.state = state;
        match state {
            NodeState::Follower | NodeState::ReadOnlyReplica | NodeState::Leader => p.live = true,
            NodeState::ShuttingDown => p.live = false,
            NodeState::Initializing
            | NodeState::DiscoverLeader
            | NodeState::Unknown
            | NodeState::PreReplica
            | NodeState::CatchingUp
            | NodeState::Clone
            | NodeState::PreLeader
            | NodeState::Manager
            | NodeState::Shutdown
            | NodeState::ReadOnlyLeaderless
            | NodeState::PreReadOnlyReplica
            | NodeState::ResigningLeader
            | NodeState::Unrecognized => {}
        }

        if before == NodeState::Leader {
            self.cancel_writes(n);
        }
        if matches!(state, NodeState::Leader | NodeState::Follower) {
            self.report_interrupted_scavenges(n);
        }
        self.refresh(n);
        self.touch();
    }

    /// Whether the server is of this version or a later one.
    pub(super) fn version_at_least(&self, major: u32, minor: u32) -> bool {
        super::license::is_at_least(&self.config.version, major, minor)
    }
}
