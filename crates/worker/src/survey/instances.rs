//! Matches each member to exactly one EC2 instance, by the address that the member gives to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::earlier::EarlierPlans;
use super::{Resolved, SurveyRequest, configured_at, is_configured, list, name_tag, resolve};
use crate::ClusterHandle;
use crate::concurrent::describe_each;
use crate::domain::cluster::MemberEntry;
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::instance::Instance;
use crate::domain::membership::Membership;
use crate::domain::reason::Code;
use crate::event::{Operation, Reason, UpdateRequested};
use crate::lifecycle::observed::{Survey, SurveyedMember};
use crate::own_instance::is_own_instance;
use crate::plan::{failed_check, or_leave_out};
use crate::ports::{FleetError, Wanted};
use crate::update::admission::LaterChanges;
use crate::update::follow_up::changed_since;

const RETIRE_REPLICA: &str = "replace the replica, or remove it from the worker's configuration";

/// The members, by what the search for their instances has found. A member that is rejected is in none of the lists.
#[derive(Default)]
struct Matches<'a> {
    /// Each with its instance, or with [`Instance::not_of_ec2`] if it may need none.
    matched: Vec<(&'a Address, Instance)>,
    /// The members that need an instance and have none.
    unmatched: Vec<&'a Address>,
    /// The dead replicas that have no instance and are not configured.
    retired: Vec<Address>,
    /// Whether the address of any member led to exactly one instance.
    has_found_an_instance: bool,
}

/// Adds each member and its instance to `survey`. A node that the request does not select needs no instance. Leaves out
/// and returns the dead replicas that have no instance and are not configured.
pub(super) async fn match_instances(
    cluster: &ClusterHandle,
    membership: &Membership,
    members: &Resolved,
    for_request: Option<SurveyRequest<'_>>,
    earlier: &EarlierPlans,
    survey: &mut Survey,
) -> Result<Vec<Address>, FleetError> {
    let candidates = find_candidates(cluster, members).await?;
    let matches = match_each(cluster, membership, members, &candidates, for_request, survey).await?;
    reject_unmatched(cluster, membership, &matches, survey).await?;

    let names = names(cluster, membership, earlier, &matches.matched);
    for (name, (address, instance)) in names.into_iter().zip(matches.matched) {
        let member = SurveyedMember {
            address: address.clone(),
            resolved: members.get(address).cloned().unwrap_or_default(),
            is_own_machine: is_own_instance(&*cluster.fleet, &instance),
            instance,
        };
        survey.members.insert(name, member);
    }

    if let Some(SurveyRequest { request, spec, stored, .. }) = for_request {
        if let Some(changes) = stored.and_then(|stored| LaterChanges::new(stored, &earlier.admitted)) {
            survey.reasons.extend(changes.refusal(&survey.node_types()));
        }
        survey.reasons.extend(changed_since(&earlier.types_left, request, &survey.members));
        // The plan of a rollback leaves out a replica without an instance.
        if spec.rollback_of.is_none() {
            reject_selected_without_instance(membership, request, &spec.operation, survey);
        }
    }
    Ok(matches.retired)
}

/// The instances that have a member's host name or IP address, and those in the configuration.
async fn find_candidates(
    cluster: &ClusterHandle,
    members: &Resolved,
) -> Result<BTreeMap<InstanceId, Instance>, FleetError> {
    let ips: BTreeSet<IpAddr> = members.values().flatten().copied().collect();
    // EC2's filters are case-sensitive, and its own names are in lower case.
    let spellings = |address: &Address| [address.bare_host().to_owned(), address.bare_host().to_ascii_lowercase()];
    let hosts: Vec<String> = members.keys().flat_map(spellings).collect::<BTreeSet<_>>().into_iter().collect();
    let mut filters = vec![Wanted::PrivateDns(hosts.clone()), Wanted::Tag { key: "Name".into(), values: hosts }];
    if !ips.is_empty() {
        filters.push(Wanted::PrivateIps(ips.into_iter().collect()));
    }

    let mut candidates = BTreeMap::new();
    for (_, instances) in describe_each(&filters, |filter| cluster.fleet.find(filter)).await {
        for instance in instances? {
            candidates.insert(instance.id.clone(), instance);
        }
    }

    let configured: Vec<InstanceId> = cluster.nodes.values().map(|node| node.instance.clone()).collect();
    if !configured.is_empty() {
        for instance in cluster.fleet.describe(&configured).await? {
            candidates.insert(instance.id.clone(), instance);
        }
    }
    Ok(candidates)
}

