//! Finds the nodes that gossip no longer lists. It drops a dead member after half an hour (the server's
//! `DeadMemberRemovalPeriodSec`), or when the other members restart.

use std::collections::BTreeMap;

use super::earlier::EarlierPlans;
use super::nodes::Unresponsive;
use super::{Resolved, resolve};
use crate::domain::ids::{Address, NodeName};
use crate::domain::instance::Instance;
use crate::domain::membership::{Membership, MissingNode};
use crate::ports::{FleetError, NodeError, Wanted};
use crate::update::event::Role;
use crate::update::observed::SurveyedMember;
use crate::{ClusterHandle, NodeMapping};

/// Identifies the voter that gossip lacks: the only node with a known instance that is absent and does not respond.
/// An earlier plan can rule out a replica. Adds the voter to `unresponsive`.
pub(super) async fn dropped_voter(
    cluster: &ClusterHandle,
    membership: &Membership,
    earlier: &EarlierPlans,
    unresponsive: &mut Unresponsive,
) -> Option<(NodeName, NodeMapping)> {
    let mut known = cluster.nodes.clone();
    for voter in &earlier.superseded_voters {
        let (instance, address) = (voter.instance.clone(), Some(voter.address.clone()));
        // The configuration takes precedence, unless it only names the node.
        let only_names_it = |node: &NodeMapping| node.address.is_none() && node.instance == instance;
        if known.values().all(|node| node.address != address) && known.get(&voter.node).is_none_or(only_names_it) {
            known.insert(voter.node.clone(), NodeMapping { instance, address, address_translated: false });
        }
    }
    let mut absent = Vec::new();
    for (name, node) in known {
        let Some(address) = node.address.clone().filter(|at| membership.member(at).is_none()) else { continue };
        if earlier.member(&address).is_some_and(|m| m.role == Role::ReadOnlyReplica && m.instance == node.instance) {
            continue;
        }
        let error = match unresponsive.get(&address) {
            Some(error) => Some(error.clone()),
            None => cluster.admin.gossip(&address).await.err(),
        };
        // Any response, even an error, comes from a process that is no member.
        let error = error.filter(|error| !matches!(error, NodeError::Status { .. } | NodeError::Tls { .. }));
        absent.extend(error.map(|error| ((name, node), address, error)));
    }
    let (voter, address, error) = absent.pop().filter(|_| absent.is_empty())?;
    unresponsive.insert(address, error);
    Some(voter)
}

/// Lists the configured seeds and nodes that are no members, which the update would otherwise omit without a word.
pub(super) async fn missing_nodes(
    cluster: &ClusterHandle,
    members: &Resolved,
    unresponsive: Unresponsive,
    surveyed: &BTreeMap<NodeName, SurveyedMember>,
) -> Result<Vec<MissingNode>, FleetError> {
    let mut missing: Vec<MissingNode> = Vec::new();
    for (name, node) in &cluster.nodes {
        let is_member = match &node.address {
            Some(address) => members.contains_key(address),
            None => surveyed.values().any(|member| member.instance.id == node.instance),
        };
        if !is_member {
            let instance = cluster.fleet.describe(std::slice::from_ref(&node.instance)).await?.pop();
            let state = instance.as_ref().map_or("unknown to EC2".to_owned(), |instance| instance.state.to_string());
            let found = format!("configured node {name} ({}) is not in gossip; its instance is {state}", node.instance);
            missing.push(MissingNode { name: name.clone(), address: node.address.clone(), instance, found });
        }
    }
    for (seed, error) in unresponsive.into_iter().filter(|(seed, _)| !members.contains_key(seed)) {
        // A seed may be an alias of a member, so compare IP addresses. A seed that does not resolve matches no member.
        let own = resolve(cluster, &seed).await;
        if members.iter().any(|(member, ips)| member.port == seed.port && ips.iter().any(|ip| own.contains(ip))) {
            continue;
        }
        let instance = instance_at(cluster, &seed).await?;
        let is_same = |node: &&mut MissingNode| match &node.address {
            Some(address) => *address == seed,
            None => node.instance.as_ref().zip(instance.as_ref()).is_some_and(|(a, b)| a.id == b.id),
        };
        if let Some(configured) = missing.iter_mut().find(is_same) {
            configured.address = Some(seed);
            continue;
        }
        let is_free = |name: &NodeName| !surveyed.contains_key(name) && missing.iter().all(|node| node.name != *name);
        let tag = instance.as_ref().and_then(|instance| instance.name_tag.clone()).filter(|tag| !tag.is_empty());
        let name = tag.map(NodeName).filter(is_free).unwrap_or_else(|| NodeName(seed.to_string()));
        let cause = match &instance {
            Some(instance) => format!("{} of {name} is {}", instance.id, instance.state),
            None => "EC2 has no instance with that private address".to_owned(),
        };
        let found = format!("seed {seed} is not in gossip and did not respond: {error}; {cause}");
        missing.push(MissingNode { name, address: Some(seed), instance, found });
    }
    Ok(missing)
}

/// The instance that is configured for an address, or else the only one that has it as a private address. It explains
/// why a node does not respond, and is no proof that the node belongs to the cluster.
#[doc(hidden)]
pub async fn instance_at(cluster: &ClusterHandle, address: &Address) -> Result<Option<Instance>, FleetError> {
    let mut found = match cluster.nodes.values().find(|node| node.address.as_ref() == Some(address)) {
        Some(node) => cluster.fleet.describe(std::slice::from_ref(&node.instance)).await?,
        None => cluster.fleet.find(&Wanted::PrivateIps(resolve(cluster, address).await)).await?,
    };
    Ok(found.pop().filter(|_| found.is_empty()))
}
