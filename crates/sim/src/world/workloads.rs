//! What runs only on the leader: continuous projections, and the consumers of persistent subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;

use super::state::World;
use crate::model::NodeIx;

/// The consumer of a persistent subscription group. Every election disconnects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    /// The group is unused.
    Absent,
    /// It never resubscribes, like the official clients by default.
    UntilElection,
    /// It resubscribes this long after each election.
    Resubscribes(Duration),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Workloads {
    /// Continuous projections, and whether each runs.
    projections: BTreeMap<String, bool>,
    /// Projections that stop at the next election.
    stopping: BTreeSet<String>,
    /// Whether the next leader has no projections.
    are_projections_lost: bool,
    /// The nodes whose projection subsystem is stuck until their next start.
    pub stuck: BTreeSet<NodeIx>,
    /// Each group's consumer, and from when it is connected.
    groups: BTreeMap<String, (Consumer, Option<Duration>)>,
    are_groups_denied: bool,
}

impl World {
    /// Lists a continuous projection as running in the statistics. If `stops` is set, it stops at the next election.
    pub fn run_projection(&mut self, name: &str, stops: bool) {
        self.workloads.projections.insert(name.to_owned(), true);
        if stops {
            self.workloads.stopping.insert(name.to_owned());
        }
    }

    /// Makes every later leader list no projection, as with `RunProjections: None`.
    pub fn lose_projections_at_next_election(&mut self) {
        self.workloads.are_projections_lost = true;
    }

    /// Leaves a node's projections stuck until it restarts, as a resignation can. If it leads, none runs.
    pub fn stick_projections(&mut self, n: NodeIx) {
        self.workloads.stuck.insert(n);
    }

    pub fn has_stuck_projections(&self, n: NodeIx) -> bool {
        self.workloads.stuck.contains(&n)
    }

    /// Whether a node responds to requests about projections. A follower never does, and neither does a stuck leader.
    pub fn manages_projections(&self, n: NodeIx) -> bool {
        self.own_state(n) == NodeState::Leader && !self.has_stuck_projections(n)
    }

    /// Whether there are any projections.
    pub fn runs_projections(&self) -> bool {
        !self.workloads.projections.is_empty()
    }

    /// Returns the status of each continuous projection. The result is empty unless the node manages them.
    pub fn projections(&self, n: NodeIx) -> BTreeMap<String, String> {
        if !self.manages_projections(n) {
            return BTreeMap::new();
        }

        let status = |is_running: bool| if is_running { "Running" } else { "Stopped" };
        self.workloads
            .projections
            .iter()
            .map(|(name, is_running)| (name.clone(), status(*is_running).to_owned()))
            .collect()
    }

    /// Creates the group `STREAM::GROUP`, or replaces its consumer.
    pub fn set_consumer(&mut self, group: &str, consumer: Consumer) {
        let connected = (consumer != Consumer::Absent).then(|| self.now());
        self.workloads.groups.insert(group.to_owned(), (consumer, connected));
    }

    /// Makes `GET /subscriptions` respond with 401.
    pub fn deny_subscription_groups(&mut self) {
        self.workloads.are_groups_denied = true;
    }

    pub fn has_subscription_groups(&self) -> bool {
        !self.workloads.groups.is_empty()
    }

    /// The number of connections of each group, which every node gets from the leader. `Err`: the HTTP status.
    pub fn subscription_groups(&self) -> Result<BTreeMap<String, u32>, u16> {
        if self.workloads.are_groups_denied {
            return Err(401);
        }
        if self.leader().is_none() {
            return Err(503_u16);
        }

        let connections = |from: &Option<Duration>| u32::from(from.is_some_and(|from| from <= self.now()));
        Ok(self.workloads.groups.iter().map(|(name, (_, from))| (name.clone(), connections(from))).collect())
    }

    /// Applies an election.
    pub(super) fn interrupt_workloads(&mut self) {
        let workloads = &mut self.workloads;
        for name in std::mem::take(&mut workloads.stopping) {
            workloads.projections.insert(name, false);
        }
        if workloads.are_projections_lost {
            workloads.projections.clear();
        }

        for (consumer, connected_from) in workloads.groups.values_mut() {
            *connected_from = match consumer {
                Consumer::Resubscribes(after) => Some(self.now + *after),
                Consumer::Absent | Consumer::UntilElection => None,
            };
        }
    }
}
