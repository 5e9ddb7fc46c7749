//! Matches each member to exactly one EC2 instance, by the address that the member gives to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::earlier::EarlierPlans;
use super::{Resolved, SurveyRequest, is_configured, list, resolve};
use crate::ClusterHandle;
use crate::concurrent::describe_each;
use crate::domain::cluster::MemberEntry;
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::instance::Instance;
use crate::domain::membership::Membership;
use crate::domain::reason::Code;
use crate::own_instance::is_own_instance;
use crate::ports::{FleetError, Wanted};
use crate::update::event::Reason;
use crate::update::observed::{Survey, SurveyedMember};
use crate::update::plan::{failed_check, or_leave_out};

const RETIRE_REPLICA: &str = "replace the replica, or remove it from the worker's configuration";

/// Adds each member and its instance to `survey`. A node that the request does not select needs no instance. Leaves out
/// and returns the dead replicas that have no instance and are not configured.
pub(super) async fn match_instances(
    cluster: &ClusterHandle,
    (membership, members): (&Membership, &Resolved),
    (for_request, earlier): (Option<SurveyRequest<'_>>, &EarlierPlans),
    survey: &mut Survey,
) -> Result<Vec<Address>, FleetError> {
    let chosen = for_request.and_then(|(request, ..)| request.nodes.as_deref());
    let is_chosen = |node: &NodeName| chosen.is_none_or(|chosen| chosen.contains(node));
    let all_ips: Vec<IpAddr> = members.values().flatten().copied().collect::<BTreeSet<_>>().into_iter().collect();
    // EC2's filters are case-sensitive, and its own names are in lower case.
    let spellings = |address: &Address| [address.bare_host().to_owned(), address.bare_host().to_ascii_lowercase()];
    let hosts: Vec<String> = members.keys().flat_map(spellings).collect::<BTreeSet<_>>().into_iter().collect();
    let mut candidates: BTreeMap<InstanceId, Instance> = BTreeMap::new();
    let mut wanted = vec![Wanted::PrivateDns(hosts.clone()), Wanted::Tag { key: "Name".into(), values: hosts.clone() }];
    if !all_ips.is_empty() {
        wanted.push(Wanted::PrivateIps(all_ips));
    }
    for (_, found) in describe_each(&wanted, |wanted| cluster.fleet.find(wanted)).await {
        for instance in found? {
            candidates.insert(instance.id.clone(), instance);
        }
    }
    let configured: Vec<InstanceId> = cluster.nodes.values().map(|n| n.instance.clone()).collect();
    if !configured.is_empty() {
        for instance in cluster.fleet.describe(&configured).await? {
            candidates.insert(instance.id.clone(), instance);
        }
    }

    let mut matched: Vec<(&Address, Instance)> = Vec::new();
    let mut owner: BTreeMap<InstanceId, Address> = BTreeMap::new();
    let (mut without, mut left_out) = (Vec::new(), Vec::new());
    for (address, resolved) in members {
        let by_config = cluster.nodes.values().find(|n| n.address.as_ref() == Some(address));
        let mut matching: Vec<Instance> = match by_config {
            Some(node) => candidates.get(&node.instance).into_iter().cloned().collect(),
            None => instances_at(cluster, address, resolved, &candidates).await?,
        };
        let is_dead_replica = membership.is_dead_replica(address);
        matching.retain(|instance| !(is_dead_replica && instance.state.is_gone()));
        if matching.is_empty() && is_dead_replica && !is_configured(cluster, address) {
            left_out.push(address.clone());
            continue;
        }
        // Whether the request selects a dead replica is decided once the members have their names.
        let is_deferred = is_dead_replica && for_request.is_some();
        if matching.is_empty() && (is_deferred || !is_chosen(&name_by_address(cluster, address))) {
            matched.push((address, Instance::not_of_ec2()));
            continue;
        }
        let instance = match matching.as_slice() {
            [instance] => instance,
            [] if membership.member(address).is_none() => {
                survey.reasons.push(gone(
                    address,
                    "replace the node, or correct its instance_id in the worker's configuration".into(),
                ));
                continue;
            }
            [] => {
                without.push(address);
                continue;
            }
            several => {
                let found = format!("{} for {address}", list(several.iter().map(|i| &i.id)));
                let ids = several.iter().map(|i| i.id.as_str()).collect::<Vec<_>>().join(" ");
                let region = cluster.fleet.region().map(|region| format!(" --region {region}")).unwrap_or_default();
                let mut reason = failed_check(Code::SEVERAL_INSTANCES, found);
                reason.remedy += &format!(
                    "; several VPCs may have this address: `aws ec2 describe-instances{region} --instance-ids {ids} \
                     --query 'Reservations[].Instances[].[InstanceId,VpcId]'`"
                );
                survey.reasons.push(reason);
                continue;
            }
        };
        if let Some(other) = owner.insert(instance.id.clone(), address.clone()) {
            let found = format!("{} for both {other} and {address}", instance.id);
            let remedy = "map each node explicitly: [clusters.<name>.nodes.<node>] with instance_id and address in \
                          the worker's configuration";
            survey.reasons.push(Reason { remedy: remedy.into(), ..failed_check(Code::ONE_INSTANCE_TWO_NODES, found) });
            continue;
        }
        if by_config.is_some_and(|node| !node.address_translated)
            && let Some(reason) = address_mismatch(instance, address, resolved)
        {
            survey.reasons.push(reason);
            continue;
        }
        matched.push((address, instance.clone()));
    }
    let mut explained = Vec::new();
    for member in without.iter().filter_map(|address| membership.member(address)) {
        explained.push((member, instance_of_peer_address(cluster, member).await?));
    }
    // If no node matches, the region or account is probably wrong. Report that once instead of once per node.
    let is_unexplained = explained.iter().all(|(_, instance)| instance.is_none());
    if owner.is_empty() && without.len() > 1 && survey.reasons.is_empty() && is_unexplained {
        survey.reasons.push(wrong_region_or_account(cluster, without.len()));
    } else {
        let reason = |(member, of_peers)| without_instance(membership, member, of_peers);
        survey.reasons.extend(explained.into_iter().map(reason));
    }
    let earlier_name = |at: &Address| Some(&earlier.member(at).filter(|_| membership.is_dead_replica(at))?.node);
    for (name, (address, instance)) in names(cluster, &matched, earlier_name).into_iter().zip(matched) {
        let member = SurveyedMember {
            address: address.clone(),
            resolved: members.get(address).cloned().unwrap_or_default(),
            is_own_machine: is_own_instance(&*cluster.fleet, &instance),
            instance,
        };
        survey.members.insert(name, member);
    }
    // The plan of a rollback leaves out a replica without an instance.
    if let Some((_, spec, _)) = for_request.filter(|(_, spec, _)| spec.rolls_back.is_none()) {
        let selected = || survey.members.iter().filter(|(name, _)| is_chosen(name));
        let others = selected().filter(|(_, m)| !membership.is_dead_replica(&m.address)).map(|(name, _)| name);
        let remedy = format!("{RETIRE_REPLICA}{}", or_leave_out(&spec.operation, others));
        let refused = survey.members.extract_if(.., |name, member| is_chosen(name) && !member.instance.id.is_known());
        survey.reasons.extend(refused.map(|(_, member)| gone(&member.address, remedy.clone())));
    }
    Ok(left_out)
}

/// The rejection reason for a node that is down and has no instance. EC2 reports no address of a terminated one.
fn gone(address: &Address, remedy: String) -> Reason {
    let found = format!("no instance for {address}: the node is down, and its instance appears to be terminated");
    Reason { remedy, ..failed_check(Code::NO_INSTANCE, found) }
}

/// The instances that have an address: as a private address, or else as a public one, or else as their name.
async fn instances_at(
    cluster: &ClusterHandle,
    address: &Address,
    resolved: &[IpAddr],
    candidates: &BTreeMap<InstanceId, Instance>,
) -> Result<Vec<Instance>, FleetError> {
    let by_ip = candidates.values().filter(|instance| resolved.iter().any(|ip| instance.has_address(*ip)));
    let mut found: Vec<Instance> = by_ip.cloned().collect();
    if found.is_empty() {
        for ip in resolved {
            if let IpAddr::V4(ip) = ip
                && !ip.is_private()
            {
                found.extend(cluster.fleet.find_by_public_ip(*ip).await?);
            }
        }
        // An instance can have several public addresses.
        found.dedup_by(|a, b| a.id == b.id);
    }
    if found.is_empty() {
        found.extend(candidates.values().filter(|instance| is_named(instance, address, resolved)).cloned());
    }
    Ok(found)
}

/// The only instance that has the address at which peers reach a member, if that differs from the one for clients. It
/// is no match, because the peers' address may belong to another network.
async fn instance_of_peer_address(
    cluster: &ClusterHandle,
    member: &MemberEntry,
) -> Result<Option<InstanceId>, FleetError> {
    if member.address.has_host(&member.replication.host) {
        return Ok(None);
    }
    let found = cluster.fleet.find(&Wanted::PrivateIps(resolve(cluster, &member.replication).await)).await?;
    Ok(if let [only] = found.as_slice() { Some(only.id.clone()) } else { None })
}

/// Whether an instance's private DNS name or `Name` tag is the node's host name. The match does not count if the host
/// name resolves to another machine, because an instance in another network can have the same name.
fn is_named(instance: &Instance, address: &Address, resolved: &[IpAddr]) -> bool {
    let is_host = |name: &Option<String>| name.as_ref().is_some_and(|name| address.has_host(name));
    let named = is_host(&instance.private_dns) || is_host(&instance.name_tag);
    let public = instance.details.public_ip;
    named && resolved.iter().all(|ip| ip.is_loopback() || Some(*ip) == public)
}

/// The rejection reason if a node's address does not resolve to its configured instance. Loopback addresses, and
/// instances with no known address, are inconclusive and pass.
fn address_mismatch(instance: &Instance, address: &Address, resolved: &[IpAddr]) -> Option<Reason> {
    let own: BTreeSet<IpAddr> = instance.addresses().chain(instance.details.public_ip).collect();
    let routable: Vec<&IpAddr> = resolved.iter().filter(|ip| !ip.is_loopback()).collect();
    if own.is_empty() || routable.is_empty() || routable.iter().any(|ip| own.contains(ip)) {
        return None;
    }
    let found =
        format!("{address} resolves to {}, but {} has {}", list(routable.iter()), instance.id, list(own.iter()));
    Some(failed_check(Code::INSTANCE_ADDRESS_DIFFERS, found))
}

fn wrong_region_or_account(cluster: &ClusterHandle, nodes: usize) -> Reason {
    let region = cluster.fleet.region().map(|region| format!(" in {region}")).unwrap_or_default();
    Reason {
        remedy:
            "correct the cluster's `aws.region`, profile or role in the worker's configuration, which may point to \
                 the wrong region or account; if the nodes' addresses differ from their instances' (NAT), map each \
                 node: [clusters.<name>.nodes.<node>] with instance_id and address"
                .into(),
        ..failed_check(Code::NO_INSTANCE, format!("EC2{region} has none of the {nodes} nodes"))
    }
}

fn without_instance(membership: &Membership, member: &MemberEntry, of_peers: Option<InstanceId>) -> Reason {
    let (address, peers) = (&member.address, &member.replication.host);
    if membership.verdict(member).is_down() {
        let retire = match member.is_read_only_replica {
            true => RETIRE_REPLICA,
            false => {
                "replace the node; if it was retired, start all other voters, and check that the cluster's \
                      `voters` does not count it"
            }
        };
        let remedy = format!(
            "{retire}; if its instance exists, map it: [clusters.<name>.nodes.<node>] with instance_id and address in \
             the worker's configuration"
        );
        return gone(address, remedy);
    }
    let remedy = if let Some(instance) = of_peers {
        format!(
            "the node gives this address to clients (AdvertiseHostToClientAs), and its peers use {peers}, which \
             {instance} has; if that is the node's instance, map it in the worker's configuration: \
             [clusters.<name>.nodes.<node>] with instance_id = \"{instance}\", address = \"{address}\" and \
             address_translated = true"
        )
    } else {
        "if you do not recognize this address, identify it before you restart any node; if it belongs to the cluster, \
         map it: [clusters.<name>.nodes.<node>] with instance_id and address in the worker's configuration; if it is \
         not an instance in this account and region, exclude it by listing the other nodes in the request (`plan \
         --nodes`)"
            .into()
    };
    Reason { remedy, ..failed_check(Code::NO_INSTANCE, format!("no instance for {address}")) }
}

/// The name of a member for which only the address is known.
fn name_by_address(cluster: &ClusterHandle, address: &Address) -> NodeName {
    let configured = cluster.nodes.iter().find(|(_, n)| n.address.as_ref() == Some(address));
    configured.map_or_else(|| NodeName(address.to_string()), |(name, _)| name.clone())
}

/// Names each member. A configured name is preferred, then the instance's `Name` tag if that is unique, and then the
/// address. Names must be unique, or a request for one node could select a different one.
/// A dead replica without an instance keeps its `earlier` name.
fn names<'a>(
    cluster: &ClusterHandle,
    members: &[(&Address, Instance)],
    earlier: impl Fn(&Address) -> Option<&'a NodeName>,
) -> Vec<NodeName> {
    fn tag(instance: &Instance) -> Option<&str> {
        instance.name_tag.as_deref().filter(|t| !t.is_empty())
    }
    let mut times: BTreeMap<String, u32> = BTreeMap::new();
    let configured = cluster.nodes.keys().map(|name| name.as_str().to_owned());
    let own =
        members.iter().flat_map(|(address, i)| tag(i).map(str::to_owned).into_iter().chain([address.to_string()]));
    for name in configured.chain(own) {
        *times.entry(name).or_default() += 1;
    }
    let name = |(address, instance): &(&Address, Instance)| {
        let configured = cluster.nodes.iter().find(|(_, n)| n.instance == instance.id).map(|(name, _)| name.clone());
        let tagged = || tag(instance).filter(|t| times.get(*t) == Some(&1)).map(NodeName::from);
        let is_unnamed = !instance.id.is_known() && cluster.nodes.values().all(|n| n.address.as_ref() != Some(address));
        let kept = || earlier(address).filter(|name| is_unnamed && !times.contains_key(name.as_str())).cloned();
        configured.or_else(tagged).or_else(kept).unwrap_or_else(|| name_by_address(cluster, address))
    };
    members.iter().map(name).collect()
}
