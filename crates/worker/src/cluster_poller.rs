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
use crate::domain::cluster::View;
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::instance::{Instance, InstanceState};
use crate::domain::membership::Gossip;
use crate::domain::time::Moment;
use crate::ports::{Clock, ClusterAdmin, Fleet, FleetError, NodeError, Wanted};
use crate::update::event::{PlannedMember, Role};
use crate::update::limits::NODE_CALL_TIMEOUT;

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
        let (voters, region) = (cluster.voters.map(|voters| voters.0), cluster.fleet.region().map(str::to_owned));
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
        let nodes = Vec::from_iter(nodes);
        let names = nodes.iter().map(|&(name, _, instance)| (instance.clone(), name.clone())).collect();
        let configured =
            nodes.into_iter().filter_map(|(name, at, instance)| Some((at.clone()?, (name.clone(), instance.clone()))));
        let mut latest = ClusterPoll::default();
        (latest.voters, latest.region, latest.uses_tls) = (voters, region, admin.uses_tls());
        Self { seeds, configured: configured.collect(), names, admin, latest, polled_at: None }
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
        let (started, wall) = (clock.now(), clock.wall());
        let known = self.latest.nodes.iter().map(|node| &node.address);
        let expected = self.seeds.iter().chain(self.configured.keys()).chain(planned.iter().map(|m| &m.address));
        let first = self.seeds.iter().chain(planned.iter().map(|member| &member.address)).chain(known.clone());
        let planned_voters = planned.iter().filter(|member| member.role != Role::ReadOnlyReplica).count();
        let voters = self.latest.voters.map_or(planned_voters, |voters| voters as usize);
        let Responses { views, responded, tls_errors, timed_out, .. } =
            ask(&*self.admin, first.cloned().collect(), voters, clock).await;
        let entries = || views.iter().flat_map(|view| &view.members);
        let mut addresses: BTreeSet<&Address> = entries().map(|entry| &entry.address).collect();
        if views.is_empty() {
            addresses.extend(known.chain(planned.iter().map(|member| &member.address)));
        }
        if addresses.is_empty() {
            addresses.extend(&self.seeds);
        }
        let is_continuous = self.polled_at.is_some_and(|at| started.since(at) <= CONTINUOUS_WITHIN);
        let node = |address: &Address| {
            let mut node = PolledNode::silent(address.clone());
            let own = views.iter().filter_map(View::own).find(|own| own.address == *address);
            (node.name, node.instance) = self.configured.get(address).cloned().unzip();
            let before = self.latest.nodes.iter().chain(&self.latest.absent).find(|node| node.address == *address);
            let entry = own.or_else(|| entries().find(|entry| entry.address == *address));
            node.is_voter = entry.map(|entry| !entry.is_read_only_replica).or(before.and_then(|node| node.is_voter));
            node.state = own.map(|own| own.state);
            node.version = entry.and_then(|entry| entry.version.clone());
            node.by_peers = peers_report_alive(address, &views);
            node.tls_error = tls_errors.get(address).cloned().filter(|_| own.is_none());
            node.has_timed_out = own.is_none() && timed_out.contains(address);
            if let Some(before) = before.filter(|_| is_continuous && own.is_none()) {
                node.instance_state = before.instance_state;
                node.silent_since = before.silent_since.or(before.state.map(|_| wall));
            }
            node
        };
        let nodes: Vec<PolledNode> = addresses.iter().copied().take(MAX_ADDRESSES).map(node).collect();
        let lacks_voters = !views.is_empty() && nodes.iter().filter(|n| n.is_voter == Some(true)).count() < voters;
        let absent = expected.filter(|at| lacks_voters && !addresses.contains(at) && !responded.contains(at));
        let absent = BTreeSet::from_iter(absent).into_iter().map(node).collect();
        (self.latest.nodes, self.latest.absent) = (nodes, absent);
        self.polled_at = Some(started);
        &self.latest
    }

    /// Asks EC2 about the nodes that did not respond to the latest poll.
    pub async fn describe_silent(&mut self, planned: &[PlannedMember], fleet: &dyn Fleet) -> Result<(), FleetError> {
        self.latest.region = self.latest.region.take().or_else(|| fleet.region().map(str::to_owned));
        let silent = self.latest.nodes.iter_mut().chain(&mut self.latest.absent).filter(|node| node.state.is_none());
        let described = futures::future::join_all(silent.map(|node| async move {
            if let Some(instance) = instance_of(node, planned, fleet).await? {
                node.silent_since = node.silent_since.or_else(|| stopped_at(&instance));
                (node.instance_state, node.instance) = (Some(instance.state), Some(instance.id));
            }
            Ok(())
        }));
        described.await.into_iter().collect()
    }

    /// Names the nodes of the latest poll as a plan would: by the configuration, or else by a unique `Name` tag.
    pub async fn name_nodes(&mut self, fleet: &dyn Fleet) -> Result<(), FleetError> {
        let unnamed: Vec<&mut PolledNode> = self.latest.nodes.iter_mut().filter(|node| node.name.is_none()).collect();
        let instances = futures::future::try_join_all(unnamed.iter().map(|node| instance_of(node, &[], fleet))).await?;
        let is_unique = |tag: &&str| {
            let tags = instances.iter().flatten().filter_map(|instance| instance.name_tag.as_deref());
            !tag.is_empty()
                && tags.chain(self.names.values().map(NodeName::as_str)).filter(|name| name == tag).count() == 1
        };
        for (node, instance) in unnamed.into_iter().zip(&instances) {
            let Some(Instance { id, name_tag, .. }) = instance else { continue };
            node.name = self.names.get(id).cloned().or(name_tag.as_deref().filter(is_unique).map(NodeName::from));
        }
        Ok(())
    }
}

