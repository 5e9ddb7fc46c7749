//! How an operation and its options are named.

use super::{names, quoted};
use crate::aggregate::{Operation, Spec};
use crate::domain::ids::NodeName;

/// The operation as a noun, without arguments: `reboot`, ``command `upgrade` ``.
pub fn noun(operation: &Operation) -> String {
    match operation {
        Operation::Run(run) => format!("command `{}`", run.command),
        _ => operation.name().to_owned(),
    }
}

/// The operation with its arguments: ``command `upgrade version=24.10.14` ``, `scavenge (throttle 20%)`.
pub fn with_arguments(operation: &Operation) -> String {
    match operation {
        Operation::Run(run) => {
            let arguments = run.arguments.iter().map(|(name, value)| format!(" {name}={}", quoted(value)));
            let expected = run.expect_version.as_ref().map(|version| format!(" (expects version {version})"));
            format!("command `{}{}`{}", run.command, arguments.collect::<String>(), expected.unwrap_or_default())
        }
        Operation::Scavenge(scavenge) => {
            let throttle = scavenge.throttle_percent.map(|percent| format!("throttle {percent}%"));
            let threshold = scavenge.threshold.map(|threshold| format!("threshold {threshold}"));
            let options: Vec<String> = throttle.into_iter().chain(threshold).collect();
            if options.is_empty() { noun(operation) } else { format!("scavenge ({})", options.join(", ")) }
        }
        _ => noun(operation),
    }
}

/// The word that joins the operation to a cluster or node: a reboot is `of` it, a command runs `on` it.
pub fn preposition(operation: &Operation) -> &'static str {
    if matches!(operation, Operation::Run(_)) { "on" } else { "of" }
}

/// Why a rollback undoes nothing, and which nodes stay changed.
pub fn irreversible(operation: &Operation, changed: &[NodeName]) -> String {
    let changed = match changed {
        [] => "no node was changed".to_owned(),
        [node] => format!("{node} stays changed"),
        nodes => format!("{} stay changed", names(nodes)),
    };
    format!("the {} cannot be rolled back: {changed}", noun(operation))
}

/// The options of a spec, one phrase each.
pub fn options(spec: &Spec) -> Vec<String> {
    let capacity = spec.hold_capacity.then(|| "with reserved capacity".to_owned());
    let probe = spec.probe.map(|probe| match probe.max_write_gap_seconds {
        Some(limit) => format!("with a write probe (limit {limit} s)"),
        None => "with a write probe".to_owned(),
    });
    let undone = spec.rolls_back.map(|update| format!("rolls back update {update}"));
    capacity.into_iter().chain(probe).chain(undone).collect()
}
