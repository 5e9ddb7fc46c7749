//! The API's steering commands: parses them, and carries them out.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};

use super::follow_up::{NewUpdate, is_result_of};
use super::permissions::Caller;
use super::problem::ApiProblem;
use super::{ServerState, start};
use crate::app::append::append_command;
use crate::app::follow_up::Resolved;
pub(super) use crate::app::steer::SteeringCommand;
use crate::app::steer::{SteeringAction, SteeringError, action_for};
use crate::domain::ids::{Revision, UpdateId};
use crate::event::Event;
use crate::lifecycle::state::State;
use crate::store::tracked::Tracked;
use crate::update::follow_up::{Instruction, Meaning};
use crate::update::{History, Update};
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct SteeringBody {
    /// The reason, which is recorded in the history. It is optional for `pause` and `resume`.
    #[serde(default)]
    pub why: String,
    /// Revision of the event that `approve` or `retry` responds to. It prevents an operator from responding to an event
    /// that they have not seen.
    pub answers: Option<Revision>,
    /// For `resume`: the update's `pauseRevision`, as the caller saw it. The command is refused if that has changed.
    pause_revision: Option<Revision>,
    /// Whether the caller saw the update as ended. The command is refused if that is wrong, because `retry` and
    /// `rollback` of an ended update start another one.
    ended: Option<bool>,
    /// The ID of the update that `retry` or `rollback` starts. Repeating the command with it starts no second one.
    new_update: Option<UpdateId>,
    /// For `retry` of an ended update: the `digest` of its plan. The new update is rejected if its plan differs.
    plan_digest: Option<String>,
    /// For `retry` of an ended update: the preflight checks to waive. Requires the `waive` permission.
    #[serde(default)]
    waive: Vec<String>,
}

/// Returns the revision of the latest request for a pause, or of the latest external change that `resume` would accept.
/// `None` unless the update is paused.
pub(super) fn pause_revision(history: &History) -> Option<Revision> {
    let state = history.state();
    if state.end.is_some() || state.expected_pause().is_none() {
        return None;
    }

    let cause = history.recorded().iter().rfind(|recorded| match recorded.event() {
        Some(Event::PauseRequested(_)) => true,
        Some(Event::ForeignChangeSeen(_)) => state.foreign.is_some(),
        Some(_) | None => false,
    });
    // Not every pause has such an event.
    let pause = || history.recorded().iter().rfind(|recorded| matches!(recorded.event(), Some(Event::UpdatePaused(_))));
    cause.or_else(pause).map(|recorded| recorded.revision)
}

/// Returns the revision of the event that `approve` or `retry` would respond to now.
pub(super) fn awaited(state: &State) -> Option<Revision> {
    let approval = state.awaited.as_ref().map(|awaited| awaited.revision);
    approval.or_else(|| state.retryable_revision())
}

/// Refuses a command whose caller saw another state than the update has now.
fn require_as_seen(tracked: &Tracked, command: SteeringCommand, body: &SteeringBody) -> Result<(), ApiProblem> {
    let update = tracked.update;
    let has_ended = tracked.state().end.is_some();
    let change = if body.ended == Some(false) && has_ended {
        format!("has ended meanwhile: {}", UpdateState::of_ended(tracked.history.update()).word())
    } else if body.ended == Some(true) && !has_ended {
        "has not ended".to_owned()
    } else if command == SteeringCommand::Resume && body.pause_revision.is_some() {
        match pause_revision(&tracked.history) {
            current if current == body.pause_revision => return Ok(()),
            Some(_) => "has been paused again meanwhile".to_owned(),
            None => "is no longer paused".to_owned(),
        }
    } else {
        return Ok(());
    };

    let error = format!("nothing was done, because update {update} {change}");
    Err(ApiProblem::new(StatusCode::CONFLICT, error, "review the update's current status"))
}

