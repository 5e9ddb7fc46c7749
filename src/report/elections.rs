//! The elections section: leadership transfers, and how long writes may have been blocked.

use jiff::Timestamp;
use maud::{Html, html};

use super::annotations::{later, store_outage_seconds};
use super::node_updates::{Outage, ReportedNodeUpdate};
use super::text::{capitalize, since};
use crate::domain::ids::NodeName;
use crate::domain::words::count;
use crate::event::{Event, Role, StepDelayed};
use crate::lifecycle::state::{Recorded, State};
use crate::update::History;
use crate::views::progress::Progress;
use crate::views::short_seconds;
use crate::views::why::numbers;

/// A leadership transfer that the update requested.
pub struct LeaderTransfer<'a> {
    pub from: &'a NodeName,
    pub to: &'a NodeName,
    /// When the new leader was observed.
    pub seen: Timestamp,
    /// Seconds since the first resignation request. `None` if a worker with a different clock took over in between.
    pub within: Option<f64>,
}

pub fn leader_transfers(history: &History) -> Vec<LeaderTransfer<'_>> {
    let mut requested_at: Option<Timestamp> = None;
    let mut resigning: Option<&NodeName> = None;
    let mut transfers = Vec::new();
    for recorded in history.recorded() {
        match recorded.event() {
            Some(Event::ResignationRequested(_)) => requested_at = requested_at.or(Some(recorded.at)),
            Some(Event::LeadershipTransferred(e)) => {
                let within = requested_at.take().map(|at| recorded.at.duration_since(at).as_secs_f64().max(0.0));
                transfers.push(LeaderTransfer { from: &e.node, to: &e.new_leader, seen: recorded.at, within });
            }
            Some(Event::WorkerAssigned(_) | Event::NodeSelected(_)) => requested_at = None,
            Some(Event::ElectionRequested(e)) => {
                requested_at = Some(recorded.at);
                resigning = Some(&e.node);
            }
            Some(Event::ElectionEnded(e)) => {
                // This event follows the election by some seconds.
                let (seen, within) = match (requested_at, e.seconds) {
                    (Some(at), Some(seconds)) => (later(at, seconds), Some(seconds)),
                    _ => (recorded.at, None),
                };
                if let Some(from) = resigning
                    && *from != e.node
                {
                    transfers.push(LeaderTransfer { from, to: &e.node, seen, within });
                }
                requested_at = None;
                resigning = None;
            }
            _ => {}
        }
    }
    transfers
}

/// The recorded event store outages, each with its duration and the node that was current at the time.
fn outages(history: &[Recorded]) -> impl Iterator<Item = &StepDelayed> {
    history.iter().filter_map(Recorded::event).filter_map(|event| match event {
        Event::StepDelayed(delay) if store_outage_seconds(delay).is_some() => Some(delay),
        _ => None,
    })
}

/// With fewer voters than this, stopping one loses the quorum.
const ENOUGH_VOTERS: u32 = 3;

/// The node updates that took a voter out of service although the cluster needed that voter for its quorum.
pub fn voters_out_without_a_quorum<'a>(
    state: &'a State,
    node_updates: &'a [ReportedNodeUpdate],
) -> impl Iterator<Item = (&'a ReportedNodeUpdate, &'a Outage)> {
    let needs_every_voter = state.plan.as_ref().is_some_and(|plan| plan.voters.0 < ENOUGH_VOTERS);
    let is_voter = |node: &NodeName| state.member(node).is_some_and(|member| member.role != Role::ReadOnlyReplica);
    node_updates
        .iter()
        .filter(move |node_update| needs_every_voter && is_voter(&node_update.node))
        .filter_map(|node_update| node_update.out.as_ref().map(|out| (node_update, out)))
}

pub fn elections(
    progress: &Progress,
    state: &State,
    history: &History,
    node_updates: &[ReportedNodeUpdate],
    started: Timestamp,
) -> Html {
    let Some(plan) = &state.plan else { return html! {} };
    let leader_transfers = leader_transfers(history);
    let measured = progress.writes_in_words();
    let without_quorum: f64 = voters_out_without_a_quorum(state, node_updates).map(|(_, out)| out.seconds()).sum();

    html! {
        section aria-labelledby="elections" {
            h2 #elections { "Elections and writes" }
            @if progress.elections == 0 {
                p { "The update caused no election." }
            } @else if leader_transfers.len() != 1 || progress.elections != 1 {
                p { "The update caused " (count(progress.elections as usize, "election")) "." }
            }
            @for LeaderTransfer { from, to, seen, within } in &leader_transfers {
                p {
                    "Leadership moved from " bdi { (from) } " to " bdi { (to) } " at " (since(started, *seen)) "."
                    // Rounded up, because it is an upper bound.
                    @if let (Some(within), None) = (within, &measured) {
                        " Writes may have been blocked for up to " (short_seconds(within.ceil())) " before that."
                    }
                }
            }
            @if without_quorum > 0.0 {
                p {
                    "With " (count(plan.voters.0 as usize, "voter")) ", the cluster accepts no writes while one is out of service: "
                    (short_seconds(without_quorum)) " in total."
                }
            }
            @for outage in outages(history.recorded()) {
                p {
                    (capitalize(&outage.detail)) " (" (numbers(&outage.numbers)) ")"
                    @if let Some(node) = &outage.node { ", during the update of " bdi { (node) } } "."
                }
            }
            @if let Some(measured) = &measured { p { "Write probe: " (measured) "." } }
            @else { p.soft { "The effect on applications was not measured." } }
        }
    }
}
