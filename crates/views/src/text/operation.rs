//! Wording for operations and their options.

use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::reason::MISSING_MEMBER;
use crate::domain::scavenge::Scavenge;
use crate::event::operation::wanted_types;
use crate::event::{
    CheckOutcome, Operation, Outcome, PlannedCheck, ScavengeStep, Spec, UpdatePlanned, UpdateRequested, Window,
};
use crate::text::{names, quoted, short_seconds};
use crate::update::Update;

/// The operation as a noun, without arguments: `reboot`, ``command `upgrade` ``.
pub fn noun(operation: &Operation) -> String {
    match operation {
        Operation::Run(run) => format!("command `{}`", run.command),
        _ => operation.name().to_owned(),
    }
}

/// Like [`with_arguments`], but an update that undoes a resize is a rollback.
pub fn change_noun(spec: &Spec) -> String {
    match spec.operation {
        Operation::Resize if spec.rollback_of.is_some() => "rollback".to_owned(),
        _ => with_arguments(&spec.operation),
    }
}

/// The target of a resize, for a title. That of a rollback to mixed types would list every node.
pub(crate) fn short_target<'a>(spec: &Spec, target: &'a InstanceType) -> &'a str {
    let is_mixed = wanted_types(target.as_str()).len() > 1;
    if is_mixed && spec.rollback_of.is_some() { "the previous types" } else { target.as_str() }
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
            let options = scavenge_options(scavenge);
            let caveat = if skips_chunks(scavenge) { "; deleted data may remain" } else { "" };
            if options.is_empty() { noun(operation) } else { format!("scavenge ({}{caveat})", options.join(", ")) }
        }
        _ => noun(operation),
    }
}

/// The options that a scavenge sets, one phrase each.
fn scavenge_options(scavenge: &Scavenge) -> Vec<String> {
    let mut options = Vec::new();
    if let Some(percent) = scavenge.throttle_percent {
        options.push(format!("throttle {percent}%"));
    }
    if let Some(threshold) = scavenge.server_threshold() {
        options.push(format!("threshold {threshold}"));
    }
    if let Some(threads) = scavenge.threads {
        let used = scavenge.threads_used();
        if used < threads {
            options.push(format!("threads {threads}, of which the server uses {used}"));
        } else {
            options.push(format!("threads {threads}"));
        }
    }
    options
}

/// Whether the scavenge's threshold lets it skip chunks that contain deleted data.
fn skips_chunks(scavenge: &Scavenge) -> bool {
    scavenge.server_threshold().is_some_and(i64::is_positive)
}

/// What a scavenge that is requested `at` this time erases, worded to follow "erases". `None` for other operations.
pub fn erasure_cut_off(operation: &Operation, request: &UpdateRequested, at: jiff::Timestamp) -> Option<String> {
    planned_erasure(operation, request, None, at)
}

/// Like [`erasure_cut_off`], and names the nodes that the plan reaches if a configured one is missing.
pub fn planned_erasure(
    operation: &Operation,
    request: &UpdateRequested,
    plan: Option<&UpdatePlanned>,
    at: jiff::Timestamp,
) -> Option<String> {
    let Operation::Scavenge(scavenge) = operation else { return None };
    let is_missing = |check: &PlannedCheck| check.code == MISSING_MEMBER && check.outcome == Some(CheckOutcome::Failed);
    let nodes = match plan.filter(|plan| plan.checks.iter().any(is_missing)) {
        Some(plan) => format!(", only on {}", crate::text::names(&plan.order)),
        None if request.nodes.is_some() => ", on the selected nodes only".to_owned(),
        None => String::new(),
    };
    let chunks = if skips_chunks(scavenge) { ", except in chunks below the threshold" } else { "" };
    Some(format!(
        "what was deleted before {}{nodes}{chunks}; an erasure needs a hard delete, because a soft delete leaves a \
         stream's last event",
        at.strftime("%F %T UTC")
    ))
}

/// The name of a scavenge run. The two sync runs are only numbered, because either of them may do the node's work.
pub(crate) fn run_name(step: ScavengeStep) -> &'static str {
    match step {
        ScavengeStep::FinishStopped => "sync run 1 of 2",
        ScavengeStep::ReachLatestPoint => "sync run 2 of 2",
        _ => "run with a new scavenge point",
    }
}

