//! Surveys a cluster before planning: its members, their EC2 instances, and the inputs of the preflight checks.

mod earlier;
mod environment;
mod instances;
mod later_resizes;
mod missing;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use self::earlier::EarlierPlans;
use self::instances::match_instances;
use self::missing::{dropped_voter, missing_nodes};
use self::nodes::{Discovered, Unresponsive, discover};
use super::inspect::{NodesAndHistory, inspect};
use super::shared_instances::{Neighbours, shared_instances};
use super::{ClusterHandle, NodeMapping};
use crate::concurrent::{describe_each, read_each};
use crate::domain::ec2::account_remedy;
use crate::domain::environment::WRONG_ACCOUNT;
use crate::domain::ids::{Address, InstanceType, NodeName};
use crate::domain::inspection::Inspection;
use crate::domain::instance::Instance;
use crate::domain::membership::{Absences, Membership, StaleEntry};
use crate::domain::reason::Code;
use crate::event::{Operation, Spec, UpdateRequested};
use crate::lifecycle::limits::SURVEY_TIMEOUT;
use crate::lifecycle::observed::{Survey, SurveyedMember};
use crate::plan::failed_check;
use crate::ports::{CallClass, EventLog, FleetError};
use crate::store::tracked::Tracked;
use crate::update::follow_up::RecentUpdate;

pub(crate) use self::environment::environment;
pub use self::missing::instance_at;
pub use self::nodes::{cluster_has_users, first_gossip, read_membership};

/// Surveys a cluster, and checks for instances shared with the other clusters in `neighbours`. In the result, `missing`
/// lists failures that a retry may fix, and `reasons` lists permanent ones.
pub async fn survey_members(cluster: &ClusterHandle, neighbours: &Neighbours) -> Survey {
    survey_with_stale_entries(cluster, neighbours).await.0
}

/// Like [`survey_members`], and also returns the gossip entries that are not members.
pub async fn survey_with_stale_entries(cluster: &ClusterHandle, neighbours: &Neighbours) -> (Survey, Vec<StaleEntry>) {
    let SurveyOutcome { survey, gossip } = survey_for(cluster, neighbours, None).await;
    (survey, gossip.stale_entries)
}

/// Surveys only the instances at these addresses. Unlike a whole survey, it continues past a node that cannot be read.
pub(crate) async fn survey_instances(
    cluster: &ClusterHandle,
    membership: &Membership,
    addresses: Vec<&Address>,
) -> Survey {
    let mut survey = empty_survey(cluster, BTreeMap::new());
    let members = resolve_each(cluster, addresses).await;
    let earlier = EarlierPlans::default();
    match match_instances(cluster, membership, &members, None, &earlier, &mut survey).await {
        Ok(retired) => survey.missing.extend(retired.iter().map(|replica| format!("no instance for {replica}"))),
        Err(error) => survey.missing.push(error.to_string()),
    }
    survey
}

/// The request for which a cluster is surveyed.
#[derive(Clone, Copy)]
pub(super) struct SurveyRequest<'a> {
    pub request: &'a UpdateRequested,
    pub spec: &'a Spec,
    /// The update that has the request. A preview has none.
    pub stored: Option<RecentUpdate<'a>>,
    /// The resizes that will run before a booking that is previewed. The survey gives the nodes their target types.
    pub preceding: &'a [Tracked],
    /// The event store that holds the cluster's past updates.
    pub log: &'a dyn EventLog,
}

/// The result of [`survey_for`]. If the members are not known, only `survey` is filled in, and has the reason.
pub(super) struct SurveyOutcome {
    pub survey: Survey,
    pub gossip: GossipFindings,
}

/// What gossip shows besides the members.
#[derive(Default)]
pub(super) struct GossipFindings {
    /// The gossip entries that are not members.
    pub stale_entries: Vec<StaleEntry>,
    pub absences: Absences,
    /// The server version of each member.
    pub versions: Vec<Option<String>>,
}

/// Like [`survey_with_stale_entries`], and also collects the inputs of the request's preflight checks.
pub(super) async fn survey_for(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    for_request: Option<SurveyRequest<'_>>,
) -> SurveyOutcome {
    let mut survey = empty_survey(cluster, BTreeMap::new());
    let Some(gossip) = find_members(cluster, neighbours, for_request, &mut survey).await else {
        return SurveyOutcome { survey, gossip: GossipFindings::default() };
    };
    if let Some(for_request) = for_request {
        query_preflight_inputs(cluster, for_request, &mut survey).await;
    }
    SurveyOutcome { survey, gossip }
}

