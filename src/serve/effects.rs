//! Describes the effect that each steering command would have now, for the page's confirmation dialogs.

use super::rollback_steps::RollbackStep;
use super::steer::SteeringCommand;
use crate::domain::ids::NodeName;
use crate::domain::reason::INSTANCE_TYPE;
use crate::event::{Gate, NodeResult, Operation, Role};
use crate::lifecycle::state::{ForeignChange, NodeUpdate, State, Step};
use crate::update::Activity;
use crate::views::gate::Override;
use crate::views::operation::{noun, with_arguments};
use crate::views::operator_actions::gates_line;

/// The impact of a leader election, as measured on clusters with three voters.
const ELECTION_IMPACT: &str = "writes pause for a few seconds";

/// The facts that a description needs in addition to the update's state.
#[derive(Clone, Copy, Debug)]
pub(super) struct EffectContext<'a> {
    /// The leader, if known.
    pub leader: Option<&'a NodeName>,
    pub operation: &'a Operation,
    /// The gate that `retry` would skip.
    pub skipped: Option<&'a Override>,
    /// The canary that must pass before another voter is selected.
    pub canary: Option<&'a NodeName>,
    /// The title of an alert about the cluster's voters, such as `esdb-2 is DOWN`.
    pub outage: Option<&'a str>,
    pub rollback_steps: &'a [RollbackStep],
}

/// Formats nodes as `a, b and c`.
fn list(nodes: &[&NodeName]) -> String {
    crate::report::list(&nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>())
}

/// Selects the singular or plural form for `nodes`.
fn verb<'a>(nodes: &[&NodeName], one: &'a str, more: &'a str) -> &'a str {
    if nodes.len() == 1 { one } else { more }
}

/// Describes the update of one node, such as `esdb-2 will be resized to m6i.xlarge.`
fn node_update(state: &State, node: &NodeName, context: EffectContext<'_>) -> String {
    let member = state.member(node);
    let target_type = member.map(|member| if state.goes_back() { &member.old_type } else { &member.new_type });
    let change = match (context.operation, target_type) {
        (Operation::Resize, Some(to)) => format!("be resized to {to}"),
        (Operation::Resize, None) => "be resized".to_owned(),
        (Operation::Restart, _) => "be stopped and started".to_owned(),
        (Operation::Reboot, _) => "be rebooted".to_owned(),
        (operation, _) => format!("run the {}", with_arguments(operation)),
    };

    if context.leader == Some(node) {
        format!("{node} will resign as leader ({ELECTION_IMPACT}), and then {change}.")
    } else {
        format!("{node} will {change}.")
    }
}

/// Returns the current node if it has not been stopped yet, or else the next node.
fn next(state: &State) -> Option<&NodeName> {
    match &state.current {
        Some(current) if current.step < Step::Stopping => Some(&current.node),
        _ if state.goes_back() => state.to_roll_back().next(),
        _ => state.remaining().next(),
    }
}

/// Whether the current node runs a task during which it stays in service.
fn runs_task_in_service(current: &NodeUpdate, operation: &Operation) -> bool {
    Activity::of(current) == Activity::Task && operation.leaves_the_node_serving()
}

/// Describes what happens to the current node when its update is abandoned.
fn abandon(state: &State, operation: &Operation) -> String {
    let Some(current) = &state.current else { return String::new() };
    let node = &current.node;
    if current.step < Step::Stopping {
        format!("{node} is in service and will stay unchanged. ")
    } else if runs_task_in_service(current, operation) {
        format!("The {} of {node} will be stopped. ", noun(operation))
    } else if current.step < Step::Starting {
        format!("{node} will be started again as {} first. ", current.old_type)
    } else {
        format!("{node} will be returned to service first. ")
    }
}