/// Searches for each member's instance. Adds a reason to `survey` for each member that it rejects.
async fn match_each<'a>(
    cluster: &ClusterHandle,
    membership: &Membership,
    members: &'a Resolved,
    candidates: &BTreeMap<InstanceId, Instance>,
    for_request: Option<SurveyRequest<'_>>,
    survey: &mut Survey,
) -> Result<Matches<'a>, FleetError> {
    let mut matches = Matches::default();
    let mut owners: BTreeMap<InstanceId, &Address> = BTreeMap::new();
    for (address, resolved) in members {
        let mapping = configured_at(cluster, address).map(|(_, node)| node);
        let mut instances: Vec<Instance> = match mapping {
            Some(node) => candidates.get(&node.instance).into_iter().cloned().collect(),
            None => instances_at(cluster, address, resolved, candidates).await?,
        };
        let is_dead_replica = membership.is_dead_replica(address);
        if is_dead_replica {
            instances.retain(|instance| !instance.state.is_gone());
        }

        match instances.as_slice() {
            [] if is_dead_replica && !is_configured(cluster, address) => matches.retired.push(address.clone()),
            [] if may_lack_an_instance(cluster, address, is_dead_replica, for_request) => {
                matches.matched.push((address, Instance::not_of_ec2()));
            }
            [] if membership.member(address).is_none() => {
                let remedy = "replace the node, or correct its instance_id in the worker's configuration";
                survey.reasons.push(gone(address, remedy.into()));
            }
            [] => matches.unmatched.push(address),
            [instance] => {
                matches.has_found_an_instance = true;
                let previous_owner = owners.insert(instance.id.clone(), address);
                if let Some(other) = previous_owner {
                    survey.reasons.push(one_instance_for_two(instance, other, address));
                } else if mapping.is_some_and(|node| !node.address_translated)
                    && let Some(reason) = address_mismatch(instance, address, resolved)
                {
                    survey.reasons.push(reason);
                } else if mapping.is_some()
                    && let Some(member) = membership.member(address)
                    && let Some(reason) = swapped_instance(cluster, member, instance, candidates).await
                {
                    survey.reasons.push(reason);
                } else {
                    matches.matched.push((address, instance.clone()));
                }
            }
            several => survey.reasons.push(several_instances(cluster, address, several)),
        }
    }
    Ok(matches)
}

fn may_lack_an_instance(
    cluster: &ClusterHandle,
    address: &Address,
    is_dead_replica: bool,
    for_request: Option<SurveyRequest<'_>>,
) -> bool {
    let Some(SurveyRequest { request, .. }) = for_request else { return false };
    // Whether the request selects a dead replica is decided once the members have their names.
    is_dead_replica || !selects(request, &name_by_address(cluster, address))
}

fn selects(request: &UpdateRequested, node: &NodeName) -> bool {
    request.nodes.as_deref().is_none_or(|nodes| nodes.contains(node))
}

