//! Finds the expected members of a cluster and the one instance of each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::ClusterHandle;
use super::inspect::{ask_beside, inspect};
use super::neighbours::{Neighbours, shared_machines};
use super::own_machine::is_own_machine;
use crate::aggregate::{Operation, Spec};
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

/// Surveys a cluster. Whatever did not answer is named in `missing`, and worth another survey; `reasons` are final.
/// With a request, and the store that holds the cluster's past updates, all that the request's plan is judged by is asked as well.
pub async fn survey(cluster: &ClusterHandle, asked: Option<(&UpdateRequested, &dyn EventLog)>) -> Survey {
    survey_among(cluster, &Neighbours::new(), asked).await
}

/// The same, where other clusters are known, which may run on the same machines.
pub async fn survey_among(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    asked: Option<(&UpdateRequested, &dyn EventLog)>,
) -> Survey {
    let spec = asked.map(|(request, _)| Spec::from(request.strategy)).unwrap_or_default();
    survey_for(cluster, neighbours, asked.map(|(request, log)| (request, &spec.operation, log))).await
}

/// A request, its operation, and the store that holds the cluster's past updates.
pub(super) type Asking<'a> = (&'a UpdateRequested, &'a Operation, &'a dyn EventLog);

/// The same, for any operation.
pub(super) async fn survey_for(cluster: &ClusterHandle, neighbours: &Neighbours, asked: Option<Asking<'_>>) -> Survey {
    let mut survey = of_members(cluster, BTreeMap::new());
    let Some((addresses, silent)) = addresses(cluster, &mut survey).await else { return survey };
    let members = resolve(cluster, addresses).await;
    // Whoever listens under a name that nobody here knows cannot be asked.
    let is_unknown = |(address, ips): &(&Address, &Vec<IpAddr>)| ips.is_empty() && silent.contains_key(address);
    let unknown: Vec<&str> = members.iter().filter(is_unknown).map(|(address, _)| address.host.as_str()).collect();
    if !unknown.is_empty() {
        survey.missing.push(format!(
            "{} cannot be looked up from here: have this machine's resolver, or its /etc/hosts, know the names by which the nodes call each other",
            list(unknown.into_iter())
        ));
        return survey;
    }
    let chosen = asked.and_then(|(request, ..)| request.nodes.as_deref());
    if let Err(error) = match_instances(cluster, &members, chosen, &mut survey).await {
        fleet_failed(error, &mut survey);
        return survey;
    }
    let shared = shared_machines(cluster, neighbours, &survey).await;
    survey.reasons.extend(shared);
    survey.absent = absent(cluster, &members, silent, &survey.members).await;
    if let Some(asked @ (request, ..)) = asked {
        ask_ec2(cluster, request, &mut survey).await;
        // What is refused or must be looked at again anyway needs no more questions.
        if survey.reasons.is_empty() && survey.missing.is_empty() {
            ask_beside(cluster, asked, &mut survey).await;
        }
    }
    survey
}

/// What EC2 says now of the members of a plan, and of the types that they may be started with. Whatever it does not say within a minute is missing.
pub(super) async fn survey_planned(
    cluster: &ClusterHandle,
    request: &UpdateRequested,
    members: BTreeMap<NodeName, SurveyedMember>,
) -> Survey {
    let mut survey = of_members(cluster, members);
    if tokio::time::timeout(SURVEY_TIMEOUT, ask_ec2(cluster, request, &mut survey)).await.is_err() {
        survey.missing.push(format!("EC2 has not answered within {} s", SURVEY_TIMEOUT.as_secs()));
    }
    survey
}

fn of_members(cluster: &ClusterHandle, members: BTreeMap<NodeName, SurveyedMember>) -> Survey {
    Survey {
        voters: cluster.voters,
        members,
        types: BTreeMap::new(),
        present_types: BTreeMap::new(),
        inspection: Inspection::default(),
        scavenges: BTreeMap::new(),
        past: Err("past updates were not asked for".into()),
        absent: Vec::new(),
        reasons: Vec::new(),
        missing: Vec::new(),
    }
}

