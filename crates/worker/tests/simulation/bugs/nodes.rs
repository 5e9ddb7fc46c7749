//! Bugs in what a worker learns from the nodes.

use esdb_rollout_core::domain::cluster::{NodeState, ReplicaSubscription, View};
use esdb_rollout_core::domain::ids::{Address, ProcessId};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::ports::NodeError;
use esdb_rollout_sim::world::{Spelling, World};
use uuid::Uuid;

use super::Bug;
use crate::ports::{FaultyPorts, timed_out};

impl Bug {
    /// Alters the gossip that a node responds with.
    pub async fn gossip(
        self,
        ports: &FaultyPorts,
        node: &Address,
        answer: Result<View, NodeError>,
    ) -> Result<View, NodeError> {
        match self {
            Bug::SucceedsBesideADownMember if ports.process.is_session => {
                Ok(View { server: node.clone(), ..ports.shared.cluster.with(|w| w.view(0)) })
            }
            Bug::IgnoresThePeers => answer.map(|mut view| {
                for member in &mut view.members {
                    member.is_alive &= !ports.shared.checker(|c| c.is_unreachable_at(&member.address));
                }
                view
            }),
            Bug::SkipsLeaderCheck => answer.map(|mut view| {
                let leader = view.members.iter().position(|m| m.is_alive && m.state == NodeState::Leader);
                let follower = view.members.iter().rposition(|m| m.is_alive && m.state == NodeState::Follower);
                if let (Some(leader), Some(follower)) = (leader, follower) {
                    view.members[leader].state = NodeState::Follower;
                    view.members[follower].state = NodeState::Leader;
                }
                view
            }),
            Bug::SkipsQuorumCheck | Bug::TreatsBootingAsServing => self.invent_response(ports, node, answer),
            Bug::TrustsHealthLive | Bug::OverlooksALaggingVoter => self.hide_lag(ports, node, answer).await,
            // Report the requested priority, as a product that does not verify it would assume.
            Bug::ForgetsThePriority => answer.map(|mut view| {
                let wanted = ports.shared.checker(|c| c.wanted_priorities());
                for m in &mut view.members {
                    if let Some(0) = wanted.get(&m.address.to_string()) {
                        m.priority = 0;
                    }
                }
                view
            }),
            Bug::ResignsWithoutPriority => answer.map(|mut view| {
                let wanted = ports.shared.checker(|c| c.wanted_priorities());
                for m in &mut view.members {
                    if let Some(priority) = wanted.get(&m.address.to_string()) {
                        m.priority = *priority;
                    }
                }
                view
            }),
            // Real gossip drops dead members after half an hour. Drop them immediately.
            Bug::CountsVotersFromGossip => answer.map(|mut view| {
                view.members.retain(|m| m.is_alive);
                view
            }),
            Bug::OverlooksAnUpgrade => answer.map(|mut view| {
                let first = ports.shared.cluster.with(|w| w.config().version.clone());
                view.members.iter_mut().for_each(|m| m.version = Some(first.clone()));
                view
            }),
            Bug::OverlooksAnOutage => answer.map(|mut view| {
                let first = ports.shared.cluster.with(|w| w.address(0).clone());
                view.members.iter_mut().filter(|m| m.address == first).for_each(|m| m.is_alive = true);
                view
            }),
            Bug::RebootsAResponsiveNode | Bug::InventsAnOutage => self.hide_node(ports, node, answer),
            Bug::TakesAnAliasForAMember => answer.map(|mut view| {
                let mut alias = view.members[0].clone();
                alias.address = ports.shared.cluster.with(|w| w.spelt(0, Spelling::Name));
                alias.process = ProcessId(Uuid::from_u128(1));
                view.members.push(alias);
                view
            }),
            Bug::OverlooksPriorities => answer.map(|mut view| {
                view.members.iter_mut().for_each(|member| member.priority = member.priority.min(0));
                view
            }),
            Bug::OverlooksLostData => hide_until_refilled(ports, node, answer?),
            _ => answer,
        }
    }