#[derive(Default)]
struct Responses {
    views: Vec<View>,
    responded: BTreeSet<Address>,
    tls_errors: BTreeMap<Address, String>,
    timed_out: BTreeSet<Address>,
    fastest: Option<Duration>,
}

impl Responses {
    /// Whether most voters have responded. There are at least `voters`, and an unknown address may be another.
    fn have_a_majority(&self, asked: &BTreeSet<Address>, voters: usize) -> bool {
        let entries = || self.views.iter().flat_map(|view| &view.members);
        let may_vote = |at: &&Address| !entries().any(|entry| entry.address == **at && entry.is_read_only_replica);
        let own = self.views.iter().filter_map(View::own).map(|own| &own.address);
        let responding = BTreeSet::from_iter(own.filter(may_vote)).len();
        2 * responding > voters.max(responding + asked.difference(&self.responded).filter(may_vote).count())
    }
}

/// Asks each address for its gossip, and then each further member that a response lists.
async fn ask(admin: &dyn ClusterAdmin, mut asked: BTreeSet<Address>, voters: usize, clock: &dyn Clock) -> Responses {
    let gossip = |address: Address| async move { (admin.gossip(&address).await, address) };
    let mut calls: FuturesUnordered<_> = asked.iter().cloned().map(gossip).collect();
    let (mut responses, started) = (Responses::default(), clock.now());
    let mut pending: BTreeMap<Address, Moment> = asked.iter().map(|address| (address.clone(), started)).collect();
    loop {
        let has_a_majority = responses.have_a_majority(&asked, voters);
        let limit = |address: &Address| {
            let is_dead = has_a_majority && peers_report_alive(address, &responses.views) == Some(false);
            let margin = if is_dead { DEAD_TIMEOUT } else { TIMEOUT };
            let expected = admin.connect_time().unwrap_or_default() * CONNECTIONS_PER_RESPONSE;
            responses.fastest.map_or((expected + margin).min(NODE_CALL_TIMEOUT), |fastest| fastest + margin)
        };
        let left = || {
            pending
                .iter()
                .map(|(address, sent)| sent.after(limit(address)).since(clock.now()))
                .max()
                .unwrap_or_default()
        };
        let (response, address) = match timeout(left(), calls.next()).await {
            Ok(Some(next)) => next,
            // A connection has shown the distance meanwhile.
            Err(_) if !left().is_zero() => continue,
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
                responses.views.push(view);
                responses.responded.insert(address);
            }
            Err(error @ NodeError::Tls { .. }) => drop(responses.tls_errors.insert(address, error.to_string())),
            Err(NodeError::TimedOut { .. }) => _ = responses.timed_out.insert(address),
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
    let mut found = match (node.instance.as_ref().or(planned), host.parse()) {
        (Some(id), _) if !id.is_known() => Vec::new(),
        (Some(id), _) => fleet.describe(std::slice::from_ref(id)).await?,
        (None, Ok(ip)) => fleet.find(&Wanted::PrivateIps(vec![ip])).await?,
        (None, Err(_)) => fleet.find(&Wanted::PrivateDns(vec![host.to_ascii_lowercase()])).await?,
    };
    Ok(found.pop().filter(|_| found.is_empty()))
}

/// The time in a transition reason such as `User initiated (2026-01-01 12:00:00 GMT)`.
fn stopped_at(instance: &Instance) -> Option<Timestamp> {
    let reason = instance.transition_reason.as_deref().filter(|_| instance.state != InstanceState::Running)?;
    format!("{}Z", reason.rsplit_once('(')?.1.strip_suffix(" GMT)")?).parse().ok()
}
