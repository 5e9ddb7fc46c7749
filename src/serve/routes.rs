//! Maps each path to its handler, and implements the read-only endpoints.

use std::collections::BTreeSet;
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
use jiff::Timestamp;
use jiff::tz::TimeZone;
use prometheus_client::encoding::prometheus_text::CONTENT_TYPE as METRICS;
use serde::{Deserialize, Serialize};

use super::access::{authenticate, authenticate_scraper};
use super::cache::{ClusterUpdates, LoadedUpdate, Summary, UpdateCache};
use super::calendar::ClusterCalendar;
use super::permissions::{Caller, Permission};
use super::problem::{ApiProblem, MAX_BODY_KIB};
use super::start::StartBody;
use super::steer::{SteeringBody, SteeringCommand, carry_out, parse_command};
use super::view::{ClusterView, EventView, Sources, UpdateView};
use super::{ServerState, actions, bookings, events, follow_up, freeze, links, metrics, nodes, page, plan, start};
use crate::app::names::{fresh_id, update_id};
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{ClusterName, UpdateId, WorkerName};

/// Default number of updates in a list.
const DEFAULT_LIMIT: usize = 100;

/// Maximum time that a list request waits for every update to be read. After that it returns a partial list.
const LIST_TIMEOUT: Duration = Duration::from_millis(1400);

/// Maximum time that a request waits for EC2. The instance types are then left to a later request.
const TYPES_TIMEOUT: Duration = Duration::from_millis(500);