    /// Answers for an unresponsive node with its last view, as a follower that has caught up.
    fn invent_response(
        self,
        ports: &FaultyPorts,
        node: &Address,
        answer: Result<View, NodeError>,
    ) -> Result<View, NodeError> {
        let n = ports.node_at(node);
        let is_ours = n.is_some_and(|n| ports.shared.checker(|c| c.is_ours(n)));
        let is_running =
            || n.is_some_and(|n| ports.shared.cluster.with(|w| w.instance_state(n) == InstanceState::Running));
        let invents = if self == Bug::SkipsQuorumCheck { !is_ours } else { is_ours && is_running() };

        let mut views = ports.views.lock().unwrap();
        let error = match answer {
            Ok(view) => {
                views.insert(node.clone(), view.clone());
                return Ok(view);
            }
            Err(error) => error,
        };
        if !invents {
            return Err(error);
        }
        let Some(mut view) = views.get(node).cloned() else { return Err(error) };

        // The old view must agree with the newest checkpoints and the leader of the other nodes' views.
        let newest = views.values().flat_map(View::own).map(|e| (e.writer, e.last_commit)).max();
        let leader = views.values().filter_map(View::own).find(|e| e.state == NodeState::Leader).cloned();
        let now = ports.shared.cluster.with(|w| w.now());
        for member in &mut view.members {
            if member.address == view.server {
                member.time_stamp = format!("{}", now.as_millis() / 1000);
                member.state = NodeState::Follower;
                if is_ours {
                    member.process = ProcessId(Uuid::new_v5(&member.process.0, b"the next"));
                }
                if let Some((writer, commit)) = newest {
                    member.writer = writer;
                    member.last_commit = commit;
                }
                if let Some(leader) = &leader {
                    member.epoch = leader.epoch;
                    member.epoch_id = leader.epoch_id;
                }
            } else if let Some(leader) = &leader {
                if member.address == leader.address {
                    *member = leader.clone();
                } else if member.state == NodeState::Leader {
                    member.state = NodeState::Follower;
                }
            }
        }
        Ok(view)
    }

    /// Gives a live node the leader's checkpoints.
    async fn hide_lag(
        self,
        ports: &FaultyPorts,
        node: &Address,
        answer: Result<View, NodeError>,
    ) -> Result<View, NodeError> {
        let is_ours = || ports.node_at(node).is_some_and(|n| ports.shared.checker(|c| c.is_ours(n)));
        if self == Bug::OverlooksALaggingVoter && is_ours() {
            return answer;
        }

        let is_live = ports.admin.live(node).await.unwrap_or(false);
        let mut views = ports.views.lock().unwrap();
        let mut view = answer?;
        if view.own().is_some_and(|e| e.state == NodeState::Leader) {
            views.insert(node.clone(), view.clone());
            return Ok(view);
        }

        let newest = views.values().filter_map(View::own).map(|e| (e.writer, e.last_commit)).max();
        if is_live && let Some((writer, commit)) = newest {
            for member in view.members.iter_mut().filter(|member| member.address == view.server) {
                member.writer = writer;
                member.last_commit = commit;
            }
        }
        Ok(view)
    }

    /// Makes a responsive node seem dead, also in the gossip of the other nodes.
    fn hide_node(
        self,
        ports: &FaultyPorts,
        node: &Address,
        answer: Result<View, NodeError>,
    ) -> Result<View, NodeError> {
        let is_hidden = |node: &Address| {
            let n = ports.node_at(node);
            match self {
                Bug::InventsAnOutage => n == Some(0) && ports.shared.cluster.with(|w| w.now().as_secs() > 30),
                _ => n.is_some_and(|n| ports.shared.checker(|c| c.comes_back(n))),
            }
        };
        if is_hidden(node) {
            return Err(timed_out(node));
        }

        let mut view = answer?;
        for member in view.members.iter_mut().filter(|member| is_hidden(&member.address)) {
            member.is_alive = false;
        }
        Ok(view)
    }

    /// Whether an unresponsive node is reported as live.
    pub fn reports_as_live(self, ports: &FaultyPorts, node: &Address) -> bool {
        let is_running = |w: &mut World| {
            let n = (0..w.node_count()).find(|n| w.address(*n) == node);
            n.is_some_and(|n| w.instance_state(n) == InstanceState::Running)
        };
        self == Bug::TreatsBootingAsServing && ports.shared.cluster.with(is_running)
    }

    /// Alters the leader's replication statistics.
    pub fn replication(self, sent: &mut [ReplicaSubscription]) {
        if self == Bug::OverlooksLostData {
            sent.iter_mut().for_each(|to| to.total_bytes_sent = 0);
        }
    }

    /// Alters the `ClusterSize` that a node reports.
    pub async fn cluster_size(
        self,
        ports: &FaultyPorts,
        node: &Address,
        answer: Result<Option<u32>, NodeError>,
    ) -> Result<Option<u32>, NodeError> {
        if self != Bug::CountsVotersFromGossip {
            return answer;
        }

        let view = ports.admin.gossip(node).await?;
        let live_voters = view.members.iter().filter(|m| m.is_alive && !m.is_read_only_replica).count();
        Ok(u32::try_from(live_voters).ok())
    }
}

/// Makes a node unresponsive while it has less than nine tenths of the longest log that the worker has seen.
fn hide_until_refilled(ports: &FaultyPorts, node: &Address, view: View) -> Result<View, NodeError> {
    let last_commit = |view: &View| view.own().map_or(0, |own| own.last_commit);
    let mut views = ports.views.lock().unwrap();
    let longest_log = views.values().map(last_commit).max().unwrap_or_default();
    if last_commit(&view) < longest_log / 10 * 9 {
        return Err(timed_out(node));
    }

    views.insert(node.clone(), view.clone());
    Ok(view)
}
