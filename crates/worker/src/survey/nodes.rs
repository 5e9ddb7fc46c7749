//! Asks the nodes for the cluster's members and its number of voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use super::{is_former, is_viable, list};
use crate::ClusterHandle;
use crate::concurrent::read_each;
use crate::domain::ids::Address;
use crate::domain::membership::{Gossip, Membership, StaleEntry, WithoutDeadVoters, unreachable_clients_address};
use crate::domain::quorum::Voters;
use crate::domain::reason::Code;
use crate::event::Reason;
use crate::lifecycle::observed::Survey;
use crate::plan::failed_check;
use crate::ports::{ClusterAdmin, NodeError};

/// The error of each seed and member whose gossip could not be read.
pub(super) type Unresponsive = BTreeMap<Address, NodeError>;

/// Reads the gossip of the seeds, and then of every other member that they list.
pub async fn read_membership(admin: &dyn ClusterAdmin, seeds: &[Address]) -> (Membership, Unresponsive) {
    let mut membership = Membership::default();
    let mut unresponsive = Unresponsive::new();

    for (seed, response) in read_each(seeds, |seed| admin.gossip_with_placeholders(seed)).await {
        match response {
            Ok(gossip) => membership.add_seed(seed, gossip),
            Err(error) => {
                unresponsive.insert(seed.clone(), error);
            }
        }
    }

    let listed = membership.members().map(|member| &member.address);
    let others: Vec<Address> = listed.filter(|address| !seeds.contains(address)).cloned().collect();
    for (member, response) in read_each(&others, |member| admin.gossip_with_placeholders(member)).await {
        match response {
            Ok(gossip) => membership.add_member(member, gossip),
            Err(error) => {
                unresponsive.insert(member.clone(), error);
            }
        }
    }
    (membership, unresponsive)
}

/// The first seed that responds, and its gossip.
///
/// # Errors
/// Lists each seed's error.
pub async fn first_gossip<'a>(admin: &dyn ClusterAdmin, seeds: &'a [Address]) -> Result<(&'a Address, Gossip), String> {
    let read = |seed| admin.gossip_with_placeholders(seed).map(move |response| (seed, response));
    let mut reads: FuturesUnordered<_> = seeds.iter().map(read).collect();

    let mut errors = Vec::new();
    while let Some((seed, response)) = reads.next().await {
        match response {
            Ok(gossip) => return Ok((seed, gossip)),
            Err(error) => errors.push(error),
        }
    }
    Err(format!("no seed responded: {}", list(errors.iter())))
}

/// Whether a cluster has TLS, or a seed reports users in time. A requester may have no route to the seeds.
pub async fn cluster_has_users(admin: &dyn ClusterAdmin, seeds: &[Address]) -> bool {
    const TIMEOUT: Duration = Duration::from_secs(2);
    if admin.uses_tls() {
        return true;
    }

    let reads: FuturesUnordered<_> = seeds.iter().map(|seed| admin.has_users(seed)).collect();
    let mut answers = reads.filter_map(|read| std::future::ready(read.ok()));
    tokio::time::timeout(TIMEOUT, answers.next()).await == Ok(Some(true))
}

/// What the nodes report about the cluster's members.
pub(super) struct Discovered {
    pub membership: Membership,
    pub unresponsive: Unresponsive,
    /// The dead voters that are no longer members.
    pub former_voters: Vec<StaleEntry>,
}

/// Asks the nodes for the members, and sets the number of voters in `survey`. Returns `None` if the members are not
/// known, for a reason that `survey` then has.
pub(super) async fn discover(cluster: &ClusterHandle, survey: &mut Survey) -> Option<Discovered> {
    let (membership, unresponsive) = read_membership(&*cluster.admin, &cluster.seeds).await;
    let addresses = membership.members().map(|member| &member.address);
    let responsive: Vec<&Address> = addresses.filter(|address| !unresponsive.contains_key(address)).collect();
    if responsive.is_empty() {
        report_no_response(cluster, &membership, &unresponsive, survey).await;
        return None;
    }

    let sizes = check_operator_access(cluster, &responsive, survey).await;
    set_voters(cluster.voters, &sizes, survey);

    // Nothing is left out unless the number of voters is beyond doubt.
    let verdict = match survey.voters {
        Some(voters) if is_viable(survey) => membership.without_dead_voters(voters),
        Some(_) | None => WithoutDeadVoters::Incomplete,
    };
    let former_voters = if verdict == WithoutDeadVoters::Incomplete {
        Vec::new()
    } else {
        membership.dead_voters().cloned().map(StaleEntry::Voter).collect()
    };

    if let Some(reason) = misconfigured(cluster, &membership, &unresponsive, &former_voters).await {
        survey.reasons.push(reason);
        return None;
    }
    if verdict == WithoutDeadVoters::Unconfirmed {
        survey.missing.push(format!(
            "gossip lists a dead voter at {}, which is a member until the other voters all respond and agree on their \
             leader",
            list(membership.dead_voters())
        ));
        return None;
    }
    Some(Discovered { membership, unresponsive, former_voters })
}