/// Adds the reasons for the members that need an instance and have none.
async fn reject_unmatched(
    cluster: &ClusterHandle,
    membership: &Membership,
    matches: &Matches<'_>,
    survey: &mut Survey,
) -> Result<(), FleetError> {
    let mut explained = Vec::new();
    for member in matches.unmatched.iter().filter_map(|address| membership.member(address)) {
        let of_peers = instance_of_peer_address(cluster, member).await?;
        explained.push((member, of_peers));
    }

    // If no node matches, the region or account is probably wrong. Report that once instead of once per node.
    let is_unexplained = explained.iter().all(|(_, of_peers)| of_peers.is_none());
    if !matches.has_found_an_instance && matches.unmatched.len() > 1 && survey.reasons.is_empty() && is_unexplained {
        survey.reasons.push(wrong_region_or_account(cluster, matches.unmatched.len()));
        return Ok(());
    }

    for (member, of_peers) in explained {
        survey.reasons.push(without_instance(membership, member, of_peers));
    }
    Ok(())
}

/// Removes the members that the request selects and that have no instance, and adds a reason for each.
fn reject_selected_without_instance(
    membership: &Membership,
    request: &UpdateRequested,
    operation: &Operation,
    survey: &mut Survey,
) {
    let others = survey
        .members
        .iter()
        .filter(|(name, member)| selects(request, name) && !membership.is_dead_replica(&member.address))
        .map(|(name, _)| name);
    let remedy = format!("{RETIRE_REPLICA}{}", or_leave_out(operation, others));

    let rejected =
        survey.members.extract_if(.., |name, member| selects(request, name) && !member.instance.id.is_known());
    for (_, member) in rejected {
        survey.reasons.push(gone(&member.address, remedy.clone()));
    }
}

fn several_instances(cluster: &ClusterHandle, address: &Address, instances: &[Instance]) -> Reason {
    let found = format!("{} for {address}", list(instances.iter().map(|instance| &instance.id)));
    let ids = instances.iter().map(|instance| instance.id.as_str()).collect::<Vec<_>>().join(" ");
    let region = cluster.fleet.region().map(|region| format!(" --region {region}")).unwrap_or_default();

    let mut reason = failed_check(Code::SEVERAL_INSTANCES, found);
    reason.remedy += &format!(
        "; several VPCs may have this address: `aws ec2 describe-instances{region} --instance-ids {ids} \
         --query 'Reservations[].Instances[].[InstanceId,VpcId]'`"
    );
    reason
}

fn one_instance_for_two(instance: &Instance, other: &Address, address: &Address) -> Reason {
    let found = format!("{} for both {other} and {address}", instance.id);
    let remedy = "map each node explicitly: [clusters.<name>.nodes.<node>] with instance_id and address in \
                  the worker's configuration";
    Reason { remedy: remedy.into(), ..failed_check(Code::ONE_INSTANCE_TWO_NODES, found) }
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
    let has_private_ip = |instance: &&Instance| resolved.iter().any(|ip| instance.has_address(*ip));
    let by_private_ip: Vec<Instance> = candidates.values().filter(has_private_ip).cloned().collect();
    if !by_private_ip.is_empty() {
        return Ok(by_private_ip);
    }

    let mut by_public_ip: Vec<Instance> = Vec::new();
    for ip in resolved {
        if let IpAddr::V4(ip) = ip
            && !ip.is_private()
        {
            by_public_ip.extend(cluster.fleet.find_by_public_ip(*ip).await?);
        }
    }
    // An instance can have several public addresses.
    by_public_ip.dedup_by(|a, b| a.id == b.id);
    if !by_public_ip.is_empty() {
        return Ok(by_public_ip);
    }

    Ok(candidates.values().filter(|instance| is_named(instance, address, resolved)).cloned().collect())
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

    let ips = resolve(cluster, &member.replication).await;
    let instances = cluster.fleet.find(&Wanted::PrivateIps(ips)).await?;
    match instances.as_slice() {
        [only] => Ok(Some(only.id.clone())),
        _ => Ok(None),
    }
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
    let instance_ips: BTreeSet<IpAddr> = instance.addresses().chain(instance.details.public_ip).collect();
    let routable: Vec<&IpAddr> = resolved.iter().filter(|ip| !ip.is_loopback()).collect();
    if instance_ips.is_empty() || routable.is_empty() || routable.iter().any(|ip| instance_ips.contains(ip)) {
        return None;
    }

    let found = format!(
        "{address} resolves to {}, but {} has {}",
        list(routable.iter()),
        instance.id,
        list(instance_ips.iter())
    );
    Some(failed_check(Code::INSTANCE_ADDRESS_DIFFERS, found))
}