/// Queries EC2 and, at the same time, the nodes and the cluster's history.
async fn query_preflight_inputs(cluster: &ClusterHandle, for_request: SurveyRequest<'_>, survey: &mut Survey) {
    let SurveyRequest { request, spec, preceding, .. } = for_request;
    Box::pin(assume_resizes(cluster, preceding, survey)).await;
    if request.not_before.is_some() {
        add_unknown_types(cluster, request.spec.only_from.as_deref().unwrap_or_default(), survey).await;
    }

    // The queries of the nodes and the history count only if the survey is viable, both before and after EC2's.
    let members = is_viable(survey).then(|| survey.members.clone());
    let query_others = async {
        let members = members.as_ref()?;
        Some(NodesAndHistory::query(cluster, for_request, members).await)
    };
    let ((), nodes_and_history) =
        tokio::join!(query_ec2(cluster, request, &spec.operation, survey), Box::pin(query_others));

    if is_viable(survey)
        && let Some(nodes_and_history) = nodes_and_history
    {
        survey.reasons.extend(nodes_and_history.reasons);
        survey.scavenges = nodes_and_history.scavenges;
        if let Some(past) = nodes_and_history.past {
            survey.past = past;
        }
    }
}

/// Gives each instance the type that the `preceding` resizes will leave, and its CPU options unless it has custom ones.
async fn assume_resizes(cluster: &ClusterHandle, preceding: &[Tracked], survey: &mut Survey) {
    let requests = Vec::from_iter(preceding.iter().filter_map(|tracked| tracked.state().request.as_ref()));
    let mut resizes = Vec::new();
    let mut types = BTreeSet::new();
    for (node, member) in &mut survey.members {
        let selecting = requests.iter().filter(|request| request.selects(node));
        if let Some(target) = selecting.rev().find_map(|request| request.wanted_type(node)) {
            types.extend([member.instance.instance_type.clone(), target.clone()]);
            resizes.push((&mut member.instance, target));
        }
    }

    // The checks describe the types again, and report any error.
    let described = describe_each(&types, |instance_type| cluster.fleet.type_info(instance_type)).await;
    let default_cpus = |of: &InstanceType| match described.iter().find(|(instance_type, _)| *instance_type == of) {
        Some((_, Ok(Some(info)))) => (info.details.cores, info.details.threads_per_core),
        Some(_) | None => (None, None),
    };
    for (instance, target) in resizes {
        let details = &mut instance.details;
        if (details.cores, details.threads_per_core) == default_cpus(&instance.instance_type) {
            (details.cores, details.threads_per_core) = default_cpus(&target);
        }
        instance.instance_type = target;
    }
}

/// Adds those of `types` that EC2 does not have, so that the check `unknownInstanceType` fails.
async fn add_unknown_types(cluster: &ClusterHandle, types: &[InstanceType], survey: &mut Survey) {
    for (instance_type, described) in describe_each(types, |instance_type| cluster.fleet.type_info(instance_type)).await
    {
        match described {
            Ok(Some(_)) => {}
            Ok(None) => _ = survey.types.insert(instance_type.clone(), None),
            Err(error) => fleet_failed(error, survey),
        }
    }
}

/// Whether nothing so far ends the survey, or requires another.
pub(super) fn is_viable(survey: &Survey) -> bool {
    !survey.is_abandoned() && survey.missing.is_empty()
}

/// Adds the members and their instances to `survey`, and returns the other gossip entries and the absent nodes. Returns
/// `None` if the members are not known, for a reason that `survey` then has.
async fn find_members(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    for_request: Option<SurveyRequest<'_>>,
    survey: &mut Survey,
) -> Option<GossipFindings> {
    let Discovered { membership, mut unresponsive, former_voters: mut stale } = discover(cluster, survey).await?;
    let earlier = earlier_plans(for_request, survey).await?;

    // From here on, a voter that gossip has dropped counts as a configured node.
    let mut cluster = cluster.clone();
    let mut absences = Absences::default();
    if survey.voters.is_some_and(|voters| membership.lacks_one_voter(voters))
        && let Some((name, voter)) = dropped_voter(&cluster, &membership, &earlier, &mut unresponsive).await
    {
        absences.dropped_voter.clone_from(&voter.address);
        cluster.nodes.insert(name, voter);
    }
    let cluster = &cluster;

    let in_gossip = membership.members().map(|member| &member.address);
    let mut addresses: Vec<&Address> = in_gossip.filter(|address| !is_former(&stale, address)).collect();
    if let Some(address) = &absences.dropped_voter {
        addresses.push(address);
    }
    // A name that does not resolve here may still match an instance's private DNS name or `Name` tag.
    let members = resolve_each(cluster, addresses).await;
    let unresolved = unresolved_hosts(&members, &membership, &unresponsive);
    if !unresolved.is_empty() {
        survey.missing.push(format!(
            "cannot resolve {} on this machine: add the host names that the nodes advertise to DNS or /etc/hosts",
            list(unresolved.into_iter())
        ));
        return None;
    }

    match match_instances(cluster, &membership, &members, for_request, &earlier, survey).await {
        Ok(retired) => stale.extend(retired.into_iter().map(StaleEntry::Replica)),
        Err(error) => {
            fleet_failed(error, survey);
            return None;
        }
    }
    let shared = shared_instances(cluster, neighbours, survey).await;
    survey.reasons.extend(shared);

    unresponsive.retain(|address, _| !is_former(&stale, address));
    let entries = membership.members().filter(|member| unresponsive.contains_key(&member.address));
    absences.unresponsive = entries.map(|entry| (entry.address.clone(), entry.clone())).collect();
    absences.former_replicas = earlier.replicas().filter(|node| !survey.members.contains_key(node)).cloned().collect();
    absences.missing = match missing_nodes(cluster, &members, unresponsive, &survey.members).await {
        Ok(missing) => missing,
        Err(error) => {
            fleet_failed(error, survey);
            survey.members.clear();
            return None;
        }
    };
    survey.absent = absences.missing.iter().map(|node| node.found.clone()).collect();

    stale.extend(unmatched_seeds(cluster, &membership, &survey.members).await);
    let versions = membership.members().map(|member| member.version.clone()).collect();
    Some(GossipFindings { stale_entries: stale, absences, versions })
}

