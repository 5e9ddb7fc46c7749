//! The faults of the nodes' port.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::cluster::{NodeState, ReplicaSubscription, View};
use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::domain::gossip_calls::{GossipCalls, OwnCalls};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::license::License;
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use esdb_rollout_core::domain::survey_details::NodeOptions;
use esdb_rollout_core::domain::usage::Usage;
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_core::ports::{ClusterAdmin, NodeError};
use tokio::time::sleep;

use super::{CallFault, FaultyPorts, IN_FLIGHT, Mutation};
use crate::bugs::Bug;
use crate::preconditions::Hazard;
use crate::scenario::{FaultKind, Side};

/// The error of a request to which the node has not responded in time.
pub fn timed_out(node: &Address) -> NodeError {
    NodeError::TimedOut { node: node.clone(), after_ms: 3000 }
}

/// Waits for as long as a request takes to time out.
async fn time_out<T>(node: &Address) -> Result<T, NodeError> {
    sleep(Duration::from_secs(3)).await;
    Err(timed_out(node))
}

impl FaultyPorts {
    /// The index of the node with this address.
    pub fn node_at(&self, address: &Address) -> Option<usize> {
        self.shared.cluster.with(|w| (0..w.node_count()).find(|n| w.address(*n) == address))
    }

    fn index_of(&self, node: &Address) -> usize {
        self.node_at(node).expect("a node of the cluster")
    }

    fn is_cut_from(&self, node: &Address) -> bool {
        self.process.is_cut(Side::Nodes) || self.shared.checker(|c| c.is_unreachable_at(node))
    }

    async fn node_call(&self, node: &Address, call: Call) -> Result<(), NodeError> {
        let admin = self.admin.clone();
        let sent = call.clone();
        let effect = move || {
            let admin = admin.clone();
            let call = sent.clone();
            async move {
                match call {
                    Call::SetPriority { address, priority } => admin.set_priority(&address, priority).await,
                    Call::Resign { address } => admin.resign(&address).await,
                    Call::StopInstance { .. }
                    | Call::ModifyType { .. }
                    | Call::StartInstance { .. }
                    | Call::RebootInstance { .. }
                    | Call::Tag { .. }
                    | Call::Untag { .. } => Ok(()),
                }
            }
        };
        self.mutating_node_request(node, Mutation::Call(call), effect).await
    }

    /// Sends a mutating request to a node.
    async fn mutating_node_request<T: Send + 'static, F: Future<Output = Result<T, NodeError>> + Send + 'static>(
        &self,
        node: &Address,
        call: Mutation,
        effect: impl Fn() -> F + Send + 'static,
    ) -> Result<T, NodeError> {
        let http_error = |status| Err(NodeError::Status { node: node.clone(), what: "the call".into(), status });
        let refusal = |fault| match fault {
            FaultKind::Unauthorized => http_error(401),
            FaultKind::Permanent => http_error(404),
            FaultKind::ErrorAfterEffect | FaultKind::ErrorWithoutEffect => http_error(500),
            _ => http_error(503),
        };

        let draw_fault = |ports: &Self| {
            if ports.is_cut_from(node) {
                return CallFault::Refused(Err(timed_out(node)));
            }
            if ports.chance(|wire| wire.node_call_refused) {
                let status = ports.draw(|r| r.pick(&[401, 404, 500, 503])).expect("the list is not empty");
                return CallFault::Refused(http_error(status));
            }
            if let Some(after) = ports.chance_of_delay(|wire| wire.node_call_response_lost, 1, 2900) {
                return CallFault::ResponseLost(Err(timed_out(node)), after);
            }
            CallFault::None
        };

        self.mutating_call(call, effect, refusal, draw_fault).await
    }

    /// Sends a request to a node. It may be lost, and its response may be slow.
    async fn node_request<T>(
        &self,
        node: &Address,
        request: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        if self.is_cut_from(node) || self.chance(|wire| wire.node_lost) {
            return time_out(node).await;
        }

        let answer = request.await;
        if let Some(after) = self.chance_of_delay(|wire| wire.node_slow, 1, 2900) {
            sleep(after).await;
        }
        self.deliver(answer).await
    }

    /// Like [`Self::node_request`], but draws no faults in a scenario without workloads, where they have no effect.
    async fn workload_request<T>(
        &self,
        node: &Address,
        request: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        if self.shared.cluster.with(|w| w.has_subscription_groups()) {
            self.node_request(node, request).await
        } else {
            request.await
        }
    }
}