/// The rejection reason if a member's peers reach it at an address of another configured instance. That shows swapped
/// IDs even behind NAT, where the address for clients proves nothing.
async fn swapped_instance(
    cluster: &ClusterHandle,
    member: &MemberEntry,
    instance: &Instance,
    candidates: &BTreeMap<InstanceId, Instance>,
) -> Option<Reason> {
    let ips = resolve(cluster, &member.replication).await;
    let has_peer_address = |instance: &Instance| ips.iter().any(|ip| instance.has_address(*ip));
    if has_peer_address(instance) {
        return None;
    }

    let mut configured = cluster.nodes.values().filter_map(|node| candidates.get(&node.instance));
    let other = configured.find(|other| has_peer_address(other))?;
    let address = &member.address;
    let found = format!(
        "{address} is mapped to {}, but its peers reach it at {}, which {} has",
        instance.id, member.replication.host, other.id
    );
    let remedy = format!(
        "set instance_id = \"{}\" for the node with address = \"{address}\" in the worker's configuration",
        other.id
    );
    Some(Reason { remedy, ..failed_check(Code::INSTANCE_ADDRESS_DIFFERS, found) })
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
    let address = &member.address;
    if membership.verdict(member).is_down() {
        let retire = if member.is_read_only_replica {
            RETIRE_REPLICA
        } else {
            "replace the node; if it was retired, start all other voters, and check that the cluster's \
             `voters` does not count it"
        };
        let remedy = format!(
            "{retire}; if its instance exists, map it: [clusters.<name>.nodes.<node>] with instance_id and address in \
             the worker's configuration"
        );
        return gone(address, remedy);
    }

    let remedy = if let Some(instance) = of_peers {
        let peers = &member.replication.host;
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
    match configured_at(cluster, address) {
        Some((name, _)) => name.clone(),
        None => NodeName(address.to_string()),
    }
}

/// Names each member. A configured name is preferred, then the instance's `Name` tag if that is unique, and then the
/// address. Names must be unique, or a request for one node could select a different one.
fn names(
    cluster: &ClusterHandle,
    membership: &Membership,
    earlier: &EarlierPlans,
    members: &[(&Address, Instance)],
) -> Vec<NodeName> {
    let uses = count_name_uses(cluster, members);
    let name_of = |address: &Address, instance: &Instance| {
        if let Some((name, _)) = cluster.nodes.iter().find(|(_, node)| node.instance == instance.id) {
            return name.clone();
        }
        if let Some(tag) = name_tag(instance)
            && uses.get(tag) == Some(&1)
        {
            return NodeName::from(tag);
        }

        // A dead replica without an instance keeps its earlier name.
        let is_unnamed = !instance.id.is_known() && configured_at(cluster, address).is_none();
        if is_unnamed
            && membership.is_dead_replica(address)
            && let Some(planned) = earlier.member(address)
            && !uses.contains_key(planned.node.as_str())
        {
            return planned.node.clone();
        }
        name_by_address(cluster, address)
    };
    members.iter().map(|(address, instance)| name_of(address, instance)).collect()
}

/// How often each possible name occurs among the configured names, the `Name` tags and the addresses.
fn count_name_uses(cluster: &ClusterHandle, members: &[(&Address, Instance)]) -> BTreeMap<String, u32> {
    let configured = cluster.nodes.keys().map(|name| name.as_str().to_owned());
    let tags = members.iter().filter_map(|(_, instance)| name_tag(instance)).map(str::to_owned);
    let addresses = members.iter().map(|(address, _)| address.to_string());

    let mut uses = BTreeMap::new();
    for name in configured.chain(tags).chain(addresses) {
        *uses.entry(name).or_default() += 1;
    }
    uses
}
