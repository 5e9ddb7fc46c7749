//! Who did what to an update, and why.

use jiff::Timestamp;
use serde::Serialize;

use super::{columns, events};
use crate::update::event::{Event, Gate};
use crate::update::state::{Body, Recorded};

/// The number of actions in a status.
const SHOWN: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct OperatorAction {
    pub at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// What that person did, such as `paused the update`.
    pub action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    refused: bool,
}

pub fn gate_position(gate: Gate) -> &'static str {
    match gate {
        Gate::BeforeLeader => "before the leader",
        Gate::AfterFirst => "after the first node",
        Gate::EachNode => "before the next node",
        Gate::DataUnknown => "because a node may have lost its data",
    }
}

impl OperatorAction {
    /// Describes an event of `history`, if it is an operator's command.
    pub fn of(recorded: &Recorded, history: &[Recorded]) -> Option<Self> {
        let Body::Event(event) = &recorded.body else { return None };
        let (by, why, action) = match &**event {
            Event::PauseRequested(e) => (&e.by, &e.why, "paused the update".to_owned()),
            Event::ResumeRequested(e) => (&e.by, &e.why, "resumed the update".to_owned()),
            Event::RetryRequested(e) => (&e.by, &e.why, "requested a retry".to_owned()),
            Event::RollbackRequested(e) => (&e.by, &e.why, "requested a rollback".to_owned()),
            Event::CancelRequested(e) => match e.superseded_by {
                Some(other) => (&e.by, &e.why, format!("superseded the update with update {other}")),
                None => (&e.by, &e.why, "cancelled the update".to_owned()),
            },
            Event::ApprovalGranted(e) => match events(history).find(|(asked, _)| asked.revision == e.answers) {
                Some((_, Event::ApprovalAwaited(awaited))) => {
                    (&e.by, &e.why, format!("gave the approval required {}", gate_position(awaited.gate)))
                }
                Some(_) | None => (&e.by, &e.why, "gave the approval".to_owned()),
            },
            Event::CheckWaived(e) => {
                let node = e.node.as_ref().map(|node| format!(" for {node}")).unwrap_or_default();
                (&e.by, &e.why, format!("waived the check {}{node}", e.check.as_deref().unwrap_or("that had failed")))
            }
            _ => return None,
        };
        let refused = events(history)
            .any(|(_, event)| matches!(event, Event::CommandRefused(e) if e.command.revision == recorded.revision));
        Some(Self { at: recorded.at, by: by.clone(), action, why: why.clone(), refused })
    }
}

/// The most recent actions, oldest first.
pub(crate) fn latest(history: &[Recorded]) -> Vec<OperatorAction> {
    let mut actions = Vec::from_iter(history.iter().rev().filter_map(|r| OperatorAction::of(r, history)).take(SHOWN));
    actions.reverse();
    actions
}

pub(crate) fn table(actions: &[OperatorAction]) -> String {
    let row = |OperatorAction { at, by, action, why, refused }: &OperatorAction| {
        vec![
            at.strftime("%F %TZ").to_string(),
            by.clone().unwrap_or_else(|| "unknown".to_owned()),
            format!("{action}{}", if *refused { " (refused)" } else { "" }),
            why.clone().unwrap_or_default(),
        ]
    };
    let titles = ["TIME", "BY", "ACTION", "WHY"].map(String::from).to_vec();
    columns(&Vec::from_iter([titles].into_iter().chain(actions.iter().map(row))))
}
