//! The nodes section: each node's result, its time out of service, and the phases of that time.

use jiff::Timestamp;
use maud::{Html, html};

use super::annotations::later;
use super::node_status::NodeStatus;
use super::node_updates::{Outage, Phase, ReportedNodeUpdate};
use super::text::{list, remedy, since};
use crate::domain::ids::NodeName;
use crate::domain::reason::{CANCELLED, ROLLED_BACK};
use crate::event::{NodeResult, Role};
use crate::lifecycle::state::State;
use crate::update::History;
use crate::views::progress::{CHANGED_EXTERNALLY, NodeProgress, Progress};
use crate::views::unfinished::Unfinished;
use crate::views::update_notices::outage_in_words;
use crate::views::worker_gaps::{WorkerGap, split, worker_gaps};
use crate::views::{node_condition, short_seconds};

pub fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::ReadOnlyReplica => "read-only replica",
    }
}

/// The label for a node's result.
pub fn result(node: &NodeProgress, is_current: bool, history: &History) -> &'static str {
    match (node.result, Unfinished::of(history.update(), &node.name, node.result)) {
        (NodeResult::Pending, _) if is_current => "in progress",
        (_, Some(Unfinished::HookStarted | Unfinished::HookUndone)) => "not changed after before_node",
        (_, Some(Unfinished::TaskUnknown)) => "with unknown outcome",
        (_, Some(unfinished)) => unfinished.phase(),
        (NodeResult::Pending, None) => "not changed",
        (NodeResult::Skipped, None) => "skipped",
        (NodeResult::Updated, None) => "updated",
        (NodeResult::RolledBack, None) if node.is_changed_externally() => CHANGED_EXTERNALLY,
        (NodeResult::RolledBack, None) => "rolled back",
        (NodeResult::Failed, None) => "failed",
    }
}

/// The phases with their durations, and any time without a worker. Those under half a second are omitted.
fn phases(out: &Outage, gaps: &[WorkerGap]) -> Vec<String> {
    let mut phases = Vec::new();
    let mut from = out.from;
    for (phase, seconds) in &out.spent {
        let to = later(from, *seconds);
        let (seconds, gap) = split(gaps, from, to);
        if let Some(gap) = gap {
            phases.push(gap);
        }
        if seconds >= 0.5 {
            phases.push(format!("{} {}", phase.name(), short_seconds(seconds)));
        }
        from = to;
    }
    phases
}

/// Data shared by all node rows.
struct NodesContext<'a> {
    progress: &'a Progress,
    state: &'a State,
    history: &'a History,
    /// When the update started.
    began: Timestamp,
    gaps: Vec<WorkerGap>,
}

fn node_update(node_update: &ReportedNodeUpdate, context: &NodesContext<'_>) -> Html {
    // A rollback or cancellation by an operator is not a failure.
    let trouble = node_update.trouble.as_ref().filter(|(code, _)| ![ROLLED_BACK, CANCELLED].contains(&code.as_str()));
    // The summary has the remedy of the failure that ended the update.
    let last_event = node_update.facts.clone().last().and_then(|index| context.history.recorded().get(index));
    let failure = context.state.failure.as_ref();
    let is_in_summary = failure.zip(last_event).is_some_and(|(failure, event)| failure.revision == event.revision);

    html! {
        @if let Some(out) = &node_update.out {
            div.turn {
                p {
                    // The stream does not record when the node went down during its task.
                    @if out.spent.iter().any(|(phase, _)| *phase == Phase::Task) { "Up to " }
                    strong { (short_seconds(out.seconds())) } " out of service"
                    @if node_update.is_rollback { " for the rollback" }
                    ", " (since(context.began, out.from))
                    @if let Some(to) = out.to { " to " (since(context.began, to)) }
                    @else if node_update.is_over { " onwards; it was not seen to return" }
                    @else { " to now" }
                }
                ul.phases { @for phase in phases(out, &context.gaps) { li { (phase) } } }
            }
        } @else if let Some(started) = node_update.task {
            p.turn { "The task started at " (since(context.began, started)) "; no outage was observed" }
        } @else {
            p.turn { "Selected, but not stopped" }
        }
        @if let Some((code, what)) = trouble {
            p.turn { strong { (code) } @if !is_in_summary { ": " (remedy(what)) } }
        }
    }
}

fn node(node: &NodeProgress, node_updates: &[&ReportedNodeUpdate], context: &NodesContext<'_>) -> Html {
    let NodesContext { progress, state, .. } = context;
    let became = match (progress.not_running.contains(&node.name), &state.end) {
        (true, Some(_)) => "left down",
        (true, None) => "out of service",
        (false, _) => result(node, progress.current.as_ref() == Some(&node.name), context.history),
    };
    let zone = state.member(&node.name).and_then(|member| member.zone.as_deref());
    let outages = context.history.update().outages().iter().filter(|outage| outage.node.as_ref() == Some(&node.name));

    html! {
        li data-state=(NodeStatus::of(node, progress, context.history).state.word()) {
            div.who {
                strong { (node.name) }
                p { (role(node.role_at_selection.unwrap_or(node.planned_role))) @if let Some(zone) = zone { ", " bdi.whole { (zone) } } }
                p { (node.instance) }
            }
            div {
                @for one in node_updates { (node_update(one, context)) }
                @if node_updates.is_empty() { p.turn.soft { "Not stopped by this update" } }
                @for outage in outages {
                    p.turn { bdi { (outage_in_words(outage, context.history)) } }
                }
            }
            div.became {
                strong { (became) }
                p { (node.from_type) @if node.instance_type != node.from_type { " → " (node.instance_type) } }
                @if let Some(left) = node_condition::of(node, context.history) { p { (left) } }
            }
        }
    }
}

pub fn nodes(
    progress: &Progress,
    state: &State,
    history: &History,
    node_updates: &[ReportedNodeUpdate],
    began: Timestamp,
    now: Timestamp,
) -> Html {
    if progress.nodes.is_empty() {
        return html! {};
    }

    let out: f64 = node_updates.iter().filter_map(|node_update| node_update.out.as_ref()).map(Outage::seconds).sum();
    let context = NodesContext { progress, state, history, began, gaps: worker_gaps(progress, history, now) };
    let updates_of =
        |name: &NodeName| node_updates.iter().filter(|node_update| node_update.node == *name).collect::<Vec<_>>();
    html! {
        section aria-labelledby="nodes" {
            h2 #nodes { "Nodes, in update order" }
            @if out > 0.0 { p { "The update took nodes out of service one at a time, for " (short_seconds(out)) " in total." } }
            ol.nodes { @for one in &progress.nodes { (node(one, &updates_of(&one.name), &context)) } }
            @if let Some(others) = others(progress, state) { p.soft { (others) } }
        }
    }
}

/// Lists the cluster members that the request excluded.
fn others(progress: &Progress, state: &State) -> Option<String> {
    let plan = state.plan.as_ref()?;
    let is_excluded = |name: &&NodeName| progress.nodes.iter().all(|node| node.name != **name);
    let excluded: Vec<&str> =
        plan.members.iter().map(|member| &member.node).filter(is_excluded).map(NodeName::as_str).collect();
    if excluded.is_empty() {
        return None;
    }
    Some(format!("Not part of the update: {}", list(&excluded)))
}
