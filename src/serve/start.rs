//! The API endpoints that start an update.
//!
//! They are idempotent: event ids are derived from the request, so sending the same request to the same update id
//! starts one update, even after the worker has restarted.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};

use super::ServerState;
use super::links::link;
use super::permissions::{Caller, Permission};
use super::problem::ApiProblem;
use crate::app::deleted_id::refuse_if_deleted;
use crate::app::failure::Failure;
use crate::app::planned_later::{is_planned_later, lasting_findings};
use crate::app::request::{Submission, UniqueFields, finalize, from_document, parse_waiver};
use crate::app::response::{await_response, rejection};
use crate::app::submit::{NotSubmitted, SeenCluster, Submitted, submit};
use crate::app::trust::is_operators;
use crate::config::Config;
use crate::domain::ids::{ClusterName, NodeTypes, UpdateId};
use crate::event::{CheckWaived, UpdateRequested};
use crate::store::tracked::Tracked;

/// Time to wait for the worker's response. It is short because clients may have short timeouts, and a worker rejects a
/// request immediately if another update is active.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The document that `esdb-rollout start --from` reads, plus the fields for waivers. The documents from the article
/// "Scaling up/down EventStoreDB without downtime" are also accepted.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct StartBody {
    /// The preflight checks to waive: `CODE`, or `CODE@NODE` for one node. Requires the `waive` permission.
    #[serde(default)]
    waive: Vec<String>,
    /// When the waivers expire.
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    waive_until: Option<jiff::Timestamp>,
    why: Option<String>,
    #[serde(flatten)]
    #[cfg_attr(test, schemars(with = "crate::event::UpdateRequested"))]
    document: UniqueFields,
}

impl StartBody {
    pub fn into_submission(self, by: &str, config: &Config) -> Result<Submission, ApiProblem> {
        let Self { waive, waive_until, why, document: UniqueFields(mut document) } = self;
        if !document.contains_key("cluster") && config.clusters.len() > 1 {
            let remedy = format!("add `cluster`; {}", cluster_list(config));
            return Err(ApiProblem::unprocessable("the request does not specify a cluster", remedy));
        }

        // The requester is always the token's owner, whatever the document says.
        document.remove("by");
        let waivers = waivers(&waive, waive_until, Some(by), why.as_deref())?;
        let request = from_document(None, document.into(), config)?;
        let request = finalize(request, Some(by.to_owned()), why)?;
        Ok(Submission::new(request, waivers))
    }
}

/// Parses the field `waive`.
pub(super) fn waivers(
    entries: &[String],
    until: Option<jiff::Timestamp>,
    by: Option<&str>,
    why: Option<&str>,
) -> Result<Vec<CheckWaived>, ApiProblem> {
    let invalid = |remedy| ApiProblem::unprocessable("`waive` contains an invalid entry", remedy);
    let mut waivers = Vec::new();
    for entry in entries {
        waivers.push(parse_waiver(entry).map_err(invalid)?.event(until, by.map(str::to_owned), why.map(str::to_owned)));
    }
    Ok(waivers)
}

/// Extracts the JSON body of a start or plan request.
pub(super) fn parse_body(body: Result<Json<StartBody>, JsonRejection>) -> Result<StartBody, ApiProblem> {
    let example = r#"{"targetInstanceType": "m6i.xlarge"}"#;
    body.map(|Json(body)| body).map_err(|error| ApiProblem::invalid_body(error, example))
}

/// Lists the configured clusters, as the remedy for a missing or unknown one.
pub(super) fn cluster_list(config: &Config) -> String {
    let names: Vec<&str> = config.clusters.keys().map(ClusterName::as_str).collect();
    format!("this worker's clusters: {}", names.join(", "))
}

/// Refuses a request whose body names a cluster that this worker does not have.
pub(super) fn require_configured(cluster: &ClusterName, config: &Config) -> Result<(), ApiProblem> {
    if config.clusters.contains_key(cluster) {
        return Ok(());
    }
    Err(ApiProblem::unprocessable(format!("unknown cluster `{cluster}`"), cluster_list(config)))
}

/// Checks the permissions that a request needs.
pub(super) fn authorize(caller: &Caller, submission: &Submission) -> Result<(), ApiProblem> {
    caller.require(Permission::Start)?;
    caller.authorize_operation(&submission.request.spec)?;
    if !submission.waivers.is_empty() {
        caller.require(Permission::Waive)?;
    }
    if submission.request.supersedes.is_some() {
        // Superseding an update cancels it.
        caller.require(Permission::Steer)?;
    }
    Ok(())
}

/// Starts an update. A repeated request gets the same response as the first.
pub(super) async fn start(
    server: &ServerState,
    caller: &Caller,
    update: UpdateId,
    body: Result<Json<StartBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    let by = caller.require(Permission::Start)?;
    let submission = parse_body(body)?.into_submission(by, &server.config)?;
    authorize(caller, &submission)?;
    require_configured(&submission.request.cluster, &server.config)?;

    request(server, caller, Some(update), &submission, |_| check_if_planned_later(server, &submission)).await
}