/// The preposition that joins the operation to a cluster or node: "reboot of", but "command on".
pub fn preposition(operation: &Operation) -> &'static str {
    if matches!(operation, Operation::Run(_)) { "on" } else { "of" }
}

/// The operation on one node, such as "reboot of esdb-1".
pub fn on_node(operation: &Operation, node: &NodeName) -> String {
    format!("{} {} {node}", noun(operation), preposition(operation))
}

/// Explains that the update's operation cannot be rolled back, and names the nodes that it has or may have changed.
pub fn cannot_roll_back(update: &Update) -> String {
    let changed: Vec<NodeName> = update.changed_nodes().cloned().collect();
    rollback_limits(&update.spec().operation, &changed, &possibly_changed(update))
}

/// The nodes whose task is still running, failed, was stopped, or has an unknown outcome.
pub(crate) fn possibly_changed(update: &Update) -> Vec<NodeName> {
    let running = match &update.state().current {
        Some(current) if update.task_is_running() => Some(&current.node),
        _ => None,
    };
    let is_uncertain = |node: &&NodeName| {
        running == Some(*node) || update.last_run(node).is_some_and(|run| run.outcome != Outcome::Succeeded)
    };
    update.changed_nodes().filter(is_uncertain).cloned().collect()
}

/// Explains that the operation cannot be rolled back, and names the changed nodes. `uncertain` is the subset of
/// `changed` for which the change is not confirmed.
pub(crate) fn rollback_limits(operation: &Operation, changed: &[NodeName], uncertain: &[NodeName]) -> String {
    let certain: Vec<NodeName> = changed.iter().filter(|node| !uncertain.contains(node)).cloned().collect();

    let mut parts = Vec::new();
    if !certain.is_empty() {
        parts.push(format!("it has already run on {}", names(&certain)));
    }
    if !uncertain.is_empty() {
        parts.push(format!("it may have run on {}", names(uncertain)));
    }
    if parts.is_empty() {
        parts.push("it has not run on any node".to_owned());
    }
    format!("the {} cannot be rolled back: {}", noun(operation), parts.join("; "))
}

/// The options of a spec, one phrase each.
pub fn options(spec: &Spec) -> Vec<String> {
    let capacity = spec.hold_capacity.then(|| "with reserved capacity".to_owned());
    let probe = spec.probe.map(|probe| match probe.max_write_gap_seconds {
        Some(limit) => format!("with a write probe (limit {limit} s)"),
        None => "with a write probe".to_owned(),
    });
    let undone = spec.rollback_of.map(|update| format!("rolls back update {update}"));
    let canary = spec.canary.map(|canary| format!("with a canary leader for {}", short_seconds(canary.seconds)));
    let limit = spec.start_within_seconds.map(|limit| format!("starts within {}", short_seconds(limit)));
    [capacity, probe, canary, undone, only_from(spec).map(|types| format!("only from {types}")), limit]
        .into_iter()
        .flatten()
        .collect()
}

/// The options of a request that limit when a node is stopped, one phrase each.
pub(crate) fn request_options(request: &UpdateRequested) -> Vec<String> {
    let mut options = Vec::new();
    if let Some(Window { cron, minutes, time_zone }) = &request.window {
        options.push(format!("in the window '{cron}/{minutes}m/{time_zone}'"));
    }
    options.extend(request.gates.iter().flatten().map(|gate| format!("with the gate {gate}")));
    options.extend(request.dwell_seconds.map(|seconds| format!("with {} between nodes", short_seconds(seconds))));
    options
}

/// The options that a plan shows as a label and a text. It has longer explanations of the others.
pub(crate) fn labelled_options(spec: &Spec) -> Vec<(&'static str, String)> {
    let mut options = Vec::new();
    if let Some(limit) = spec.start_within_seconds {
        options.push(("Limit", format!("waits for a busy cluster, and is rejected after {}", short_seconds(limit))));
    }
    if let Some(types) = only_from(spec) {
        options.push(("Only from", types));
    }
    options
}

/// The types of `onlyFrom`, such as `m6i.large or m5.large`.
fn only_from(spec: &Spec) -> Option<String> {
    let types = spec.only_from.as_ref()?;
    Some(Vec::from_iter(types.iter().map(|expected| expected.as_str())).join(" or "))
}
