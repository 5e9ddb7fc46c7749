//! The API's representation of a booking, and the endpoint that moves one.

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::response::Response;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::actions::{BookingAction, of_booking};
use super::permissions::{Caller, Permission};
use super::problem::ApiProblem;
use super::{ServerState, start};
use crate::app::bookings::Forecast;
use crate::app::move_booking::{movable, refuse_if_outdated, refuse_if_void};
use crate::app::request::finalize;
use crate::domain::ids::UpdateId;
use crate::event::UpdateRequested;
use crate::ports::Clock;
use crate::views::booking::prospect;
use crate::views::notice::{Notice, Severity};

/// A booking that has not started.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct BookingView {
    update: UpdateId,
    /// The request in words, such as `resize to m6i.xlarge`.
    what: String,
    /// Its start time or the time of its request, whichever is later.
    #[cfg_attr(test, schemars(with = "crate::domain::time::TimestampSchema"))]
    due_at: Timestamp,
    by: Option<String>,
    why: Option<String>,
    /// Present if it is due, or will be delayed or rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<Notice>,
    /// The warning in words that follow "it", such as `is delayed by the freeze until`.
    #[serde(skip_serializing_if = "Option::is_none")]
    prospect: Option<String>,
    /// The time that completes those words.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    prospect_time: Option<Timestamp>,
    /// What the caller can do with it.
    commands: Vec<BookingAction>,
}

impl BookingView {
    pub fn all(forecasts: &[Forecast], caller: &Caller, clock: &dyn Clock) -> Vec<Self> {
        forecasts.iter().filter_map(|forecast| Self::of(forecast, caller, clock)).collect()
    }

    fn of(forecast: &Forecast, caller: &Caller, clock: &dyn Clock) -> Option<Self> {
        let Forecast { tracked, notice, outlook } = forecast;
        let booking = tracked.booking()?;
        let (words, time) = prospect(booking, outlook).unzip();
        Some(Self {
            update: tracked.update,
            what: tracked.progress(clock).what(),
            due_at: booking.due_at,
            by: booking.request.by.clone(),
            why: booking.request.why.clone(),
            warning: (notice.severity != Severity::Info).then(|| notice.clone()),
            prospect: words,
            prospect_time: time.flatten(),
            commands: of_booking(forecast, caller, clock),
        })
    }
}

/// The body of a request to move a booking.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct MoveBody {
    /// The new start time.
    #[cfg_attr(test, schemars(with = "crate::domain::time::TimestampSchema"))]
    not_before: Timestamp,
    /// Replaces the booking's reason.
    #[serde(default)]
    why: String,
    /// The ID of the new booking. Repeating the request with it makes no second one.
    new_update: Option<UpdateId>,
}

/// Supersedes a booking with one that differs only in its start time, its requester and perhaps its reason.
pub(super) async fn move_to(
    server: &ServerState,
    caller: &Caller,
    update: UpdateId,
    body: Result<Json<MoveBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    let by = Some(caller.require(Permission::Start)?.to_owned());
    let example = r#"{"notBefore": "2030-11-29T02:00:00Z"}"#;
    let Json(MoveBody { not_before, why, new_update }) = body.map_err(|e| ApiProblem::invalid_body(e, example))?;

    let is_this_move = |request: &UpdateRequested| {
        request.supersedes == Some(update) && request.not_before == Some(not_before) && request.by == by
    };
    if let Some(response) = start::first_response(server, new_update, is_this_move).await? {
        return Ok(response);
    }

    let log = &*server.log;
    let clock = &*server.clock;
    let old = server.read(update).await?.tracked;
    let mut submission = movable(&old, clock)?;
    let request = UpdateRequested { not_before: Some(not_before), supersedes: Some(update), ..submission.request };
    submission.request = finalize(request, by, Some(why.trim().to_owned()).filter(|why| !why.is_empty()))?;
    start::authorize(caller, &submission)?;
    start::require_configured(&submission.request.cluster, &server.config)?;

    let old = &*old;
    let moved = &submission;
    let checking = |types| async move {
        refuse_if_void(old, moved, log, clock).await?;
        refuse_if_outdated(old, moved, &types, log).await?;
        start::check_if_planned_later(server, moved).await
    };
    start::request(server, caller, new_update, moved, checking).await
}