/// Adds to `survey` why no member responded.
async fn report_no_response(
    cluster: &ClusterHandle,
    membership: &Membership,
    unresponsive: &Unresponsive,
    survey: &mut Survey,
) {
    if let Some(reason) = misconfigured(cluster, membership, unresponsive, &[]).await {
        survey.reasons.push(reason);
    } else if let Some((found, remedy)) = unreachable_clients_address(membership) {
        let found = format!("{found}: {}", list(unresponsive.values()));
        survey.reasons.push(Reason { remedy, ..failed_check(Code::CLUSTER_NOT_OBSERVABLE, found) });
    } else {
        survey.missing.push(format!("no seed responded: {}", list(unresponsive.values())));
    }
}

/// The reason to reject a request, if nodes fail in a way that a retry cannot fix. Another machine may have the address
/// of a `former` member.
async fn misconfigured(
    cluster: &ClusterHandle,
    membership: &Membership,
    unresponsive: &Unresponsive,
    former: &[StaleEntry],
) -> Option<Reason> {
    let errors = || unresponsive.iter().filter(|(node, _)| !is_former(former, node));

    // A seed may be an alias that the member's certificate does not cover. Only a member's own address must verify.
    let is_member = |node: &Address| membership.members().next().is_none() || membership.member(node).is_some();
    let untrusted: BTreeMap<&Address, &NodeError> =
        errors().filter(|(node, error)| matches!(error, NodeError::Tls { .. }) && is_member(node)).collect();
    if !untrusted.is_empty() {
        return Some(not_trusted(cluster, &untrusted).await);
    }

    let without_gossip: Vec<&Address> = errors()
        .filter(|(_, error)| matches!(error, NodeError::Status { status: 404, .. }))
        .map(|(node, _)| node)
        .collect();
    if !without_gossip.is_empty() {
        let found = format!("gossip over HTTP is disabled (404) at {}", list(without_gossip.iter()));
        return Some(failed_check(Code::GOSSIP_OFF, found));
    }
    None
}

/// Sets the number of voters from the nodes' `sizes`, or checks the `configured` number against them. A cluster with
/// more voters than it is taken to have could lose its quorum, because gossip may not show the voters that are down.
fn set_voters(configured: Option<Voters>, sizes: &BTreeSet<u32>, survey: &mut Survey) {
    match (configured, Vec::from_iter(sizes).as_slice()) {
        (None, [size]) => survey.voters = Some(Voters(**size)),
        (Some(voters), [size]) if voters.0 != **size => survey.reasons.push(Reason {
            remedy: format!("set `voters = {size}` for the cluster in the worker's configuration"),
            ..failed_check(
                Code::VOTERS_DIFFER,
                format!("`voters` is {}, but the nodes' ClusterSize is {size}", voters.0),
            )
        }),
        (Some(_), [] | [_]) => {}
        // The user was denied access, and `survey.reasons` already reports that.
        (None, []) if !survey.reasons.is_empty() => {}
        (None, []) => {
            let found = "no node reported its ClusterSize (this requires an admin or ops user)";
            survey.reasons.push(failed_check(Code::VOTERS_UNKNOWN, found.into()));
        }
        (_, [_, _, ..]) => survey.reasons.push(Reason::of(
            Code::VOTERS_DIFFER,
            format!("nodes report different ClusterSize values: {sizes:?}"),
            "the same on every node",
            "correct ClusterSize in the configuration file of every node, and restart the nodes that run with \
             another value by hand, one at a time",
        )),
    }
}

/// The rejection reason for TLS failures. If a wrong `tls` setting caused all of them, the reason names that setting.
async fn not_trusted(cluster: &ClusterHandle, untrusted: &BTreeMap<&Address, &NodeError>) -> Reason {
    let mismatches = read_each(untrusted.keys(), |node| cluster.admin.tls_mismatch(node)).await;
    let wanted: BTreeSet<Option<bool>> = mismatches.into_iter().map(|(_, tls)| tls).collect();
    let tls = match wanted.first() {
        Some(Some(tls)) if wanted.len() == 1 => *tls,
        _ => return failed_check(Code::NODE_NOT_TRUSTED, list(untrusted.values())),
    };

    let found = if tls { "require TLS, but were called without it" } else { "do not use TLS, but were called with it" };
    Reason {
        remedy: format!("set `tls = {tls}` for the cluster in the worker's configuration, then try again"),
        ..failed_check(Code::NODE_NOT_TRUSTED, format!("the nodes {found}: {}", list(untrusted.keys())))
    }
}

/// Checks that the user has operator permissions, with a read-only request to each node. Returns the cluster sizes
/// that the members report.
///
/// The permissions are needed only to set the leader's priority and make it resign. The leader is updated last, so
/// without this check the update would fail after changing all other nodes.
async fn check_operator_access(cluster: &ClusterHandle, members: &[&Address], survey: &mut Survey) -> BTreeSet<u32> {
    let responses = read_each(members, |member| async move {
        match cluster.admin.cluster_size(member).await {
            // A node may lack the options endpoint but have the scavenge endpoint.
            Ok(None) => cluster.admin.scavenge(member).await.map(|_| None),
            response => response,
        }
    });

    let mut sizes = BTreeSet::new();
    let mut answered = false;
    let mut errors = Vec::new();
    for (_, response) in responses.await {
        match response {
            Ok(size) => {
                answered = true;
                if let Some(size) = size {
                    sizes.insert(size);
                }
            }
            Err(error @ NodeError::Status { status: 401 | 403, .. }) => {
                survey.reasons.push(failed_check(Code::NODE_USER_DENIED, error.to_string()));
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
