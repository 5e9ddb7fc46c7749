//! Authentication and authorization in a secure cluster. The behaviour follows recordings of 23.10.5 and, where there
//! are none, the server's policy (`LegacyAuthorizationProviderFactory`).

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_LENGTH, SERVER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tonic::{Code, Status};

use super::accounts::Accounts;
use super::headers::not_found;
use super::node::{self, Node, Version};
use super::security::Hardening;
use super::status;
use esdb_rollout_sim::world::{Permission, StreamAccess, User};

/// The name of the stream that contains the whole log.
pub(super) const ALL: &str = "$all";

/// The identity of a request's sender.
#[derive(Clone, Debug)]
pub(super) enum Caller {
    /// Any caller in an insecure cluster. It has all permissions.
    System,
    /// No credentials.
    Anonymous,
    /// An authenticated user.
    User(Arc<User>),
}

impl Caller {
    /// Returns the caller that [`guard`] recorded. A request that bypassed it is anonymous.
    pub fn of(extensions: &tonic::Extensions) -> Caller {
        extensions.get::<Caller>().cloned().unwrap_or(Caller::Anonymous)
    }

    fn may_operate(&self) -> bool {
        match self {
            Caller::System => true,
            Caller::Anonymous => false,
            Caller::User(user) => user.may_operate(),
        }
    }

    fn is_admin(&self) -> bool {
        match self {
            Caller::System => true,
            Caller::Anonymous => false,
            Caller::User(user) => user.is_admin(),
        }
    }

    fn is_known(&self) -> bool {
        match self {
            Caller::System | Caller::User(_) => true,
            Caller::Anonymous => false,
        }
    }
}

/// The access level that a request requires.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Access {
    /// None. Credentials are not even checked.
    Nothing,
    /// Credentials are optional, but must be valid if present.
    Anyone,
    /// Any authenticated user.
    Known,
    /// A member of `$ops` or `$admins`.
    Operator,
    /// A member of `$admins`.
    Admin,
    /// A permission on a stream.
    Stream(Permission, String),
    /// Like [`Self::Operator`], but enforced by the projection manager, which returns a different error.
    ProjectionOwner,
}

impl Node {
    /// Fails unless the caller has this permission on the stream.
    pub(super) fn authorize(&self, caller: &Caller, permission: Permission, stream: &str) -> Result<(), Status> {
        if self.may(caller, permission, stream) { Ok(()) } else { Err(status::access_denied()) }
    }

    /// Returns whether the caller has this permission on the stream.
    pub(super) fn may(&self, caller: &Caller, permission: Permission, stream: &str) -> bool {
        match caller {
            Caller::System => true,
            Caller::Anonymous => false,
            Caller::User(user) => {
                let policies_by_default = self.security.as_ref().is_some_and(|security| security.policies_by_default);
                self.world.with(|world| {
                    StreamAccess { world, n: self.n, policies_by_default }.allows(user, permission, stream)
                })
            }
        }
    }

    /// Returns whether only the leader may handle a write. This is always so at a read-only replica of a secure
    /// cluster, because a replica forwards only writes made as the system user.
    pub(super) fn write_requires_leader(&self, metadata: &tonic::metadata::MetadataMap) -> bool {
        node::requires_leader(metadata) || (self.security.is_some() && self.is_read_only_replica())
    }
}

/// Middleware that authenticates and authorizes a request, and records the caller in its extensions.
pub(super) async fn guard(State(node): State<Node>, mut request: Request, next: Next) -> Response {
    let Some(security) = node.security.as_deref() else {
        request.extensions_mut().insert(Caller::System);
        return next.run(request).await;
    };

    // The router goes by the path, whatever the content type is.
    let is_grpc = request.uri().path().starts_with("/event_store.");
    if !is_grpc && is_disabled(security.hardening, request.uri().path()) {
        return not_found(&node.version);
    }

    let access = required_access(&node.version, security.hardening, &request, is_grpc);
    if access == Access::Nothing {
        request.extensions_mut().insert(Caller::Anonymous);
        return next.run(request).await;
    }

    let Some(caller) = authenticate(&node.accounts, request.headers()) else {
        return if is_grpc { grpc_error(Status::unauthenticated("Unauthenticated")) } else { unauthorized(true) };
    };
    if !has_access(&node, &caller, &access) {
        return denial(&caller, &access, is_grpc);
    }

    request.extensions_mut().insert(caller);
    next.run(request).await
}

fn required_access(version: &Version, hardening: Hardening, request: &Request, is_grpc: bool) -> Access {
    let path = request.uri().path();
    let is_gossip = matches!(path, "/gossip" | "/event_store.client.gossip.Gossip/Read");
    if is_gossip && hardening.gossip_for_users_alone {
        Access::Known
    } else if is_grpc {
        grpc_access(path)
    } else {
        http_access(version, request.method(), path)
    }
}

