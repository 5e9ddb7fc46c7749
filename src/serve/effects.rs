//! Describes the effect that each steering command would have now, for the page's confirmation dialogs.

use super::rollback_steps::RollbackStep;
use super::steer::SteeringCommand;
use crate::aggregate::{Activity, Operation};
use crate::domain::ids::NodeName;
use crate::update::event::{Gate, NodeResult, Role};
use crate::update::state::{InHand, State, Step};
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
    let to = member.map(|member| if state.goes_back() { &member.old_type } else { &member.new_type });
    let done = match (context.operation, to) {
        (Operation::Resize, Some(to)) => format!("be resized to {to}"),
        (Operation::Resize, None) => "be resized".to_owned(),
        (Operation::Restart, _) => "be stopped and started".to_owned(),
        (Operation::Reboot, _) => "be rebooted".to_owned(),
        (operation, _) => format!("run the {}", with_arguments(operation)),
    };
    if context.leader == Some(node) {
        format!("{node} will resign as leader ({ELECTION_IMPACT}), and then {done}.")
    } else {
        format!("{node} will {done}.")
    }
}

/// Returns the current node if it has not been stopped yet, or else the next node.
fn next(state: &State) -> Option<&NodeName> {
    let current = state.in_hand.as_ref().filter(|current| current.step < Step::Stopping).map(|current| &current.node);
    current.or_else(|| if state.goes_back() { state.to_roll_back().next() } else { state.remaining().next() })
}

/// Describes what happens to the current node when its update is abandoned.
fn abandon(current: &InHand, operation: &Operation) -> String {
    let node = &current.node;
    match current.step {
        step if step < Step::Stopping => format!("{node} is in service and will stay unchanged. "),
        _ if Activity::of(current) == Activity::Task && operation.leaves_the_node_serving() => {
            format!("The {} of {node} will be stopped. ", noun(operation))
        }
        step if step < Step::Starting => format!("{node} will be started again as {} first. ", current.old_type),
        _ => format!("{node} will be returned to service first. "),
    }
}

fn pause_effect(state: &State, context: EffectContext<'_>) -> String {
    let first = match &state.in_hand {
        Some(current) if Activity::of(current) == Activity::Task && context.operation.leaves_the_node_serving() => {
            format!("The {} of {} will be suspended. ", noun(context.operation), current.node)
        }
        Some(current) if current.step >= Step::Stopping => format!("{} will be finished first. ", current.node),
        Some(current) => format!("{} is in service and will not be stopped. ", current.node),
        None => String::new(),
    };
    let next = next(state).filter(|_| state.in_hand.is_none()).map(|next| format!(" {next} would be next."));
    format!("{first}No other node will be changed until the update is resumed.{}", next.unwrap_or_default())
}

fn rollback_effect(state: &State, context: EffectContext<'_>) -> String {
    let has_ended = state.end.is_some();
    let steps = context.rollback_steps;
    let first = state.in_hand.as_ref().map(|current| abandon(current, context.operation)).unwrap_or_default();
    let back = match steps {
        [] => String::new(),
        [one] => format!("{} will be rolled back to {}. ", one.node, one.to_type),
        [one, others @ ..] => {
            let is_mixed = others.iter().any(|other| other.to_type != one.to_type);
            let types = if is_mixed { "their previous types" } else { one.to_type.as_str() };
            format!("{} nodes will be rolled back to {types}, one at a time. ", steps.len())
        }
    };
    let leader = steps.iter().find(|step| step.role == Some(Role::Leader));
    let leader = leader
        .map(|step| format!("When its turn comes, {} will resign as leader ({ELECTION_IMPACT}). ", step.node))
        .unwrap_or_default();
    let has_window = state.request.as_ref().is_some_and(|request| request.window.is_some());
    let window = if has_window { "The rollback will ignore the maintenance window. " } else { "" };
    let end = if has_ended { "A separate update will do this." } else { "Then the update will end." };
    let outage =
        context.outage.map(|outage| format!("The rollback may wait or pause while {outage}. ")).unwrap_or_default();
    // Only a separate update stops at the request's gates.
    let gates = match state.request.as_ref().and_then(|request| gates_line(request.gates.as_deref()?)) {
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
        state.in_hand.as_ref().map(|current| abandon(current, context.operation)).unwrap_or_default(),
        sentence(&changed, "keep the new type"),
        sentence(&untouched, "stay unchanged")
    )
}

