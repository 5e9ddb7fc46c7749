//! Preflight checks of the nodes that gossip no longer lists.
//!
//! If the node that a plan took for a dropped voter is a replica, or no node responds to confirm its return, the end's
//! `notRunning` lists the plan's missing members, or else [`UNIDENTIFIED_VOTER`].

use super::check::{CheckInput, NodeFindings, NodeInput};
use super::finding::Finding;
use super::replicas::{data_stays, or_leave_them_out};
use crate::domain::cluster::MemberEntry;
use crate::domain::ids::NodeName;
use crate::domain::membership::MissingNode;
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::domain::watch::ClusterWatch;
use crate::event::{NodeResult, Operation, PlannedMember, Role, UpdatePlanned};
use crate::lifecycle::state::State;

/// Stands in `notRunning` for a missing voter that neither gossip nor the configuration names.
pub const UNIDENTIFIED_VOTER: &str = "an unidentified voter";

pub(super) fn missing_members<'a>(input: &'a CheckInput<'_>) -> NodeFindings<'a> {
    if input.survey.members.is_empty() {
        return Vec::new();
    }
    if input.survey.absent.is_empty() {
        return vec![(None, Finding::passed("every configured seed and node is a member".into()))];
    }

    let missing = &input.observed.watch.survey_details().absences.missing;
    let findings = input.survey.absent.iter().map(|description| {
        let node = missing.iter().find(|node| node.found == *description);
        let finding = if node.is_some_and(|node| keeps_erased_data(input, node)) {
            Finding::failed(description.clone())
        } else {
            Finding::warned(description.clone())
        };
        (node.map(|node| &node.name), finding)
    });
    findings.collect()
}

/// Whether a scavenge of the whole cluster would report success, while this node's disk keeps the deleted data.
fn keeps_erased_data(input: &CheckInput<'_>, node: &MissingNode) -> bool {
    let scavenges_all = matches!(input.spec.operation(), Operation::Scavenge(_)) && input.request.nodes.is_none();
    scavenges_all && node.instance.as_ref().is_some_and(|instance| !instance.state.is_gone())
}

pub(super) fn missing_member_remedy(input: &CheckInput<'_>, name: Option<&NodeName>, remedy: &str) -> String {
    let missing = &input.observed.watch.survey_details().absences.missing;
    if missing.iter().any(|node| Some(&node.name) == name && keeps_erased_data(input, node)) {
        return format!("start the node, and try again once it has caught up{}", or_leave_them_out(input));
    }
    format!("{remedy}{}", data_stays(input.spec.operation()))
}

pub(super) fn dropped_voter(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let dropped_voter = input.observed.watch.survey_details().absences.dropped_voter.as_ref();
    if dropped_voter != Some(&node.member.address) || input.responds(node.name) {
        return Finding::NOT_APPLICABLE;
    }
    Finding::failed(format!("gossip lacks one voter, and {node} is taken to be that voter"))
}

/// Whether a member was planned without a gossip entry, so that its priority and version were unknown.
pub(crate) fn was_dropped(plan: &UpdatePlanned, node: &NodeName) -> bool {
    plan.checks.iter().any(|check| check.code == reason::DROPPED_VOTER && check.node.as_ref() == Some(node))
}

/// The voter that a plan lacks, if the node that it took for the dropped voter has turned out to be a replica, and no
/// other voter has appeared. Any of the missing members may be that voter.
pub(crate) fn unplanned_voter(plan: &UpdatePlanned, watch: &ClusterWatch, now: Moment) -> Vec<NodeName> {
    let entries = || watch.nodes().filter_map(|(_, track)| track.fresh_view(now)).flat_map(|view| &view.members);
    let planned = |entry: &MemberEntry| plan.members.iter().find(|member| member.address == entry.address);

    let mut replicas = entries().filter(|entry| entry.is_read_only_replica).filter_map(planned);
    let took_replica_for_voter = replicas.any(|replica| was_dropped(plan, &replica.node));
    let voter_has_appeared =
        entries().any(|entry| entry.is_alive && !entry.is_read_only_replica && planned(entry).is_none());
    if !took_replica_for_voter || voter_has_appeared {
        return Vec::new();
    }
    missing_voter_names(plan)
}

/// The voter that the plan found missing, if no node responds, and the update has not shown that it is back.
pub(crate) fn unconfirmed_voter(state: &State, watch: &ClusterWatch, now: Moment) -> Vec<NodeName> {
    let Some(plan) = &state.plan else { return Vec::new() };
    let is_dropped = |member: &PlannedMember| was_dropped(plan, &member.node);
    let a_node_responds = watch.nodes().any(|(_, track)| track.fresh_view(now).is_some());
    if a_node_responds || !plan.members.iter().any(is_dropped) {
        return Vec::new();
    }

    // Another voter is updated only while all are up.
    let is_updated_voter = |member: &PlannedMember| {
        member.role != Role::ReadOnlyReplica
            && state.results.get(&member.node).is_some_and(|outcome| outcome.result == NodeResult::Updated)
    };
    let is_back = plan.members.iter().any(|member| !is_dropped(member) && is_updated_voter(member));
    if is_back { Vec::new() } else { missing_voter_names(plan) }
}

fn missing_voter_names(plan: &UpdatePlanned) -> Vec<NodeName> {
    let missing = plan.checks.iter().filter(|check| check.code == reason::MISSING_MEMBER);
    let names: Vec<NodeName> = missing.filter_map(|check| check.node.clone()).collect();
    if names.is_empty() { vec![UNIDENTIFIED_VOTER.into()] } else { names }
}

/// The remedy if gossip lacks exactly one voter, which an update can repair once the configuration identifies it.
pub(super) fn one_voter_missing(input: &CheckInput<'_>) -> Option<String> {
    let voters = input.voters?;
    if voters.0 as usize != input.voting().count() + 1 {
        return None;
    }

    let missing = &input.observed.watch.survey_details().absences.missing;
    let candidates: Vec<String> = missing.iter().filter_map(configuration_line).collect();
    let lines = if candidates.is_empty() {
        "`nodes.NAME = { instance_id = \"ID\", address = \"HOST:PORT\" }`".to_owned()
    } else {
        candidates.join(" or ")
    };
    Some(format!(
        "start the missing voter, or replace it if it was terminated; to let an update repair it, make it the only \
         missing node under [clusters.{}] in the worker's configuration, with the address that it advertises: {lines}",
        toml_key(input.request.cluster.as_str())
    ))
}

/// The line that maps a missing node to its instance, if its address is known and the instance still exists.
fn configuration_line(node: &MissingNode) -> Option<String> {
    let address = node.address.as_ref()?;
    let instance = node.instance.as_ref().filter(|instance| !instance.state.is_gone())?;

    let key = toml_key(node.name.as_str());
    let id = &instance.id;
    let state = instance.state;
    Some(format!("`nodes.{key} = {{ instance_id = \"{id}\", address = \"{address}\" }}` (it is {state})"))
}

fn toml_key(name: &str) -> String {
    let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if is_bare { name.to_owned() } else { serde_json::json!(name).to_string() }
}
