//! Builders for HTTP responses with the server's standard headers, and the check for a gRPC request.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};

use super::node::{Node, Version};

/// The request headers that CORS allows before version 25.0. Later versions use `NEWER_ALLOWED_HEADERS`.
const ALLOWED_HEADERS: &str = "Content-Type, X-Requested-With, X-Forwarded-Host, X-Forwarded-Prefix, X-PINGOTHER, Authorization, \
    ES-LongPoll, ES-ExpectedVersion, ES-EventId, ES-EventType, ES-RequireMaster, ES-RequireLeader, ES-HardDelete, ES-ResolveLinkTos";
const NEWER_ALLOWED_HEADERS: &str = "Content-Type, X-Requested-With, X-Forwarded-Host, X-Forwarded-Prefix, X-PINGOTHER, \
    Authorization, Kurrent-LongPoll, Kurrent-ExpectedVersion, Kurrent-EventId, Kurrent-EventType, Kurrent-RequireLeader, \
    Kurrent-HardDelete, Kurrent-ResolveLinkTos, ES-LongPoll, ES-ExpectedVersion, ES-EventId, ES-EventType, ES-RequireMaster, \
    ES-RequireLeader, ES-HardDelete, ES-ResolveLinkTos";

/// Builds a response with the headers that the server always sends.
pub(super) fn build_response(
    version: &Version,
    status: StatusCode,
    methods: Option<&'static str>,
    content_type: Option<&'static str>,
    body: impl Into<Body>,
) -> Response {
    let (allowed_headers, exposed_headers) = if version.at_least(25, 0) {
        (NEWER_ALLOWED_HEADERS, "Location, Kurrent-Position, Kurrent-CurrentVersion, ES-Position, ES-CurrentVersion, ")
    } else {
        (ALLOWED_HEADERS, "Location, ES-Position, ES-CurrentVersion")
    };

    let mut response = (status, body.into()).into_response();
    let headers = response.headers_mut();
    headers.remove(CONTENT_TYPE);

    let mut put = |name: &'static str, value: &'static str| {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value))
    };
    put("access-control-allow-headers", allowed_headers);
    put("access-control-allow-origin", "*");
    put("access-control-expose-headers", exposed_headers);
    if let Some(methods) = methods {
        put("access-control-allow-methods", methods);
    }
    if let Some(content_type) = content_type {
        put("content-type", content_type);
    }
    response
}

pub(super) fn other_method(node: &Node, method: &Method, methods: &'static str) -> Response {
    let status = if method == Method::OPTIONS { StatusCode::OK } else { StatusCode::METHOD_NOT_ALLOWED };
    build_response(&node.version, status, Some(methods), None, Body::empty())
}

/// Builds the server's 404 response.
pub(super) fn not_found(version: &Version) -> Response {
    if version.at_least(25, 0) {
        return StatusCode::NOT_FOUND.into_response();
    }
    build_response(version, StatusCode::NOT_FOUND, None, None, Body::empty())
}

/// Returns whether a request with these headers is a gRPC call.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|content_type| content_type.as_bytes().starts_with(b"application/grpc"))
}
