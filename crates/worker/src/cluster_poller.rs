//! Polls a cluster's nodes, for `status`, the page, metrics, alerts and the exit code of `apply`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use tokio::time::timeout;

use crate::ClusterHandle;
use crate::domain::availability::{ClusterPoll, PolledNode, peers_report_alive};
use crate::domain::cluster::{MemberEntry, NodeState, View};
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::instance::{Instance, InstanceState};
use crate::domain::membership::Gossip;
use crate::domain::time::Moment;
use crate::event::{PlannedMember, Role};
use crate::lifecycle::limits::NODE_CALL_TIMEOUT;
use crate::ports::{Clock, ClusterAdmin, Fleet, FleetError, NodeError, Wanted};

/// How much longer than the fastest node a poll waits for each of the others. A stopped instance never responds, not even
/// with an error.
const TIMEOUT: Duration = Duration::from_millis(1200);

/// The same for an address that no responding node lists as a live member, once a majority of the voters
/// has responded. A voter that is cut off from its peers lists them all as dead.
const DEAD_TIMEOUT: Duration = Duration::from_millis(250);

/// Until a node has responded, the fastest is expected to take this multiple of a connection's time. A node that requires
/// credentials takes two connections and two requests.
const CONNECTIONS_PER_RESPONSE: u32 = 3;

/// A previous poll that is older than this says nothing about when a node fell silent.
const CONTINUOUS_WITHIN: Duration = Duration::from_secs(10);

/// The most addresses that are polled. No real cluster has this many members.
const MAX_ADDRESSES: usize = 64;

/// Polls one cluster, repeatedly if need be.
pub struct ClusterPoller {
    seeds: Vec<Address>,
    configured: BTreeMap<Address, (NodeName, InstanceId)>,
    /// The configured names, including those of nodes without a configured address.
    names: BTreeMap<InstanceId, NodeName>,
    admin: Arc<dyn ClusterAdmin>,
    latest: ClusterPoll,
    polled_at: Option<Moment>,
}

impl ClusterPoller {
    /// Polls the cluster of a worker.
    pub fn of_handle(cluster: &ClusterHandle) -> Self {
        let nodes = cluster.nodes.iter().map(|(name, node)| (name, &node.address, &node.instance));
        let voters = cluster.voters.map(|voters| voters.0);
        let region = cluster.fleet.region().map(str::to_owned);
        Self::new(cluster.seeds.clone(), nodes, voters, region, cluster.admin.clone())
    }

    /// `nodes` are the names, addresses and instances in the configuration.
    pub fn new<'a>(
        seeds: Vec<Address>,
        nodes: impl Iterator<Item = (&'a NodeName, &'a Option<Address>, &'a InstanceId)>,
        voters: Option<u32>,
        region: Option<String>,
        admin: Arc<dyn ClusterAdmin>,
    ) -> Self {
        let mut names = BTreeMap::new();
        let mut configured = BTreeMap::new();
        for (name, address, instance) in nodes {
            names.insert(instance.clone(), name.clone());
            if let Some(address) = address {
                configured.insert(address.clone(), (name.clone(), instance.clone()));
            }
        }

        let latest = ClusterPoll { voters, region, uses_tls: admin.uses_tls(), ..ClusterPoll::default() };
        Self { seeds, configured, names, admin, latest, polled_at: None }
    }

    /// Replaces the configured number of voters.
    pub(crate) fn set_voters(&mut self, voters: u32) {
        self.latest.voters = Some(voters);
    }

    /// The result of the last poll.
    pub fn latest(&self) -> &ClusterPoll {
        &self.latest
    }

    /// Polls the seeds, the planned members, and every member that their gossip lists.
    pub async fn poll(&mut self, planned: &[PlannedMember], clock: &dyn Clock) -> &ClusterPoll {
        let started = clock.now();
        let wall = clock.wall();
        let planned_addresses = planned.iter().map(|member| &member.address);
        let previous_addresses = self.latest.nodes.iter().map(|node| &node.address);
        let planned_voters = planned.iter().filter(|member| member.role != Role::ReadOnlyReplica).count();
        let voters = self.latest.voters.map_or(planned_voters, |voters| voters as usize);

        let asked_first = self.seeds.iter().chain(planned_addresses.clone()).chain(previous_addresses.clone());
        let mut responses = ask(&*self.admin, asked_first.cloned().collect(), voters, clock).await;

        // The planned members may still respond, as a cluster of their own.
        if responses.seeds_lead_elsewhere(&self.seeds, planned) {
            responses.views.retain(|view| !lists_any(view, planned));
        }

        let mut addresses: BTreeSet<&Address> = responses.entries().map(|entry| &entry.address).collect();
        if responses.views.is_empty() {
            addresses.extend(previous_addresses.chain(planned_addresses.clone()));
        }
        if addresses.is_empty() {
            addresses.extend(&self.seeds);
        }

        let is_continuous = self.polled_at.is_some_and(|at| started.since(at) <= CONTINUOUS_WITHIN);
        let polled_node = |address: &Address| self.polled_node(address, &responses, is_continuous, wall);
        let nodes: Vec<PolledNode> = addresses.iter().copied().take(MAX_ADDRESSES).map(polled_node).collect();

        let listed_voters = nodes.iter().filter(|node| node.is_voter == Some(true)).count();
        let gossip_lacks_voters = !responses.views.is_empty() && listed_voters < voters;
        let absent = if gossip_lacks_voters {
            let expected =
                BTreeSet::from_iter(self.seeds.iter().chain(self.configured.keys()).chain(planned_addresses));
            let is_absent =
                |address: &&Address| !addresses.contains(address) && !responses.responded.contains_key(address);
            expected.into_iter().filter(is_absent).map(polled_node).collect()
        } else {
            Vec::new()
        };

        self.latest.nodes = nodes;
        self.latest.absent = absent;
        self.polled_at = Some(started);
        &self.latest
    }

