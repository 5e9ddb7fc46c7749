//! Discovers a cluster's members and matches each to exactly one EC2 instance.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::ClusterHandle;
use super::inspect::{inspect, query_scavenges_and_history};
use super::own_instance::is_own_instance;
use super::shared_instances::{Neighbours, shared_instances};
use crate::aggregate::Operation;
use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::inspection::Inspection;
use crate::domain::instance::Instance;
use crate::domain::quorum::Voters;
use crate::ports::{CallClass, EventLog, FleetError, NodeError, Wanted};
use crate::update::event::{Reason, UpdateRequested};
use crate::update::limits::SURVEY_TIMEOUT;
use crate::update::observed::{Survey, SurveyedMember};
use crate::update::plan::reason;

/// Surveys a cluster, and checks for instances shared with the other clusters in `neighbours`. In the result, `missing`
/// lists failures that a retry may fix, and `reasons` lists permanent ones.
pub async fn survey_members(cluster: &ClusterHandle, neighbours: &Neighbours) -> Survey {
    survey_for(cluster, neighbours, None).await
}

/// A request, its operation, and the event store that holds the cluster's past updates.
pub(super) type SurveyRequest<'a> = (&'a UpdateRequested, &'a Operation, &'a dyn EventLog);

/// Like [`survey_members`], and also collects the inputs of the request's preflight checks.
pub(super) async fn survey_for(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    for_request: Option<SurveyRequest<'_>>,
) -> Survey {
    let mut survey = empty_survey(cluster, BTreeMap::new());
    let Some((addresses, unresponsive)) = addresses(cluster, &mut survey).await else { return survey };
    let members = resolve(cluster, addresses).await;
    // A member cannot be queried if its host name does not resolve on this machine.
    let is_unknown = |(address, ips): &(&Address, &Vec<IpAddr>)| ips.is_empty() && unresponsive.contains_key(address);
    let unknown: Vec<&str> = members.iter().filter(is_unknown).map(|(address, _)| address.host.as_str()).collect();
    if !unknown.is_empty() {
        survey.missing.push(format!(
            "cannot resolve {} on this machine: add the host names that the nodes advertise to DNS or /etc/hosts",
            list(unknown.into_iter())
        ));
        return survey;
    }
    let chosen = for_request.and_then(|(request, ..)| request.nodes.as_deref());
    if let Err(error) = match_instances(cluster, &members, chosen, &mut survey).await {
        fleet_failed(error, &mut survey);
        return survey;
    }
    let shared = shared_instances(cluster, neighbours, &survey).await;
    survey.reasons.extend(shared);
    survey.absent = absent(cluster, &members, unresponsive, &survey.members).await;
    if let Some(for_request @ (request, operation, _)) = for_request {
        query_ec2(cluster, request, operation, &mut survey).await;
        // Skip the remaining queries if the request will be rejected or the survey must be repeated anyway.
        if survey.reasons.is_empty() && survey.missing.is_empty() {
            query_scavenges_and_history(cluster, for_request, &mut survey).await;
        }
    }
    survey
}

/// Queries EC2 again for a plan's members and their candidate types. If that takes over a minute, the result lists the
/// timeout in `missing`.
pub(super) async fn survey_planned(
    cluster: &ClusterHandle,
    request: &UpdateRequested,
    operation: &Operation,
    members: BTreeMap<NodeName, SurveyedMember>,
) -> Survey {
    let mut survey = empty_survey(cluster, members);
    if tokio::time::timeout(SURVEY_TIMEOUT, query_ec2(cluster, request, operation, &mut survey)).await.is_err() {
        survey.missing.push(format!("EC2 did not respond within {} s", SURVEY_TIMEOUT.as_secs()));
    }
    survey
}

fn empty_survey(cluster: &ClusterHandle, members: BTreeMap<NodeName, SurveyedMember>) -> Survey {
    Survey {
        voters: cluster.voters,
        members,
        types: BTreeMap::new(),
        present_types: BTreeMap::new(),
        inspection: Inspection::default(),
        scavenges: BTreeMap::new(),
        past: Err("past updates were not read".into()),
        absent: Vec::new(),
        reasons: Vec::new(),
        missing: Vec::new(),
    }
}

/// Describes the requested instance types and, if that succeeds, inspects the instances.
async fn query_ec2(cluster: &ClusterHandle, request: &UpdateRequested, operation: &Operation, survey: &mut Survey) {
    for t in &request.types_to_try() {
        match cluster.fleet.type_info(t).await {
            Ok(info) => _ = survey.types.insert(t.clone(), info),
            Err(error) => fleet_failed(error, survey),
        }
    }
    if survey.reasons.is_empty() && survey.missing.is_empty() {
        inspect(cluster, request, operation, survey).await;
    }
}