/// Asks of the wanted types, and where those are known of the instances as well.
async fn ask_ec2(cluster: &ClusterHandle, request: &UpdateRequested, survey: &mut Survey) {
    for t in &request.types_to_try() {
        match cluster.fleet.type_info(t).await {
            Ok(info) => _ = survey.types.insert(t.clone(), info),
            Err(error) => fleet_failed(error, survey),
        }
    }
    if survey.reasons.is_empty() && survey.missing.is_empty() {
        inspect(cluster, request, survey).await;
    }
}

/// Rights and credentials do not come by waiting; anything else may.
fn fleet_failed(error: FleetError, survey: &mut Survey) {
    if matches!(error.class, CallClass::Denied | CallClass::Unauthenticated) {
        survey.reasons.push(reason("ec2Denied", error.to_string()));
    } else {
        survey.missing.push(error.to_string());
    }
}

/// Addresses of all members that any seed knows, and the seeds and members that do not answer; and the number of voters where it is not configured.
async fn addresses(
    cluster: &ClusterHandle,
    survey: &mut Survey,
) -> Option<(BTreeSet<Address>, BTreeMap<Address, NodeError>)> {
    let mut found = BTreeSet::new();
    let mut silent = BTreeMap::new();
    for seed in &cluster.seeds {
        match cluster.admin.gossip(seed).await {
            Ok(view) => {
                found.extend(view.members.iter().filter(|m| m.state != NodeState::Manager).map(|m| m.address.clone()))
            }
            Err(error) => _ = silent.insert(seed.clone(), error),
        }
    }
    for member in found.iter().filter(|m| !cluster.seeds.contains(m)) {
        if let Err(error) = cluster.admin.gossip(member).await {
            silent.insert(member.clone(), error);
        }
    }
    // A seed may be another name of a member, which its certificate need not hold; a member is called by its own.
    let is_member = |node: &Address| found.is_empty() || found.contains(node);
    let untrusted = silent.iter().filter(|(node, error)| matches!(error, NodeError::Tls { .. }) && is_member(node));
    let untrusted: BTreeMap<&Address, &NodeError> = untrusted.collect();
    // That does not come by waiting.
    let is_off = |error: &NodeError| matches!(error, NodeError::Status { status: 404, .. });
    let off: Vec<&Address> = silent.iter().filter(|(_, error)| is_off(error)).map(|(node, _)| node).collect();
    if !untrusted.is_empty() {
        survey.reasons.push(not_trusted(&untrusted));
    } else if !off.is_empty() {
        survey.reasons.push(reason("gossipOff", format!("gossip over HTTP is off (404) at {}", list(off.iter()))));
    } else if found.is_empty() {
        survey.missing.push(format!("no seed answers: {}", list(silent.values())));
    }
    if found.is_empty() || !survey.reasons.is_empty() {
        return None;
    }
    let sizes = ask_as_operator(cluster, &found, survey).await;
    match (cluster.voters, sizes.len(), sizes.first()) {
        (Some(_), ..) => {}
        (None, 1, Some(size)) => survey.voters = Some(Voters(*size)),
        // That was refused to the user, which is told.
        (None, 0, _) | (None, _, None) if !survey.reasons.is_empty() => {}
        (None, 0, _) | (None, _, None) => {
            let found = "no node says its ClusterSize (it needs an admin or ops user)";
            survey.reasons.push(reason("votersUnknown", found.into()));
        }
        (None, _, Some(_)) => survey.reasons.push(Reason {
            code: "votersDiffer".into(),
            found: format!("nodes say different ClusterSizes: {sizes:?}"),
            wanted: "the same on every node".into(),
            remedy: "correct the nodes' configuration".into(),
        }),
    }
    Some((found, silent))
}

fn list(what: impl Iterator<Item = impl ToString>) -> String {
    what.map(|one| one.to_string()).collect::<Vec<_>>().join(", ")
}

