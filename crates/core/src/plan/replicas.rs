//! Keeps a read-only replica that is down or unreachable from blocking the update of the other nodes.

use std::borrow::Cow;

use super::check::{CheckInput, NodeInput};
use super::cluster::describe;
use super::finding::Finding;
use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;
use crate::domain::watch::ClusterWatch;
use crate::domain::words::{comma_list, shell_word};
use crate::event::{Operation, UpdatePlanned, UpdateRequested};
use crate::lifecycle::observed::Survey;

/// The verdict on a node that is down or unreachable, and is certainly no voter.
pub(super) fn absent(input: &CheckInput<'_>, node: &NodeName) -> Option<MemberVerdict> {
    let member = input.planned(node)?;
    let voters = input.voters?;
    member.as_absent_replica(&input.members, voters, input.observed.watch, input.now)
}

/// Like [`absent`], and also true for a replica that has not responded since the survey. A request is refused without
/// waiting for its nodes, whereas no plan is complete until this is certain.
pub(super) fn seems_absent(input: &CheckInput<'_>, node: &NodeName) -> bool {
    let watch = input.observed.watch;
    let member = input.survey.members.get(node);
    let entry = member.and_then(|member| watch.survey_details().absences.unresponsive.get(&member.address));
    let is_replica = entry.is_some_and(|entry| entry.is_read_only_replica);
    let has_responded = watch.node(node).is_some_and(|track| track.last_view.is_some());
    (is_replica && !has_responded) || absent(input, node).is_some()
}

/// The request and survey for the checks that are repeated during an update, without the absent replicas.
pub(crate) fn without_down_replicas<'a>(
    mut request: UpdateRequested,
    survey: &'a Survey,
    plan: &UpdatePlanned,
    watch: &ClusterWatch,
    now: Moment,
) -> (UpdateRequested, Cow<'a, Survey>) {
    let mut survey = Cow::Borrowed(survey);
    for replica in plan.members.iter().filter(|member| plan.has_unresponsive_replica(member, watch, now)) {
        survey.to_mut().members.remove(&replica.node);
    }

    if let Some(nodes) = &mut request.nodes {
        nodes.retain(|node| survey.members.get(node).is_some_and(|member| member.instance.id.is_known()));
    }
    (request, survey)
}

/// Why a rollback leaves out a selected node, if it does. `refusal` is a finding that would refuse the node's update.
pub(super) fn why_left_out(input: &CheckInput<'_>, node: &NodeName, refusal: Option<&str>) -> Option<String> {
    if absent(input, node) == Some(MemberVerdict::Unreachable) {
        return Some(format!("the read-only replica {node} is not rolled back: {}", describe(input, node)));
    }

    let is_former = input.observed.watch.survey_details().absences.former_replicas.contains(node);
    let why = match input.survey.members.get(node) {
        None if is_former => "it is no longer a member",
        Some(member) if !member.instance.id.is_known() => "its instance is gone",
        Some(_) if seems_absent(input, node) => refusal?,
        Some(_) | None => return None,
    };
    Some(format!("the read-only replica {node} is down, and is not rolled back: {why}"))
}

pub(super) fn needed_by_a_scavenge(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match absent(input, node.name) {
        Some(MemberVerdict::Unreachable) => Finding::failed(describe(input, node.name)),
        Some(_) => Finding::failed(format!("the read-only replica {} is down", node.name)),
        None => Finding::NOT_APPLICABLE,
    }
}

/// The advice to leave out a node that cannot be updated, to follow a remedy. Empty if there are no `others`.
pub fn or_leave_out<'a>(operation: &Operation, others: impl Iterator<Item = &'a NodeName>) -> String {
    let others = comma_list(others.map(NodeName::as_str));
    if others.is_empty() {
        return String::new();
    }
    format!("; or leave it out with `--nodes {}`{}", shell_word(&others), data_stays(operation))
}

/// What it means for an erasure that a node is left out, to follow a clause about that node.
pub(crate) fn data_stays(operation: &Operation) -> &'static str {
    if matches!(operation, Operation::Scavenge(_)) { ", so that deleted data stays there" } else { "" }
}

/// [`or_leave_out`], for all absent replicas.
pub(super) fn or_leave_them_out(input: &CheckInput<'_>) -> String {
    let others = input.survey.members.keys().filter(|node| input.request.selects(node) && !seems_absent(input, node));
    or_leave_out(input.spec.operation(), others)
}