/// Classifies an EC2 error. Permission and credential errors are permanent; any other may clear on a retry.
pub(super) fn fleet_failed(error: FleetError, survey: &mut Survey) {
    if matches!(error.class, CallClass::Denied | CallClass::Unauthenticated) {
        survey.reasons.push(reason("ec2Denied", error.to_string()));
    } else {
        survey.missing.push(error.to_string());
    }
}

/// Returns the addresses of all members in any seed's gossip, and the errors of unresponsive seeds and members. Also
/// sets the number of voters in `survey`, unless it is configured.
async fn addresses(
    cluster: &ClusterHandle,
    survey: &mut Survey,
) -> Option<(BTreeSet<Address>, BTreeMap<Address, NodeError>)> {
    let mut found = BTreeSet::new();
    let mut unresponsive = BTreeMap::new();
    for seed in &cluster.seeds {
        match cluster.admin.gossip(seed).await {
            Ok(view) => {
                found.extend(view.members.iter().filter(|m| m.state != NodeState::Manager).map(|m| m.address.clone()))
            }
            Err(error) => _ = unresponsive.insert(seed.clone(), error),
        }
    }
    for member in found.iter().filter(|m| !cluster.seeds.contains(m)) {
        if let Err(error) = cluster.admin.gossip(member).await {
            unresponsive.insert(member.clone(), error);
        }
    }
    // A seed may be an alias that the member's certificate does not cover. Only a member's own address must verify.
    let is_member = |node: &Address| found.is_empty() || found.contains(node);
    let untrusted =
        unresponsive.iter().filter(|(node, error)| matches!(error, NodeError::Tls { .. }) && is_member(node));
    let untrusted: BTreeMap<&Address, &NodeError> = untrusted.collect();
    // A 404 means that HTTP gossip is disabled, which a retry cannot fix.
    let is_off = |error: &NodeError| matches!(error, NodeError::Status { status: 404, .. });
    let off: Vec<&Address> = unresponsive.iter().filter(|(_, error)| is_off(error)).map(|(node, _)| node).collect();
    if !untrusted.is_empty() {
        survey.reasons.push(not_trusted(cluster, &untrusted).await);
    } else if !off.is_empty() {
        survey.reasons.push(reason("gossipOff", format!("gossip over HTTP is disabled (404) at {}", list(off.iter()))));
    } else if found.is_empty() {
        survey.missing.push(format!("no seed responded: {}", list(unresponsive.values())));
    }
    if found.is_empty() || !survey.reasons.is_empty() {
        return None;
    }
    let sizes = check_operator_access(cluster, &found, survey).await;
    match (cluster.voters, sizes.len(), sizes.first()) {
        (Some(_), ..) => {}
        (None, 1, Some(size)) => survey.voters = Some(Voters(*size)),
        // The user was denied access, and `survey.reasons` already reports that.
        (None, 0, _) | (None, _, None) if !survey.reasons.is_empty() => {}
        (None, 0, _) | (None, _, None) => {
            let found = "no node reported its ClusterSize (this requires an admin or ops user)";
            survey.reasons.push(reason("votersUnknown", found.into()));
        }
        (None, _, Some(_)) => survey.reasons.push(Reason {
            code: "votersDiffer".into(),
            found: format!("nodes report different ClusterSize values: {sizes:?}"),
            wanted: "the same on every node".into(),
            remedy: "correct the nodes' configuration".into(),
        }),
    }
    Some((found, unresponsive))
}

fn list(what: impl Iterator<Item = impl ToString>) -> String {
    what.map(|one| one.to_string()).collect::<Vec<_>>().join(", ")
}

/// The rejection reason for TLS failures. If a wrong `tls` setting caused all of them, the reason names that setting.
async fn not_trusted(cluster: &ClusterHandle, untrusted: &BTreeMap<&Address, &NodeError>) -> Reason {
    let mut wanted: BTreeSet<Option<bool>> = BTreeSet::new();
    for node in untrusted.keys() {
        wanted.insert(cluster.admin.tls_mismatch(node).await);
    }
    let (1, Some(Some(tls))) = (wanted.len(), wanted.first()) else {
        return reason("nodeNotTrusted", list(untrusted.values()));
    };
    let found =
        if *tls { "require TLS, but were called without it" } else { "do not use TLS, but were called with it" };
    Reason {
        remedy: format!("set `tls = {tls}` for the cluster in the worker's configuration, then try again"),
        ..reason("nodeNotTrusted", format!("the nodes {found}: {}", list(untrusted.keys())))
    }
}

/// The members' addresses, and the IP addresses that each resolves to on this machine.
type Resolved = BTreeMap<Address, Vec<IpAddr>>;

