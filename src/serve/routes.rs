//! Maps each path to its handler, and implements the read-only endpoints.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{DefaultBodyLimit, Extension, Path, Query, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::future::join_all;
use jiff::tz::TimeZone;
use prometheus_client::encoding::prometheus_text::CONTENT_TYPE as METRICS;
use serde::Deserialize;
use serde_json::{Value, json};

use super::access::{by_own_name, known};
use super::board::{Board, Summary, Updates};
use super::nodes::NodeStatus;
use super::problem::{ApiProblem, MAX_BODY_KIB};
use super::rights::{Caller, Permission};
use super::start::StartBody;
use super::steer::{SteeringBody, outcome, parse_command};
use super::view::{ClusterView, Fact, UpdateView};
use super::{Shown, events, frozen, links, metrics, nodes, page, plan, start};
use crate::app::append::append_command;
use crate::app::names::{fresh_id, update_id};
use crate::app::steer::SteeringAction;
use crate::domain::ids::{ClusterName, UpdateId};

/// Default number of updates in a list.
const LISTED: usize = 100;

/// Maximum time that a list request waits for every update to be read. After that it returns a partial list.
const LIST_TIMEOUT: Duration = Duration::from_millis(1400);

/// Headers of every response. They disable caching, content from other origins, and framing.
const HEADERS: [(HeaderName, &str); 4] = [
    (CACHE_CONTROL, "no-store"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "no-referrer"),
    (
        CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'",
    ),
];

pub(super) fn router(shown: Arc<Shown>) -> Router {
    let api = Router::new()
        .route("/metrics", get(exposition))
        .route(
            "/api/openapi.json",
            get(|| async { ([(CONTENT_TYPE, "application/json")], include_str!("openapi.json")) }),
        )
        .route("/api/clusters", get(clusters))
        .route("/api/clusters/:name/freeze", post(freeze))
        .route("/api/clusters/:name/thaw", post(thaw))
        .route("/api/plan", post(plan))
        .route("/api/updates", get(updates).post(start))
        .route("/api/updates/:id", get(update).put(start_as))
        .route("/api/updates/:id/history", get(history))
        .route("/api/updates/:id/events", get(follow))
        .route("/api/updates/:id/report", get(report))
        .route("/api/updates/:id/timeline", get(timeline))
        .route("/api/updates/:id/:command", post(steer))
        .layer(DefaultBodyLimit::max(MAX_BODY_KIB << 10))
        .route_layer(from_fn_with_state(shown.access.clone(), known));
    api.merge(page::routes())
        .fallback(|| async {
            ApiProblem::new(StatusCode::NOT_FOUND, "path not found", format!("open {}", links::link("/")))
        })
        .layer(from_fn(links::below))
        .layer(from_fn_with_state(shown.access.clone(), by_own_name))
        .layer(map_response(guarded))
        .with_state(shown)
}

async fn guarded(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// An update id in a URL path.
type Id = Result<Path<String>, PathRejection>;

fn id(path: Id) -> Result<UpdateId, ApiProblem> {
    let wrong = |found: String| {
        ApiProblem::new(
            StatusCode::BAD_REQUEST,
            found,
            "use a UUID from /api/updates, or a new UUID to start an update",
        )
    };
    let Path(text) = path.map_err(|error| wrong(error.body_text()))?;
    update_id(&text).map_err(|_| wrong(format!("`{text}` is not a valid update id")))
}

async fn exposition(State(shown): State<Arc<Shown>>) -> Result<Response, ApiProblem> {
    // A scrape does not wait for the nodes. The previous poll is recent enough to show whether a node that was left
    // down is back.
    let looks = (shown.board(), nodes_of_all(&shown, Duration::ZERO), shown.refused.get(Duration::ZERO));
    let ((board, read), seen, refused) = tokio::join!(looks.0, looks.1, looks.2);
    let nodes = |name: &ClusterName| seen.iter().find(|(n, _)| *n == name).map_or(&[][..], |(_, nodes)| nodes);
    let refused = refused.map(|look| look.seen).unwrap_or_default();
    let text = metrics::text(&board, read, nodes, refused.as_deref().unwrap_or_default(), &shown.calls, &*shown.clock);
    let text = text.map_err(|error| {
        ApiProblem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("cannot encode the metrics: {error}"),
            "report this as a bug",
        )
    })?;
    Ok(([(CONTENT_TYPE, METRICS)], text).into_response())
}

/// Polls the nodes of every cluster. If that takes longer than `max_wait`, the previous results are used.
async fn nodes_of_all(shown: &Shown, patience: Duration) -> Vec<(&ClusterName, Vec<NodeStatus>)> {
    let asked = shown.clusters.iter().map(|(name, cluster)| async move {
        let seen = cluster.nodes.get(patience).await;
        (name, seen.map(|look| Vec::clone(&look.seen)).unwrap_or_default())
    });
    join_all(asked).await
}

