//! The operator actions section: what operators did, and when the update needed them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use maud::{Markup, html};

use super::text::{begun, remedy, said, since, words};
use crate::domain::ids::Revision;
use crate::update::event::{Event, Gate, Reason};
use crate::update::state::{Body, Recorded};

struct DecisionRow<'a> {
    at: Timestamp,
    /// The operator and the action, or what the update needed.
    what: Markup,
    /// The operator's reason.
    why: Option<&'a str>,
    /// The reasons why the action was refused, if it was.
    refused: &'a [Reason],
}

pub fn where_asked(gate: Gate) -> &'static str {
    match gate {
        Gate::BeforeLeader => "before the leader",
        Gate::AfterFirst => "after the first node",
        Gate::EachNode => "before the next node",
        Gate::DataUnknown => "because a node may have lost its data",
    }
}

/// Describes an operator action and returns its reason. Returns `None` for other events.
pub fn decided<'a>(event: &'a Event, gates: &BTreeMap<Revision, Gate>) -> Option<(Markup, Option<&'a str>)> {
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
            let gate = gates.get(&e.answers).map(|gate| where_asked(*gate));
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

/// Describes an event with which the update waits for an operator. Returns `None` for other events.
fn asked(event: &Event, was_to_pause: bool) -> Option<(Markup, Option<&str>)> {
    match event {
        Event::ApprovalAwaited(e) => {
            Some((html! { "The update required approval " (where_asked(e.gate)) ": " (e.detail) }, None))
        }
        // No operator requested this pause, so an external change to an instance caused it.
        Event::UpdatePaused(e) if !was_to_pause => {
            Some((html! { "The update paused automatically" @if let Some(why) = &e.why { ": " (why) } }, None))
        }
        Event::UpdateParked(e) => {
            Some((html! { "The update needed attention: " (e.found) ". " (remedy(&e.remedy)) }, None))
        }
        _ => None,
    }
}

fn all(history: &[Recorded]) -> Vec<DecisionRow<'_>> {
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
    let mut was_to_pause = false;
    let mut decisions = Vec::new();
    for recorded in history {
        let refused = refused.get(&recorded.revision).copied().unwrap_or_default();
        let found = match &recorded.body {
            Body::Event(event) => {
                let found = decided(event, &gates).or_else(|| asked(event, was_to_pause));
                match &**event {
                    Event::PauseRequested(_) => was_to_pause = refused.is_empty(),
                    Event::UpdatePaused(_) => was_to_pause = false,
                    _ => {}
                }
                found
            }
            Body::Unreadable { type_name, .. } if !refused.is_empty() => {
                Some((html! { "An unreadable “" (words(type_name)) "” event was appended" }, None))
            }
            Body::Unreadable { .. } | Body::Newer { .. } => None,
        };
        decisions.extend(found.map(|(what, why)| DecisionRow { at: recorded.at, what, why, refused }));
    }
    decisions
}

pub fn decisions(history: &[Recorded], began: Timestamp) -> Markup {
    let decisions = all(history);
    html! {
        section aria-labelledby="decisions" {
            h2 #decisions { "Operator actions" }
            @if decisions.is_empty() {
                p { "No operator paused, approved, waived or cancelled anything." }
            } @else {
                ol.rows {
                    @for DecisionRow { at, what, why, refused } in &decisions {
                        li {
                            span.label { (since(began, *at)) }
                            div {
                                p { (what) @if let Some(why) = why { ": " (said(why)) } }
                                @for reason in *refused {
                                    p { strong { "Refused: " } (begun(&reason.found)) ". " (remedy(&reason.remedy)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}