/// Why nodes are not trusted; where all of them are just called the wrong way round, that is what is told.
fn not_trusted(untrusted: &BTreeMap<&Address, &NodeError>) -> Reason {
    let wanted: BTreeSet<Option<bool>> = untrusted.values().map(|error| error.wants_tls()).collect();
    let (1, Some(Some(tls))) = (wanted.len(), wanted.first()) else {
        return reason("nodeNotTrusted", list(untrusted.values()));
    };
    let found = if *tls { "called without TLS, and speak nothing else" } else { "called over TLS, and speak none" };
    Reason {
        remedy: format!("set `tls = {tls}` for the cluster in the worker's configuration, and ask again"),
        ..reason("nodeNotTrusted", format!("the nodes are {found}: {}", list(untrusted.keys())))
    }
}

/// Addresses of members, and what each resolves to, seen from here.
type Resolved = BTreeMap<Address, Vec<IpAddr>>;

async fn resolve(cluster: &ClusterHandle, addresses: BTreeSet<Address>) -> Resolved {
    let mut ips = Resolved::new();
    for address in addresses {
        // A name that does not resolve from here may still be an instance's private DNS name, or its tag.
        let resolved = cluster.admin.resolve(&address.host).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "not resolved");
            Vec::new()
        });
        ips.insert(address, resolved);
    }
    ips
}

/// What the configuration names and no member knows. Gossip forgets who is down after half an hour, and with each restart of the others
/// (`DeadMemberRemovalPeriodSec` of the server): a node that is down may be left out of the update by nothing but that.
async fn absent(
    cluster: &ClusterHandle,
    members: &Resolved,
    silent: BTreeMap<Address, NodeError>,
    surveyed: &BTreeMap<NodeName, SurveyedMember>,
) -> Vec<String> {
    let mut absent = Vec::new();
    for (seed, error) in silent.into_iter().filter(|(seed, _)| !members.contains_key(seed)) {
        // A seed may be another name of a member; one that does not resolve is none that we could know of.
        let own = cluster.admin.resolve(&seed.host).await.unwrap_or_default();
        if !members.iter().any(|(member, ips)| member.port == seed.port && ips.iter().any(|ip| own.contains(ip))) {
            absent.push(format!("no member knows {seed}, a seed, which does not answer: {error}"));
        }
    }
    for (name, node) in &cluster.nodes {
        let is_member = match &node.address {
            Some(address) => members.contains_key(address),
            None => surveyed.values().any(|member| member.instance.id == node.instance),
        };
        if !is_member {
            absent.push(format!("no member is {name}, on {}", node.instance));
        }
    }
    absent
}

/// Asks every member what only an operator is told, and what changes nothing: whether the user may set priorities and resign nodes is to be known
/// before the first is touched, since the leader, which alone is told something, comes last. Gives the numbers of voters that they say.
async fn ask_as_operator(cluster: &ClusterHandle, members: &BTreeSet<Address>, survey: &mut Survey) -> BTreeSet<u32> {
    let mut sizes = BTreeSet::new();
    let (mut answered, mut untold) = (false, Vec::new());
    for member in members {
        let said = match cluster.admin.cluster_size(member).await {
            // It may not have the one, and have the other.
            Ok(None) => cluster.admin.scavenge(member).await.map(|_| None),
            said => said,
        };
        match said {
            Ok(size) => {
                answered = true;
                sizes.extend(size);
            }
            Err(error @ NodeError::Status { status: 401 | 403, .. }) => {
                survey.reasons.push(reason("nodeUserDenied", error.to_string()));
                return sizes;
            }
            Err(NodeError::Status { status: 404, .. }) => answered = true,
            Err(error) => untold.push(error.to_string()),
        }
    }
    if !answered {
        survey.missing.push(format!("no node says whether the user may operate it: {}", untold.join(", ")));
    }
    sizes
}