#[async_trait]
impl ClusterAdmin for FaultyPorts {
    async fn gossip(&self, n: &Address) -> Result<View, NodeError> {
        Ok(self.gossip_with_placeholders(n).await?.view)
    }

    async fn gossip_with_placeholders(&self, n: &Address) -> Result<Gossip, NodeError> {
        let gossip = self.node_request(n, self.admin.gossip_with_placeholders(n)).await;
        let answer = gossip.clone().map(|gossip| gossip.view);
        let mut answer = match self.shared.bug {
            Some(bug) => bug.gossip(self, n, answer).await,
            None => answer,
        };

        // Show a random other member as a leader.
        if let Ok(view) = &mut answer
            && self.chance(|wire| wire.view_contradicts)
            && let Some(at) = self.draw(|r| r.pick(&(0..view.members.len()).collect::<Vec<_>>()))
            && view.members[at].address != view.server
        {
            view.members[at].state = NodeState::Leader;
        }

        let mut altered = Gossip::from(answer?);
        altered.placeholders = gossip.map(|gossip| gossip.placeholders).unwrap_or_default();
        Ok(altered)
    }

    async fn live(&self, n: &Address) -> Result<bool, NodeError> {
        let answer = self.node_request(n, self.admin.live(n)).await;
        if answer.is_err() && self.shared.bug.is_some_and(|bug| bug.reports_as_live(self, n)) {
            Ok(true)
        } else {
            answer
        }
    }

    fn node_time(&self) -> Option<jiff::Timestamp> {
        if self.shared.bug == Some(Bug::TrustsItsClock) { None } else { self.admin.node_time() }
    }

    async fn cluster_size(&self, n: &Address) -> Result<Option<u32>, NodeError> {
        let answer = self.node_request(n, self.admin.cluster_size(n)).await;
        let (index, voters) =
            self.shared.cluster.with(|w| ((0..w.node_count()).find(|i| w.address(*i) == n), w.config().voters));

        // This response is never lost, because the checker can require a worker to act only on one that it received.
        if let Some(index) = index
            && self.shared.noticed_since(Hazard::ClusterSize(index), Bug::ReadsClusterSizeOnce).is_some()
        {
            return Ok(Some(voters as u32 + 2));
        }

        match self.shared.bug {
            Some(bug) => bug.cluster_size(self, n, answer).await,
            None => answer,
        }
    }

    async fn projections(&self, n: &Address) -> Result<BTreeMap<String, String>, NodeError> {
        self.workload_request(n, self.admin.projections(n)).await
    }

    async fn subscription_groups(&self, n: &Address) -> Result<BTreeMap<String, u32>, NodeError> {
        let mut groups = self.workload_request(n, self.admin.subscription_groups(n)).await?;
        match self.shared.bug {
            Some(Bug::CountsGroupsAsConsumers) => groups.values_mut().for_each(|count| *count = 1),
            Some(Bug::OverlooksResubscriptions) if groups["orders::billing"] == 0 => groups.clear(),
            _ => {}
        }
        Ok(groups)
    }

    async fn options(&self, n: &Address) -> Result<Option<NodeOptions>, NodeError> {
        self.node_request(n, self.admin.options(n)).await
    }

    async fn auto_scavenge(&self, n: &Address) -> Result<Option<AutoScavenge>, NodeError> {
        self.node_request(n, self.admin.auto_scavenge(n)).await
    }

    async fn replication(&self, n: &Address) -> Result<Vec<ReplicaSubscription>, NodeError> {
        let mut answer = self.node_request(n, self.admin.replication(n)).await;
        if let (Some(bug), Ok(sent)) = (self.shared.bug, &mut answer) {
            bug.replication(sent);
        }
        answer
    }

    async fn scavenge(&self, n: &Address) -> Result<Option<String>, NodeError> {
        let running = self.node_request(n, self.admin.scavenge(n)).await?;
        Ok(if self.shared.bug == Some(Bug::LosesTheScavenge) { None } else { running })
    }