/// The host names of the members that cannot be queried, because they do not resolve on this machine.
fn unresolved_hosts<'a>(members: &'a Resolved, membership: &Membership, unresponsive: &Unresponsive) -> Vec<&'a str> {
    members
        .iter()
        .filter(|(address, ips)| {
            ips.is_empty() && unresponsive.contains_key(address) && !membership.is_dead_replica(address)
        })
        .map(|(address, _)| address.host.as_str())
        .collect()
}

/// Returns `None` if the plans cannot be read, and the request depends on them. For any other they only name nodes.
async fn earlier_plans(for_request: Option<SurveyRequest<'_>>, survey: &mut Survey) -> Option<EarlierPlans> {
    let Some(for_request) = for_request else { return Some(EarlierPlans::default()) };
    let SurveyRequest { request, spec, .. } = for_request;
    let follows_another = request.supersedes.is_some() || spec.rollback_of.is_some() || request.resumes.is_some();

    let read =
        async { tokio::try_join!(biased; EarlierPlans::read(for_request), later_resizes::overwritten_by(for_request)) };
    let (read, admitted) = tokio::join!(biased; Box::pin(read), Box::pin(later_resizes::admitted(for_request)));
    let read = match read {
        Err(error) if !follows_another => {
            tracing::debug!(%error, "cannot read the cluster's earlier updates");
            Ok((EarlierPlans::default(), None))
        }
        read => read,
    };

    match (read, admitted) {
        (Ok((mut plans, overwrite)), Ok(admitted)) => {
            survey.reasons.extend(overwrite);
            plans.admitted = admitted;
            Some(plans)
        }
        (Err(error), _) | (_, Err(error)) => {
            survey.missing.push(format!("cannot read the cluster's earlier updates: {error}"));
            None
        }
    }
}

fn is_former(stale: &[StaleEntry], address: &Address) -> bool {
    stale.iter().any(|entry| entry.former_member() == Some(address))
}

fn is_configured(cluster: &ClusterHandle, address: &Address) -> bool {
    cluster.seeds.contains(address) || configured_at(cluster, address).is_some()
}

/// The node that the configuration maps to this address.
fn configured_at<'a>(cluster: &'a ClusterHandle, address: &Address) -> Option<(&'a NodeName, &'a NodeMapping)> {
    cluster.nodes.iter().find(|(_, node)| node.address.as_ref() == Some(address))
}

/// An instance's `Name` tag, unless it is empty.
fn name_tag(instance: &Instance) -> Option<&str> {
    instance.name_tag.as_deref().filter(|tag| !tag.is_empty())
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
    let types = request.types_to_try();
    for (instance_type, described) in
        describe_each(&types, |instance_type| cluster.fleet.type_info(instance_type)).await
    {
        match described {
            Ok(info) => {
                survey.types.insert(instance_type.clone(), info);
            }
            Err(error) => fleet_failed(error, survey),
        }
    }

    if is_viable(survey) {
        inspect(cluster, request, operation, survey).await;
    }
}

/// Classifies an EC2 error. Permission and credential errors are permanent; any other may clear on a retry.
pub(super) fn fleet_failed(error: FleetError, survey: &mut Survey) {
    if error.code == WRONG_ACCOUNT {
        survey.reasons.push(failed_check(Code::AWS_ACCOUNT_DIFFERS, error.message));
    } else if matches!(error.class, CallClass::Denied | CallClass::Unauthenticated) {
        let mut reason = failed_check(Code::EC2_DENIED, error.to_string());
        if let Some(remedy) = account_remedy(&error.code) {
            remedy.clone_into(&mut reason.remedy);
        }
        survey.reasons.push(reason);
    } else {
        survey.missing.push(error.to_string());
    }
}

fn list(what: impl Iterator<Item = impl ToString>) -> String {
    what.map(|one| one.to_string()).collect::<Vec<_>>().join(", ")
}

/// The members' addresses, and the IP addresses that each resolves to on this machine.
type Resolved = BTreeMap<Address, Vec<IpAddr>>;

async fn resolve_each(cluster: &ClusterHandle, addresses: Vec<&Address>) -> Resolved {
    let resolved = read_each(addresses, |address| resolve(cluster, address)).await;
    resolved.into_iter().map(|(address, ips)| (address.clone(), ips)).collect()
}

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
