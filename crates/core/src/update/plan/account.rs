//! Preflight checks of the AWS account: IAM permissions and quotas.

use super::check::{CheckInput, CheckVerdict, to_be_done, untold};
use crate::domain::ids::InstanceType;
use crate::domain::inspection::{IamAction, Right};
use crate::domain::words::count;
use crate::update::event::OnSilentNode;
use crate::update::spec::Operation;

pub(super) fn right(scene: &CheckInput<'_>, verb: IamAction) -> CheckVerdict {
    if scene.survey.members.iter().all(|(node, m)| !to_be_done(scene.request, node, &m.instance)) {
        return CheckVerdict::NotApplicable;
    }
    match scene.survey.inspection.rights.get(&verb) {
        None => CheckVerdict::Unknown(format!("the permission for {verb} was not tested")),
        Some(Right::Allowed) => CheckVerdict::Passed(format!("dry run of {verb} succeeded")),
        Some(Right::Denied(why)) => CheckVerdict::Failed(why.clone()),
        Some(Right::Unknown(error)) => scene.unanswered(error),
    }
}

pub(super) fn modify_denied(scene: &CheckInput<'_>) -> CheckVerdict {
    let changes = scene.members.iter().any(|m| scene.order.contains(&m.node) && m.old_type != m.new_type);
    if changes { right(scene, IamAction::Modify) } else { CheckVerdict::NotApplicable }
}

pub(super) fn reboot_denied(scene: &CheckInput<'_>) -> CheckVerdict {
    let reboots =
        *scene.spec.operation() == Operation::Reboot || scene.request.on_silent_node == Some(OnSilentNode::Reboot);
    if reboots { right(scene, IamAction::Reboot) } else { CheckVerdict::NotApplicable }
}

pub(super) fn tag_denied(scene: &CheckInput<'_>) -> CheckVerdict {
    if !scene.observed.policy.fence {
        return CheckVerdict::NotApplicable;
    }
    CheckVerdict::worst([right(scene, IamAction::Tag), right(scene, IamAction::Untag)])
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
pub(super) fn vcpu_quota(scene: &CheckInput<'_>) -> CheckVerdict {
    let mut more: u64 = 0;
    for node in scene.order.iter().filter_map(|n| scene.planned(n)) {
        let Some(member) = scene.survey.members.get(&node.node) else { continue };
        let before = scene.present_type(&member.instance).and_then(|t| t.details.vcpus);
        let change = scene.request.strategy.change(scene.request, &node.node, &member.instance, &node.old_type);
        let others = change.return_types.iter().filter(|t| **t != node.old_type);
        let mut most: u64 = 0;
        for info in others.filter_map(|t| scene.survey.types.get(t).and_then(Option::as_ref)) {
            let wanted = &info.instance_type;
            if quota(wanted) != quota(&node.old_type) {
                return CheckVerdict::Unknown(format!(
                    "{wanted} counts against a different quota than {}, and the EC2 API does not report quotas",
                    node.old_type
                ));
            }
            let (Some(before), Some(after)) = (before, info.details.vcpus) else {
                return untold(format!("the vCPUs of {} and {wanted}", node.old_type));
            };
            most = most.max(u64::from(after.saturating_sub(before)));
        }
        more += most;
    }
    if more == 0 {
        CheckVerdict::Passed("no additional vCPUs are needed".into())
    } else {
        let vcpus = count(usize::try_from(more).unwrap_or(usize::MAX), "vCPU");
        CheckVerdict::Unknown(format!("the update needs up to {vcpus} more, and the EC2 API does not report quotas"))
    }
}
