//! The plan digest, which lets `start --plan-digest` detect that a plan has changed since it was reviewed.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::catalogue;
use super::check::{Applies, Check};
use crate::domain::ids::NodeName;
use crate::update::event::{CheckOutcome, PlannedCheck, PlannedMember, UpdateRequested};
use crate::update::spec::Operation;

/// The length of a digest in bytes.
const LENGTH: usize = 8;

/// The length of the suffix of a task's digest. The suffix depends only on the operation, so that `start` can recognise
/// another operation's digest without a survey.
const SUFFIX_LENGTH: usize = 2;

/// The digest texts of the findings that have one, by check code and node.
pub(super) type DigestTexts = BTreeMap<(String, Option<NodeName>), String>;

/// The operation and its arguments, as hashed. Resize and restart keep their released names.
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
    for n in order {
        // The digest of a restart is released, and does not cover skipped nodes. A scavenge skips none.
        let is_skipped =
            matches!(operation, Operation::Reboot | Operation::Run(_)) && request.resumed(n).is_some_and(|r| r.done);
        hash.update(format!("{n}{}\n", if is_skipped { " skipped" } else { "" }));
    }
    // The `plan` subcommand may not know what a configured command restarts, but must compute the same digest as the
    // worker. The digest of a command therefore covers only the checks that apply to every operation.
    let is_command = matches!(operation, Operation::Run(_));
    let is_digested = |check: &Check| check.digested && (!is_command || check.applies == Applies::Always);
    let is_hashed_failure = |c: &&PlannedCheck| {
        c.outcome == Some(CheckOutcome::Failed) && catalogue::find(&c.code).is_some_and(is_digested)
    };
    for c in checks.iter().filter(is_hashed_failure) {
        let node = c.node.as_ref().map_or("-", NodeName::as_str);
        let text = texts.get(&(c.code.clone(), c.node.clone())).unwrap_or(&c.found);
        if !text.is_empty() {
            hash.update(format!("{} {node} {text}\n", c.code));
        }
    }
    let suffix = suffix(operation);
    hex(hash.finalize(), LENGTH - suffix.len() / 2) + &suffix
}