async fn resolve(cluster: &ClusterHandle, addresses: BTreeSet<Address>) -> Resolved {
    let mut ips = Resolved::new();
    for address in addresses {
        // A name that does not resolve here may still match an instance's private DNS name or `Name` tag.
        let resolved = cluster.admin.resolve(&address.host).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot resolve the host name");
            Vec::new()
        });
        ips.insert(address, resolved);
    }
    ips
}

/// Lists the configured seeds and nodes that are missing from gossip. Gossip drops a dead member after half an hour
/// (the server's `DeadMemberRemovalPeriodSec`) or when the other members restart. Without this check, the update would
/// silently omit that member.
async fn absent(
    cluster: &ClusterHandle,
    members: &Resolved,
    unresponsive: BTreeMap<Address, NodeError>,
    surveyed: &BTreeMap<NodeName, SurveyedMember>,
) -> Vec<String> {
    let mut absent = Vec::new();
    for (seed, error) in unresponsive.into_iter().filter(|(seed, _)| !members.contains_key(seed)) {
        // A seed may be an alias of a member, so compare IP addresses. A seed that does not resolve matches no member.
        let own = cluster.admin.resolve(&seed.host).await.unwrap_or_default();
        if !members.iter().any(|(member, ips)| member.port == seed.port && ips.iter().any(|ip| own.contains(ip))) {
            absent.push(format!("seed {seed} is not in gossip and did not respond: {error}"));
        }
    }
    for (name, node) in &cluster.nodes {
        let is_member = match &node.address {
            Some(address) => members.contains_key(address),
            None => surveyed.values().any(|member| member.instance.id == node.instance),
        };
        if !is_member {
            absent.push(format!("configured node {name} ({}) is not in gossip", node.instance));
        }
    }
    absent
}

/// Checks that the user has operator permissions, with a read-only request to every member. Returns the cluster sizes
/// that the members report.
///
/// The permissions are needed only to set the leader's priority and make it resign. The leader is updated last, so
/// without this check the update would fail after changing all other nodes.
async fn check_operator_access(
    cluster: &ClusterHandle,
    members: &BTreeSet<Address>,
    survey: &mut Survey,
) -> BTreeSet<u32> {
    let mut sizes = BTreeSet::new();
    let (mut answered, mut errors) = (false, Vec::new());
    for member in members {
        let response = match cluster.admin.cluster_size(member).await {
            // A node may lack the options endpoint but have the scavenge endpoint.
            Ok(None) => cluster.admin.scavenge(member).await.map(|_| None),
            response => response,
        };
        match response {
            Ok(size) => {
                answered = true;
                sizes.extend(size);
            }
            Err(error @ NodeError::Status { status: 401 | 403, .. }) => {
                survey.reasons.push(reason("nodeUserDenied", error.to_string()));
                return sizes;
            }
            Err(NodeError::Status { status: 404, .. }) => answered = true,
            Err(error) => errors.push(error.to_string()),
        }
    }
    if !answered {
        survey
            .missing
            .push(format!("cannot verify the user's operator permissions on any node: {}", errors.join(", ")));
    }
    sizes
}

/// Whether an instance's private DNS name or `Name` tag is the node's host name. The match does not count if the host
/// name resolves to another machine, because an instance in another network can have the same name.
fn is_named(instance: &Instance, host: &str, resolved: &[IpAddr]) -> bool {
    let is_host = |name: &Option<String>| name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(host));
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
    Some(reason("instanceAddressDiffers", found))
}