async fn clusters(State(shown): State<Arc<Shown>>, Extension(caller): Extension<Caller>) -> Json<Value> {
    let ((board, read), seen) = tokio::join!(shown.board(), nodes_of_all(&shown, nodes::PATIENCE));
    let unread = Updates::default();
    let views = seen.iter().map(|(name, nodes)| {
        let updates = board.clusters.get(name).unwrap_or(&unread);
        let names = shown.clusters.get(name).map(|cluster| &cluster.names);
        ClusterView::of(name, updates, nodes, |address| names?.get(address).cloned(), &caller, &*shown.clock)
    });
    Json(json!({
        "at": shown.clock.wall(),
        "readAt": read,
        "worker": shown.me,
        "version": env!("CARGO_PKG_VERSION"),
        "you": caller.name,
        "may": caller.rights,
        "maySteer": caller.rights.contains(&Permission::Steer),
        "mayPlan": caller.rights.contains(&Permission::Start) && !shown.handles.is_empty(),
        "clusters": views.collect::<Vec<_>>(),
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    cluster: Option<String>,
    limit: Option<usize>,
}

async fn updates(
    State(shown): State<Arc<Shown>>,
    listed: Result<Query<ListQuery>, QueryRejection>,
) -> Result<Json<Value>, ApiProblem> {
    let Query(ListQuery { cluster, limit }) = listed.map_err(|error| {
        ApiProblem::new(
            StatusCode::BAD_REQUEST,
            error.body_text(),
            "use `cluster` with a name, and `limit` with a number",
        )
    })?;
    let wanted = cluster.map(ClusterName);
    if let Some(name) = wanted.as_ref().filter(|name| !shown.clusters.contains_key(name)) {
        return Err(ApiProblem::new(
            StatusCode::NOT_FOUND,
            format!("unknown cluster `{name}`"),
            start::known(&shown.config),
        ));
    }
    let is_wanted = |name: &ClusterName| wanted.as_ref().is_none_or(|wanted| wanted == name);
    let is_loading =
        |board: &Board| board.clusters.iter().any(|(name, updates)| is_wanted(name) && updates.is_loading());
    let board = shown.board.get_when(LIST_TIMEOUT, |board| !is_loading(board));
    let (board, refused) = tokio::join!(board, shown.refused.get(LIST_TIMEOUT));
    let loading = board.as_ref().is_none_or(|board| is_loading(&board.seen)) || refused.is_none();
    let board = board.map(|look| look.seen).unwrap_or_default();
    let refused = refused.map(|look| look.seen).unwrap_or_default();
    let mut found: Vec<Summary> = Vec::new();
    let mut complete = board.read.is_some() && refused.is_some();
    for (name, updates) in board.clusters.iter().filter(|(name, _)| is_wanted(name)) {
        complete &= updates.are_complete() && updates.trouble.is_none();
        found.extend(updates.summaries(name, &*shown.clock));
    }
    let is_new = |one: &&Summary| is_wanted(&one.cluster) && found.iter().all(|known| known.update != one.update);
    let refused: Vec<Summary> = refused.iter().flatten().filter(is_new).cloned().collect();
    found.extend(refused);
    found.sort_by_key(|summary| std::cmp::Reverse(summary.requested_at));
    found.truncate(limit.unwrap_or(LISTED));
    Ok(Json(json!({ "complete": complete, "loading": loading, "updates": found })))
}

async fn update(
    State(shown): State<Arc<Shown>>,
    Extension(caller): Extension<Caller>,
    path: Id,
) -> Result<Json<UpdateView>, ApiProblem> {
    let whole = shown.update(id(path)?).await?;
    Ok(Json(UpdateView::of(&whole, &[], &caller, &*shown.clock)))
}

async fn history(State(shown): State<Arc<Shown>>, path: Id) -> Result<Json<Vec<Fact>>, ApiProblem> {
    let whole = shown.update(id(path)?).await?;
    let history = &whole.followed.history;
    Ok(Json(history.recorded().iter().map(|recorded| Fact::of(recorded, history)).collect()))
}

async fn follow(State(shown): State<Arc<Shown>>, path: Id, headers: HeaderMap) -> Result<Response, ApiProblem> {
    events::follow(shown, id(path)?, &headers).await
}

async fn start(
    State(shown): State<Arc<Shown>>,
    Extension(caller): Extension<Caller>,
    wanted: Result<Json<StartBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    start::start(&shown, &caller, UpdateId(fresh_id()), wanted).await
}

/// A cluster name in a URL path.
type Name = Result<Path<String>, PathRejection>;

async fn freeze(
    State(shown): State<Arc<Shown>>,
    Extension(caller): Extension<Caller>,
    name: Name,
    asked: Result<Json<frozen::FreezeBody>, JsonRejection>,
) -> Result<Json<Value>, ApiProblem> {
    frozen::steer(&shown, &caller, named(name)?, true, asked).await
}

async fn thaw(
    State(shown): State<Arc<Shown>>,
    Extension(caller): Extension<Caller>,
    name: Name,
    asked: Result<Json<frozen::FreezeBody>, JsonRejection>,
) -> Result<Json<Value>, ApiProblem> {
    frozen::steer(&shown, &caller, named(name)?, false, asked).await
}

fn named(path: Name) -> Result<String, ApiProblem> {
    let wrong =
        |error: PathRejection| ApiProblem::new(StatusCode::BAD_REQUEST, error.body_text(), "use a cluster name");
    path.map(|Path(name)| name).map_err(wrong)
}

async fn plan(
    State(shown): State<Arc<Shown>>,
    Extension(caller): Extension<Caller>,
    wanted: Result<Json<StartBody>, JsonRejection>,
) -> Result<Json<plan::Plan>, ApiProblem> {
    plan::plan(&shown, &caller, wanted).await
}

async fn start_as(
    State(shown): State<Arc<Shown>>,
    Extension(caller): Extension<Caller>,
    path: Id,
    wanted: Result<Json<StartBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    start::start(&shown, &caller, id(path)?, wanted).await
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TimeZoneQuery {
    time_zone: Option<String>,
}

/// Parses the optional `timeZone` query parameter.
fn zone(reader: Result<Query<TimeZoneQuery>, QueryRejection>) -> Result<Option<TimeZone>, ApiProblem> {
    let wrong = |found: String| {
        ApiProblem::new(
            StatusCode::BAD_REQUEST,
            found,
            "set `timeZone` to an IANA name such as Europe/Madrid, or omit it",
        )
    };
    let Query(TimeZoneQuery { time_zone }) = reader.map_err(|error| wrong(error.body_text()))?;
    let zone = time_zone.map(|name| TimeZone::get(&name).map_err(|_| wrong(format!("unknown time zone `{name}`"))));
    zone.transpose()
}

const HTML: &str = "text/html; charset=utf-8";

/// Returns the report as a download, because the content security policy would block its inline styles here.
async fn report(
    State(shown): State<Arc<Shown>>,
    path: Id,
    reader: Result<Query<TimeZoneQuery>, QueryRejection>,
) -> Result<Response, ApiProblem> {
    let (zone, whole) = (zone(reader)?, shown.update(id(path)?).await?);
    let account = whole.account(&*shown.clock);
    let html = crate::report::render(&account, &whole.followed.history, shown.clock.wall(), zone.as_ref());
    let name = format!("attachment; filename=\"update-{}.html\"", whole.followed.update);
    let headers = [(CONTENT_TYPE, HTML.to_owned()), (CONTENT_DISPOSITION, name)];
    Ok((headers, html).into_response())
}

/// Returns the timeline as an HTML fragment, which the page's stylesheet formats.
async fn timeline(
    State(shown): State<Arc<Shown>>,
    path: Id,
    reader: Result<Query<TimeZoneQuery>, QueryRejection>,
) -> Result<Response, ApiProblem> {
    let (zone, whole) = (zone(reader)?.unwrap_or(TimeZone::UTC), shown.update(id(path)?).await?);
    let account = whole.account(&*shown.clock);
    let html = crate::report::timeline(&account, &whole.followed.history, shown.clock.wall(), &zone);
    Ok(([(CONTENT_TYPE, HTML)], html).into_response())
}

async fn steer(
    State(shown): State<Arc<Shown>>,
    Extension(caller): Extension<Caller>,
    path: Result<Path<(String, String)>, PathRejection>,
    asked: Result<Json<SteeringBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    let Path((update, name)) = path
        .map_err(|error| ApiProblem::new(StatusCode::BAD_REQUEST, error.body_text(), "use /api/updates/ID/COMMAND"))?;
    let (update, wanted) = (id(Ok(Path(update)))?, parse_command(&name)?);
    let whole = shown.update(update).await?;
    let state = whole.followed.state();
    let by = caller.may(wanted, state)?.to_owned();
    let Json(asked) = asked.map_err(|error| {
        ApiProblem::invalid_body(error, "send JSON, such as {\"why\": \"month-end run\"}, as application/json")
    })?;
    match outcome(update, whole.followed.history.update(), wanted, asked, by)? {
        SteeringAction::Append(event) => {
            let revision = append_command(&*shown.log, &*shown.clock, update, &event).await?;
            Ok((StatusCode::ACCEPTED, Json(json!({ "revision": revision }))).into_response())
        }
        SteeringAction::Start(follow_up) => {
            caller.may_do(&follow_up.spec)?;
            start::start_anew(&shown, UpdateId(fresh_id()), follow_up).await
        }
    }
}
