//! The operator actions section: what operators did, and when the update needed them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use maud::{Markup, html};

use super::text::{quotation, remedy, since, words};
use crate::domain::ids::Revision;
use crate::update::event::{Event, Gate, Reason};
use crate::update::state::{Body, Recorded};

struct ActionRow<'a> {
    at: Timestamp,
    /// The operator and the action, or what the update needed.
    what: Markup,
    /// The operator's reason.
    why: Option<&'a str>,
    /// The reasons why the action was refused, if it was.
    refused: &'a [Reason],
}

pub fn gate_position(gate: Gate) -> &'static str {
    match gate {
        Gate::BeforeLeader => "before the leader",
        Gate::AfterFirst => "after the first node",
        Gate::EachNode => "before the next node",
        Gate::DataUnknown => "because a node may have lost its data",
    }
}

/// Describes an operator action and returns its reason. Returns `None` for other events.
pub fn operator_action<'a>(event: &'a Event, gates: &BTreeMap<Revision, Gate>) -> Option<(Markup, Option<&'a str>)> {
    let by = |by: &Option<String>, did: Markup| {
        html! { strong { @if let Some(by) = by { bdi { (by) } } @else { "An unknown user" } } " " (did) }
    };
    Some(match event {
        Event::PauseRequested(e) => (by(&e.by, html! { "paused the update" }), e.why.as_deref()),
        Event::ResumeRequested(e) => (by(&e.by, html! { "resumed the update" }), e.why.as_deref()),
        Event::RetryRequested(e) => (by(&e.by, html! { "requested a retry" }), e.why.as_deref()),
        Event::RollbackRequested(e) => (by(&e.by, html! { "requested a rollback" }), e.why.as_deref()),
        Event::CancelRequested(e) => {
            let did = match e.superseded_by {
                Some(other) => html! { "superseded the update with update " code { (other) } },
                None => html! { "cancelled the update" },
            };
            (by(&e.by, did), e.why.as_deref())
        }
        Event::ApprovalGranted(e) => {
            let gate = gates.get(&e.answers).map(|gate| gate_position(*gate));
            (
                by(&e.by, html! { "gave the approval" @if let Some(gate) = gate { " required " (gate) } }),
                e.why.as_deref(),
            )
        }
        Event::CheckWaived(e) => {
            let did = html! {
                "waived the check " @if let Some(check) = &e.check { code { (check) } } @else { "that had failed" }
                @if let Some(node) = &e.node { " for " bdi { (node) } }
            };
            (by(&e.by, did), e.why.as_deref())
        }
        _ => return None,
    })
}

/// Describes an event that makes the update wait for an operator. Returns `None` for other events.
fn wait_for_operator(event: &Event, pause_requested: bool) -> Option<(Markup, Option<&str>)> {
    match event {
        Event::ApprovalAwaited(e) => {
            Some((html! { "The update required approval " (gate_position(e.gate)) ": " (e.detail) }, None))
        }
        // No operator requested this pause, so an external change to an instance caused it.
        Event::UpdatePaused(e) if !pause_requested => {
            Some((html! { "The update paused automatically" @if let Some(why) = &e.why { ": " (why) } }, None))
        }
        Event::UpdateParked(e) => {
            Some((html! { "The update needed attention: " (e.found) ". " (remedy(&e.remedy)) }, None))
        }
        _ => None,
    }
}

fn all(history: &[Recorded]) -> Vec<ActionRow<'_>> {
    let events = || {
        history.iter().filter_map(|recorded| match &recorded.body {
            Body::Event(event) => Some((recorded, &**event)),
            Body::Unreadable { .. } | Body::Newer { .. } => None,
        })
    };
    let refused: BTreeMap<Revision, &[Reason]> = events()
        .filter_map(|(_, event)| match event {
            Event::CommandRefused(e) => Some((e.command.revision, e.reasons.as_slice())),
            _ => None,
        })
        .collect();
    let gates: BTreeMap<Revision, Gate> = events()
        .filter_map(|(recorded, event)| match event {
            Event::ApprovalAwaited(e) => Some((recorded.revision, e.gate)),
            _ => None,
        })
        .collect();
    let mut pause_requested = false;
    let mut actions = Vec::new();
    for recorded in history {
        let refused = refused.get(&recorded.revision).copied().unwrap_or_default();
        let found = match &recorded.body {
            Body::Event(event) => {
                let found = operator_action(event, &gates).or_else(|| wait_for_operator(event, pause_requested));
                match &**event {
                    Event::PauseRequested(_) => pause_requested = refused.is_empty(),
                    Event::UpdatePaused(_) => pause_requested = false,
                    _ => {}
                }
                found
            }
            Body::Unreadable { type_name, .. } if !refused.is_empty() => {
                Some((html! { "An unreadable “" (words(type_name)) "” event was appended" }, None))
            }
            Body::Unreadable { .. } | Body::Newer { .. } => None,
        };
        actions.extend(found.map(|(what, why)| ActionRow { at: recorded.at, what, why, refused }));
    }
    actions
}

pub fn operator_actions(history: &[Recorded], started: Timestamp) -> Markup {
    let actions = all(history);
    html! {
        section aria-labelledby="decisions" {
            h2 #decisions { "Operator actions" }
            @if actions.is_empty() {
                p { "No operator paused, approved, waived or cancelled anything." }
            } @else {
                ol.rows {
                    @for ActionRow { at, what, why, refused } in &actions {
                        li {
                            span.label { (since(started, *at)) }
                            div {
                                p { (what) @if let Some(why) = why { ": " (quotation(why)) } }
                                @for reason in *refused {
                                    p { strong { "Refused: " } (reason.found) ". " (remedy(&reason.remedy)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}
