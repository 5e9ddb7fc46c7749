//! Builds the links in responses, including the path prefix under which a reverse proxy serves them.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;

/// The header in which a proxy passes its prefix. Traefik sends it automatically.
const PREFIX_HEADER: &str = "x-forwarded-prefix";

tokio::task_local! {
    /// The path prefix of the current request.
    static PREFIX: String;
}

/// Middleware that makes the request's path prefix available to [`link`].
pub(super) async fn with_prefix(request: Request, next: Next) -> Response {
    let header = request.headers().get(PREFIX_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // A value that starts with two slashes would name another host.
    let path = if header.starts_with('/') && !header.starts_with("//") { header.trim_end_matches('/') } else { "" };
    PREFIX.scope(path.to_owned(), next.run(request)).await
}

/// Returns `path` as the client must request it.
pub(super) fn link(path: &str) -> String {
    PREFIX.try_with(|prefix| format!("{prefix}{path}")).unwrap_or_else(|_| path.to_owned())
}
