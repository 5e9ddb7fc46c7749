//! Plans and starts the update that retries or rolls back an ended one.

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;

use super::permissions::{Caller, Permission};
use super::plan::{self, Plan};
use super::problem::ApiProblem;
use super::steer::SteeringCommand;
use super::{ServerState, start};
use crate::app::follow_up::{Resolved, withdraw_replaced};
use crate::app::request::Submission;
use crate::app::unfinished::Replacement;
use crate::domain::ids::UpdateId;
use crate::event::UpdateRequested;
use crate::store::tracked::Tracked;
use crate::update::follow_up::{FollowUp, Instruction, Meaning, Verb};

/// The body of a request for the plan of a retry or a rollback.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct RetryPlanBody {
    /// The preflight checks to waive: `CODE`, or `CODE@NODE` for one node.
    #[serde(default)]
    waive: Vec<String>,
    /// The reason for the waivers.
    why: Option<String>,
}

/// Plans the update that `retry` or `rollback` of `ended` would start.
pub(super) async fn plan(
    server: &ServerState,
    caller: &Caller,
    command: SteeringCommand,
    ended: &Tracked,
    body: Result<Json<RetryPlanBody>, JsonRejection>,
) -> Result<Plan, ApiProblem> {
    let by = Some(caller.authorize(command, ended.state())?.to_owned());
    let Json(RetryPlanBody { waive, why }) = body.map_err(|error| ApiProblem::invalid_body(error, "{}"))?;
    let without_a_plan = |found: String| {
        ApiProblem::new(
            StatusCode::CONFLICT,
            format!("{found}, so a {command} has no plan"),
            "check its current status",
        )
    };

    let verb = match command {
        SteeringCommand::Rollback => Verb::Rollback { of: Some(ended.update), in_window: false },
        _ => Verb::Retry(ended.update),
    };
    let instruction = Instruction { verb, by, why };
    let warn = |warning: &str| tracing::warn!("{warning}");
    let resolved = Resolved::of_named(&instruction, ended.clone(), &*server.log, &*server.clock, warn).await?;
    let follow_up = match &resolved.resolution.meaning {
        Meaning::Submit(follow_up) => follow_up,
        Meaning::Append(_) => return Err(without_a_plan(format!("update {} has not ended", ended.update))),
        Meaning::Continue { update, .. } => return Err(without_a_plan(format!("update {update} already does this"))),
        Meaning::Refuse(refusal) => return Err(resolved.refuse(refusal).into()),
    };

    let request = &follow_up.request;
    let waivers = start::waivers(&waive, None, request.by.as_deref(), request.why.as_deref())?;
    let submission = Submission::of_follow_up(follow_up, waivers);
    let mut plan = plan::make(server, caller, &submission, Replacement::CancelFirst).await?;
    plan.caveats.extend(resolved.caveat(follow_up).into_iter().chain(resolved.lost_start_time(follow_up)));
    Ok(plan)
}

/// What a command says about the update that it may start.
pub(super) struct NewUpdate {
    pub id: Option<UpdateId>,
    pub plan_digest: Option<String>,
    pub waive: Vec<String>,
}

impl NewUpdate {
    pub async fn start(
        self,
        server: &ServerState,
        caller: &Caller,
        follow_up: &FollowUp,
    ) -> Result<Response, ApiProblem> {
        let request = &follow_up.request;
        caller.require(Permission::Start)?;
        caller.authorize_operation(&request.spec)?;
        if !self.waive.is_empty() {
            caller.require(Permission::Waive)?;
        }
        let waivers = start::waivers(&self.waive, None, request.by.as_deref(), request.why.as_deref())?;
        let mut submission = Submission::of_follow_up(follow_up, waivers);
        submission.request.plan_digest = self.plan_digest;

        let withdrawing =
            |_| async { Ok(withdraw_replaced(follow_up, &caller.log(&*server.log), &*server.clock).await?) };
        start::request(server, caller, self.id, &submission, withdrawing).await
    }
}

/// Whether the same user has made `request` for the same purpose.
pub(super) fn is_result_of(request: &UpdateRequested, subject: &Tracked, instruction: &Instruction) -> bool {
    let Some(original) = &subject.state().request else { return false };
    if request.cluster != original.cluster || request.by != instruction.by {
        return false;
    }

    match instruction.verb {
        Verb::Rollback { .. } => request.spec.rollback_of == Some(subject.update),
        Verb::Retry(_) => {
            request.spec == original.spec.without_conditions()
                && request.target_instance_type == original.target_instance_type
                && request.nodes == original.nodes
        }
    }
}
