//! What a command does now, to which nodes: told before anybody gives it.

use super::steer::SteeringCommand;
use crate::aggregate::Operation;
use crate::domain::ids::{InstanceType, NodeName};
use crate::update::event::{Gate, NodeResult};
use crate::update::state::{InHand, State, Step};
use crate::views::gate::Override;
use crate::views::operation::with_arguments;

/// What a change of leader costs: recorded on clusters of three voters.
const NO_WRITES: &str = "no writes for 1 to 2 s";

/// What there is to know beside an update's state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now<'a> {
    /// The node that leads, as far as it is known.
    pub leader: Option<&'a NodeName>,
    /// What is done to each node.
    pub operation: &'a Operation,
    /// The gate that `retry` would skip.
    pub skipped: Option<&'a Override>,
}

/// `a, b and c`.
fn list(nodes: &[&NodeName]) -> String {
    crate::report::list(&nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>())
}

/// The verb for so many.
fn verb<'a>(nodes: &[&NodeName], one: &'a str, more: &'a str) -> &'a str {
    if nodes.len() == 1 { one } else { more }
}

/// What becomes of the node that is taken next: `esdb-1 hands the lead over (no writes for 1 to 2 s), and is then resized to m6i.xlarge.`
fn turn(state: &State, node: &NodeName, now: Now<'_>) -> String {
    let member = state.member(node);
    let to = member.map(|member| if state.goes_back() { &member.old_type } else { &member.new_type });
    let done = match (now.operation, to) {
        (Operation::Resize, Some(to)) => format!("is resized to {to}"),
        (Operation::Resize, None) => "is resized".to_owned(),
        (Operation::Restart, _) => "is stopped and started".to_owned(),
        (Operation::Reboot, _) => "is rebooted".to_owned(),
        (operation, _) => format!("runs the {}", with_arguments(operation)),
    };
    if now.leader == Some(node) {
        format!("{node} hands the lead over ({NO_WRITES}), and then {done}.")
    } else {
        format!("{node} {done}.")
    }
}

/// The node that would be taken next, or is in hand and still serves.
fn next(state: &State) -> Option<&NodeName> {
    let hand = state.in_hand.as_ref().filter(|hand| hand.step < Step::Stopping).map(|hand| &hand.node);
    hand.or_else(|| if state.goes_back() { state.to_roll_back().next() } else { state.remaining().next() })
}

/// What becomes of the node in hand where nobody wants its change any more.
fn let_go(hand: &InHand, operation: &Operation) -> String {
    let node = &hand.node;
    match hand.step {
        step if step < Step::Stopping => format!("{node} serves, and stays as it is. "),
        _ if hand.has_a_task() && operation.leaves_the_node_serving() => format!("The scavenge of {node} is stopped. "),
        step if step < Step::Starting => format!("{node} is started again as {} first. ", hand.old_type),
        _ => format!("{node} is brought back into service first. "),
    }
}

fn paused(state: &State, now: Now<'_>) -> String {
    let first = match &state.in_hand {
        Some(hand) if hand.has_a_task() && now.operation.leaves_the_node_serving() => {
            format!("The scavenge of {} is suspended. ", hand.node)
        }
        Some(hand) if hand.step >= Step::Stopping => format!("{} is finished first. ", hand.node),
        Some(hand) => format!("{} serves, and is not stopped. ", hand.node),
        None => String::new(),
    };
    let next = next(state).filter(|_| state.in_hand.is_none()).map(|next| format!(" {next} would be next."));
    format!("{first}No other node is touched until somebody resumes.{}", next.unwrap_or_default())
}