/// Refuses a request that a worker would reject too late for its author to correct it.
pub(super) async fn check_if_planned_later(server: &ServerState, submission: &Submission) -> Result<(), NotSubmitted> {
    if is_planned_later(&submission.request, &*server.clock)
        && let Some(handle) = server.handles.get(&submission.request.cluster)
    {
        match lasting_findings(submission, &server.commands, handle, &*server.log, &server.clock).await {
            Ok(found) if !found.refusals.is_empty() => return Err(NotSubmitted::Refused(found.refusals)),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "a request was not checked against the cluster"),
        }
    }
    Ok(())
}

/// The response to an earlier copy of a command, if that has requested the update `id`. The command may mean something
/// else by now, so it is not carried out again.
pub(super) async fn first_response(
    server: &ServerState,
    id: Option<UpdateId>,
    is_its_request: impl FnOnce(&UpdateRequested) -> bool,
) -> Result<Option<Response>, ApiProblem> {
    let Some(id) = id else { return Ok(None) };
    refuse_if_deleted(&*server.log, id).await?;
    let existing = Tracked::read_if_any(&*server.log, &*server.clock, id).await.map_err(Failure::from)?;
    if existing.is_empty() {
        return Ok(None);
    }

    if !existing.state().request.as_ref().is_some_and(is_its_request) {
        return Err(id_in_use(id));
    }
    // If the first request was interrupted before it listed the update, this one completes it.
    if !is_operators(&*server.log, &existing).await? {
        return Ok(None);
    }
    respond(server, id, Duration::ZERO).await.map(Some)
}

/// Submits a request in the caller's name. `before_the_write` gets the nodes' types, and is called only if the request is
/// new, and valid.
pub(super) async fn request<Check: Future<Output = Result<(), NotSubmitted>>>(
    server: &ServerState,
    caller: &Caller,
    id: Option<UpdateId>,
    submission: &Submission,
    before_the_write: impl FnOnce(NodeTypes) -> Check,
) -> Result<Response, ApiProblem> {
    let cluster = &submission.request.cluster;
    let prepare = async {
        let seen = match server.handles.get(cluster) {
            Some(handle) => SeenCluster::through(handle, &submission.request).await,
            None => {
                SeenCluster { members: Vec::new(), types: NodeTypes::new(), terms: server.config.store_terms(cluster) }
            }
        };
        before_the_write(seen.types.clone()).await?;
        Ok(seen)
    };

    let log = caller.log(&*server.log);
    match Box::pin(submit(id, submission, &server.commands, prepare, &log, &*server.clock)).await {
        Ok(Submitted { update, is_repeat: true }) => respond(server, update, Duration::ZERO).await,
        Ok(Submitted { update, is_repeat: false }) => respond(server, update, RESPONSE_TIMEOUT).await,
        Err(NotSubmitted::Refused(reasons)) => Err(reasons.into()),
        Err(NotSubmitted::InUse(update)) => Err(id_in_use(update)),
        Err(NotSubmitted::Unconfirmed(update, error)) => Err(ApiProblem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            error.to_string(),
            format!(
                "send the request again, and check {}. Repeating a request with the same id starts only one update",
                path_of(update)
            ),
        )),
        Err(NotSubmitted::Failed(failure)) => Err(failure.into()),
    }
}

fn path_of(update: UpdateId) -> String {
    link(&format!("/api/updates/{update}"))
}

/// Builds the response for a stored request: 201, or the worker's rejection if it arrives within `timeout`.
async fn respond(server: &ServerState, update: UpdateId, timeout: Duration) -> Result<Response, ApiProblem> {
    let tracked = match await_response(&*server.log, &*server.clock, update, timeout).await {
        Ok(tracked) => tracked,
        Err(error) => {
            tracing::debug!(%update, %error, "cannot read the worker's response");
            return Ok(started_response(update));
        }
    };

    let Some(reasons) = rejection(tracked.state()) else { return Ok(started_response(update)) };
    let ApiProblem { status, error, remedy } = reasons.to_vec().into();
    Err(ApiProblem::new(
        status,
        format!("update {update} was refused: {error}"),
        format!("{remedy}. The request is not retried automatically, so send it again with another id"),
    ))
}

/// A newly requested update, with links to follow it.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Started {
    /// The path of the update's event stream.
    events: String,
    /// The path of the update's status.
    status: String,
    update: UpdateId,
}

pub(super) fn started_response(update: UpdateId) -> Response {
    let at = path_of(update);
    let body = Started { events: format!("{at}/events"), status: at.clone(), update };
    (StatusCode::CREATED, [(LOCATION, at)], Json(body)).into_response()
}

pub(super) fn id_in_use(update: UpdateId) -> ApiProblem {
    ApiProblem::new(
        StatusCode::CONFLICT,
        format!("update {update} already exists, with another request or requester"),
        format!("check {}, or use another id", path_of(update)),
    )
}
