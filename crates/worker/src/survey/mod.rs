//! Surveys a cluster before planning: its members, their EC2 instances, and the inputs of the preflight checks.

mod instances;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use self::instances::match_instances;
use self::nodes::{Unresponsive, discover};
use super::ClusterHandle;
use super::inspect::{inspect, query_scavenges_and_history};
use super::shared_instances::{Neighbours, shared_instances};
use crate::aggregate::Operation;
use crate::domain::ids::{Address, NodeName};
use crate::domain::inspection::Inspection;
use crate::domain::membership::{Membership, StaleEntry};
use crate::ports::{CallClass, EventLog, FleetError};
use crate::update::event::UpdateRequested;
use crate::update::limits::SURVEY_TIMEOUT;
use crate::update::observed::{Survey, SurveyedMember};
use crate::update::plan::reason;

pub use self::nodes::read_membership;

/// Surveys a cluster, and checks for instances shared with the other clusters in `neighbours`. In the result, `missing`
/// lists failures that a retry may fix, and `reasons` lists permanent ones.
pub async fn survey_members(cluster: &ClusterHandle, neighbours: &Neighbours) -> Survey {
    survey_with_stale_entries(cluster, neighbours).await.0
}

/// Like [`survey_members`], and also returns the gossip entries that are not members.
#[doc(hidden)]
pub async fn survey_with_stale_entries(cluster: &ClusterHandle, neighbours: &Neighbours) -> (Survey, Vec<StaleEntry>) {
    survey_for(cluster, neighbours, None).await
}

/// A request, its operation, and the event store that holds the cluster's past updates.
pub(super) type SurveyRequest<'a> = (&'a UpdateRequested, &'a Operation, &'a dyn EventLog);

/// Like [`survey_with_stale_entries`], and also collects the inputs of the request's preflight checks.
pub(super) async fn survey_for(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    for_request: Option<SurveyRequest<'_>>,
) -> (Survey, Vec<StaleEntry>) {
    let mut survey = empty_survey(cluster, BTreeMap::new());
    let chosen = for_request.and_then(|(request, ..)| request.nodes.as_deref());
    let Some(stale) = find_members(cluster, neighbours, chosen, &mut survey).await else { return (survey, Vec::new()) };
    if let Some(for_request @ (request, operation, _)) = for_request {
        query_ec2(cluster, request, operation, &mut survey).await;
        // Skip the remaining queries if the request will be rejected or the survey must be repeated anyway.
        if survey.reasons.is_empty() && survey.missing.is_empty() {
            query_scavenges_and_history(cluster, for_request, &mut survey).await;
        }
    }
    (survey, stale)
}

/// Adds the members and their instances to `survey`, and returns the other gossip entries. Returns `None` if the
/// members are not known, for a reason that `survey` then has.
async fn find_members(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    chosen: Option<&[NodeName]>,
    survey: &mut Survey,
) -> Option<Vec<StaleEntry>> {
    let (membership, unresponsive, mut stale) = discover(cluster, survey).await?;
    let addresses = membership.members().map(|member| &member.address).filter(|address| !is_former(&stale, address));
    let addresses: Vec<&Address> = addresses.collect();
    let mut members = Resolved::new();
    for address in addresses {
        // A name that does not resolve here may still match an instance's private DNS name or `Name` tag.
        members.insert(address.clone(), resolve(cluster, address).await);
    }
    let dead_replicas =
        membership.members().filter(|m| m.is_read_only_replica && membership.is_dead(m)).map(|m| &m.address);
    let optional: BTreeSet<&Address> = dead_replicas.filter(|address| !is_configured(cluster, address)).collect();
    // A member cannot be queried if its host name does not resolve on this machine.
    let is_unknown = |(address, ips): &(&Address, &Vec<IpAddr>)| {
        ips.is_empty() && unresponsive.contains_key(address) && !optional.contains(address)
    };
    let unknown: Vec<&str> = members.iter().filter(is_unknown).map(|(address, _)| address.host.as_str()).collect();
    if !unknown.is_empty() {
        survey.missing.push(format!(
            "cannot resolve {} on this machine: add the host names that the nodes advertise to DNS or /etc/hosts",
            list(unknown.into_iter())
        ));
        return None;
    }
    let matched = match_instances(cluster, (&membership, &members), (chosen, &optional), survey).await;
    stale.extend(matched.map_err(|error| fleet_failed(error, survey)).ok()?.into_iter().map(StaleEntry::Replica));
    let shared = shared_instances(cluster, neighbours, survey).await;
    survey.reasons.extend(shared);
    let unresponsive = unresponsive.into_iter().filter(|(address, _)| !is_former(&stale, address)).collect();
    survey.absent = absent(cluster, &members, unresponsive, &survey.members).await;
    stale.extend(unmatched_seeds(cluster, &membership, &survey.members).await);
    Some(stale)
}

fn is_former(stale: &[StaleEntry], address: &Address) -> bool {
    stale.iter().any(|entry| entry.former_member() == Some(address))
}

fn is_configured(cluster: &ClusterHandle, address: &Address) -> bool {
    cluster.seeds.contains(address) || cluster.nodes.values().any(|node| node.address.as_ref() == Some(address))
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

fn list(what: impl Iterator<Item = impl ToString>) -> String {
    what.map(|one| one.to_string()).collect::<Vec<_>>().join(", ")
}

/// The members' addresses, and the IP addresses that each resolves to on this machine.
type Resolved = BTreeMap<Address, Vec<IpAddr>>;

/// The IP addresses of a host. Empty if its name does not resolve on this machine.
async fn resolve(cluster: &ClusterHandle, address: &Address) -> Vec<IpAddr> {
    cluster.admin.resolve(&address.host).await.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot resolve the host name");
        Vec::new()
    })
}

/// Lists the placeholders that are no alias of a member.
async fn unmatched_seeds(
    cluster: &ClusterHandle,
    membership: &Membership,
    surveyed: &BTreeMap<NodeName, SurveyedMember>,
) -> Vec<StaleEntry> {
    let mut unmatched = Vec::new();
    for seed in membership.placeholders() {
        if membership.members().any(|m| seed.has_host(&m.address.host) || seed.has_host(&m.replication.host)) {
            continue;
        }
        let ips = resolve(cluster, seed).await;
        let is_alias = |member: &SurveyedMember| {
            member.instance.private_dns.as_deref().is_some_and(|name| seed.has_host(name))
                || ips.iter().any(|ip| member.resolved.contains(ip) || member.instance.has_address(*ip))
        };
        if !surveyed.values().any(is_alias) {
            unmatched.push(StaleEntry::Seed(seed.clone()));
        }
    }
    unmatched
}

/// Lists the configured seeds and nodes that are missing from gossip. Gossip drops a dead member after half an hour
/// (the server's `DeadMemberRemovalPeriodSec`) or when the other members restart. Without this check, the update would
/// silently omit that member.
async fn absent(
    cluster: &ClusterHandle,
    members: &Resolved,
    unresponsive: Unresponsive,
    surveyed: &BTreeMap<NodeName, SurveyedMember>,
) -> Vec<String> {
    let mut absent = Vec::new();
    for (seed, error) in unresponsive.into_iter().filter(|(seed, _)| !members.contains_key(seed)) {
        // A seed may be an alias of a member, so compare IP addresses. A seed that does not resolve matches no member.
        let own = resolve(cluster, &seed).await;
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
