//! Freezing a cluster over the API, and ending that: the same events as the command line writes.

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Shown;
use super::problem::ApiProblem;
use super::rights::{Caller, Permission};
use super::start::known;
use crate::app::freeze::{lift_freeze, set_freeze};
use crate::domain::ids::ClusterName;
use crate::worker::{Freeze, Thaw};

/// What is asked for.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct FreezeBody {
    /// Until when the cluster is frozen; missing where that is to end now.
    until: Option<Timestamp>,
    /// Why, for whoever has to wait.
    #[serde(default)]
    why: String,
}

/// Freezes a cluster, or ends that.
pub(super) async fn steer(
    shown: &Shown,
    caller: &Caller,
    cluster: String,
    freezes: bool,
    asked: Result<Json<FreezeBody>, JsonRejection>,
) -> Result<Json<Value>, ApiProblem> {
    let by = Some(caller.with(Permission::Steer)?.to_owned());
    let cluster = ClusterName(cluster);
    if !shown.config.clusters.contains_key(&cluster) {
        return Err(ApiProblem::new(
            StatusCode::NOT_FOUND,
            format!("there is no cluster `{cluster}`"),
            known(&shown.config),
        ));
    }
    let unfit = |error: String, remedy: &str| ApiProblem::new(StatusCode::UNPROCESSABLE_ENTITY, error, remedy);
    let example =
        "send JSON, such as {\"until\": \"2026-12-28T08:00:00Z\", \"why\": \"Christmas sales\"}, as application/json";
    let Json(asked) = asked.map_err(|error| ApiProblem::invalid_body(error, example))?;
    let why = Some(asked.why.trim().to_owned()).filter(|why| !why.is_empty());
    let (log, clock) = (&*shown.log, &*shown.clock);
    if !freezes {
        lift_freeze(log, clock, &cluster, &Thaw::new(by, why)).await?;
        return Ok(Json(json!({ "frozen": null })));
    }
    let Some(until) = asked.until else { return Err(unfit("it is not said until when".into(), example)) };
    if until <= clock.wall() {
        return Err(unfit(format!("{until} lies in the past"), "name a time to come"));
    }
    let freeze = Freeze::until(until, by, why);
    set_freeze(log, clock, &cluster, &freeze).await?;
    Ok(Json(json!({ "frozen": freeze })))
}
