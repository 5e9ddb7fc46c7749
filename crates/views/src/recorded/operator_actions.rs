//! Who did what to an update, and why.

use jiff::Timestamp;
use serde::Serialize;

use crate::domain::ids::Revision;
use crate::event::{Event, Gate};
use crate::foreground::BY_APPLY;
use crate::lifecycle::state::{Body, Recorded};
use crate::recorded::events;
use crate::recorded::origins::is_refused;
use crate::text::attribution::Attribution;

/// The number of actions in a status.
const SHOWN: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OperatorAction {
    #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
    pub at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// What to show instead of `by`, unless the event's origin confirms that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attribution: Option<String>,
    /// What that person did, such as `paused the update`.
    pub action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Whether a worker refused the command.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) refused: bool,
    #[serde(skip)]
    pub(crate) kind: CommandKind,
    #[serde(skip)]
    pub(crate) skips_a_safeguard: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandKind {
    Pause,
    Resume,
    Other,
}

pub fn gate_position(gate: Gate) -> &'static str {
    match gate {
        Gate::BeforeLeader => "before the leader",
        Gate::AfterFirst => "after the first node",
        Gate::EachNode => "before the next node",
        Gate::DataUnknown => "because a node may have lost its data",
    }
}

/// Says where a request asks for approvals, if it does.
pub fn gates_line(gates: &[Gate]) -> Option<String> {
    let positions = Vec::from_iter(gates.iter().map(|gate| gate_position(*gate)));
    (!positions.is_empty()).then(|| format!("The request asks for an approval {}.", positions.join(" and ")))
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

        let refused = is_refused(recorded.revision, history);
        let skips_a_safeguard = match &**event {
            Event::RetryRequested(_) | Event::CheckWaived(_) => !refused,
            Event::ApprovalGranted(e) => !refused && is_data_unknown_gate(e.answers, history),
            _ => false,
        };

        Some(Self {
            at: recorded.at,
            by: by.clone(),
            attribution: Attribution { by: by.as_deref(), origin: recorded.origin.as_deref() }.if_unconfirmed(),
            action,
            why: why.clone(),
            refused,
            kind: match **event {
                Event::PauseRequested(_) => CommandKind::Pause,
                Event::ResumeRequested(_) => CommandKind::Resume,
                _ => CommandKind::Other,
            },
            skips_a_safeguard,
        })
    }

    /// Whether `apply` paused or resumed its own update.
    pub(crate) fn is_by_apply(&self) -> bool {
        self.by.as_deref() == Some(BY_APPLY)
    }
}

/// Whether the event at `revision` asks for an approval because a node may have lost its data.
fn is_data_unknown_gate(revision: Revision, history: &[Recorded]) -> bool {
    events(history).any(|(recorded, event)| {
        recorded.revision == revision && matches!(event, Event::ApprovalAwaited(e) if e.gate == Gate::DataUnknown)
    })
}

/// The most recent actions, oldest first.
pub(crate) fn latest(history: &[Recorded]) -> Vec<OperatorAction> {
    let mut actions = Vec::from_iter(history.iter().rev().filter_map(|r| OperatorAction::of(r, history)).take(SHOWN));
    actions.reverse();
    actions
}
