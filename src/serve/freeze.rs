//! The API endpoints that read, set and lift a change freeze.

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::ServerState;
use super::permissions::Caller;
use super::problem::ApiProblem;
use crate::app::freeze::{lift_freeze, replace_freeze};
use crate::domain::ids::{ClusterName, Revision};
use crate::ports::ReadError;
use crate::store::freeze::{frozen, read_freeze};
use crate::worker::{Freeze, Thaw};

/// The body of a freeze or thaw request.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct FreezeBody {
    /// The end of the freeze. A thaw request omits it.
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    until: Option<Timestamp>,
    /// The reason, which is shown for every update that the freeze blocks.
    #[serde(default)]
    why: String,
    /// The `freezeRevision` that the caller has seen, or an empty list if it has seen no freeze. The request is then
    /// refused if it would end or shorten another freeze.
    seen: Option<Vec<Revision>>,
}

/// The cluster's freeze after the request.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Frozen {
    frozen: Option<Freeze>,
    /// The longer freeze that this one replaced, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    shortened: Option<Freeze>,
}

/// Reads the cluster's freeze from its stream.
pub(super) async fn read(server: &ServerState, cluster: ClusterName) -> Result<Json<Frozen>, ApiProblem> {
    let frozen = frozen(&*server.log, &cluster, server.clock.wall()).await?;
    Ok(Json(Frozen { frozen, shortened: None }))
}

/// Sets a change freeze if `freezes` is true, and lifts it otherwise. The caller has the permission `steer`.
pub(super) async fn set_or_lift(
    server: &ServerState,
    caller: &Caller,
    cluster: ClusterName,
    freezes: bool,
    body: Result<Json<FreezeBody>, JsonRejection>,
) -> Result<Json<Frozen>, ApiProblem> {
    let by = Some(caller.name.clone());
    let tomorrow = server.clock.wall() + jiff::SignedDuration::from_hours(24);
    let example = format!(r#"{{"until": "{tomorrow:.0}", "why": "month-end run"}}"#);
    let Json(body) = body.map_err(|error| ApiProblem::invalid_body(error, &example))?;
    let why = Some(body.why.trim().to_owned()).filter(|why| !why.is_empty());

    let log = &caller.log(&*server.log);
    let clock = &*server.clock;
    if !freezes {
        refuse_if_unseen(server, &cluster, body.seen.as_deref(), clock.wall()).await?;
        lift_freeze(log, clock, &cluster, &Thaw::new(by, why)).await?;
        return Ok(Json(Frozen { frozen: None, shortened: None }));
    }

    let Some(until) = body.until else {
        return Err(ApiProblem::unprocessable("`until` is missing", format!("send a body such as {example}")));
    };
    if until <= clock.wall() {
        return Err(ApiProblem::unprocessable(format!("{until} is in the past"), "use a time in the future"));
    }

    refuse_if_unseen(server, &cluster, body.seen.as_deref(), until).await?;

    let freeze = Freeze::until(until, by, why);
    let warn =
        |error: &ReadError| tracing::warn!(%error, %cluster, "cannot read the change freeze that is being replaced");
    let shortened = replace_freeze(log, clock, &cluster, &freeze, warn).await?;
    Ok(Json(Frozen { frozen: Some(freeze), shortened }))
}

/// Refuses to make a freeze end earlier, at `new_end`, if it is not among those that the caller has `seen`.
async fn refuse_if_unseen(
    server: &ServerState,
    cluster: &ClusterName,
    seen: Option<&[Revision]>,
    new_end: Timestamp,
) -> Result<(), ApiProblem> {
    let Some(seen) = seen else { return Ok(()) };
    let Some((revision, current)) = read_freeze(&*server.log, cluster, server.clock.wall()).await? else {
        return Ok(());
    };
    if seen.contains(&revision) || current.until <= new_end {
        return Ok(());
    }

    let who = current.by.as_deref().unwrap_or("an unknown user");
    Err(ApiProblem::new(
        StatusCode::CONFLICT,
        format!("nothing was changed, because {who} has frozen {cluster} meanwhile, and this would cut that short"),
        "review the current freeze",
    ))
}
