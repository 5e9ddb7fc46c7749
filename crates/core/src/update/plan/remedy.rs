//! Remedies that depend on the finding, with a command to copy where one exists.

use super::auto_scaling::suspend_commands;
use super::automation::{stack_advice, types_to_set};
use super::check::{Check, CheckInput};
use super::missing::{missing_member_remedy, one_voter_missing};
use super::replicas;
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use crate::domain::membership::RESTORE_ROUTE;
use crate::domain::reason;
use crate::domain::verdict::MemberVerdict;
use crate::domain::words::{comma_list, shell_word};
use crate::update::event::PlannedMember;
use crate::update::region::{region_of, with_region};
use crate::update::spec::Operation;

/// The remedy for a check that did not pass, for the cluster or for one node.
pub(super) fn of(check: &Check, input: &CheckInput<'_>, node: Option<&NodeName>) -> String {
    let instance = node.and_then(|node| input.survey.members.get(node)).map(|member| &member.instance.id);
    let state = node.and_then(|node| input.survey.members.get(node)).map(|member| member.instance.state);
    let is_unreachable = |node: &NodeName| input.verdict(node) == MemberVerdict::Unreachable;
    let found = match check.code {
        reason::QUORUM_MARGIN | reason::LEADER_NOT_AGREED if input.voting().any(|m| is_unreachable(&m.node)) => {
            Some(RESTORE_ROUTE.into())
        }
        reason::SCAVENGE_REPLICA_DOWN if node.is_some_and(is_unreachable) => Some(RESTORE_ROUTE.into()),
        reason::MEMBER_DOWN if node.is_some_and(is_unreachable) => node.map(|node| unreachable(input, node)),
        reason::QUORUM_MARGIN => without_quorum(input).or_else(|| restore_voters(input)),
        reason::LEADER_NOT_AGREED => without_quorum(input)
            .map(|_| "no leader can be elected while a majority of voters is down; restore them first".into())
            .or_else(|| restore_voters(input)),
        reason::INFRASTRUCTURE_AS_CODE => types_to_set(input).or_else(|| stack_advice(input)),
        reason::AUTO_SCALING_LAUNCH_TYPE => stack_advice(input),
        reason::AUTO_SCALING_NOT_SUSPENDED => Some(format!("{}: `{}`", check.remedy, suspend_commands(input))),
        reason::VOTERS_DIFFER => too_many_voters(input).or_else(|| one_voter_missing(input)),
        reason::MISSING_MEMBER => Some(missing_member_remedy(input, check.remedy)),
        reason::MEMBER_DOWN | reason::INSTANCE_STATE if state.is_some_and(InstanceState::is_gone) => {
            Some("a terminated instance cannot be started, so replace the node".into())
        }
        reason::MEMBER_DOWN => {
            node.filter(|node| replicas::absent(input, node).is_some()).map(|node| replica_down(input, node))
        }
        reason::INSTANCE_STATE => instance
            .filter(|_| state == Some(InstanceState::Stopped))
            .map(|id| format!("start the instance: `aws ec2 start-instances --instance-ids {id}`")),
        reason::SCAVENGE_RUNNING => node.and_then(|node| scavenge_unknown(input, node)),
        _ => node
            .zip(instance)
            .and_then(|(node, id)| Some(format!("{}: `{}`", check.remedy, command(check.code, input, node, id)?))),
    };
    found.unwrap_or_else(|| check.remedy.to_owned())
}

/// Adds the members' region to the `aws` commands in a finding or remedy.
pub(super) fn in_region(input: &CheckInput<'_>, text: &str) -> String {
    with_region(text, input.survey.members.values().find_map(|member| region_of(member.instance.zone.as_deref()?)))
}

/// The command that applies a check's remedy.
fn command(code: &str, input: &CheckInput<'_>, node: &NodeName, id: &InstanceId) -> Option<String> {
    let modify = format!("aws ec2 modify-instance-attribute --instance-id {id}");
    let untag = |tag| format!("aws ec2 delete-tags --resources {id} --tags Key={tag}");
    let restart = format!(
        "--cluster {} --strategy Ec2InstanceRestart --nodes {}",
        shell_word(input.request.cluster.as_str()),
        shell_word(&comma_list([node.as_str()]))
    );
    // EC2 changes some attributes only on a stopped instance, so run a restart with the hold tag set.
    let while_stopped = |change| {
        format!(
            "aws ec2 create-tags --resources {id} --tags Key={HOLD_TAG},Value=1 && \
             esdb-rollout start {restart} && \
             until {modify} {change}; do sleep 5; done; {}",
            untag(HOLD_TAG)
        )
    };
    Some(match code {
        reason::STOP_PROTECTION => format!("{modify} --no-disable-api-stop"),
        reason::TERMINATE_ON_SHUTDOWN => format!("{modify} --instance-initiated-shutdown-behavior Value=stop"),
        reason::SCHEDULED_EVENT if matches!(input.survey.inspection.events, Some(Ok(_))) => {
            format!("esdb-rollout apply {restart}")
        }
        reason::FENCE => untag(FENCE_TAG),
        reason::HOLD_TAG => untag(HOLD_TAG),
        reason::ENA_MISSING => while_stopped("--ena-support"),
        reason::EBS_OPTIMIZED_UNSUPPORTED => while_stopped("--no-ebs-optimized"),
        _ => return None,
    })
}