fn has_access(node: &Node, caller: &Caller, access: &Access) -> bool {
    match access {
        Access::Nothing | Access::Anyone => true,
        Access::Known => caller.is_known(),
        Access::Operator | Access::ProjectionOwner => caller.may_operate(),
        Access::Admin => caller.is_admin(),
        Access::Stream(permission, stream) => node.may(caller, *permission, stream),
    }
}

/// Builds the response for a caller who lacks the required access.
fn denial(caller: &Caller, access: &Access, is_grpc: bool) -> Response {
    if *access == Access::ProjectionOwner && caller.is_known() {
        let text = "Envelope callback expected Updated, received NotAuthorized instead";
        grpc_error(Status::new(Code::Unknown, text))
    } else if is_grpc {
        grpc_error(status::access_denied())
    } else {
        unauthorized(false)
    }
}

/// Returns whether the hardening options disable this path for all callers.
fn is_disabled(hardening: Hardening, path: &str) -> bool {
    (hardening.no_admin_page && path.starts_with("/admin/")) || (hardening.no_gossip_on_http && path == "/gossip")
}

/// Returns the caller, or `None` if the credentials are invalid.
fn authenticate(accounts: &Accounts, headers: &HeaderMap) -> Option<Caller> {
    let Some(authorization) = headers.get(AUTHORIZATION) else { return Some(Caller::Anonymous) };
    let authorization = authorization.to_str().ok()?;
    let (scheme, encoded) = authorization.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }

    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let credentials = String::from_utf8(decoded).ok()?;
    let (name, password) = credentials.split_once(':')?;

    let user = accounts.find(name).filter(|user| user.password == password)?;
    Some(Caller::User(user))
}

/// Returns the access level that an HTTP request requires.
fn http_access(version: &Version, method: &Method, path: &str) -> Access {
    let mut parts = path.split('/').skip(1);
    match (parts.next().unwrap_or_default(), parts.next()) {
        ("health", _) => Access::Nothing,
        _ if method == Method::OPTIONS => Access::Anyone,
        ("info", Some("options")) | ("admin", _) => Access::Operator,
        ("stats", _) if version.at_least(23, 0) => Access::Known,
        ("" | "gossip" | "info" | "ping" | "web" | "stats" | "projections", _) => Access::Anyone,
        ("streams", Some(stream)) => {
            let stream = percent_encoding::percent_decode_str(stream).decode_utf8_lossy().into_owned();
            let stream = if parts.next() == Some("metadata") { format!("$${stream}") } else { stream };
            let permission = match *method {
                Method::GET | Method::HEAD => Permission::Read,
                Method::DELETE => Permission::Delete,
                _ => Permission::Write,
            };
            Access::Stream(permission, stream)
        }
        // Over HTTP, a user's own name gives no access: the server does not pass it to its policy.
        ("users", Some("$current" | "%24current")) if method == Method::GET => Access::Known,
        ("users", _) => Access::Admin,
        _ => Access::Known,
    }
}

/// Returns the access level that a gRPC call requires. The Streams service checks stream permissions itself.
fn grpc_access(path: &str) -> Access {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
    match (service.strip_prefix("event_store.client.").unwrap_or(service), method) {
        ("gossip.Gossip" | "server_features.ServerFeatures" | "streams.Streams" | "monitoring.Monitoring", _) => {
            Access::Anyone
        }
        ("operations.Operations", _) => Access::Operator,
        ("projections.Projections", "State" | "Result" | "Statistics") => Access::Known,
        ("projections.Projections", "Delete" | "RestartSubsystem") => Access::Operator,
        ("projections.Projections", _) => Access::ProjectionOwner,
        ("persistent_subscriptions.PersistentSubscriptions", "Read" | "GetInfo" | "List") => Access::Known,
        ("persistent_subscriptions.PersistentSubscriptions", _) => Access::Operator,
        ("users.Users", "Details" | "ChangePassword") => Access::Known,
        ("users.Users", _) => Access::Admin,
        _ => Access::Known,
    }
}

fn grpc_error(status: Status) -> Response {
    status.into_http().map(Body::new)
}

/// Builds a 401 response. It has a challenge only for wrong credentials, not for missing credentials or permissions.
fn unauthorized(has_wrong_credentials: bool) -> Response {
    let mut response = (StatusCode::UNAUTHORIZED, Body::empty()).into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    headers.insert(SERVER, HeaderValue::from_static("Kestrel"));
    if has_wrong_credentials {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("X-Basic realm=\"ESDB\""));
    }
    response
}
