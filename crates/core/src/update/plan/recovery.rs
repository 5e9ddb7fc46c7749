//! The stop and start with which the worker recovers a node that does not return from a reboot, a command or a scavenge. These operations are not
//! refused for what makes a stop unsafe, so the plan records it, and the worker then does not stop that node.

use super::catalogue::CATALOGUE;
use super::check::{CheckInput, CheckVerdict, Find, OneNode};
use crate::domain::ids::NodeName;
use crate::update::event::{Severity, UpdatePlanned};

/// Code of the check.
pub(super) const STOP_UNSAFE: &str = "recoveryStopUnsafe";

/// Makes the checks that would refuse a restart and do not apply to this operation. Waivers do not count, and unknown is unsafe.
pub(super) fn stop_unsafe(scene: &CheckInput<'_>, node: &OneNode<'_>) -> CheckVerdict {
    let skipped = CATALOGUE.iter().filter(|check| check.severity == Severity::Refuse && !check.applies.to(scene.spec));
    let mut verdicts = skipped.filter(|check| check.applies.to_a_restart()).filter_map(|check| match check.find {
        Find::Node(find) => Some(find(scene, node)),
        Find::Cluster(find) => Some(find(scene)),
        Find::Changed(_) | Find::Member(_) | Find::Survey | Find::Elsewhere => None,
    });
    let first = verdicts.find_map(|verdict| match verdict {
        CheckVerdict::Failed(found) => Some(CheckVerdict::Failed(found)),
        CheckVerdict::Unknown(why) | CheckVerdict::Pending(why) => Some(CheckVerdict::Unknown(why)),
        CheckVerdict::NotApplicable | CheckVerdict::Passed(_) | CheckVerdict::Warned(_) => None,
    });
    first.unwrap_or_else(|| CheckVerdict::Passed("it may be stopped and started".into()))
}

/// Whether the plan allows the node's instance to be stopped.
pub(crate) fn allows_a_stop(plan: &UpdatePlanned, node: &NodeName) -> bool {
    // Only a check that has not passed names a node.
    !plan.checks.iter().any(|check| check.code == STOP_UNSAFE && check.node.as_ref() == Some(node))
}