fn unreachable(input: &CheckInput<'_>, node: &NodeName) -> String {
    let is_scavenge = matches!(input.spec.operation(), Operation::Scavenge(_));
    if is_scavenge || !input.request.selects(node) || replicas::absent(input, node).is_none() {
        return RESTORE_ROUTE.into();
    }
    let or_leave_out = replicas::or_leave_them_out(input);
    format!("{RESTORE_ROUTE}{or_leave_out}; otherwise the update waits for it after the other nodes")
}

fn replica_down(input: &CheckInput<'_>, node: &NodeName) -> String {
    let operation = input.spec.operation();
    if !input.request.selects(node) {
        let stays = replicas::data_stays(operation);
        return format!("start or replace the replica; the update runs without it{stays}");
    }
    let or_update = if matches!(operation, Operation::Scavenge(_)) { "" } else { ", or let the update take it first" };
    format!("start the replica{or_update}{}", replicas::or_leave_them_out(input))
}

/// How to restore each voter that is down. `None` if there is none.
fn restore_voters(input: &CheckInput<'_>) -> Option<String> {
    let restore = |PlannedMember { node, instance, instance_state, .. }: &PlannedMember| match instance_state {
        Some(state) if state.is_gone() => format!("replace {node}, because a terminated instance cannot be started"),
        Some(state) if state.is_off() => format!("start {node}: `aws ec2 start-instances --instance-ids {instance}`"),
        Some(_) | None => format!("restore the server on {node} ({instance})"),
    };
    let steps: Vec<String> = input.voting().filter(|m| input.verdict(&m.node).is_down()).map(restore).collect();
    (!steps.is_empty()).then(|| steps.join("; "))
}

/// The remedy for a cluster that has lost its quorum. Such a cluster has no availability left to protect, so the
/// operator updates the failed nodes manually.
fn without_quorum(input: &CheckInput<'_>) -> Option<String> {
    let down: Vec<&PlannedMember> = input.voting().filter(|m| input.verdict(&m.node).is_down()).collect();
    let up = input.voting().count() - down.len();
    if down.is_empty() || input.voters?.is_majority(up) {
        return None;
    }
    let ids: Vec<&str> = down.iter().map(|m| m.instance.as_str()).collect();
    let ids = ids.join(" ");
    let is_to_change = |m: &&&PlannedMember| m.old_type != m.new_type && input.order.contains(&m.node);
    let change = |m: &&PlannedMember| {
        format!("aws ec2 modify-instance-attribute --instance-id {} --instance-type Value={}", m.instance, m.new_type)
    };
    let changes = down.iter().filter(is_to_change).map(change);
    let stop = ["stop-instances", "wait instance-stopped"].map(|call| format!("aws ec2 {call} --instance-ids {ids}"));
    let start = format!("aws ec2 start-instances --instance-ids {ids}");
    let calls: Vec<String> = stop.into_iter().chain(changes).chain([start]).collect();
    Some(format!(
        "the cluster has lost its quorum, so a rolling update cannot keep it available; update all nodes that are \
         down manually at the same time, and leave the others running: `{}`",
        calls.join(" && ")
    ))
}

/// The remedy for more voters than configured. The extra one may belong elsewhere, so it must be identified first.
fn too_many_voters(input: &CheckInput<'_>) -> Option<String> {
    let addresses: Vec<String> = input.voting().map(|m| m.address.to_string()).collect();
    (addresses.len() > input.voters?.0 as usize).then(|| {
        format!(
            "identify which of these voters does not belong to the cluster before you restart any node: {}; only if \
             all of them belong, correct the cluster's `voters` in the worker's configuration; a dead voter that was \
             replaced is ignored once all other voters are up",
            addresses.join(", ")
        )
    })
}

/// The remedy for a node that does not report its scavenges. Waiting would not clear the warning.
fn scavenge_unknown(input: &CheckInput<'_>, node: &NodeName) -> Option<String> {
    input.survey.scavenges.get(node)?.is_err().then(|| {
        format!("check in the log of {node} that no scavenge runs, then add `--waive scavengeRunning --why REASON`")
    })
}
