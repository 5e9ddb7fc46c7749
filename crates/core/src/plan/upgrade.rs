//! Preflight checks of a command that installs a server version, which cannot be undone: its version and its license.
//! They run once, and are no part of the digest. `backup.rs` has another.

use super::check::{CheckInput, NodeInput};
use super::finding::Finding;
use super::server::version;
use crate::domain::cluster::ServerVersion;
use crate::domain::ids::NodeName;
use crate::domain::license::License;
use crate::event::{Operation, PlannedMember, UpdatePlanned};

fn numbers(version: &str) -> impl Iterator<Item = u32> {
    let release = version.trim_start_matches(['v', 'V']).split(['-', '+']).next().unwrap_or_default();
    release.split('.').map_while(|part| part.parse().ok())
}

/// Compares as many numbers as both versions have.
pub(super) fn later_version_installed(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let Some(expected) = input.spec.expected_version() else { return Finding::NOT_APPLICABLE };
    let Some((_, installed)) = version(input, node) else {
        return Finding::unknown("the server's version is not known".into());
    };

    match numbers(installed).zip(numbers(expected)).find(|(installed, expected)| installed != expected) {
        Some((installed_number, expected_number)) if installed_number > expected_number => {
            Finding::failed(format!("{} runs {installed}, which is later than {expected}", node.name))
        }
        Some(_) | None => Finding::passed(installed.to_owned()),
    }
}

/// Compares as many numbers as both versions have. It can be waived, because the argument may name another product's
/// version.
pub(super) fn expected_version_differs(input: &CheckInput<'_>) -> Finding {
    let Operation::Run(run) = input.spec.operation() else { return Finding::NOT_APPLICABLE };
    match run.arguments.get("version").zip(run.expect_version.as_ref()) {
        Some((given, expected)) if numbers(given).zip(numbers(expected)).any(|(a, b)| a != b) => {
            Finding::failed(format!("the argument `version` is {given}, but the expected version is {expected}"))
        }
        Some(_) | None => Finding::NOT_APPLICABLE,
    }
}

pub(super) fn has_the_version(input: &CheckInput<'_>, member: &PlannedMember) -> bool {
    let versions = member.version.as_deref().zip(input.spec.expected_version());
    versions.is_some_and(|(version, expected)| ServerVersion::satisfies(version, expected))
}

/// Whether only some members have the expected version. A refusal would then leave the cluster with two versions.
pub(super) fn is_under_way(input: &CheckInput<'_>) -> bool {
    let upgraded = input.members.iter().filter(|member| has_the_version(input, member)).count();
    0 < upgraded && upgraded < input.members.len()
}

/// A failure, or only a warning while a booking is not due.
pub(super) fn failed_once_due(input: &CheckInput<'_>, found: String) -> Finding {
    let is_due = input.spec.counts_as_due || !input.request.starts_after(input.observed.wall);
    if is_due { Finding::failed(found) } else { Finding::warned(found) }
}

/// No node reports the entitlements of its license, so any license passes.
pub(super) fn license(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let needs_a_license = input.spec.upgrade_target().is_some_and(ServerVersion::needs_a_license);
    let has_several_voters = input.voters.is_some_and(|voters| voters.0 > 1);
    let present = version(input, node).map(|(version, _)| version);
    if !needs_a_license || !has_several_voters || present.is_some_and(ServerVersion::needs_a_license) {
        return Finding::NOT_APPLICABLE;
    }

    let poll = input.observed.watch.node(node.name).and_then(|track| track.license());
    match poll.map(|poll| &poll.result) {
        None => return Finding::unknown("the license was not read".into()),
        Some(Err(error)) => return Finding::unknown(format!("cannot read the license: {error}")),
        Some(Ok(License::Temporary | License::Validated)) => return Finding::passed("has a license".into()),
        Some(Ok(License::Absent)) => {}
    }

    let found = "the server reports no license, and from 26.2 it exits without one".to_owned();
    let finding = if is_under_way(input) { Finding::warned(found) } else { failed_once_due(input, found) };
    if present.is_some_and(ServerVersion::supports_licenses) {
        return finding;
    }
    finding.advising(
        "a server that can validate a license key; 23.10 ignores one",
        "upgrade to 24.10 first, and add the key then (docs/how-to/upgrade-the-server.md)",
    )
}

/// The advice for a node that does not respond, if the version that it should run exits without a license.
pub fn license_advice(plan: &UpdatePlanned, node: &NodeName, expected_version: Option<&str>) -> Option<&'static str> {
    let member = plan.members.iter().find(|member| member.node == *node)?;
    let version = ServerVersion::parse(expected_version.or(member.version.as_deref())?)?;
    if plan.voters.0 == 1 || !version.needs_a_license() {
        return None;
    }
    Some("from 26.2, the server exits unless its license has the entitlement MULTI_NODE_CLUSTER, so check its key")
}
