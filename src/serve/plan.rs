//! What an update would do, before anybody starts it. Nothing is changed by asking.

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use serde::Serialize;

use super::Shown;
use super::problem::ApiProblem;
use super::rights::{Caller, Permission};
use super::start::{StartBody, known, wanted_of};
use crate::app::plan::make_plan;
use crate::app::sizes::Size;
use crate::update::event::Window;
use crate::update::window::{date, next_opening};
use crate::views::plan::{OperationPlan, not_yet};
use crate::worker::neighbours;

/// Openings of a window that are told.
const OPENINGS: usize = 3;

/// What `plan --output json` prints, and what whoever decides wants to know beside it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    #[serde(flatten)]
    view: OperationPlan,
    sizes: Vec<Size>,
    /// When the first node can be taken, where that is not at once.
    begins: Option<String>,
    /// When the window opens next.
    opens: Vec<String>,
}

fn openings(window: &Window, now: jiff::Timestamp) -> Vec<String> {
    let mut from = now;
    let next = std::iter::from_fn(|| {
        let at = next_opening(window, from)?;
        from = at.timestamp();
        Some(date(&at, now))
    });
    next.take(OPENINGS).collect()
}

/// Looks at the cluster and at EC2 as a worker would before it begins.
pub(super) async fn plan(
    shown: &Shown,
    caller: &Caller,
    wanted: Result<Json<StartBody>, JsonRejection>,
) -> Result<Json<Plan>, ApiProblem> {
    let by = caller.with(Permission::Start)?;
    let (submission, spec) = wanted_of(wanted)?.wish(by, &shown.config)?;
    caller.may_do(&spec)?;
    let cluster = &submission.request.cluster;
    if !shown.config.clusters.contains_key(cluster) {
        let error = format!("there is no cluster `{cluster}`");
        return Err(ApiProblem::new(StatusCode::UNPROCESSABLE_ENTITY, error, known(&shown.config)));
    }
    let Some(handle) = shown.handles.get(cluster) else {
        return Err(ApiProblem::new(
            StatusCode::NOT_IMPLEMENTED,
            "whoever serves this page does not look at EC2",
            "run `esdb-rollout plan`, or ask a worker that has this cluster",
        ));
    };
    let (request, now) = (&submission.request, shown.clock.wall());
    let others = neighbours(&shown.handles, cluster);
    // The worker that answers is running, so nothing else refuses the request.
    let (view, sizes) =
        make_plan(&submission, &spec, &shown.commands, (handle, &others), &*shown.log, &shown.clock, async { None })
            .await;
    Ok(Json(Plan {
        sizes,
        begins: not_yet(request, now),
        opens: request.window.as_ref().map(|window| openings(window, now)).unwrap_or_default(),
        view,
    }))
}