/// Validates the body of a command, and decides what to write for it.
fn outcome(
    update: UpdateId,
    folded: &Update,
    command: SteeringCommand,
    body: &SteeringBody,
    by: String,
) -> Result<SteeringAction, ApiProblem> {
    let why = body.why.trim();
    // `pause` and `resume` require no reason, because pausing is harmless and can be urgent.
    if why.is_empty() && !matches!(command, SteeringCommand::Pause | SteeringCommand::Resume) {
        return Err(ApiProblem::unprocessable(
            "`why` is required",
            "set `why` to a reason, which is recorded in the update's history",
        ));
    }
    let why = (!why.is_empty()).then(|| why.to_owned());

    let conflict = |error: String, remedy: &str| ApiProblem::new(StatusCode::CONFLICT, error, remedy);
    action_for(update, folded.state(), command, body.answers, Some(by), why).map_err(|error| match error {
        SteeringError::Ended => conflict(
            format!("update {update} has ended: {}", UpdateState::of_ended(folded).word()),
            "start a new update, or use `retry` or `rollback` on this one",
        ),
        SteeringError::Booked => conflict(
            format!("update {update} is a booking that has not started, so it cannot be paused"),
            "use `cancel`, or `freeze` the cluster",
        ),
        SteeringError::WrongRevision(awaited) => conflict(
            format!("the pending event has revision {awaited}"),
            "review that event, and pass its revision in `answers`",
        ),
        SteeringError::NothingPending => {
            conflict(format!("update {update} is not waiting for `{command}`"), "check the update's current status")
        }
    })
}

/// Validates an authorized command, carries it out, and builds the response.
pub(super) async fn carry_out(
    server: &ServerState,
    caller: &Caller,
    tracked: &Tracked,
    command: SteeringCommand,
    body: SteeringBody,
) -> Result<Response, ApiProblem> {
    require_as_seen(tracked, command, &body)?;

    let action = outcome(tracked.update, tracked.history.update(), command, &body, caller.name.clone())?;
    let new_update = NewUpdate { id: body.new_update, plan_digest: body.plan_digest, waive: body.waive };
    match action {
        SteeringAction::Append(event) => {
            let revision = append_command(&caller.log(&*server.log), &*server.clock, tracked.update, &event).await?;
            Ok(accepted_response(revision))
        }
        SteeringAction::Resolve(instruction) => resolve(server, caller, tracked, &instruction, new_update).await,
    }
}

async fn resolve(
    server: &ServerState,
    caller: &Caller,
    tracked: &Tracked,
    instruction: &Instruction,
    new_update: NewUpdate,
) -> Result<Response, ApiProblem> {
    if new_update.id == Some(tracked.update) {
        return Err(start::id_in_use(tracked.update));
    }
    if let Some(response) =
        start::first_response(server, new_update.id, |request| is_result_of(request, tracked, instruction)).await?
    {
        return Ok(response);
    }

    let log = &caller.log(&*server.log);
    let clock = &*server.clock;
    let warn = |warning: &str| tracing::warn!("{warning}");
    let resolved = Resolved::of_named(instruction, tracked.clone(), log, clock, warn).await?;

    match &resolved.resolution.meaning {
        Meaning::Append(event) => {
            let revision = append_command(log, clock, tracked.update, event).await?;
            Ok(accepted_response(revision))
        }
        Meaning::Submit(follow_up) => new_update.start(server, caller, follow_up).await,
        Meaning::Continue { update, resume } => {
            if let Some(resume) = resume {
                append_command(log, clock, *update, resume).await?;
            }
            Ok(match resolved.subject.state().rollback_at {
                Some(revision) if *update == tracked.update => accepted_response(revision),
                _ => start::started_response(*update),
            })
        }
        Meaning::Refuse(refusal) => Err(resolved.refuse(refusal).into()),
    }
}

/// Confirms that the command was appended to the update's stream.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Written {
    revision: Revision,
}

fn accepted_response(revision: Revision) -> Response {
    (StatusCode::ACCEPTED, Json(Written { revision })).into_response()
}
