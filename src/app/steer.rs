//! Steers an update: turns pause, resume, approve, retry, rollback or cancel into the event or request to write.

use std::fmt;

use serde::Serialize;

use crate::aggregate::Update;
use crate::app::failure::Failure;
use crate::app::follow_up::{FollowUp, retry_request, rollback_request};
use crate::domain::ids::{Revision, UpdateId};
use crate::update::event::*;
use crate::update::state::State;

/// An operator's command to an existing update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum SteeringCommand {
    Pause,
    Resume,
    Approve,
    Retry,
    Rollback,
    Cancel,
}

impl SteeringCommand {
    #[cfg(feature = "store")]
    pub const ALL: [SteeringCommand; 6] = [
        SteeringCommand::Approve,
        SteeringCommand::Retry,
        SteeringCommand::Resume,
        SteeringCommand::Pause,
        SteeringCommand::Rollback,
        SteeringCommand::Cancel,
    ];

    pub fn name(self) -> &'static str {
        match self {
            SteeringCommand::Pause => "pause",
            SteeringCommand::Resume => "resume",
            SteeringCommand::Approve => "approve",
            SteeringCommand::Retry => "retry",
            SteeringCommand::Rollback => "rollback",
            SteeringCommand::Cancel => "cancel",
        }
    }
}

impl fmt::Display for SteeringCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The write that carries out a command.
pub(crate) enum SteeringAction {
    /// Append this event to the update.
    Append(Event),
    /// Start a new update, because this one has ended.
    Start(FollowUp),
}

/// The reason why a command does not apply to an update. Each front end adds its own message and remedy.
pub(crate) enum SteeringError {
    /// The update has ended, and the command is neither `retry` nor `rollback`.
    Ended,
    /// There is no pending approval to grant, or no failure to retry.
    NothingPending,
    /// The command does not name the pending event, which has this revision.
    WrongRevision(Revision),
    /// The update has ended, and there is nothing to retry or roll back.
    NoFollowUp(Failure),
}

/// Returns the revision of the park or failure that `retry` would respond to.
pub(crate) fn retryable_revision(state: &State) -> Option<Revision> {
    let held = state.failure.as_ref().filter(|_| state.held()).map(|failure| failure.revision);
    state.parked.as_ref().and(state.parked_at).or(held)
}

/// Decides what to write for `command`.
///
/// `approve` and `retry` of a running update must name the pending event in `answers`, so that an operator never
/// responds to an event that they have not seen.
pub(crate) fn action_for(
    id: UpdateId,
    update: &Update,
    command: SteeringCommand,
    answers: Option<Revision>,
    by: Option<String>,
    why: Option<String>,
) -> Result<SteeringAction, SteeringError> {
    let state = update.state();
    if state.end.is_some() {
        let follow_up = match command {
            SteeringCommand::Retry => retry_request(update, id, by, why),
            SteeringCommand::Rollback => rollback_request(update, id, by, why),
            SteeringCommand::Approve | SteeringCommand::Resume | SteeringCommand::Pause | SteeringCommand::Cancel => {
                return Err(SteeringError::Ended);
            }
        };
        return follow_up.map(SteeringAction::Start).map_err(SteeringError::NoFollowUp);
    }
    let confirm = |pending: Option<Revision>| match pending {
        Some(pending) if answers == Some(pending) => Ok(pending),
        Some(pending) => Err(SteeringError::WrongRevision(pending)),
        None => Err(SteeringError::NothingPending),
    };
    Ok(SteeringAction::Append(match command {
        SteeringCommand::Pause => PauseRequested { by, why }.into(),
        SteeringCommand::Resume => ResumeRequested { by, why }.into(),
        SteeringCommand::Rollback => RollbackRequested { by, why }.into(),
        SteeringCommand::Cancel => CancelRequested { superseded_by: None, by, why }.into(),
        SteeringCommand::Approve => {
            let answers = confirm(state.awaited.as_ref().map(|awaited| awaited.revision))?;
            ApprovalGranted { answers, check: None, node: None, until: None, by, why }.into()
        }
        SteeringCommand::Retry => {
            let answers = confirm(retryable_revision(state))?;
            RetryRequested { answers, check: None, node: None, until: None, by, why }.into()
        }
    }))
}