    /// What the responses of a poll that started at `wall` show about one node. `is_continuous` says that the previous
    /// poll is recent.
    fn polled_node(
        &self,
        address: &Address,
        responses: &Responses,
        is_continuous: bool,
        wall: Timestamp,
    ) -> PolledNode {
        let own_entry = responses.own_entries().find(|entry| entry.address == *address);
        let entry = own_entry.or_else(|| responses.entries().find(|entry| entry.address == *address));
        let previous = self.latest.nodes.iter().chain(&self.latest.absent).find(|node| node.address == *address);

        let mut node = PolledNode::silent(address.clone());
        if let Some((name, instance)) = self.configured.get(address) {
            node.name = Some(name.clone());
            node.instance = Some(instance.clone());
        }
        if let Some(entry) = entry {
            node.is_voter = Some(!entry.is_read_only_replica);
            node.version.clone_from(&entry.version);
        } else if let Some(previous) = previous {
            node.is_voter = previous.is_voter;
        }
        node.by_peers = peers_report_alive(address, &responses.views);

        if let Some(own_entry) = own_entry {
            node.state = Some(own_entry.state);
            node.process = Some(own_entry.process);
            return node;
        }

        node.tls_error = responses.tls_errors.get(address).cloned();
        node.has_timed_out = responses.timed_out.contains(address);
        if is_continuous && let Some(previous) = previous {
            let was_responding = previous.state.is_some();
            node.instance_state = previous.instance_state;
            node.silent_since = previous.silent_since.or(was_responding.then_some(wall));
        }
        node
    }

    /// Asks EC2 about the nodes that did not respond to the latest poll.
    pub async fn describe_silent(&mut self, planned: &[PlannedMember], fleet: &dyn Fleet) -> Result<(), FleetError> {
        if self.latest.region.is_none() {
            self.latest.region = fleet.region().map(str::to_owned);
        }

        let silent = self.latest.nodes.iter_mut().chain(&mut self.latest.absent).filter(|node| node.state.is_none());
        let described = futures::future::join_all(silent.map(|node| async move {
            if let Some(instance) = instance_of(node, planned, fleet).await? {
                node.silent_since = node.silent_since.or_else(|| stopped_at(&instance));
                node.instance_state = Some(instance.state);
                node.instance = Some(instance.id);
            }
            Ok(())
        }));
        described.await.into_iter().collect()
    }

    /// Names the nodes of the latest poll as a plan would: by the configuration, or else by a unique `Name` tag.
    pub async fn name_nodes(&mut self, fleet: &dyn Fleet) -> Result<(), FleetError> {
        let unnamed: Vec<&mut PolledNode> = self.latest.nodes.iter_mut().filter(|node| node.name.is_none()).collect();
        let instances = futures::future::try_join_all(unnamed.iter().map(|node| instance_of(node, &[], fleet))).await?;

        let cluster: Vec<&Instance> = instances.iter().flatten().collect();
        for (node, instance) in unnamed.into_iter().zip(&instances) {
            node.name = instance.as_ref().and_then(|instance| instance.node_name(&self.names, &cluster));
        }
        Ok(())
    }
}

#[derive(Default)]
struct Responses {
    views: Vec<View>,
    /// The view of each address that has responded.
    responded: BTreeMap<Address, View>,
    tls_errors: BTreeMap<Address, String>,
    timed_out: BTreeSet<Address>,
    fastest: Option<Duration>,
}

impl Responses {
    /// Every entry of every view.
    fn entries(&self) -> impl Iterator<Item = &MemberEntry> {
        self.views.iter().flat_map(|view| &view.members)
    }

    /// The entry that each responding node has for itself.
    fn own_entries(&self) -> impl Iterator<Item = &MemberEntry> {
        self.views.iter().filter_map(View::own)
    }

    /// Whether the seeds report a leader, and none of the planned members. A node that is still joining has no leader.
    fn seeds_lead_elsewhere(&self, seeds: &[Address], planned: &[PlannedMember]) -> bool {
        let views = || seeds.iter().filter_map(|seed| self.responded.get(seed));
        let has_a_leader = views().flat_map(|view| &view.members).any(|entry| entry.state == NodeState::Leader);
        !planned.is_empty() && has_a_leader && !views().any(|view| lists_any(view, planned))
    }