/// Whether an instance has the name of a node, and no address speaks against it: a name that resolves to a machine is that machine's, whatever
/// an instance of another network is called.
fn is_named(instance: &Instance, host: &str, resolved: &[IpAddr]) -> bool {
    let is_host = |name: &Option<String>| name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(host));
    let named = is_host(&instance.private_dns) || is_host(&instance.name_tag);
    let public = instance.details.public_ip;
    named && resolved.iter().all(|ip| ip.is_loopback() || Some(*ip) == public)
}

/// Why an instance that is configured for a node is not the one that listens at its address, if addresses speak against it. Loopback proves
/// nothing, and neither does an instance of which no address is known.
fn is_elsewhere(instance: &Instance, address: &Address, resolved: &[IpAddr]) -> Option<Reason> {
    let own: BTreeSet<IpAddr> = instance.addresses().chain(instance.details.public_ip).collect();
    let told: Vec<&IpAddr> = resolved.iter().filter(|ip| !ip.is_loopback()).collect();
    if own.is_empty() || told.is_empty() || told.iter().any(|ip| own.contains(ip)) {
        return None;
    }
    let found = format!("{address} is at {}, {} has {}", list(told.iter()), instance.id, list(own.iter()));
    Some(reason("instanceAddressDiffers", found))
}

/// `chosen`: the nodes that are asked for, if not all. Nothing is done to the others, so that EC2 need not know their machines.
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
            let remedy =
                "name them: [clusters.<name>.nodes.<node>] with instance_id and address in the worker's configuration";
            survey.reasons.push(Reason { remedy: remedy.into(), ..reason("oneInstanceTwoNodes", found) });
            continue;
        }
        if by_config.is_some_and(|node| !node.address_translated)
            && let Some(reason) = is_elsewhere(instance, address, resolved)
        {
            survey.reasons.push(reason);
            continue;
        }
        matched.push((address, instance));
    }
    // Where EC2 has none of them, it is asked in the wrong place: that is one fault, and not one a node.
    if owner.is_empty() && without.len() > 1 && survey.reasons.is_empty() {
        survey.reasons.push(in_another_place(cluster, without.len()));
    } else {
        survey.reasons.extend(without.into_iter().map(without_instance));
    }
    for (name, (address, instance)) in names(cluster, &matched).into_iter().zip(matched) {
        let member = SurveyedMember {
            address: address.clone(),
            resolved: members.get(address).cloned().unwrap_or_default(),
            instance: instance.clone(),
            is_own_machine: is_own_machine(&*cluster.fleet, instance),
        };
        survey.members.insert(name, member);
    }
    Ok(())
}

fn in_another_place(cluster: &ClusterHandle, nodes: usize) -> Reason {
    let region = cluster.fleet.region().map(|region| format!(" in {region}")).unwrap_or_default();
    Reason {
        remedy: "correct `aws.region` of the cluster in the worker's configuration, or its profile or role: they lead to another region or account; \
                 where the nodes have other addresses than their instances (NAT), name each: [clusters.<name>.nodes.<node>] with instance_id and \
                 address"
            .into(),
        ..reason("noInstance", format!("EC2{region} has none of the {nodes} nodes"))
    }
}

fn without_instance(address: &Address) -> Reason {
    Reason {
        remedy: "if you do not know this address, find out who that is before you restart any node; if it is one of the cluster's, name it: \
                 [clusters.<name>.nodes.<node>] with instance_id and address in the worker's configuration; where it is no machine of this account \
                 and region, leave it out by naming the other nodes (--nodes)"
            .into(),
        ..reason("noInstance", format!("no instance for {address}"))
    }
}

/// What a member is called of which only the address is known.
fn name_by_address(cluster: &ClusterHandle, address: &Address) -> NodeName {
    let configured = cluster.nodes.iter().find(|(_, n)| n.address.as_ref() == Some(address));
    configured.map_or_else(|| NodeName(address.to_string()), |(name, _)| name.clone())
}

/// What each member is called: as it is configured, else by its tag `Name` where that is nobody else's, else by its address. Whoever asks for one
/// node by a name that several have would get one of them, and not know which.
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
