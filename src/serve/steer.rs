//! The API's steering commands: parses them, lists those that apply, and turns refusals into error responses.

use axum::http::StatusCode;
use serde::Deserialize;

use super::problem::ApiProblem;
use crate::aggregate::Update;
pub(super) use crate::app::steer::SteeringCommand;
use crate::app::steer::{SteeringAction, SteeringError, action_for, retryable_revision};
use crate::domain::ids::{Revision, UpdateId};
use crate::update::state::State;
use crate::views::update_state::UpdateState;

/// Parses the command in a URL path.
pub(super) fn parse_command(name: &str) -> Result<SteeringCommand, ApiProblem> {
    SteeringCommand::ALL.into_iter().find(|command| command.name() == name).ok_or_else(|| {
        let all = SteeringCommand::ALL.map(SteeringCommand::name).join(", ");
        ApiProblem::new(StatusCode::NOT_FOUND, format!("unknown command `{name}`"), format!("use one of {all}"))
    })
}

/// The body of a command.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct SteeringBody {
    /// The reason, which is recorded in the history. It is optional for `pause` and `resume`.
    #[serde(default)]
    pub why: String,
    /// Revision of the event that `approve` or `retry` responds to. It prevents an operator from responding to an event
    /// that they have not seen.
    pub answers: Option<Revision>,
}

/// Returns the revision of the event that `approve` or `retry` would respond to now.
pub(super) fn awaited(state: &State) -> Option<Revision> {
    let approval = state.awaited.as_ref().map(|awaited| awaited.revision);
    approval.or_else(|| retryable_revision(state))
}

/// Returns the commands that apply to the update in its current state.
pub(super) fn offered(update: UpdateId, folded: &Update) -> Vec<SteeringCommand> {
    let state = folded.state();
    let is_active = state.end.is_none() && state.cancelled.is_none();
    let applies = |command: &SteeringCommand| match command {
        SteeringCommand::Retry | SteeringCommand::Rollback if state.end.is_some() => {
            action_for(update, folded, *command, None, None, None).is_ok()
        }
        SteeringCommand::Approve => is_active && state.awaited.is_some(),
        SteeringCommand::Retry => is_active && retryable_revision(state).is_some(),
        SteeringCommand::Resume => is_active && state.expected_pause().is_some(),
        SteeringCommand::Pause => is_active && state.expected_pause().is_none() && state.plan.is_some(),
        SteeringCommand::Rollback if !folded.spec().operation.is_reversible() => false,
        SteeringCommand::Rollback => {
            is_active && state.rollback.is_none() && (state.in_hand.is_some() || state.to_roll_back().next().is_some())
        }
        SteeringCommand::Cancel => is_active,
    };
    SteeringCommand::ALL.into_iter().filter(applies).collect()
}

/// Validates the body of a command, and decides what to write for it.
pub(super) fn outcome(
    update: UpdateId,
    folded: &Update,
    command: SteeringCommand,
    body: SteeringBody,
    by: String,
) -> Result<SteeringAction, ApiProblem> {
    let why = body.why.trim();
    // `pause` and `resume` require no reason, because pausing is harmless and can be urgent.
    if why.is_empty() && !matches!(command, SteeringCommand::Pause | SteeringCommand::Resume) {
        return Err(ApiProblem::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "`why` is required",
            "set `why` to a reason, which is recorded in the update's history",
        ));
    }
    let (by, why) = (Some(by), Some(why.to_owned()).filter(|why| !why.is_empty()));
    let conflict = |error: String, remedy: &str| ApiProblem::new(StatusCode::CONFLICT, error, remedy);
    action_for(update, folded, command, body.answers, by, why).map_err(|error| match error {
        SteeringError::Ended => conflict(
            format!("update {update} has ended: {}", UpdateState::of_ended(folded).word()),
            "start a new update, or use `retry` or `rollback` on this one",
        ),
        SteeringError::WrongRevision(awaited) => conflict(
            format!("the pending event has revision {awaited}"),
            "review that event, and pass its revision in `answers`",
        ),
        SteeringError::NothingPending => {
            conflict(format!("update {update} is not waiting for `{command}`"), "check the update's current status")
        }
        SteeringError::NoFollowUp(failure) => failure.into(),
    })
}
