//! Preflight checks that depend on the server's version: its license, its secondary indexes, a crash loop and the Kontrol
//! Plane.

use std::fmt;

use super::check::{CheckInput, NodeInput};
use super::finding::{Finding, not_reported};
use super::scaling_down::details;
use super::upgrade;
use crate::domain::cluster::ServerVersion;
use crate::domain::disk::gigabytes;
use crate::domain::ids::InstanceType;
use crate::domain::instance::TypeDetails;
use crate::domain::license::License;
use crate::event::{Gate, Operation};
use crate::lifecycle::observed::Survey;

const USES_KONTROL_PLANE: &str = "the cluster uses the Kontrol Plane, whose quorum is not checked";

/// The server version of a node, parsed and as the node reports it.
pub(super) fn version<'a>(input: &'a CheckInput<'_>, node: &NodeInput<'_>) -> Option<(ServerVersion, &'a str)> {
    let text = input.planned(node.name)?.version.as_deref()?;
    let version = ServerVersion::parse(text)?;
    Some((version, text))
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct MachineSize {
    vcpus: u32,
    memory_mib: u64,
}

impl MachineSize {
    fn of(details: &TypeDetails) -> Option<Self> {
        Some(Self { vcpus: details.vcpus?, memory_mib: details.memory_mib? })
    }
}

impl fmt::Display for MachineSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} vCPUs and {}", self.vcpus, gigabytes(self.memory_mib.saturating_mul(1 << 20)))
    }
}

/// The `present` type, and each requested type that is known to have the same vCPUs and memory.
pub(crate) fn types_of_the_same_size(survey: &Survey, present: &InstanceType) -> Vec<InstanceType> {
    let size_of = |instance_type: &InstanceType| details(survey, instance_type).and_then(MachineSize::of);
    let mut types = vec![present.clone()];
    if let Some(size) = size_of(present) {
        types.extend(survey.types.keys().filter(|other| *other != present && size_of(other) == Some(size)).cloned());
    }
    types
}

/// A license identifies a machine by its MAC address, its number of processors and its memory.
pub(super) fn licensed_machine_changes(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let supports_licenses = version(input, node).is_some_and(|(version, _)| version.supports_licenses());
    let license = input.observed.watch.node(node.name).and_then(|track| track.license());
    let Some(license) = license else { return Finding::NOT_APPLICABLE };
    if !supports_licenses || license.result == Ok(License::Absent) {
        return Finding::NOT_APPLICABLE;
    }

    let current = input.current_type(node.instance).and_then(|info| MachineSize::of(&info.details));
    node.each_type(input, |target| match (current.zip(MachineSize::of(&target.details)), &license.result) {
        (Some((before, after)), _) if before == after => Finding::passed(before.to_string()),
        (_, Err(error)) => Finding::unknown(format!("cannot read the license: {error}")),
        (Some((before, after)), Ok(_)) => {
            Finding::failed(format!("the license counts a change from {before} to {after} as a new machine"))
        }
        (None, Ok(_)) => not_reported(format!(
            "the vCPUs and memory of {} and {}",
            node.instance.instance_type, target.instance_type
        )),
    })
}

/// A command counts as an upgrade if it expects a version, or else if it has an argument named `version`.
pub(super) fn secondary_indexes(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let Operation::Run(run) = input.spec.operation() else { return Finding::NOT_APPLICABLE };
    let Some((current, from)) = version(input, node) else { return Finding::NOT_APPLICABLE };
    let Some(to) = run.expect_version.as_ref().or(run.arguments.get("version")) else { return Finding::NOT_APPLICABLE };

    if ServerVersion::parse(to).is_some_and(|target| current.upgrade_builds_secondary_indexes(target)) {
        Finding::failed(format!("an upgrade from {from} to {to} rebuilds the secondary indexes, which can take hours"))
    } else {
        Finding::NOT_APPLICABLE
    }
}

/// Judges the version that a node will start with: the one that an upgrade expects, or else its present one.
pub(super) fn crash_loop(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    // A node that is down cannot be harmed, and a single node never follows.
    if !input.responds(node.name) || input.voters.is_some_and(|voters| voters.0 == 1) {
        return Finding::NOT_APPLICABLE;
    }

    // A release line such as 26.0 does not say whether the new release has the bug.
    let target = input.spec.expected_version().and_then(|text| Some((ServerVersion::parse(text)?, text)));
    let target = target.filter(|(version, _)| version.is_a_release() || !version.has_crash_loop());
    let Some((version, text)) = target.or_else(|| version(input, node)) else { return Finding::NOT_APPLICABLE };
    if !version.has_crash_loop() {
        return Finding::NOT_APPLICABLE;
    }

    let found = format!("server {text} can crash in a loop after a restart");
    if input.is_rollback() { Finding::warned(found) } else { Finding::failed(found) }
}

fn uses_kontrol_plane(input: &CheckInput<'_>) -> bool {
    input
        .survey
        .members
        .keys()
        .any(|node| matches!(input.options(node), Some(Ok(options)) if options.is_data_plane_node))
}

fn has_a_gate_for_each_node(input: &CheckInput<'_>) -> bool {
    input.request.gates.iter().flatten().any(|gate| *gate == Gate::EachNode)
}

/// Tells the operator what to check at each gate, or that gates may be needed.
pub(super) fn kontrol_plane(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let Some((version, text)) = version(input, node) else { return Finding::NOT_APPLICABLE };
    match input.options(node.name) {
        Some(Ok(options)) if options.is_data_plane_node && has_a_gate_for_each_node(input) => {
            Finding::failed(USES_KONTROL_PLANE.into())
        }
        Some(Err(_)) | None if version.supports_kontrol_plane() => {
            Finding::unknown(format!("server {text} may use the Kontrol Plane, whose quorum is not checked"))
        }
        Some(_) | None => Finding::NOT_APPLICABLE,
    }
}

/// The Kontrol Plane can reappoint a leader that nobody reaches, so a resignation can stop all writes.
pub(super) fn kontrol_plane_needs_gates(input: &CheckInput<'_>) -> Finding {
    if !uses_kontrol_plane(input) || !input.updates_a_node() {
        return Finding::NOT_APPLICABLE;
    }
    if has_a_gate_for_each_node(input) {
        return Finding::passed("each node has a gate".into());
    }

    let restarted = input.survey.members.iter().filter(|(node, member)| input.updates(node, &member.instance)).count();
    if restarted == 1 || input.is_rollback() || upgrade::is_under_way(input) {
        Finding::warned(USES_KONTROL_PLANE.into())
    } else {
        Finding::failed(USES_KONTROL_PLANE.into())
    }
}
