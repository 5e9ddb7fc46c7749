//! Remedies that depend on the finding, with a command to copy where one exists.

use super::auto_scaling::suspend_commands;
use super::automation::{stack_advice, types_to_set};
use super::check::{Check, CheckInput};
use super::missing::{missing_member_remedy, one_voter_missing};
use super::{backup, other_name, replicas};
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use crate::domain::membership::RESTORE_ROUTE;
use crate::domain::reason;
use crate::domain::verdict::MemberVerdict;
use crate::domain::words::{comma_list, shell_word};
use crate::event::{Operation, PlannedMember};
use crate::lifecycle::region::{region_of, with_region};

/// The remedy for a check that did not pass, for the cluster or for one node.
pub(super) fn of(check: &Check, input: &CheckInput<'_>, node: Option<&NodeName>) -> String {
    let has_unreachable_voter = || input.voting().any(|voter| input.verdict(&voter.node) == MemberVerdict::Unreachable);
    let specific = match check.code {
        reason::QUORUM_MARGIN | reason::LEADER_NOT_AGREED if has_unreachable_voter() => Some(RESTORE_ROUTE.into()),
        reason::QUORUM_MARGIN if has_lost_its_quorum(input) => Some(update_manually(input)),
        reason::LEADER_NOT_AGREED if has_lost_its_quorum(input) => {
            Some("no leader can be elected while a majority of voters is down; restore them first".into())
        }
        reason::QUORUM_MARGIN | reason::LEADER_NOT_AGREED => restore_voters(input),
        reason::INFRASTRUCTURE_AS_CODE => types_to_set(input).or_else(|| stack_advice(input)),
        reason::AUTO_SCALING_LAUNCH_TYPE => stack_advice(input),
        reason::AUTO_SCALING_NOT_SUSPENDED => Some(format!("{}: `{}`", check.remedy, suspend_commands(input))),
        reason::NO_RECENT_BACKUP => backup::remedy(input),
        reason::OTHER_NAME => other_name::remedy(input),
        reason::VOTERS_DIFFER => too_many_voters(input).or_else(|| one_voter_missing(input)),
        reason::MISSING_MEMBER => Some(missing_member_remedy(input, node, check.remedy)),
        _ => node.and_then(|node| for_node(check, input, node)),
    };
    specific.unwrap_or_else(|| check.remedy.to_owned())
}

/// The remedy for a check of one node. `None` if the check's own remedy fits.
fn for_node(check: &Check, input: &CheckInput<'_>, node: &NodeName) -> Option<String> {
    let instance = input.survey.members.get(node).map(|member| &member.instance);
    let is_terminated = instance.is_some_and(|instance| instance.state.is_gone());
    let is_unreachable = || input.verdict(node) == MemberVerdict::Unreachable;

    match check.code {
        reason::SCAVENGE_REPLICA_DOWN if is_unreachable() => Some(RESTORE_ROUTE.into()),
        reason::MEMBER_DOWN if is_unreachable() => Some(unreachable(input, node)),
        reason::MEMBER_DOWN | reason::INSTANCE_STATE if is_terminated => {
            Some("a terminated instance cannot be started, so replace the node".into())
        }
        reason::MEMBER_DOWN => replicas::absent(input, node).is_some().then(|| replica_down(input, node)),
        reason::INSTANCE_STATE => {
            let stopped = instance.filter(|instance| instance.state == InstanceState::Stopped)?;
            Some(format!("start the instance: `aws ec2 start-instances --instance-ids {}`", stopped.id))
        }
        reason::SCAVENGE_RUNNING => scavenge_unknown(input, node),
        _ => {
            let instance = instance?;
            let command = command(check.code, input, node, &instance.id)?;
            Some(format!("{}: `{command}`", check.remedy))
        }
    }
}

/// Adds the members' region to the `aws` commands in a finding or remedy.
pub(super) fn in_region(input: &CheckInput<'_>, text: &str) -> String {
    let mut zones = input.survey.members.values().filter_map(|member| member.instance.zone.as_deref());
    with_region(text, zones.find_map(region_of))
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
    let steps: Vec<String> = down_voters(input).map(restore).collect();
    (!steps.is_empty()).then(|| steps.join("; "))
}

fn down_voters<'a>(input: &'a CheckInput<'_>) -> impl Iterator<Item = &'a PlannedMember> {
    input.voting().filter(|voter| input.verdict(&voter.node).is_down())
}

fn has_lost_its_quorum(input: &CheckInput<'_>) -> bool {
    let Some(voters) = input.voters else { return false };
    let down = down_voters(input).count();
    let up = input.voting().count() - down;
    down > 0 && !voters.is_majority(up)
}

/// The remedy for a cluster that has lost its quorum. Such a cluster has no availability left to protect, so the
/// operator updates the failed nodes manually.
fn update_manually(input: &CheckInput<'_>) -> String {
    let down: Vec<&PlannedMember> = down_voters(input).collect();
    let ids = down.iter().map(|voter| voter.instance.as_str()).collect::<Vec<_>>().join(" ");

    let mut calls = Vec::new();
    for call in ["stop-instances", "wait instance-stopped"] {
        calls.push(format!("aws ec2 {call} --instance-ids {ids}"));
    }
    for voter in down.iter().filter(|voter| input.is_resized(voter)) {
        calls.push(format!(
            "aws ec2 modify-instance-attribute --instance-id {} --instance-type Value={}",
            voter.instance, voter.new_type
        ));
    }
    calls.push(format!("aws ec2 start-instances --instance-ids {ids}"));

    format!(
        "the cluster has lost its quorum, so a rolling update cannot keep it available; update all nodes that are \
         down manually at the same time, and leave the others running: `{}`",
        calls.join(" && ")
    )
}

/// The remedy for more voters than configured. The extra one may belong elsewhere, so it must be identified first.
fn too_many_voters(input: &CheckInput<'_>) -> Option<String> {
    let configured = input.voters?.0 as usize;
    let addresses: Vec<String> = input.voting().map(|voter| voter.address.to_string()).collect();
    if addresses.len() <= configured {
        return None;
    }

    Some(format!(
        "identify which of these voters does not belong to the cluster before you restart any node: {}; only if \
         all of them belong, correct the cluster's `voters` in the worker's configuration; a dead voter that was \
         replaced is ignored once all other voters are up",
        addresses.join(", ")
    ))
}

/// The remedy for a node that does not report its scavenges. Waiting would not clear the warning.
fn scavenge_unknown(input: &CheckInput<'_>, node: &NodeName) -> Option<String> {
    let is_unreported = matches!(input.survey.scavenges.get(node), Some(Err(_)));
    is_unreported.then(|| {
        format!("check in the log of {node} that no scavenge runs, then add `--waive scavengeRunning --why REASON`")
    })
}
