//! Serves the static files of the web page, which load nothing from other origins.

use std::sync::Arc;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;

use super::{Access, ServerState};

/// The path, content type and contents of each file that the page loads.
const FILES: [(&str, &str, &str); 4] = [
    ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("page/page.js")),
    ("/start.js", "text/javascript; charset=utf-8", include_str!("page/start.js")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
];

pub(super) fn routes(access: &Access) -> Router<Arc<ServerState>> {
    let html = if access.has_tokens() { include_str!("page/index.html") } else { include_str!("page/no-tokens.html") };
    let page = ("/", "text/html; charset=utf-8", html);
    FILES.into_iter().chain([page]).fold(Router::new(), |router, (path, kind, text)| {
        router.route(path, get(move || async move { ([(CONTENT_TYPE, kind)], text).into_response() }))
    })
}