fn pause_effect(state: &State, context: EffectContext<'_>) -> String {
    let first = match &state.current {
        Some(current) if runs_task_in_service(current, context.operation) => {
            format!("The {} of {} will be suspended. ", noun(context.operation), current.node)
        }
        Some(current) if current.step >= Step::Stopping => format!("{} will be finished first. ", current.node),
        Some(current) => format!("{} is in service and will not be stopped. ", current.node),
        None => String::new(),
    };
    let next = match next(state) {
        Some(next) if state.current.is_none() => format!(" {next} would be next."),
        _ => String::new(),
    };
    let replaces = if state.expected_pause().is_some() {
        "This replaces the pause by `apply`, which the next `apply` would lift. "
    } else {
        ""
    };
    format!("{replaces}{first}No other node will be changed until the update is resumed.{next}")
}

/// Describes which nodes a rollback resizes, and to which types.
fn rolled_back_nodes(steps: &[RollbackStep]) -> String {
    match steps {
        [] => String::new(),
        [only] => format!("{} will be rolled back to {}. ", only.node, only.to_type),
        [first, others @ ..] => {
            let is_mixed = others.iter().any(|other| other.to_type != first.to_type);
            let types = if is_mixed { "their previous types" } else { first.to_type.as_str() };
            format!("{} nodes will be rolled back to {types}, one at a time. ", steps.len())
        }
    }
}

fn rollback_effect(state: &State, context: EffectContext<'_>) -> String {
    let first = abandon(state, context.operation);
    let back = rolled_back_nodes(context.rollback_steps);
    let outage = match context.outage {
        Some(outage) => format!("The rollback may wait or pause while {outage}. "),
        None => String::new(),
    };
    let leader = match context.rollback_steps.iter().find(|step| step.role == Some(Role::Leader)) {
        Some(step) => format!("When its turn comes, {} will resign as leader ({ELECTION_IMPACT}). ", step.node),
        None => String::new(),
    };
    let has_window = state.request.as_ref().is_some_and(|request| request.window.is_some());
    let window = if has_window { "The rollback will ignore the maintenance window. " } else { "" };

    let has_ended = state.end.is_some();
    let end = if has_ended { "A separate update will do this." } else { "Then the update will end." };
    // Only a separate update stops at the request's gates.
    let requested_gates = state.request.as_ref().and_then(|request| request.gates.as_deref());
    let gates = match requested_gates.and_then(gates_line) {
        Some(line) if has_ended => format!(" {line}"),
        _ => String::new(),
    };

    format!("{first}{back}{outage}{leader}{window}{end}{gates}")
}

fn cancel_effect(state: &State, context: EffectContext<'_>) -> String {
    if state.plan.is_none() {
        return "The update will be cancelled before it starts.".to_owned();
    }

    let changed: Vec<&NodeName> = state.left_changed().collect();
    let untouched: Vec<&NodeName> = state.remaining().collect();
    let sentence = |nodes: &[&NodeName], predicate: &str| match nodes {
        [] => String::new(),
        some => format!("{} will {predicate}. ", list(some)),
    };
    format!(
        "{}{}{}Then the update will end.",
        abandon(state, context.operation),
        sentence(&changed, "keep the new type"),
        sentence(&untouched, "stay unchanged")
    )
}

/// The nodes that have one of these results, in the order of the plan.
fn nodes_with_result<'a>(state: &'a State, results: &[NodeResult]) -> Vec<&'a NodeName> {
    let planned = state.plan.iter().flat_map(|plan| &plan.order);
    planned.filter(|node| state.results.get(*node).is_some_and(|outcome| results.contains(&outcome.result))).collect()
}

fn failed_nodes(state: &State) -> Vec<&NodeName> {
    nodes_with_result(state, &[NodeResult::Failed, NodeResult::RolledBack])
}

fn retry_effect(state: &State, context: EffectContext<'_>) -> String {
    if let Some(skipped) = context.skipped {
        return skipped.effect.clone();
    }
    if state.end.is_some() {
        return retry_effect_after_end(state, context.operation);
    }

    let failed = failed_nodes(state);
    match &state.current {
        Some(current) => format!("The current step will be retried on {}.", current.node),
        None if failed.is_empty() => "The current step will be retried.".to_owned(),
        None => format!("{} will be retried. Then the update will continue.", list(&failed)),
    }
}

