//! Finds the nodes that gossip no longer lists. It drops a dead member after half an hour (the server's
//! `DeadMemberRemovalPeriodSec`), or when the other members restart.

use std::collections::BTreeMap;

use super::earlier::EarlierPlans;
use super::nodes::Unresponsive;
use super::{Resolved, configured_at, name_tag, resolve};
use crate::domain::ids::{Address, NodeName};
use crate::domain::instance::Instance;
use crate::domain::membership::{Membership, MissingNode};
use crate::event::Role;
use crate::lifecycle::observed::SurveyedMember;
use crate::ports::{FleetError, NodeError, Wanted};
use crate::{ClusterHandle, NodeMapping};

/// Identifies the voter that gossip lacks: the only node with a known instance that is absent and does not respond.
/// An earlier plan can rule out a replica. Adds the voter to `unresponsive`.
pub(super) async fn dropped_voter(
    cluster: &ClusterHandle,
    membership: &Membership,
    earlier: &EarlierPlans,
    unresponsive: &mut Unresponsive,
) -> Option<(NodeName, NodeMapping)> {
    let mut absent = Vec::new();
    for (name, node) in known_nodes(cluster, earlier) {
        let Some(address) = node.address.clone() else { continue };
        if membership.member(&address).is_some() {
            continue;
        }
        let was_replica = earlier
            .member(&address)
            .is_some_and(|member| member.role == Role::ReadOnlyReplica && member.instance == node.instance);
        if was_replica {
            continue;
        }

        let error = match unresponsive.get(&address) {
            Some(error) => Some(error.clone()),
            None => cluster.admin.gossip(&address).await.err(),
        };
        match error {
            // Any response, even an error, comes from a process that is no member.
            None | Some(NodeError::Status { .. } | NodeError::Tls { .. }) => {}
            Some(error) => absent.push((name, node, address, error)),
        }
    }

    if absent.len() != 1 {
        return None;
    }
    let (name, node, address, error) = absent.pop()?;
    unresponsive.insert(address, error);
    Some((name, node))
}

/// The configured nodes, and the voters of the superseded update.
fn known_nodes(cluster: &ClusterHandle, earlier: &EarlierPlans) -> BTreeMap<NodeName, NodeMapping> {
    let mut known = cluster.nodes.clone();
    for voter in &earlier.superseded_voters {
        // The configuration takes precedence, unless it only names the node.
        let is_address_free = known.values().all(|node| node.address.as_ref() != Some(&voter.address));
        let is_name_free =
            known.get(&voter.node).is_none_or(|node| node.address.is_none() && node.instance == voter.instance);
        if is_address_free && is_name_free {
            let mapping = NodeMapping {
                instance: voter.instance.clone(),
                address: Some(voter.address.clone()),
                address_translated: false,
            };
            known.insert(voter.node.clone(), mapping);
        }
    }
    known
}

/// Lists the configured seeds and nodes that are no members, which the update would otherwise omit without a word.
pub(super) async fn missing_nodes(
    cluster: &ClusterHandle,
    members: &Resolved,
    unresponsive: Unresponsive,
    surveyed: &BTreeMap<NodeName, SurveyedMember>,
) -> Result<Vec<MissingNode>, FleetError> {
    let mut missing = missing_configured_nodes(cluster, members, surveyed).await?;

    for (seed, error) in unresponsive {
        if members.contains_key(&seed) || is_alias_of_a_member(cluster, &seed, members).await {
            continue;
        }

        let instance = instance_at(cluster, &seed).await?;
        if let Some(listed) = missing.iter_mut().find(|node| is_node_of_seed(node, &seed, instance.as_ref())) {
            listed.address = Some(seed);
            continue;
        }

        let is_free = |name: &NodeName| !surveyed.contains_key(name) && missing.iter().all(|node| node.name != *name);
        let name = match instance.as_ref().and_then(name_tag).map(NodeName::from) {
            Some(name) if is_free(&name) => name,
            Some(_) | None => NodeName(seed.to_string()),
        };
        let cause = match &instance {
            Some(instance) => format!("{} of {name} is {}", instance.id, instance.state),
            None => "EC2 has no instance with that private address".to_owned(),
        };
        let found = format!("seed {seed} is not in gossip and did not respond: {error}; {cause}");
        missing.push(MissingNode { name, address: Some(seed), instance, found });
    }
    Ok(missing)
}

async fn missing_configured_nodes(
    cluster: &ClusterHandle,
    members: &Resolved,
    surveyed: &BTreeMap<NodeName, SurveyedMember>,
) -> Result<Vec<MissingNode>, FleetError> {
    let mut missing = Vec::new();
    for (name, node) in &cluster.nodes {
        let is_member = match &node.address {
            Some(address) => members.contains_key(address),
            None => surveyed.values().any(|member| member.instance.id == node.instance),
        };
        if is_member {
            continue;
        }

        let instance = cluster.fleet.describe(std::slice::from_ref(&node.instance)).await?.pop();
        let state = match &instance {
            Some(instance) => instance.state.to_string(),
            None => "unknown to EC2".to_owned(),
        };
        let found = format!("configured node {name} ({}) is not in gossip; its instance is {state}", node.instance);
        missing.push(MissingNode { name: name.clone(), address: node.address.clone(), instance, found });
    }
    Ok(missing)
}

/// Whether a seed has a member's port and IP address. A seed that does not resolve matches no member.
async fn is_alias_of_a_member(cluster: &ClusterHandle, seed: &Address, members: &Resolved) -> bool {
    let seed_ips = resolve(cluster, seed).await;
    members.iter().any(|(member, ips)| member.port == seed.port && ips.iter().any(|ip| seed_ips.contains(ip)))
}

/// Whether a missing node has the seed's address or, if it has no address, the seed's instance.
fn is_node_of_seed(node: &MissingNode, seed: &Address, seed_instance: Option<&Instance>) -> bool {
    if let Some(address) = &node.address {
        return address == seed;
    }
    match (&node.instance, seed_instance) {
        (Some(instance), Some(seed_instance)) => instance.id == seed_instance.id,
        _ => false,
    }
}

/// The instance that is configured for an address, or else the only one that has it as a private address. It explains
/// why a node does not respond, and is no proof that the node belongs to the cluster.
pub async fn instance_at(cluster: &ClusterHandle, address: &Address) -> Result<Option<Instance>, FleetError> {
    let mut instances = match configured_at(cluster, address) {
        Some((_, node)) => cluster.fleet.describe(std::slice::from_ref(&node.instance)).await?,
        None => {
            let ips = resolve(cluster, address).await;
            cluster.fleet.find(&Wanted::PrivateIps(ips)).await?
        }
    };
    if instances.len() == 1 { Ok(instances.pop()) } else { Ok(None) }
}
