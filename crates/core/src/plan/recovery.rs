//! Decides whether the worker may stop and start an instance whose node does not rejoin after a reboot, command or
//! scavenge. These operations are not refused just because a stop would be unsafe. Instead, the plan records that
//! finding, and the worker then never stops that instance.

use super::catalogue::CATALOGUE;
use super::check::{Check, CheckInput, Evaluation, NodeInput};
use super::finding::{CheckVerdict, Finding};
use super::resolved::Disruption;
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::event::{Severity, UpdatePlanned};

/// Runs the checks that would refuse a restart but do not apply to this operation. Waivers are ignored, and an unknown
/// result counts as unsafe.
pub(super) fn stop_unsafe(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    if input.spec.disruption() == Disruption::None
        && let Some(group) = &node.instance.auto_scaling_group
    {
        return Finding::failed(format!("{node} belongs to {group}, which this operation does not suspend"));
    }

    let refuses_only_a_restart = |check: &&Check| {
        check.severity == Severity::Refuse && !check.applies.to(input.spec) && check.applies.to_a_restart()
    };
    for check in CATALOGUE.iter().filter(refuses_only_a_restart) {
        let finding = match check.find {
            Evaluation::Node(find) => find(input, node),
            Evaluation::Cluster(find) => naming(node.name, find(input)),
            Evaluation::Changed(_)
            | Evaluation::Member(_)
            | Evaluation::Several(_)
            | Evaluation::Survey
            | Evaluation::External => continue,
        };
        match finding.verdict {
            CheckVerdict::Failed(found) => return Finding::failed(found),
            CheckVerdict::Unknown(why) | CheckVerdict::Pending(why) => return Finding::unknown(why),
            CheckVerdict::NotApplicable | CheckVerdict::Passed(_) | CheckVerdict::Warned(_) => {}
        }
    }
    Finding::passed("can be stopped and started".into())
}

/// Adds the node to a failure of a cluster-wide check.
fn naming(node: &NodeName, finding: Finding) -> Finding {
    let CheckVerdict::Failed(found) = &finding.verdict else { return finding };
    Finding::failed(format!("{node}: {found}"))
}

/// Whether the plan allows the node's instance to be stopped.
pub(crate) fn allows_a_stop(plan: &UpdatePlanned, node: &NodeName) -> bool {
    // Only a check that has not passed names a node.
    !plan.checks.iter().any(|check| check.code == reason::RECOVERY_STOP_UNSAFE && check.node.as_ref() == Some(node))
}
