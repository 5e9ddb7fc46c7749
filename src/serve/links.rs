//! Builds the links in responses, including the path prefix under which a reverse proxy serves them.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;

/// The header in which a proxy passes its prefix. Traefik sends it automatically.
const PREFIX: &str = "x-forwarded-prefix";

tokio::task_local! {
    /// The path prefix of the current request.
    static BELOW: String;
}

/// Middleware that makes the request's path prefix available to [`link`].
pub(super) async fn below(request: Request, next: Next) -> Response {
    let said = request.headers().get(PREFIX).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // A value that starts with two slashes would name another host.
    let path = if said.starts_with('/') && !said.starts_with("//") { said.trim_end_matches('/') } else { "" };
    BELOW.scope(path.to_owned(), next.run(request)).await
}

/// Returns `path` as the client must request it.
pub(super) fn link(path: &str) -> String {
    BELOW.try_with(|below| format!("{below}{path}")).unwrap_or_else(|_| path.to_owned())
}
