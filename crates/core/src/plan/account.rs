//! Preflight checks of the AWS account: IAM permissions and quotas.

use super::check::CheckInput;
use super::finding::{Finding, not_reported};
use crate::domain::ids::InstanceType;
use crate::domain::inspection::{IamAction, Right, account_restriction};
use crate::domain::instance::Instance;
use crate::domain::words::count;
use crate::event::{OnSilentNode, Operation, PlannedMember};

pub(super) fn permission(input: &CheckInput<'_>, action: IamAction) -> Finding {
    if !input.updates_a_node() {
        return Finding::NOT_APPLICABLE;
    }
    match input.survey.inspection.rights.get(&action) {
        None => Finding::unknown(format!("the permission for {action} was not tested")),
        Some(right) => dry_run(input, action.action(), right),
    }
}

/// Evaluates the result of a dry run. Most errors only warn, because EC2 may refuse for a running instance what it
/// allows for a stopped one.
pub(super) fn dry_run(input: &CheckInput<'_>, action: &str, result: &Right) -> Finding {
    match result {
        Right::Allowed => Finding::passed(format!("dry run of {action} succeeded")),
        Right::Denied(why) => match account_restriction(why) {
            Some(remedy) => Finding::failed(why.clone()).advising("an AWS account that may make the call", remedy),
            None => Finding::failed(why.clone()),
        },
        Right::Unknown(error) => input.unanswered(error).advising(
            "a dry run that succeeds",
            "this dry run was not denied; check whether its error also applies to the real call",
        ),
    }
}

pub(super) fn modify_denied(input: &CheckInput<'_>) -> Finding {
    let changes_a_type = input.members.iter().any(|member| input.is_resized(member));
    if changes_a_type { permission(input, IamAction::Modify) } else { Finding::NOT_APPLICABLE }
}

pub(super) fn reboot_denied(input: &CheckInput<'_>) -> Finding {
    let reboots =
        *input.spec.operation() == Operation::Reboot || input.request.on_silent_node == Some(OnSilentNode::Reboot);
    if reboots { permission(input, IamAction::Reboot) } else { Finding::NOT_APPLICABLE }
}

pub(super) fn tag_denied(input: &CheckInput<'_>) -> Finding {
    if !input.observed.policy.fence {
        return Finding::NOT_APPLICABLE;
    }
    Finding::worst([permission(input, IamAction::Tag), permission(input, IamAction::Untag)])
}

/// The On-Demand vCPU quota that a type counts against, derived from its family letters. Most families share the
/// standard quota, G and VT share one, and every other family has its own.
fn quota(t: &InstanceType) -> &str {
    let name = t.as_str();
    let letters = name.find(|c: char| !c.is_ascii_alphabetic()).map_or(name, |end| &name[..end]);
    match letters {
        "a" | "c" | "d" | "h" | "i" | "im" | "is" | "m" | "r" | "t" | "z" => "standard",
        "g" | "vt" => "g",
        other => other,
    }
}

/// Reports how many additional vCPUs the update needs. The quota itself is in Service Quotas, which is not queried.
///
/// Unused reservations count against the quota. With reserved capacity, the current node therefore needs one more
/// instance of its old type and one of its new type.
pub(super) fn vcpu_quota(input: &CheckInput<'_>) -> Finding {
    let reserves = input.spec.spec().hold_capacity;
    // The number of vCPUs that all resized nodes add.
    let mut growth = 0_u64;
    // The most vCPUs that the reservations of a single node add on top of that.
    let mut reserved = 0_u64;

    for node in input.order.iter().filter_map(|name| input.planned(name)) {
        let Some(member) = input.survey.members.get(&node.node) else { continue };
        let before = input.current_type(&member.instance).and_then(|t| t.details.vcpus).map(u64::from);
        let largest = match most_vcpus_after_resize(input, node, &member.instance, before) {
            Ok(vcpus) => vcpus,
            Err(unknown) => return unknown,
        };
        let node_growth = before.map_or(0, |before| largest.saturating_sub(before));
        growth += node_growth;

        if reserves && input.updates(&node.node, &member.instance) {
            let Some(before) = before else { return not_reported(format!("the vCPUs of {}", node.old_type)) };
            reserved = reserved.max(before + largest - node_growth);
        }
    }

    if growth + reserved == 0 {
        return Finding::passed("no additional vCPUs are needed".into());
    }
    let vcpus = count(usize::try_from(growth + reserved).unwrap_or(usize::MAX), "more vCPU");
    let including = if reserved > 0 { ", including unused reservations" } else { "" };
    Finding::unknown(format!("the update needs up to {vcpus}{including}, and the EC2 API does not report quotas"))
}

/// The most vCPUs among a node's target and fallback types, or 0 if it keeps its type. Returns the finding instead if
/// one of them cannot be compared with the node's current type.
fn most_vcpus_after_resize(
    input: &CheckInput<'_>,
    node: &PlannedMember,
    instance: &Instance,
    current_vcpus: Option<u64>,
) -> Result<u64, Finding> {
    let change = input.change(&node.node, instance, &node.old_type);
    let new_types = change.return_types.iter().filter(|t| **t != node.old_type);

    let mut largest = 0;
    for info in new_types.filter_map(|t| input.requested_type(t)) {
        let wanted = &info.instance_type;
        if quota(wanted) != quota(&node.old_type) {
            return Err(Finding::unknown(format!(
                "{wanted} counts against a different quota than {}, and the EC2 API does not report quotas",
                node.old_type
            )));
        }
        match info.details.vcpus {
            Some(vcpus) if current_vcpus.is_some() => largest = largest.max(u64::from(vcpus)),
            Some(_) | None => return Err(not_reported(format!("the vCPUs of {} and {wanted}", node.old_type))),
        }
    }
    Ok(largest)
}