/// Matches each member to an instance. `chosen` lists the requested nodes, or is `None` for all. Other nodes are not
/// changed, so they do not need an EC2 instance.
async fn match_instances(
    cluster: &ClusterHandle,
    members: &Resolved,
    chosen: Option<&[NodeName]>,
    survey: &mut Survey,
) -> Result<(), FleetError> {
    let all_ips: Vec<IpAddr> = members.values().flatten().copied().collect::<BTreeSet<_>>().into_iter().collect();
    let hosts: Vec<String> = members.keys().map(|a| a.host.clone()).collect();
    let mut candidates: BTreeMap<InstanceId, Instance> = BTreeMap::new();
    let mut wanted = vec![Wanted::PrivateDns(hosts.clone()), Wanted::Tag { key: "Name".into(), values: hosts.clone() }];
    if !all_ips.is_empty() {
        wanted.push(Wanted::PrivateIps(all_ips));
    }
    for w in &wanted {
        for instance in cluster.fleet.find(w).await? {
            candidates.insert(instance.id.clone(), instance);
        }
    }
    let configured: Vec<InstanceId> = cluster.nodes.values().map(|n| n.instance.clone()).collect();
    if !configured.is_empty() {
        for instance in cluster.fleet.describe(&configured).await? {
            candidates.insert(instance.id.clone(), instance);
        }
    }

    let not_of_ec2 = Instance::not_of_ec2();
    let mut matched: Vec<(&Address, &Instance)> = Vec::new();
    let mut owner: BTreeMap<InstanceId, Address> = BTreeMap::new();
    let mut without: Vec<&Address> = Vec::new();
    for (address, resolved) in members {
        let by_config = cluster.nodes.values().find(|n| n.address.as_ref() == Some(address));
        let matching: Vec<&Instance> = match by_config {
            Some(node) => candidates.get(&node.instance).into_iter().collect(),
            None => {
                let by_ip: Vec<&Instance> =
                    candidates.values().filter(|i| resolved.iter().any(|ip| i.has_address(*ip))).collect();
                let by_name = || candidates.values().filter(|i| is_named(i, &address.host, resolved));
                if by_ip.is_empty() { by_name().collect() } else { by_ip }
            }
        };
        if matching.is_empty() && chosen.is_some_and(|chosen| !chosen.contains(&name_by_address(cluster, address))) {
            matched.push((address, &not_of_ec2));
            continue;
        }
        let instance = match matching.as_slice() {
            [instance] => instance,
            [] => {
                without.push(address);
                continue;
            }
            several => {
                let found = format!("{} for {address}", list(several.iter().map(|i| &i.id)));
                survey.reasons.push(reason("severalInstances", found));
                continue;
            }
        };
        if let Some(other) = owner.insert(instance.id.clone(), address.clone()) {
            let found = format!("{} for both {other} and {address}", instance.id);
            let remedy = "map each node explicitly: [clusters.<name>.nodes.<node>] with instance_id and address in the worker's configuration";
            survey.reasons.push(Reason { remedy: remedy.into(), ..reason("oneInstanceTwoNodes", found) });
            continue;
        }
        if by_config.is_some_and(|node| !node.address_translated)
            && let Some(reason) = address_mismatch(instance, address, resolved)
        {
            survey.reasons.push(reason);
            continue;
        }
        matched.push((address, instance));
    }
    // If no node matches, the region or account is probably wrong. Report that once instead of once per node.
    if owner.is_empty() && without.len() > 1 && survey.reasons.is_empty() {
        survey.reasons.push(wrong_region_or_account(cluster, without.len()));
    } else {
        survey.reasons.extend(without.into_iter().map(without_instance));
    }
    for (name, (address, instance)) in names(cluster, &matched).into_iter().zip(matched) {
        let member = SurveyedMember {
            address: address.clone(),
            resolved: members.get(address).cloned().unwrap_or_default(),
            instance: instance.clone(),
            is_own_machine: is_own_instance(&*cluster.fleet, instance),
        };
        survey.members.insert(name, member);
    }
    Ok(())
}

fn wrong_region_or_account(cluster: &ClusterHandle, nodes: usize) -> Reason {
    let region = cluster.fleet.region().map(|region| format!(" in {region}")).unwrap_or_default();
    Reason {
        remedy: "correct the cluster's `aws.region`, profile or role in the worker's configuration, which may point to \
                 the wrong region or account; if the nodes' addresses differ from their instances' (NAT), map each node: \
                 [clusters.<name>.nodes.<node>] with instance_id and address"
            .into(),
        ..reason("noInstance", format!("EC2{region} has none of the {nodes} nodes"))
    }
}

fn without_instance(address: &Address) -> Reason {
    Reason {
        remedy: "if you do not recognize this address, identify it before you restart any node; if it belongs to the \
                 cluster, map it: [clusters.<name>.nodes.<node>] with instance_id and address in the worker's \
                 configuration; if it is not an instance in this account and region, exclude it by listing the other \
                 nodes in the request (`plan --nodes`)"
            .into(),
        ..reason("noInstance", format!("no instance for {address}"))
    }
}

/// The name of a member for which only the address is known.
fn name_by_address(cluster: &ClusterHandle, address: &Address) -> NodeName {
    let configured = cluster.nodes.iter().find(|(_, n)| n.address.as_ref() == Some(address));
    configured.map_or_else(|| NodeName(address.to_string()), |(name, _)| name.clone())
}

/// Names each member. A configured name is preferred, then the instance's `Name` tag if that is unique, and then the
/// address. Names must be unique, or a request for one node could select a different one.
fn names(cluster: &ClusterHandle, members: &[(&Address, &Instance)]) -> Vec<NodeName> {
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
    let name = |(address, instance): &(&Address, &Instance)| {
        let configured = cluster.nodes.iter().find(|(_, n)| n.instance == instance.id).map(|(name, _)| name.clone());
        let tagged = || tag(instance).filter(|t| times.get(*t) == Some(&1)).map(NodeName::from);
        configured.or_else(tagged).unwrap_or_else(|| name_by_address(cluster, address))
    };
    members.iter().map(name).collect()
}