    async fn start_scavenge(&self, n: &Address, how: &Scavenge, sync_only: bool) -> Result<String, NodeError> {
        let index = self.index_of(n);
        let admin = self.admin.clone();
        let node = n.clone();
        let how = *how;
        let shared = self.shared.clone();
        let sync_only = sync_only || self.shared.bug == Some(Bug::CreatesNoScavengePoint);
        let effect = move || {
            let admin = admin.clone();
            let node = node.clone();
            let shared = shared.clone();
            async move {
                let id = admin.start_scavenge(&node, &how, sync_only).await?;
                shared.observe(|checker, world| checker.scavenge_begins(world, index, &id));
                Ok(id)
            }
        };

        let id = self.mutating_node_request(n, Mutation::StartScavenge(index), effect).await?;
        self.shared.checker(|c| c.scavenge_acknowledged(&id));
        Ok(id)
    }

    async fn stop_scavenge(&self, n: &Address, id: &str) -> Result<(), NodeError> {
        let planned = self.before_action(&format!("stop the scavenge of {n}")).await;
        let me = self.process.incarnation;
        let index = self.index_of(n);
        self.shared.observe(|checker, world| checker.stops_scavenge(world.now(), me, index, id));

        if planned == Some(FaultKind::CrashDuring) {
            let admin = self.admin.clone();
            let node = n.clone();
            let id = id.to_owned();
            tokio::spawn(async move {
                sleep(IN_FLIGHT).await;
                admin.stop_scavenge(&node, &id).await
            });
        }

        self.crash_point(FaultKind::CrashDuring, planned).await;
        let answer = self.node_request(n, self.admin.stop_scavenge(n, id)).await;
        self.crash_point(FaultKind::CrashAfter, planned).await;
        answer
    }

    async fn last_scavenge(&self, n: &Address) -> Result<Option<LastScavenge>, NodeError> {
        self.node_request(n, self.admin.last_scavenge(n)).await
    }

    async fn scavenged(&self, n: &Address, id: &str) -> Result<Option<Scavenged>, NodeError> {
        self.node_request(n, self.admin.scavenged(n, id)).await
    }

    /// No loss or extra delay is injected here: the checker can require a worker to act only on a response that it
    /// received.
    async fn process_start(&self, n: &Address) -> Result<Option<jiff::Timestamp>, NodeError> {
        if self.is_cut_from(n) {
            return time_out(n).await;
        }

        let answer = self.admin.process_start(n).await;
        let began = self.deliver(answer).await?;
        Ok(if self.shared.bug == Some(Bug::OverlooksARestart) { None } else { began })
    }

    /// No loss or extra delay is injected here, as in `process_start`.
    async fn disk(&self, n: &Address) -> Result<Option<Disk>, NodeError> {
        if self.is_cut_from(n) {
            return time_out(n).await;
        }

        let answer = self.admin.disk(n).await;
        let disk = self.deliver(answer).await?;
        Ok(if self.shared.bug == Some(Bug::OverlooksLostData) { None } else { disk })
    }

    async fn usage(&self, n: &Address) -> Result<Option<Usage>, NodeError> {
        self.deliver(self.admin.usage(n).await).await
    }

    async fn license(&self, n: &Address) -> Result<License, NodeError> {
        if self.is_cut_from(n) {
            return time_out(n).await;
        }

        let answer = self.admin.license(n).await;
        Ok(match (self.deliver(answer).await?, self.shared.bug) {
            (_, Some(Bug::OverlooksALostLicense)) | (License::Temporary, Some(Bug::TrustsATemporaryLicense)) => {
                License::Validated
            }
            (license, _) => license,
        })
    }

    async fn gossip_calls(&self, n: &Address) -> Result<Option<GossipCalls>, NodeError> {
        if self.is_cut_from(n) {
            return time_out(n).await;
        }

        let answer = self.admin.gossip_calls(n).await;
        let Some(mut calls) = self.deliver(answer).await? else { return Ok(None) };
        if self.shared.bug == Some(Bug::OverlooksDeniedPeers) {
            calls.has_accepted = true;
        }
        if self.shared.bug == Some(Bug::OverlooksADeniedNode) {
            calls.own = OwnCalls::Uncounted;
        }
        Ok(Some(calls))
    }

    async fn set_priority(&self, n: &Address, priority: i32) -> Result<(), NodeError> {
        let call = Call::SetPriority { address: n.clone(), priority };
        match self.shared.bug {
            Some(bug) if bug.forgets(&call) => Ok(()),
            Some(_) | None => self.node_call(n, call).await,
        }
    }

    async fn resign(&self, n: &Address) -> Result<(), NodeError> {
        self.node_call(n, Call::Resign { address: n.clone() }).await
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, NodeError> {
        self.admin.resolve(host).await
    }
}