fn retry_effect(state: &State, operation: &Operation) -> String {
    if state.end.is_some() && state.plan.is_none() {
        return "The same request will be submitted again.".to_owned();
    }
    if state.end.is_some() && matches!(operation, Operation::Scavenge(_)) {
        return "A new update will scavenge every selected node, including those that this one finished.".to_owned();
    }
    let of = |results: &[NodeResult]| {
        let has = |node: &&NodeName| state.results.get(*node).is_some_and(|found| results.contains(&found.result));
        state.plan.iter().flat_map(|plan| &plan.order).filter(has).collect::<Vec<_>>()
    };
    let failed = of(&[NodeResult::Failed, NodeResult::RolledBack]);
    if state.end.is_some() {
        let left: Vec<&NodeName> = failed.into_iter().chain(state.remaining()).collect();
        let done = of(&[NodeResult::Updated, NodeResult::Skipped]);
        let done = if done.is_empty() {
            String::new()
        } else {
            format!(" {} {} already updated, and will be skipped.", list(&done), verb(&done, "is", "are"))
        };
        return format!("A new update will continue with {}.{done}", list(&left));
    }
    match &state.in_hand {
        Some(current) => format!("The current step will be retried on {}.", current.node),
        None if failed.is_empty() => "The current step will be retried.".to_owned(),
        None => format!("{} will be retried. Then the update will continue.", list(&failed)),
    }
}

/// Describes what `command` would do in the update's current state.
pub(super) fn describe_effect(command: SteeringCommand, state: &State, context: EffectContext<'_>) -> String {
    let continues = |node: Option<&NodeName>, context: EffectContext<'_>| match (context.outage, context.canary, node) {
        (Some(outage), ..) => format!("The update will continue, but will stop no healthy voter while {outage}."),
        (None, Some(canary), _) => {
            format!("The canary {canary} will be tried as the leader. At each election, {ELECTION_IMPACT}.")
        }
        (None, None, Some(node)) => node_update(state, node, context),
        (None, None, None) => "The update will continue.".to_owned(),
    };
    match command {
        SteeringCommand::Pause => pause_effect(state, context),
        SteeringCommand::Resume => {
            let accepts = state
                .foreign
                .as_ref()
                .map(|change| format!("The external change to {} will be accepted. ", change.node));
            let approval =
                if state.awaited.is_some() { "The update still needs the approval. After that: " } else { "" };
            format!("{}{approval}{}", accepts.unwrap_or_default(), continues(next(state), context))
        }
        SteeringCommand::Approve => {
            let awaited = state.awaited.as_ref();
            let node = awaited.and_then(|awaited| awaited.node.as_ref()).or(next(state));
            let gate = awaited.map(|awaited| awaited.gate);
            // This gate applies only to the leader.
            let leader = if gate == Some(Gate::BeforeLeader) { node } else { context.leader };
            let unverified: Vec<&NodeName> = state.data_unknown.iter().map(|(_, node)| node).collect();
            let assumption = if gate == Some(Gate::DataUnknown) {
                format!("{} will be assumed to have intact data. ", list(&unverified))
            } else {
                String::new()
            };
            let pause =
                state.expected_pause().map_or("", |_| "The update will stay paused until it is resumed. After that: ");
            let releases_more = gate == Some(Gate::AfterFirst) && state.remaining().any(|other| Some(other) != node);
            let rest = if releases_more { " The remaining nodes will follow, up to any further gate." } else { "" };
            format!("{assumption}{pause}{}{rest}", continues(node, EffectContext { leader, ..context }))
        }
        SteeringCommand::Retry => {
            context.skipped.map_or_else(|| retry_effect(state, context.operation), |skipped| skipped.effect.clone())
        }
        SteeringCommand::Rollback => rollback_effect(state, context),
        SteeringCommand::Cancel => cancel_effect(state, context),
    }
}
