//! The nodes' HTTP routes for scavenges and auto-scavenge.

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use axum::routing::{delete, get, post};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::headers::{build_response, not_found, other_method};
use super::node::Node;
use esdb_rollout_core::domain::scavenge::{LastScavenge, Scavenge};

const GET: &str = "GET, OPTIONS";
const POST: &str = "POST, OPTIONS";
const DELETE: &str = "DELETE, OPTIONS";
const DELETE_OR_GET: &str = "DELETE, GET, OPTIONS";
const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json; charset=utf-8";

pub(super) fn router() -> Router<Node> {
    let allow = |methods: &'static str| {
        move |State(node): State<Node>, method: Method| async move { other_method(&node, &method, methods) }
    };
    let stop_named = |id: &'static str| move |node: State<Node>| stop(node, Path(id.to_owned()));
    Router::new()
        .route("/admin/scavenge", post(start).fallback(allow(POST)))
        .route("/admin/scavenge/current", get(current).delete(stop_named("current")).fallback(allow(DELETE_OR_GET)))
        .route("/admin/scavenge/last", get(last).delete(stop_named("last")).fallback(allow(DELETE)))
        .route("/admin/scavenge/{id}", delete(stop).fallback(allow(DELETE)))
        .route("/auto-scavenge/enabled", get(auto_scavenge_enabled))
        .route("/auto-scavenge/status", get(auto_scavenge_status))
}

fn text(node: &Node, status: StatusCode, body: impl Into<Body>) -> Response {
    build_response(&node.version, status, Some(POST), Some(TEXT), body)
}

/// Responds with these fields, as JSON if the client asks for it, and otherwise as `ScavengeId: …, ScavengeLink: …`.
fn fields(node: &Node, headers: &HeaderMap, methods: &'static str, fields: &[(&str, &str)]) -> Response {
    let wants_json = headers.get(ACCEPT).is_some_and(|accept| accept == "application/json");
    let (content_type, body) = if wants_json {
        let object: Map<_, _> = fields.iter().map(|(name, value)| (format!("scavenge{name}"), json!(value))).collect();
        (JSON, Value::Object(object).to_string())
    } else {
        let pairs: Vec<_> = fields.iter().map(|(name, value)| format!("Scavenge{name}: {value}")).collect();
        (TEXT, pairs.join(", "))
    };
    build_response(&node.version, StatusCode::OK, Some(methods), Some(content_type), body)
}

fn link(id: Option<&str>) -> String {
    id.map(|id| format!("/admin/scavenge/{id}")).unwrap_or_default()
}

async fn current(State(node): State<Node>, headers: HeaderMap) -> Response {
    let id = node.world.with(|w| w.facts().scavenges.get(&node.n).cloned());
    let id = id.as_deref();
    fields(&node, &headers, DELETE_OR_GET, &[("Id", id.unwrap_or_default()), ("Link", &link(id))])
}

async fn last(State(node): State<Node>, headers: HeaderMap) -> Response {
    if !node.version.at_least(24, 10) {
        return other_method(&node, &Method::GET, DELETE);
    }

    let last = node.world.with(|w| w.last_scavenge(node.n));
    let link = link(last.as_ref().map(|last| last.id.as_str()));
    let last = last.unwrap_or_else(|| LastScavenge::new(Uuid::nil().to_string(), "Unknown"));
    fields(&node, &headers, DELETE_OR_GET, &[("Id", &last.id), ("Link", &link), ("Result", &last.result)])
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StartQuery {
    throttle_percent: Option<u32>,
    threads: Option<u32>,
    threshold: Option<i32>,
    #[serde(default)]
    sync_only: bool,
}

async fn start(State(node): State<Node>, Query(query): Query<StartQuery>, headers: HeaderMap) -> Response {
    let options = Scavenge {
        throttle_percent: query.throttle_percent,
        threads: query.threads,
        threshold: query.threshold.and_then(|threshold| threshold.try_into().ok()),
        all_chunks: query.threshold.is_some_and(i32::is_negative),
    };

    let is_multi_threaded = query.threads.is_some_and(|threads| threads > 1);
    let is_throttled = query.throttle_percent.is_some_and(|percent| percent != 100);
    if is_multi_threaded && is_throttled {
        return text(&node, StatusCode::BAD_REQUEST, "throttlePercent must be 100 for a multi-threaded scavenge");
    }
    if let Err(problem) = options.validate() {
        return text(&node, StatusCode::BAD_REQUEST, problem);
    }

    match node.world.with(|w| w.start_scavenge_with(node.n, &options, query.sync_only)) {
        Some(id) => fields(&node, &headers, POST, &[("Id", &id)]),
        None => text(&node, StatusCode::BAD_REQUEST, "Scavenge is already running"),
    }
}

async fn stop(State(node): State<Node>, Path(id): Path<String>) -> Response {
    if node.world.with(|w| w.stop_scavenge(node.n, &id)) {
        text(&node, StatusCode::OK, id)
    } else {
        text(&node, StatusCode::NOT_FOUND, "Scavenge Id does not exist")
    }
}

/// Responds for the auto-scavenge plugin, which servers have from 24.10.
fn plugin_response(node: &Node, status: StatusCode, body: &Value) -> Response {
    if node.version.at_least(24, 10) {
        build_response(&node.version, status, Some(GET), Some(JSON), body.to_string())
    } else {
        not_found(&node.version)
    }
}

async fn auto_scavenge_enabled(State(node): State<Node>) -> Response {
    let enabled = node.world.with(|w| w.auto_scavenge(node.n)).is_some();
    plugin_response(&node, StatusCode::OK, &json!({ "enabled": enabled }))
}

async fn auto_scavenge_status(State(node): State<Node>) -> Response {
    match node.world.with(|w| w.auto_scavenge(node.n)) {
        Some(status) => plugin_response(&node, StatusCode::OK, &json!(status)),
        None => {
            let problem = json!({
                "type": "https://tools.ietf.org/html/rfc9110#section-15.6.4",
                "title": "Service Unavailable",
                "status": 503,
                "detail": "AutoScavenge is not enabled",
            });
            plugin_response(&node, StatusCode::SERVICE_UNAVAILABLE, &problem)
        }
    }
}