    /// Whether most voters have responded. There are at least `voters`, and an unknown address may be another.
    fn have_a_majority(&self, asked: &BTreeSet<Address>, voters: usize) -> bool {
        let may_vote =
            |address: &&Address| !self.entries().any(|entry| entry.address == **address && entry.is_read_only_replica);
        let responding = BTreeSet::from_iter(self.own_entries().map(|entry| &entry.address).filter(may_vote)).len();
        let unresponsive =
            asked.iter().filter(|address| !self.responded.contains_key(address)).filter(may_vote).count();
        2 * responding > voters.max(responding + unresponsive)
    }

    /// How long to wait for an address, from when it was asked.
    fn time_limit(&self, address: &Address, has_a_majority: bool, admin: &dyn ClusterAdmin) -> Duration {
        let is_dead = has_a_majority && peers_report_alive(address, &self.views) == Some(false);
        let margin = if is_dead { DEAD_TIMEOUT } else { TIMEOUT };
        let expected = admin.connect_time().unwrap_or_default() * CONNECTIONS_PER_RESPONSE;
        match self.fastest {
            Some(fastest) => fastest + margin,
            None => (expected + margin).min(NODE_CALL_TIMEOUT),
        }
    }
}

fn lists_any(view: &View, planned: &[PlannedMember]) -> bool {
    view.members.iter().any(|entry| planned.iter().any(|member| member.address == entry.address))
}

/// Asks each address for its gossip, and then each further member that a response lists.
async fn ask(admin: &dyn ClusterAdmin, mut asked: BTreeSet<Address>, voters: usize, clock: &dyn Clock) -> Responses {
    let gossip = |address: Address| async move { (admin.gossip(&address).await, address) };
    let mut calls: FuturesUnordered<_> = asked.iter().cloned().map(gossip).collect();
    let mut responses = Responses::default();
    let started = clock.now();
    let mut pending: BTreeMap<Address, Moment> = asked.iter().map(|address| (address.clone(), started)).collect();

    loop {
        let has_a_majority = responses.have_a_majority(&asked, voters);
        let time_left = || {
            let deadlines =
                pending.iter().map(|(address, sent)| sent.after(responses.time_limit(address, has_a_majority, admin)));
            deadlines.map(|deadline| deadline.since(clock.now())).max().unwrap_or_default()
        };
        let (response, address) = match timeout(time_left(), calls.next()).await {
            Ok(Some(next)) => next,
            // A connection has shown the distance meanwhile.
            Err(_) if !time_left().is_zero() => continue,
            Ok(None) | Err(_) => {
                responses.timed_out.extend(pending.into_keys());
                return responses;
            }
        };

        pending.remove(&address);
        match response {
            Ok(view) => {
                let view = Gossip::from(view).view;
                for member in &view.members {
                    if asked.len() < MAX_ADDRESSES && asked.insert(member.address.clone()) {
                        pending.insert(member.address.clone(), clock.now());
                        calls.push(gossip(member.address.clone()));
                    }
                }
                responses.fastest.get_or_insert(clock.now().since(started));
                responses.views.push(view.clone());
                responses.responded.insert(address, view);
            }
            Err(error @ NodeError::Tls { .. }) => {
                responses.tls_errors.insert(address, error.to_string());
            }
            Err(NodeError::TimedOut { .. }) => {
                responses.timed_out.insert(address);
            }
            Err(error) => tracing::debug!(%address, %error, "the node does not respond"),
        }
    }
}

/// A node's instance: the configured or planned one, or else the only one that has its private address.
async fn instance_of(
    node: &PolledNode,
    planned: &[PlannedMember],
    fleet: &dyn Fleet,
) -> Result<Option<Instance>, FleetError> {
    let planned = planned.iter().find(|member| member.address == node.address).map(|member| &member.instance);
    let host = node.address.bare_host();

    let mut candidates = match (node.instance.as_ref().or(planned), host.parse()) {
        (Some(id), _) if !id.is_known() => Vec::new(),
        (Some(id), _) => fleet.describe(std::slice::from_ref(id)).await?,
        (None, Ok(ip)) => fleet.find(&Wanted::PrivateIps(vec![ip])).await?,
        (None, Err(_)) => fleet.find(&Wanted::PrivateDns(vec![host.to_ascii_lowercase()])).await?,
    };
    if candidates.len() == 1 { Ok(candidates.pop()) } else { Ok(None) }
}

/// The time in a transition reason such as `User initiated (2026-01-01 12:00:00 GMT)`.
fn stopped_at(instance: &Instance) -> Option<Timestamp> {
    if instance.state == InstanceState::Running {
        return None;
    }

    let reason = instance.transition_reason.as_deref()?;
    let (_, in_brackets) = reason.rsplit_once('(')?;
    let time = in_brackets.strip_suffix(" GMT)")?;
    format!("{time}Z").parse().ok()
}