/// Headers of every response. They disable caching, content from other origins, and framing.
const HEADERS: [(HeaderName, &str); 4] = [
    (CACHE_CONTROL, "no-store"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "no-referrer"),
    (
        CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
];

pub(super) fn router(server: Arc<ServerState>) -> Router {
    let metrics = Router::new()
        .route("/metrics", get(scrape))
        .route_layer(from_fn_with_state(server.access.clone(), authenticate_scraper));
    let api = Router::new()
        .route(
            "/api/openapi.json",
            get(|| async { ([(CONTENT_TYPE, "application/json")], include_str!("openapi.json")) }),
        )
        .route("/api/clusters", get(clusters))
        .route("/api/clusters/{name}/freeze", get(frozen).post(freeze))
        .route("/api/clusters/{name}/thaw", post(thaw))
        .route("/api/plan", post(plan))
        .route("/api/updates", get(updates).post(start))
        .route("/api/updates/{id}", get(update).put(start_as))
        .route("/api/updates/{id}/history", get(history))
        .route("/api/updates/{id}/events", get(follow))
        .route("/api/updates/{id}/move", post(move_booking))
        .route("/api/updates/{id}/report", get(report))
        .route("/api/updates/{id}/retry-plan", post(retry_plan))
        .route("/api/updates/{id}/rollback-plan", post(rollback_plan))
        .route("/api/updates/{id}/timeline", get(timeline))
        .route("/api/updates/{id}/{command}", post(steer))
        .layer(DefaultBodyLimit::max(MAX_BODY_KIB << 10))
        .route_layer(from_fn_with_state(server.access.clone(), authenticate));
    api.merge(metrics)
        .merge(page::routes(&server.access))
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(from_fn(links::with_prefix))
        .layer(map_response(add_security_headers))
        .with_state(server)
}

async fn not_found() -> ApiProblem {
    let page = links::link("/");
    let api = links::link("/api/openapi.json");
    let remedy = format!("the web page is at {page}, and {api} lists the API's paths");
    ApiProblem::new(StatusCode::NOT_FOUND, "path not found", remedy)
}

async fn method_not_allowed() -> ApiProblem {
    let remedy = format!("{} lists the methods of each path", links::link("/api/openapi.json"));
    ApiProblem::new(StatusCode::METHOD_NOT_ALLOWED, "this path does not support the request's method", remedy)
}

async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// An update id in a URL path.
type Id = Result<Path<String>, PathRejection>;

fn id(path: Id) -> Result<UpdateId, ApiProblem> {
    let remedy = "use a UUID from /api/updates, or a new UUID to start an update";
    let Path(text) = path.map_err(|error| ApiProblem::bad_request(error.body_text(), remedy))?;
    update_id(&text).map_err(|_| ApiProblem::bad_request(format!("`{text}` is not a valid update id"), remedy))
}

async fn scrape(State(server): State<Arc<ServerState>>) -> Result<Response, ApiProblem> {
    // A scrape does not wait for the nodes. The previous poll is recent enough to show whether a node has come back
    // after an update left it down.
    let ((cache, read), polls, rejected) =
        tokio::join!(server.cache(), poll_all_nodes(&server, Duration::ZERO), server.rejected.get(Duration::ZERO));

    let nodes =
        |name: &ClusterName| polls.iter().find(|(cluster, _)| *cluster == name).and_then(|(_, poll)| poll.as_deref());
    let rejected = rejected.map(|snapshot| snapshot.seen).unwrap_or_default();
    let text =
        metrics::text(&cache, read, nodes, rejected.as_deref().unwrap_or_default(), &server.calls, &*server.clock);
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
async fn poll_all_nodes(server: &ServerState, max_wait: Duration) -> Vec<(&ClusterName, Option<Arc<ClusterPoll>>)> {
    let polls = server
        .clusters
        .iter()
        .map(|(name, cluster)| async move { (name, cluster.get(max_wait).await.map(|snapshot| snapshot.seen)) });
    join_all(polls).await
}

/// The clusters in this worker's configuration.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct Clusters {
    /// The current time on the worker.
    #[cfg_attr(test, schemars(with = "crate::domain::time::TimestampSchema"))]
    at: Timestamp,
    /// When the update streams were last read. Null if they have not been read yet.
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    read_at: Option<Timestamp>,
    worker: WorkerName,
    version: &'static str,
    /// The name of the caller's token.
    you: String,
    /// The permissions of the caller's token.
    may: BTreeSet<Permission>,
    /// Whether the caller has the `steer` permission.
    may_steer: bool,
    /// Whether the caller can plan and start updates on this server.
    may_plan: bool,
    clusters: Vec<ClusterView>,
}

async fn clusters(State(server): State<Arc<ServerState>>, Extension(caller): Extension<Caller>) -> Json<Clusters> {
    let types =
        server.instance_types.iter().map(|(name, types)| async move { (name, types.get_fresh(TYPES_TIMEOUT).await) });
    let calendars = server.calendars.get(super::cache::MAX_WAIT);
    let ((cache, read), polls, types, calendars) =
        tokio::join!(server.cache(), poll_all_nodes(&server, nodes::MAX_WAIT), join_all(types), calendars);
    let calendars = calendars.map(|snapshot| snapshot.seen).unwrap_or_default();

    let no_updates = ClusterUpdates::default();
    let no_calendar = ClusterCalendar::default();
    let views = polls.iter().map(|(name, nodes)| {
        let sources = Sources {
            cluster: name,
            updates: cache.clusters.get(name).unwrap_or(&no_updates),
            calendar: calendars.get(name).unwrap_or(&no_calendar),
            nodes: nodes.as_deref(),
            types: types.iter().find(|(cluster, _)| cluster == name).and_then(|(_, types)| types.as_deref()),
        };
        ClusterView::of(sources, &caller, &server)
    });

    Json(Clusters {
        at: server.clock.wall(),
        read_at: read,
        worker: server.me.clone(),
        version: env!("CARGO_PKG_VERSION"),
        clusters: views.collect(),
        may_steer: caller.permissions.contains(&Permission::Steer),
        may_plan: caller.permissions.contains(&Permission::Start) && !server.handles.is_empty(),
        you: caller.name,
        may: caller.permissions,
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    cluster: Option<String>,
    limit: Option<usize>,
}

/// A list of updates, newest first.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Updates {
    /// Whether every update has been read. The first request after the worker starts can return a partial list.
    complete: bool,
    /// Whether the worker is still reading updates, so that a later request returns more. If both `loading` and
    /// `complete` are false, a read failed.
    loading: bool,
    updates: Vec<Summary>,
}

async fn updates(
    State(server): State<Arc<ServerState>>,
    query: Result<Query<ListQuery>, QueryRejection>,
) -> Result<Json<Updates>, ApiProblem> {
    let Query(ListQuery { cluster, limit }) = query.map_err(|error| {
        ApiProblem::bad_request(error.body_text(), "use `cluster` with a name, and `limit` with a number")
    })?;
    let wanted = cluster.map(|name| configured(name, &server)).transpose()?;
    let is_wanted = |name: &ClusterName| wanted.as_ref().is_none_or(|wanted| wanted == name);
    let is_loading =
        |cache: &UpdateCache| cache.clusters.iter().any(|(name, updates)| is_wanted(name) && updates.is_loading());
    let cache = server.cache.get_when(LIST_TIMEOUT, |cache| !is_loading(cache));
    let (cache, rejected, calendars) =
        tokio::join!(cache, server.rejected.get(LIST_TIMEOUT), server.calendars.get(LIST_TIMEOUT));
    let calendars = calendars.map(|snapshot| snapshot.seen).unwrap_or_default();
    let loading = cache.as_ref().is_none_or(|cache| is_loading(&cache.seen)) || rejected.is_none();
    let cache = cache.map(|snapshot| snapshot.seen).unwrap_or_default();
    let rejected = rejected.map(|snapshot| snapshot.seen).unwrap_or_default();

    let mut summaries: Vec<Summary> = Vec::new();
    let mut complete = cache.read.is_some() && rejected.is_some();
    for (name, updates) in cache.clusters.iter().filter(|(name, _)| is_wanted(name)) {
        complete &= updates.is_complete() && updates.read_error.is_none();
        summaries.extend(updates.summaries(name, &*server.clock));
    }
    let is_listed = |update: UpdateId| summaries.iter().any(|summary| summary.update == update);
    let rejected =
        rejected.iter().flatten().filter(|request| is_wanted(&request.cluster) && !is_listed(request.update));
    let rejected: Vec<Summary> = rejected.cloned().collect();
    summaries.extend(rejected);
    for (name, calendar) in calendars.iter().filter(|(name, _)| is_wanted(name)) {
        for tracked in calendar.bookings.iter().map(|forecast| &forecast.tracked) {
            if summaries.iter().all(|summary| summary.update != tracked.update) {
                summaries.push(Summary::of(name, tracked, &*server.clock));
            }
        }
    }

    summaries.sort_by_key(|summary| std::cmp::Reverse(summary.requested_at));
    summaries.truncate(limit.unwrap_or(DEFAULT_LIMIT));
    Ok(Json(Updates { complete, loading, updates: summaries }))
}

/// Loads an update. `Cache-Control: no-cache` asks for its stream as it is now.
async fn load(server: &ServerState, path: Id, headers: &HeaderMap) -> Result<LoadedUpdate, ApiProblem> {
    if headers.get(CACHE_CONTROL).is_some_and(|value| value == "no-cache") {
        server.read(id(path)?).await
    } else {
        server.update(id(path)?).await
    }
}

async fn update(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    path: Id,
    headers: HeaderMap,
) -> Result<Json<UpdateView>, ApiProblem> {
    let mut loaded = load(&server, path, &headers).await?;
    let account = server.status(&mut loaded).await;
    let recent = Box::pin(actions::read_recent(&loaded.tracked, &*server.log, &*server.clock)).await;
    Ok(Json(UpdateView::of(&loaded, &Vec::from_iter(&recent), account, &caller)))
}

async fn history(
    State(server): State<Arc<ServerState>>,
    path: Id,
    headers: HeaderMap,
) -> Result<Json<Vec<EventView>>, ApiProblem> {
    let loaded = load(&server, path, &headers).await?;
    let history = &loaded.tracked.history;
    Ok(Json(history.recorded().iter().map(|recorded| EventView::of(recorded, history)).collect()))
}

async fn follow(State(server): State<Arc<ServerState>>, path: Id, headers: HeaderMap) -> Result<Response, ApiProblem> {
    events::follow(server, id(path)?, &headers).await
}

async fn start(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    body: Result<Json<StartBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    start::start(&server, &caller, UpdateId(fresh_id()), body).await
}

/// A cluster name in a URL path.
type Name = Result<Path<String>, PathRejection>;

async fn frozen(State(server): State<Arc<ServerState>>, name: Name) -> Result<Json<freeze::Frozen>, ApiProblem> {
    freeze::read(&server, cluster_name(name, &server)?).await
}

async fn freeze(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    name: Name,
    body: Result<Json<freeze::FreezeBody>, JsonRejection>,
) -> Result<Json<freeze::Frozen>, ApiProblem> {
    caller.require(Permission::Steer)?;
    freeze::set_or_lift(&server, &caller, cluster_name(name, &server)?, true, body).await
}

async fn thaw(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    name: Name,
    body: Result<Json<freeze::FreezeBody>, JsonRejection>,
) -> Result<Json<freeze::Frozen>, ApiProblem> {
    caller.require(Permission::Steer)?;
    freeze::set_or_lift(&server, &caller, cluster_name(name, &server)?, false, body).await
}

fn cluster_name(path: Name, server: &ServerState) -> Result<ClusterName, ApiProblem> {
    let Path(name) = path.map_err(|error| ApiProblem::bad_request(error.body_text(), "use a cluster name"))?;
    configured(name, server)
}

fn configured(name: String, server: &ServerState) -> Result<ClusterName, ApiProblem> {
    let name = ClusterName(name);
    if server.config.clusters.contains_key(&name) {
        return Ok(name);
    }
    Err(ApiProblem::new(
        StatusCode::NOT_FOUND,
        format!("unknown cluster `{name}`"),
        start::cluster_list(&server.config),
    ))
}

async fn plan(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    body: Result<Json<StartBody>, JsonRejection>,
) -> Result<Json<plan::Plan>, ApiProblem> {
    plan::preview(&server, &caller, body).await
}

async fn retry_plan(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    path: Id,
    body: Result<Json<follow_up::RetryPlanBody>, JsonRejection>,
) -> Result<Json<plan::Plan>, ApiProblem> {
    let loaded = server.read(id(path)?).await?;
    Box::pin(follow_up::plan(&server, &caller, SteeringCommand::Retry, &loaded.tracked, body)).await.map(Json)
}

async fn rollback_plan(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    path: Id,
    body: Result<Json<follow_up::RetryPlanBody>, JsonRejection>,
) -> Result<Json<plan::Plan>, ApiProblem> {
    let loaded = server.read(id(path)?).await?;
    Box::pin(follow_up::plan(&server, &caller, SteeringCommand::Rollback, &loaded.tracked, body)).await.map(Json)
}

async fn move_booking(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    path: Id,
    body: Result<Json<bookings::MoveBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    Box::pin(bookings::move_to(&server, &caller, id(path)?, body)).await
}

async fn start_as(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    path: Id,
    body: Result<Json<StartBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    start::start(&server, &caller, id(path)?, body).await
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TimeZoneQuery {
    time_zone: Option<String>,
}

/// Parses the optional `timeZone` query parameter.
fn zone(query: Result<Query<TimeZoneQuery>, QueryRejection>) -> Result<Option<TimeZone>, ApiProblem> {
    let remedy = "set `timeZone` to an IANA name such as Europe/Madrid, or omit it";
    let Query(TimeZoneQuery { time_zone }) =
        query.map_err(|error| ApiProblem::bad_request(error.body_text(), remedy))?;
    let Some(name) = time_zone else { return Ok(None) };
    match TimeZone::get(&name) {
        Ok(zone) => Ok(Some(zone)),
        Err(_) => Err(ApiProblem::bad_request(format!("unknown time zone `{name}`"), remedy)),
    }
}

const HTML: &str = "text/html; charset=utf-8";

/// Returns the report as a download, because this server's content security policy would block its inline styles.
async fn report(
    State(server): State<Arc<ServerState>>,
    path: Id,
    query: Result<Query<TimeZoneQuery>, QueryRejection>,
) -> Result<Response, ApiProblem> {
    let zone = zone(query)?;
    let mut loaded = server.update(id(path)?).await?;
    let account = server.status(&mut loaded).await;

    let html = crate::report::render(&account, &loaded.tracked.history, server.clock.wall(), zone.as_ref());
    let name = format!("attachment; filename=\"update-{}.html\"", loaded.tracked.update);
    let headers = [(CONTENT_TYPE, HTML.to_owned()), (CONTENT_DISPOSITION, name)];
    Ok((headers, html).into_response())
}

/// Returns the timeline as an HTML fragment, which the page's stylesheet formats.
async fn timeline(
    State(server): State<Arc<ServerState>>,
    path: Id,
    query: Result<Query<TimeZoneQuery>, QueryRejection>,
) -> Result<Response, ApiProblem> {
    let zone = zone(query)?.unwrap_or(TimeZone::UTC);
    let loaded = server.update(id(path)?).await?;

    let account = loaded.status(None, &*server.clock);
    let html = crate::report::timeline(&account, &loaded.tracked.history, server.clock.wall(), &zone);
    Ok(([(CONTENT_TYPE, HTML)], html).into_response())
}

async fn steer(
    State(server): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    path: Result<Path<(String, String)>, PathRejection>,
    body: Result<Json<SteeringBody>, JsonRejection>,
) -> Result<Response, ApiProblem> {
    let Path((update, name)) =
        path.map_err(|error| ApiProblem::bad_request(error.body_text(), "use /api/updates/ID/COMMAND"))?;
    let update = id(Ok(Path(update)))?;
    let command = parse_command(&name)?;

    let loaded = server.read(update).await?;
    caller.authorize(command, loaded.tracked.state())?;

    let Json(body) = body.map_err(|error| ApiProblem::invalid_body(error, r#"{"why": "month-end run"}"#))?;
    Box::pin(carry_out(&server, &caller, &loaded.tracked, command, body)).await
}
