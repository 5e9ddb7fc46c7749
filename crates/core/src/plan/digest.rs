//! The plan digest, which lets `start --plan-digest` detect that a plan has changed since it was reviewed.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::catalogue;
use super::check::Applies;
use crate::domain::ids::NodeName;
use crate::event::{CheckOutcome, Operation, PlannedCheck, PlannedMember, UpdateRequested};

/// The length of a digest in bytes.
const LENGTH: usize = 8;

/// The length of the suffix of a task's digest. The suffix depends only on the operation, so that `start` can recognise
/// another operation's digest without a survey.
const SUFFIX_LENGTH: usize = 2;

/// The digest texts of the findings that have one, by check code and node.
pub(super) type DigestTexts = BTreeMap<(String, Option<NodeName>), String>;

/// The operation and its arguments, as hashed. Stored digests fix the names of a resize and a restart.
fn describe(operation: &Operation) -> String {
    match operation {
        Operation::Resize => "type".into(),
        Operation::Restart => "restart".into(),
        Operation::Reboot | Operation::Run(_) | Operation::Scavenge(_) => serde_json::json!(operation).to_string(),
    }
}

fn hex(bytes: impl IntoIterator<Item = u8>, length: usize) -> String {
    bytes.into_iter().take(length).map(|b| format!("{b:02x}")).collect()
}

/// The suffix that all digests of this operation share.
fn suffix(operation: &Operation) -> String {
    if operation.stops_the_instance() { String::new() } else { hex(Sha256::digest(describe(operation)), SUFFIX_LENGTH) }
}

/// Whether this digest can belong to a plan of this operation.
pub(super) fn may_be_of(digest: &str, operation: &Operation) -> bool {
    digest.ends_with(&suffix(operation))
}

/// Hashes the operation, fallback types, members, order and failed checks. Values that change on their own or depend on
/// the observer are excluded, so `plan` and the worker compute the same digest.
pub(super) fn digest(
    operation: &Operation,
    request: &UpdateRequested,
    members: &[PlannedMember],
    order: &[NodeName],
    checks: &[PlannedCheck],
    texts: &DigestTexts,
) -> String {
    let mut hash = Sha256::new();
    hash.update(format!("{}\n", describe(operation)));
    for t in request.fallback_types.iter().flatten() {
        hash.update(format!("or {t}\n"));
    }

    for m in members {
        let version = m.version.as_deref().unwrap_or("-");
        hash.update(format!(
            "{} {} {} {} {} {} {version}\n",
            m.node, m.address, m.role, m.instance, m.old_type, m.new_type
        ));
    }

    // Stored digests of a restart do not cover skipped nodes. A scavenge skips none.
    let covers_skipped_nodes = matches!(operation, Operation::Reboot | Operation::Run(_));
    for node in order {
        let is_skipped = covers_skipped_nodes && request.resumed(node).is_some_and(|resumed| resumed.done);
        hash.update(format!("{node}{}\n", if is_skipped { " skipped" } else { "" }));
    }

    for check in checks.iter().filter(|check| is_digested(check, operation)) {
        let node = check.node.as_ref().map_or("-", NodeName::as_str);
        let text = texts.get(&(check.code.clone(), check.node.clone())).unwrap_or(&check.found);
        if !text.is_empty() {
            hash.update(format!("{} {node} {text}\n", check.code));
        }
    }

    let suffix = suffix(operation);
    hex(hash.finalize(), LENGTH - suffix.len() / 2) + &suffix
}

/// Whether a check's result is a failure that this operation's digest covers.
fn is_digested(result: &PlannedCheck, operation: &Operation) -> bool {
    if result.outcome != Some(CheckOutcome::Failed) {
        return false;
    }
    let Some(check) = catalogue::find(&result.code) else { return false };

    // The `plan` subcommand may not know what a configured command restarts, but must compute the same digest as the
    // worker. The digest of a command therefore covers only the checks that apply to every operation.
    if matches!(operation, Operation::Run(_)) && check.applies != Applies::Always {
        return false;
    }
    check.digested
}