fn retry_effect_after_end(state: &State, operation: &Operation) -> String {
    if state.plan.is_none() {
        return "The same request will be submitted again.".to_owned();
    }
    if matches!(operation, Operation::Scavenge(_)) {
        return "A new update will scavenge every selected node, including those that this one finished.".to_owned();
    }

    let left: Vec<&NodeName> = failed_nodes(state).into_iter().chain(state.remaining()).collect();
    let done = nodes_with_result(state, &[NodeResult::Updated, NodeResult::Skipped]);
    let skipped = if done.is_empty() {
        String::new()
    } else {
        format!(" {} {} already updated, and will be skipped.", list(&done), verb(&done, "is", "are"))
    };
    format!("A new update will continue with {}.{skipped}", list(&left))
}

/// Describes how the update continues, if `node` is next.
fn continuation(state: &State, node: Option<&NodeName>, context: EffectContext<'_>) -> String {
    if let Some(outage) = context.outage {
        format!("The update will continue, but will stop no healthy voter while {outage}.")
    } else if let Some(canary) = context.canary {
        format!("The canary {canary} will be tried as the leader. At each election, {ELECTION_IMPACT}.")
    } else if let Some(node) = node {
        node_update(state, node, context)
    } else {
        "The update will continue.".to_owned()
    }
}

fn external_change_effect(change: &ForeignChange, state: &State, operation: &Operation) -> String {
    let ForeignChange { node, what, found } = change;
    let is_planned = state.plan.as_ref().is_some_and(|plan| plan.order.contains(node));
    let will_be_resized =
        *operation == Operation::Resize && is_planned && !state.is_finished(node) && !state.goes_back();

    if what == INSTANCE_TYPE
        && will_be_resized
        && let Some(member) = state.member(node)
        && member.new_type.as_str() != found
    {
        return format!("The external change of {node} to {found} will be overwritten with {}. ", member.new_type);
    }
    format!("The external change to {node} will be accepted. ")
}

fn resume_effect(state: &State, context: EffectContext<'_>) -> String {
    let acceptance = match &state.foreign {
        Some(change) => external_change_effect(change, state, context.operation),
        None => String::new(),
    };
    let approval = if state.awaited.is_some() { "The update still needs the approval. After that: " } else { "" };
    format!("{acceptance}{approval}{}", continuation(state, next(state), context))
}

fn approve_effect(state: &State, context: EffectContext<'_>) -> String {
    let awaited = state.awaited.as_ref();
    let gate = awaited.map(|awaited| awaited.gate);
    let node = awaited.and_then(|awaited| awaited.node.as_ref()).or(next(state));
    // This gate applies only to the leader.
    let leader = if gate == Some(Gate::BeforeLeader) { node } else { context.leader };

    let assumption = if gate == Some(Gate::DataUnknown) {
        let unverified: Vec<&NodeName> = state.data_unknown.iter().map(|(_, node)| node).collect();
        format!("{} will be assumed to have intact data. ", list(&unverified))
    } else {
        String::new()
    };
    let stays_paused = state.expected_pause().is_some();
    let pause = if stays_paused { "The update will stay paused until it is resumed. After that: " } else { "" };
    let releases_more = gate == Some(Gate::AfterFirst) && state.remaining().any(|other| Some(other) != node);
    let rest = if releases_more { " The remaining nodes will follow, up to any further gate." } else { "" };

    format!("{assumption}{pause}{}{rest}", continuation(state, node, EffectContext { leader, ..context }))
}

/// Describes what `command` would do in the update's current state.
pub(super) fn describe_effect(command: SteeringCommand, state: &State, context: EffectContext<'_>) -> String {
    match command {
        SteeringCommand::Pause => pause_effect(state, context),
        SteeringCommand::Resume => resume_effect(state, context),
        SteeringCommand::Approve => approve_effect(state, context),
        SteeringCommand::Retry => retry_effect(state, context),
        SteeringCommand::Rollback => rollback_effect(state, context),
        SteeringCommand::Cancel => cancel_effect(state, context),
    }
}
