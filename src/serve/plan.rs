//! The API endpoint that plans an update without changing anything.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use serde::Serialize;

use super::ServerState;
use super::bookings::BookingView;
use super::permissions::{Caller, Permission};
use super::problem::ApiProblem;
use super::start::{StartBody, parse_body, require_configured};
use crate::app::bookings::read_forecasts;
use crate::app::first_write::of_probe;
use crate::app::plan::{PlanTarget, build_plan};
use crate::app::queue::updates_ahead;
use crate::app::request::Submission;
use crate::app::sizes::Size;
use crate::app::unfinished::Replacement;
use crate::domain::ids::{ClusterName, InstanceType};
use crate::domain::reason::Code;
use crate::event::window::{date, next_opening};
use crate::event::{CheckOutcome, Gate, Reason, Spec, UpdateRequested};
use crate::plan::{failed_check, find};
use crate::views::notice::Notice;
use crate::views::plan::{PlanView, not_yet, with_nearest_size};
use crate::worker::neighbours;

/// Number of upcoming maintenance windows in the response.
const OPENINGS: usize = 3;

/// The output of `plan --output json`, plus the schedule.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    #[serde(flatten)]
    view: PlanView,
    /// The resource usage of each node that will be resized.
    sizes: Vec<Size>,
    /// The earliest time at which the first node can be updated, unless that is now.
    begins: Option<String>,
    /// The start times of the next maintenance windows.
    opens: Vec<String>,
    /// Names another cluster's update, if this one would wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    queued: Option<Notice>,
    /// The correction of a mistyped instance size. `reasons` has only the remedies that a worker would store.
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
    /// The codes of the checks that did not pass, and that can be waived.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    waivable: BTreeSet<String>,
    /// The request's start time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    not_before: Option<jiff::Timestamp>,
    /// The request's approval gates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gates: Vec<Gate>,
    /// The request's fallback types.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fallback_types: Vec<InstanceType>,
    /// Whether a node would be changed. Also true for a booking, because the nodes may differ when it starts.
    has_work: bool,
    /// The cluster's bookings, and what would become of them after this update.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bookings: Vec<BookingView>,
    /// How a retry differs from what its user may expect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub caveats: Vec<&'static str>,
}

fn waivable_checks(view: &PlanView) -> BTreeSet<String> {
    let not_passed = view.checks.iter().filter(|check| check.outcome != Some(CheckOutcome::Passed));
    let waivable = not_passed.filter(|check| find(&check.code).is_some_and(|known| known.waivable));
    waivable.map(|check| check.code.clone()).collect()
}

fn size_hint(reasons: &[Reason], request: &UpdateRequested) -> Option<String> {
    reasons.iter().find_map(|reason| {
        let shown = with_nearest_size(reason, request.types_to_try());
        if shown.remedy == reason.remedy { None } else { Some(shown.remedy) }
    })
}

fn openings(request: &UpdateRequested, now: jiff::Timestamp) -> Vec<String> {
    let Some(window) = &request.window else { return Vec::new() };
    let mut openings = Vec::new();
    let mut from = request.not_before.map_or(now, |start| start.max(now));
    while openings.len() < OPENINGS
        && let Some(opening) = next_opening(window, from)
    {
        from = opening.timestamp();
        openings.push(date(&opening, now));
    }
    openings
}

/// Refuses a write probe that this worker would not start, because its first write has no consent.
async fn probe_refusal(server: &ServerState, spec: &Spec, cluster: &ClusterName) -> Option<Reason> {
    spec.probe?;
    let found = match of_probe(cluster, &server.me, server.commands.configured()).await {
        Ok(write) => write?.consequences(),
        Err(error) => format!("cannot check whether the cluster has a probe's events: {error}"),
    };
    Some(failed_check(Code::FIRST_WRITE, found))
}

/// Plans the request in a body.
pub(super) async fn preview(
    server: &ServerState,
    caller: &Caller,
    body: Result<Json<StartBody>, JsonRejection>,
) -> Result<Json<Plan>, ApiProblem> {
    let by = caller.require(Permission::Start)?;
    let submission = parse_body(body)?.into_submission(by, &server.config)?;
    make(server, caller, &submission, Replacement::Supersede).await.map(Json)
}

/// Runs the same preflight checks against the cluster and EC2 as a worker does.
pub(super) async fn make(
    server: &ServerState,
    caller: &Caller,
    submission: &Submission,
    replacement: Replacement,
) -> Result<Plan, ApiProblem> {
    caller.authorize_operation(&submission.request.spec)?;

    let cluster = &submission.request.cluster;
    require_configured(cluster, &server.config)?;
    let Some(handle) = server.handles.get(cluster) else {
        return Err(ApiProblem::new(
            StatusCode::NOT_IMPLEMENTED,
            "this server has no access to EC2, so it cannot plan",
            "run `esdb-rollout plan`, or send the request to a worker that has this cluster",
        ));
    };

    let request = &submission.request;
    let now = server.clock.wall();
    let others = neighbours(&server.handles, cluster);
    let target = PlanTarget { cluster: handle, neighbours: &others };
    // This server is part of a running worker, so the check for a missing worker is unnecessary.
    let refusal = probe_refusal(server, &submission.request.spec, cluster);
    let log = &*server.log;
    let clock = &*server.clock;
    let ((view, sizes), queued, bookings) = tokio::join!(
        Box::pin(build_plan(submission, replacement, &server.commands, target, log, &server.clock, refusal)),
        updates_ahead(log, clock, &server.config, cluster),
        Box::pin(read_forecasts(cluster, Some(request), log, clock)),
    );
    // A refused plan reports an unreadable event store itself.
    let bookings = if view.is_refused() { bookings.unwrap_or_default() } else { bookings? };
    Ok(Plan {
        sizes,
        queued,
        has_work: view.has_work(),
        bookings: BookingView::all(&bookings, caller, clock),
        begins: not_yet(request, now, jiff::tz::TimeZone::UTC),
        opens: openings(request, now),
        hint: size_hint(&view.reasons, request),
        waivable: waivable_checks(&view),
        not_before: request.not_before,
        gates: request.gates.clone().unwrap_or_default(),
        fallback_types: request.fallback_types.clone().unwrap_or_default(),
        caveats: Vec::new(),
        view,
    })
}
