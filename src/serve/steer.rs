//! What people ask of an update over the API: the same commands that the command line appends, and the same new request for one that has ended.

use std::fmt;
use std::str::FromStr;

use axum::http::StatusCode;
use serde::{Deserialize, Serialize};

use super::problem::ApiProblem;
use crate::aggregate::Update;
use crate::cli::follow_up::{FollowUp, same_again, way_back};
use crate::domain::ids::{Revision, UpdateId};
use crate::update::event::*;
use crate::update::react::verdict_word;
use crate::update::state::State;

/// What a person may ask of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum SteeringCommand {
    Pause,
    Resume,
    Approve,
    Retry,
    Rollback,
    Cancel,
}

impl SteeringCommand {
    pub const ALL: [SteeringCommand; 6] = [
        SteeringCommand::Approve,
        SteeringCommand::Retry,
        SteeringCommand::Resume,
        SteeringCommand::Pause,
        SteeringCommand::Rollback,
        SteeringCommand::Cancel,
    ];

    fn name(self) -> &'static str {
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

impl FromStr for SteeringCommand {
    type Err = ApiProblem;

    fn from_str(name: &str) -> Result<Self, ApiProblem> {
        Self::ALL.into_iter().find(|command| command.name() == name).ok_or_else(|| {
            let all = Self::ALL.map(SteeringCommand::name).join(", ");
            ApiProblem::new(StatusCode::NOT_FOUND, format!("there is no command `{name}`"), format!("use one of {all}"))
        })
    }
}

/// The body of a command.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct SteeringBody {
    /// Why, for whoever reads the history. `pause` and `resume` need none.
    #[serde(default)]
    pub why: String,
    /// Revision of the fact that is answered by `approve` or `retry`, so that nobody answers what they have not seen.
    pub answers: Option<Revision>,
}

/// The fact that an approval, or another try, would answer now.
pub(super) fn awaited(state: &State) -> Option<Revision> {
    let approval = state.awaited.as_ref().map(|awaited| awaited.revision);
    approval.or_else(|| retried(state))
}

fn retried(state: &State) -> Option<Revision> {
    let held = state.failure.as_ref().filter(|_| state.held()).map(|failure| failure.revision);
    state.parked.as_ref().and(state.parked_at).or(held)
}

/// What makes sense to ask for now.
pub(super) fn offered(update: UpdateId, folded: &Update) -> Vec<SteeringCommand> {
    let state = folded.state();
    let goes_on = state.end.is_none() && state.cancelled.is_none();
    let makes_sense = |command: &SteeringCommand| match command {
        SteeringCommand::Retry | SteeringCommand::Rollback if state.end.is_some() => {
            anew(update, folded, *command, None, None).is_ok()
        }
        SteeringCommand::Approve => goes_on && state.awaited.is_some(),
        SteeringCommand::Retry => goes_on && retried(state).is_some(),
        SteeringCommand::Resume => goes_on && state.paused.is_some(),
        SteeringCommand::Pause => goes_on && state.paused.is_none() && state.plan.is_some(),
        SteeringCommand::Rollback if !folded.spec().operation.is_reversible() => false,
        SteeringCommand::Rollback => {
            goes_on && state.rollback.is_none() && (state.in_hand.is_some() || state.to_roll_back().next().is_some())
        }
        SteeringCommand::Cancel => goes_on,
    };
    SteeringCommand::ALL.into_iter().filter(makes_sense).collect()
}

/// What a command comes to.
pub(super) enum SteeringOutcome {
    /// A command for the update.
    Command(Event),
    /// A request for a new update: this one has ended.
    Anew(FollowUp),
}

/// The request that takes up an update that has ended.
fn anew(
    update: UpdateId,
    folded: &Update,
    command: SteeringCommand,
    by: Option<String>,
    why: Option<String>,
) -> Result<FollowUp, ApiProblem> {
    match command {
        SteeringCommand::Retry => Ok(same_again(folded, update, by, why)?),
        SteeringCommand::Rollback => Ok(way_back(folded, update, by, why)?),
        SteeringCommand::Approve | SteeringCommand::Resume | SteeringCommand::Pause | SteeringCommand::Cancel => {
            Err(ApiProblem::new(
                StatusCode::CONFLICT,
                format!("update {update} has ended: {}", verdict_word(folded.state())),
                "start a new one, or ask for `retry` or `rollback` of this one",
            ))
        }
    }
}

/// What is to be written for a command.
pub(super) fn outcome(
    update: UpdateId,
    folded: &Update,
    command: SteeringCommand,
    asked: SteeringBody,
    by: String,
) -> Result<SteeringOutcome, ApiProblem> {
    let (state, why) = (folded.state(), asked.why.trim());
    // Whoever holds an update has no time for a reason, and nothing is lost by it.
    if why.is_empty() && !matches!(command, SteeringCommand::Pause | SteeringCommand::Resume) {
        return Err(ApiProblem::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "no reason is given",
            "say in `why` what whoever reads the history should know",
        ));
    }
    let (by, why) = (Some(by), Some(why.to_owned()).filter(|why| !why.is_empty()));
    if state.end.is_some() {
        return anew(update, folded, command, by, why).map(SteeringOutcome::Anew);
    }
    let conflict = |error: String, remedy: &str| ApiProblem::new(StatusCode::CONFLICT, error, remedy);
    let answered = |awaited: Option<Revision>| match (awaited, asked.answers) {
        (Some(awaited), Some(answers)) if awaited == answers => Ok(answers),
        (Some(awaited), _) => Err(conflict(
            format!("the event that awaits this has revision {awaited}"),
            "read it, and give its revision in `answers`",
        )),
        (None, _) => Err(conflict(format!("update {update} awaits no {command}"), "look at what it waits for")),
    };
    Ok(SteeringOutcome::Command(match command {
        SteeringCommand::Pause => PauseRequested { by, why }.into(),
        SteeringCommand::Resume => ResumeRequested { by, why }.into(),
        SteeringCommand::Rollback => RollbackRequested { by, why }.into(),
        SteeringCommand::Cancel => CancelRequested { superseded_by: None, by, why }.into(),
        SteeringCommand::Approve => {
            let answers = answered(state.awaited.as_ref().map(|awaited| awaited.revision))?;
            ApprovalGranted { answers, check: None, node: None, until: None, by, why }.into()
        }
        SteeringCommand::Retry => {
            let answers = answered(retried(state))?;
            RetryRequested { answers, check: None, node: None, until: None, by, why }.into()
        }
    }))
}
