//! Serves the static files of the web page, which load nothing from other origins.

use std::sync::Arc;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;

use super::{Access, ServerState};

/// The path and contents of some files in `page/`.
macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$((concat!("/", $name), include_str!(concat!("page/", $name)))),*]
    };
}

const SCRIPTS: &[(&str, &str)] = files![
    "actions.js",
    "address.js",
    "advice.js",
    "api.js",
    "attention.js",
    "confirm.js",
    "dom.js",
    "form.js",
    "history.js",
    "lists.js",
    "nodes.js",
    "page.js",
    "plan-dialog.js",
    "plan.js",
    "resource.js",
    "result.js",
    "session.js",
    "stale.js",
    "text.js",
    "update.js",
    "view.js",
];

pub(super) fn routes(access: &Access) -> Router<Arc<ServerState>> {
    let html = if access.has_tokens() { include_str!("page/index.html") } else { include_str!("page/no-tokens.html") };
    let others = [
        ("/", "text/html; charset=utf-8", html),
        ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
        ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ];
    let scripts = SCRIPTS.iter().map(|&(path, text)| (path, "text/javascript; charset=utf-8", text));
    scripts.chain(others).fold(Router::new(), |router, (path, kind, text)| {
        router.route(path, get(move || async move { ([(CONTENT_TYPE, kind)], text).into_response() }))
    })
}
