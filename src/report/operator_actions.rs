//! The operator actions section: what operators did, and when the update needed them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use maud::{Html, html};

use super::annotations::events;
use super::text::{quotation, remedy, since, words};
use crate::domain::ids::Revision;
use crate::event::{Event, Reason};
use crate::lifecycle::state::{Body, Recorded};
use crate::views::operator_actions::{OperatorAction, gate_position};
use crate::views::origins;
use crate::views::why::PAUSED_BY_APPLY;

struct ActionRow<'a> {
    at: Timestamp,
    /// The operator and the action, or what the update needed.
    what: Html,
    /// The operator's reason.
    why: Option<String>,
    /// The reasons why the action was refused, if it was.
    refused: &'a [Reason],
}

/// Describes an operator action and returns its reason. Returns `None` for other events.
pub fn operator_action(recorded: &Recorded, history: &[Recorded]) -> Option<(Html, Option<String>)> {
    let OperatorAction { action, why, .. } = OperatorAction::of(recorded, history)?;
    let who = origins::of_event(recorded, history)?.full();
    Some((html! { strong { bdi { (who) } } " " bdi { (action) } }, why))
}

/// Describes a pause or resumption by `apply`. Its `by` only marks it as such, and its reason names the person.
fn action_of_apply(event: &Event) -> Option<Html> {
    let (by, why, action) = match event {
        Event::PauseRequested(e) => (&e.by, &e.why, "paused"),
        Event::ResumeRequested(e) => (&e.by, &e.why, "resumed"),
        _ => return None,
    };
    if by.as_deref() != Some(PAUSED_BY_APPLY) {
        return None;
    }
    Some(html! { "The update was " (action) @if let Some(why) = why { ": " bdi { (why) } } })
}

/// Describes an event that makes the update wait for an operator. Returns `None` for other events.
fn wait_for_operator(event: &Event, pause_requested: bool) -> Option<Html> {
    match event {
        Event::ApprovalAwaited(e) => {
            Some(html! { "The update required approval " (gate_position(e.gate)) ": " (e.detail) })
        }
        // No operator requested this pause, so an external change to an instance caused it.
        Event::UpdatePaused(e) if !pause_requested => {
            Some(html! { "The update paused automatically" @if let Some(why) = &e.why { ": " (why) } })
        }
        Event::UpdateParked(e) => Some(html! { "The update needed attention: " (e.found) ". " (remedy(&e.remedy)) }),
        _ => None,
    }
}

/// The row for one event, if it has one. `refused` has the reasons why that event was refused.
fn action_row<'a>(
    recorded: &Recorded,
    history: &[Recorded],
    refused: &'a [Reason],
    pause_requested: bool,
) -> Option<ActionRow<'a>> {
    let row = |what, why| ActionRow { at: recorded.at, what, why, refused };
    match &recorded.body {
        Body::Event(event) => {
            if let Some(what) = action_of_apply(event) {
                Some(row(what, None))
            } else if let Some((what, why)) = operator_action(recorded, history) {
                Some(row(what, why))
            } else {
                wait_for_operator(event, pause_requested).map(|what| row(what, None))
            }
        }
        Body::Unreadable { type_name, .. } if !refused.is_empty() => {
            Some(row(html! { "An unreadable “" (words(type_name)) "” event was appended" }, None))
        }
        Body::Unreadable { .. } | Body::Newer { .. } => None,
    }
}

fn action_rows(history: &[Recorded]) -> Vec<ActionRow<'_>> {
    let refusals: BTreeMap<Revision, &[Reason]> = events(history)
        .filter_map(|(_, event)| match event {
            Event::CommandRefused(e) => Some((e.command.revision, e.reasons.as_slice())),
            _ => None,
        })
        .collect();

    let mut pause_requested = false;
    let mut rows = Vec::new();
    for recorded in history {
        let refused = refusals.get(&recorded.revision).copied().unwrap_or_default();
        if let Some(row) = action_row(recorded, history, refused, pause_requested) {
            rows.push(row);
        }
        match recorded.event() {
            Some(Event::PauseRequested(_)) => pause_requested = refused.is_empty(),
            Some(Event::UpdatePaused(_)) => pause_requested = false,
            _ => {}
        }
    }
    rows
}

pub fn operator_actions(history: &[Recorded], started: Timestamp) -> Html {
    let actions = action_rows(history);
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