fn rolled_back(state: &State, now: Now<'_>) -> String {
    let is_over = state.end.is_some();
    let hand = state.in_hand.as_ref();
    let in_hand = hand.filter(|hand| hand.step >= Step::Starting && !hand.rolling_back).map(|hand| &hand.node);
    let nodes: Vec<&NodeName> =
        if is_over { state.left_changed().collect() } else { state.to_roll_back().chain(in_hand).collect() };
    let first = hand.map(|hand| let_go(hand, now.operation)).unwrap_or_default();
    let mut types: Vec<&InstanceType> = nodes.iter().filter_map(|node| Some(&state.member(node)?.old_type)).collect();
    types.dedup();
    let back = if let [one] = types.as_slice() { one.as_str() } else { "their old type" };
    let back = match nodes.as_slice() {
        [] => String::new(),
        [one] => format!("{one} gets {back} back. "),
        some => format!("{} get {back} back, one after the other. ", list(some)),
    };
    let leader = now.leader.filter(|leader| nodes.contains(leader));
    let leader =
        leader.map(|leader| format!("{leader} leads, and hands over before ({NO_WRITES}). ")).unwrap_or_default();
    let has_window = state.request.as_ref().is_some_and(|request| request.window.is_some());
    let window = if has_window { "That waits for no window. " } else { "" };
    let end = if is_over { "A new update does that." } else { "Then the update ends." };
    format!("{first}{back}{leader}{window}{end}")
}

fn cancelled(state: &State, now: Now<'_>) -> String {
    if state.plan.is_none() {
        return "The update ends before it has begun.".to_owned();
    }
    let changed: Vec<&NodeName> = state.left_changed().collect();
    let untouched: Vec<&NodeName> = state.remaining().collect();
    let so = |nodes: &[&NodeName], one: &str, more: &str| match nodes {
        [] => String::new(),
        some => format!("{} {}. ", list(some), verb(some, one, more)),
    };
    format!(
        "{}{}{}Then the update ends.",
        state.in_hand.as_ref().map(|hand| let_go(hand, now.operation)).unwrap_or_default(),
        so(&changed, "keeps the new type", "keep the new type"),
        so(&untouched, "stays as it is", "stay as they are")
    )
}

fn tried_again(state: &State) -> String {
    if state.end.is_some() && state.plan.is_none() {
        return "The same is asked for once more.".to_owned();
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
            format!(" {} {} done, and {} skipped.", list(&done), verb(&done, "is", "are"), verb(&done, "is", "are"))
        };
        return format!("A new update takes {}.{done}", list(&left));
    }
    match &state.in_hand {
        Some(hand) => format!("{} is tried again from where it stands.", hand.node),
        None if failed.is_empty() => "The update tries again from where it stands.".to_owned(),
        None => format!("{} {} taken once more. Then the update goes on.", list(&failed), verb(&failed, "is", "are")),
    }
}

/// What the command does now.
pub(super) fn does(command: SteeringCommand, state: &State, now: Now<'_>) -> String {
    let goes_on =
        |node: Option<&NodeName>, now| node.map_or("The update goes on.".to_owned(), |node| turn(state, node, now));
    match command {
        SteeringCommand::Pause => paused(state, now),
        SteeringCommand::Resume => {
            let accepts =
                state.foreign.as_ref().map(|change| format!("What was changed on {} is accepted. ", change.node));
            format!("{}{}", accepts.unwrap_or_default(), goes_on(next(state), now))
        }
        SteeringCommand::Approve => {
            let awaited = state.awaited.as_ref();
            let node = awaited.and_then(|awaited| awaited.node.as_ref()).or(next(state));
            let gate = awaited.map(|awaited| awaited.gate);
            // That it leads is why it waits.
            let leader = if gate == Some(Gate::BeforeLeader) { node } else { now.leader };
            let doubted: Vec<&NodeName> = state.data_unknown.iter().map(|(_, node)| node).collect();
            let doubt = if gate == Some(Gate::DataUnknown) {
                format!("{} {} taken to have the data. ", list(&doubted), verb(&doubted, "is", "are"))
            } else {
                String::new()
            };
            format!("{doubt}{}", goes_on(node, Now { leader, ..now }))
        }
        SteeringCommand::Retry => now.skipped.map_or_else(|| tried_again(state), |skipped| skipped.effect.clone()),
        SteeringCommand::Rollback => rolled_back(state, now),
        SteeringCommand::Cancel => cancelled(state, now),
    }
}
