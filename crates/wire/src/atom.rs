//! The AtomPub API, which lets `curl` append to and read streams over plain HTTP.
//!
//! As on a real server, it is disabled by default. Only the JSON formats are implemented; a request for XML fails with
//! an explanation.

mod event;
mod feed;
mod json;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, HOST, IF_NONE_MATCH, LOCATION, VARY};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use axum::response::Response;
use axum::routing::{delete, get, post};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use uuid::Uuid;

use super::headers::{build_response, other_method};
use super::node::{MAX_APPEND_SIZE, Node};
use esdb_rollout_sim::model::{ExpectedRevision, NotHandled, ProposedEvent, Write, WriteOutcome};

/// The characters that `Uri.EscapeDataString` escapes.
pub(super) const NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The event type of stream metadata.
const METADATA: &str = "$metadata";
const TEXT: &str = "text/plain; charset=utf-8";
const STREAM: &str = "POST, DELETE, GET, OPTIONS";
const PAGE: &str = "GET, OPTIONS";
const ALL_PAGE: &str = "GET, GET, OPTIONS";
const INCOMING: &str = "POST, OPTIONS";
const OF_METADATA: &str = "POST, GET, OPTIONS";
/// The `Cache-Control` value of responses that must not be cached.
const NO_CACHE: &str = "max-age=0, no-cache, must-revalidate";
/// The `Cache-Control` value of immutable responses, which may be cached for a year.
const IMMUTABLE: &str = "max-age=31536000, private";

/// The routes below `/streams`.
pub(super) fn router() -> Router<Node> {
    let others = |methods: &'static str| {
        move |State(node): State<Node>, method: Method| async move { other_method(&node, &method, methods) }
    };
    let stream = post(append).merge(delete(remove)).merge(get(feed::head));
    Router::new()
        .route("/streams/{stream}", stream.fallback(others(STREAM)))
        .route("/streams/{stream}/incoming/{id}", post(append_incoming).fallback(others(INCOMING)))
        .route("/streams/{stream}/metadata", post(append_metadata).get(event::metadata).fallback(others(OF_METADATA)))
        .route("/streams/{stream}/{event}", get(event::event).fallback(others(PAGE)))
        .route("/streams/{stream}/{event}/{count}", get(feed::backward).fallback(others(PAGE)))
        .route("/streams/{stream}/{event}/backward/{count}", get(feed::backward).fallback(others(PAGE)))
        .route("/streams/{stream}/{event}/forward/{count}", get(feed::forward).fallback(others(PAGE)))
}

/// An error or redirect response.
enum Rejection {
    /// 400 with a message.
    Bad(String),
    /// A status without a body.
    Plain(StatusCode),
    /// A redirect to another node or URL.
    Redirect(StatusCode, String),
    /// A failed expected-version check, with the stream's current version (−1 if it has no events).
    WrongVersion(i64),
    /// A feature that the simulator does not implement.
    NotSimulated(StatusCode, &'static str),
}

/// The request context that the handlers share.
struct RequestContext {
    node: Node,
    headers: HeaderMap,
    uri: Uri,
    /// The value of `Access-Control-Allow-Methods` for this route.
    methods: &'static str,
}

impl RequestContext {
    /// Returns the header `ES-{name}`. From 25.0, `Kurrent-{name}` takes precedence.
    fn header(&self, name: &str) -> Option<&str> {
        let kurrent_value =
            if self.node.version.at_least(25, 0) { self.headers.get(format!("kurrent-{name}")) } else { None };
        let value = kurrent_value.or_else(|| self.headers.get(format!("es-{name}")))?;
        value.to_str().ok().filter(|text| !text.is_empty())
    }

    fn prefix(&self) -> &'static str {
        if self.node.version.at_least(25, 0) { "Kurrent" } else { "ES" }
    }

    fn malformed(&self, name: &str) -> Rejection {
        Rejection::Bad(format!("{}-{name} header in wrong format.", self.prefix()))
    }

    /// Parses a boolean header.
    fn flag(&self, name: &str, default: bool) -> Result<bool, Rejection> {
        match self.header(&name.to_ascii_lowercase()) {
            None => Ok(default),
            Some(v) if v.eq_ignore_ascii_case("true") => Ok(true),
            Some(v) if v.eq_ignore_ascii_case("false") => Ok(false),
            Some(_) => Err(self.malformed(name)),
        }
    }

    fn requires_leader(&self) -> Result<bool, Rejection> {
        let requires_leader = self.flag("RequireLeader", false)?;
        let requires_master =
            self.headers.get("es-requiremaster").is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"));
        Ok(requires_leader || requires_master)
    }

    fn event_id(&self) -> Result<Option<Uuid>, Rejection> {
        let Some(id) = self.header("eventid") else { return Ok(None) };
        Uuid::parse_str(id).map(Some).map_err(|_| self.malformed("EventId"))
    }

    fn expected(&self) -> Result<ExpectedRevision, Rejection> {
        let Some(given) = self.header("expectedversion") else { return Ok(ExpectedRevision::Any) };
        match given.parse::<i64>() {
            Ok(-1) => Ok(ExpectedRevision::NoStream),
            Ok(-2) => Ok(ExpectedRevision::Any),
            Ok(-4) => Ok(ExpectedRevision::StreamExists),
            Ok(n) => u64::try_from(n).map(ExpectedRevision::Exact).map_err(|_| self.malformed("ExpectedVersion")),
            Err(_) => Err(self.malformed("ExpectedVersion")),
        }
    }

    fn scheme(&self) -> &'static str {
        if self.node.uses_tls() { "https" } else { "http" }
    }

    /// Returns the base URL, `http://host:port`, as the client specified it.
    fn base(&self) -> String {
        let scheme = self.scheme();
        let host = if let Some(host) = self.headers.get(HOST).and_then(|host| host.to_str().ok()) {
            host.to_owned()
        } else if let Some(authority) = self.uri.authority() {
            authority.to_string()
        } else {
            self.node.world.with(|w| w.address(self.node.n).to_string())
        };
        format!("{scheme}://{host}")
    }

    fn stream_url(&self, stream: &str) -> String {
        format!("{}/streams/{}", self.base(), utf8_percent_encode(stream, NAME))
    }

    /// Returns the response of a node that cannot handle the request.
    fn not_handled(&self, why: NotHandled) -> Rejection {
        match why {
            NotHandled::NotReady => Rejection::Plain(StatusCode::SERVICE_UNAVAILABLE),
            NotHandled::NoLeaderInfo => Rejection::Plain(StatusCode::INTERNAL_SERVER_ERROR),
            NotHandled::NotLeader(leader) => {
                let scheme = self.scheme();
                let path = self.uri.path_and_query().map_or("/", |path| path.as_str());
                Rejection::Redirect(StatusCode::TEMPORARY_REDIRECT, format!("{scheme}://{leader}{path}"))
            }
        }
    }

    fn reject(&self, rejection: Rejection) -> Response {
        let respond = |status, content_type, body: String| {
            build_response(&self.node.version, status, Some(self.methods), Some(content_type), body)
        };
        match rejection {
            Rejection::Bad(message) => respond(StatusCode::BAD_REQUEST, "text/plain", message),
            Rejection::Plain(status) => respond(status, TEXT, String::new()),
            Rejection::NotSimulated(status, message) => respond(status, TEXT, message.to_owned()),
            Rejection::Redirect(status, location) => {
                let mut response = respond(status, TEXT, String::new());
                put(&mut response, LOCATION, &location);
                response
            }
            Rejection::WrongVersion(current) => {
                let mut response = respond(StatusCode::BAD_REQUEST, TEXT, String::new());
                put(&mut response, HeaderName::from_static("es-currentversion"), &current.to_string());
                if self.node.version.at_least(25, 0) {
                    put(&mut response, HeaderName::from_static("kurrent-currentversion"), &current.to_string());
                }
                response
            }
        }
    }

    /// Returns 200 with a JSON body, or 304 if `tag` matches the client's ETag.
    fn found(&self, content_type: &'static str, tag: Option<String>, cache: &str, body: String) -> Response {
        let client_tag = self.headers.get(IF_NONE_MATCH).and_then(|tag| tag.to_str().ok());
        if tag.is_some() && tag.as_deref() == client_tag {
            return self.empty_response(StatusCode::NOT_MODIFIED);
        }

        let mut response =
            build_response(&self.node.version, StatusCode::OK, Some(self.methods), Some(content_type), body);
        put(&mut response, CACHE_CONTROL, cache);
        put(&mut response, VARY, "Accept");
        if let Some(tag) = tag {
            put(&mut response, ETAG, &tag);
        }
        response
    }

    fn empty_response(&self, status: StatusCode) -> Response {
        build_response(&self.node.version, status, Some(self.methods), Some(TEXT), Body::empty())
    }

    fn respond(&self, outcome: Result<Response, Rejection>) -> Response {
        outcome.unwrap_or_else(|rejection| self.reject(rejection))
    }
}

/// Sets a header to a value derived from the request. An invalid value is logged and omitted.
fn put(response: &mut Response, name: HeaderName, value: &str) {
    match HeaderValue::from_str(value) {
        Ok(value) => {
            response.headers_mut().insert(name, value);
        }
        Err(error) => tracing::warn!(%error, %name, "omitting an invalid response header"),
    }
}

/// Returns the media type in a header, without its parameters.
fn media_type(header: Option<&HeaderValue>) -> Option<String> {
    let text = header?.to_str().ok()?;
    Some(text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase())
}

async fn append(
    State(node): State<Node>,
    Path(stream): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let context = RequestContext { node, headers, uri, methods: STREAM };
    let outcome = match context.event_id() {
        Ok(id) => write(&context, &stream, id, None, &body).await,
        Err(rejection) => Err(rejection),
    };
    context.respond(outcome)
}

async fn append_incoming(
    State(node): State<Node>,
    Path((stream, id)): Path<(String, String)>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let context = RequestContext { node, headers, uri, methods: INCOMING };
    let outcome = match Uuid::parse_str(&id) {
        Ok(id) => write(&context, &stream, Some(id), None, &body).await,
        Err(_) => Err(Rejection::Bad("Invalid request. Unable to parse guid".to_owned())),
    };
    context.respond(outcome)
}

async fn append_metadata(
    State(node): State<Node>,
    Path(stream): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let context = RequestContext { node, headers, uri, methods: OF_METADATA };
    let outcome = match context.event_id() {
        Ok(id) => write(&context, &format!("$${stream}"), id, Some(METADATA), &body).await,
        Err(rejection) => Err(rejection),
    };
    context.respond(outcome)
}

/// Appends the events of a request.
async fn write(
    context: &RequestContext,
    stream: &str,
    id: Option<Uuid>,
    event_type: Option<&str>,
    body: &Bytes,
) -> Result<Response, Rejection> {
    let events = proposed_events(context, stream, id, event_type, body)?;
    if events.is_empty() {
        return Err(Rejection::Bad("Write request body invalid.".to_owned()));
    }
    let size: usize = events.iter().map(|event| event.data.len() + event.metadata.len()).sum();
    if size > MAX_APPEND_SIZE as usize {
        return Err(Rejection::Plain(StatusCode::PAYLOAD_TOO_LARGE));
    }

    let count = events.len() as u64;
    let last = perform_write(context, stream, Write::Append(events)).await?;

    // `Location` points to the first event, including for a repeated append.
    let first = last.map_or(0, |last| (last + 1).saturating_sub(count));
    let mut response = context.empty_response(StatusCode::CREATED);
    put(&mut response, LOCATION, &format!("{}/{first}", context.stream_url(stream)));
    Ok(response)
}

/// Returns the events of a request. Depending on its media type, the body is a list of events or the data of one.
fn proposed_events(
    context: &RequestContext,
    stream: &str,
    id: Option<Uuid>,
    event_type: Option<&str>,
    body: &Bytes,
) -> Result<Vec<ProposedEvent>, Rejection> {
    let is_json = match media_type(context.headers.get(CONTENT_TYPE)).as_deref() {
        Some("application/vnd.eventstore.events+json") => return json::events(body).map_err(Rejection::Bad),
        Some("application/json") => true,
        Some("application/octet-stream") => false,
        _ => {
            return Err(Rejection::NotSimulated(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "the simulated nodes accept only application/json, application/octet-stream and application/vnd.eventstore.events+json",
            ));
        }
    };

    let Some(event_type) = event_type.or_else(|| context.header("eventtype")) else {
        let header = context.prefix();
        return Err(Rejection::Bad(format!(
            "Must include an event type with the request either in body or as {header}-EventType header."
        )));
    };
    // Without an event id, redirect to a URL that contains one, so that retries are idempotent.
    let Some(id) = id else { return Err(incoming(context, stream)) };

    Ok(vec![ProposedEvent {
        id,
        event_type: event_type.to_owned(),
        is_json,
        data: body.to_vec(),
        metadata: Vec::new(),
    }])
}

/// Redirects a request that has no event id to a URL with a generated one.
#[expect(clippy::disallowed_methods, reason = "the server generates an id for an event that has none")]
fn incoming(context: &RequestContext, stream: &str) -> Rejection {
    let at = format!("{}/incoming/{}", context.stream_url(stream), Uuid::new_v4());
    Rejection::Redirect(StatusCode::TEMPORARY_REDIRECT, at)
}

/// Performs a write and returns the revision of the last event.
async fn perform_write(context: &RequestContext, stream: &str, write: Write) -> Result<Option<u64>, Rejection> {
    let expected = context.expected()?;
    let requires_leader = context.requires_leader()?;

    let node = &context.node;
    let is_replica = node.is_read_only_replica();
    // A read-only replica forwards only writes made as the system user. Clients have that identity only in an insecure
    // cluster.
    let forwards = node.security.is_none() || !is_replica;

    match node.world.write(node.n, requires_leader || !forwards, stream, expected, write).await {
        WriteOutcome::Done { last_revision, .. } => Ok(last_revision),
        WriteOutcome::WrongExpectedVersion { current } => {
            Err(Rejection::WrongVersion(current.map_or(-1, |n| i64::try_from(n).unwrap_or(i64::MAX))))
        }
        WriteOutcome::StreamDeleted => Err(Rejection::Plain(StatusCode::GONE)),
        WriteOutcome::TooLarge => Err(Rejection::Plain(StatusCode::PAYLOAD_TOO_LARGE)),
        WriteOutcome::NotHandled(why) => Err(context.not_handled(why)),
        WriteOutcome::TimedOut(_) => Err(Rejection::Plain(StatusCode::INTERNAL_SERVER_ERROR)),
    }
}

async fn remove(State(node): State<Node>, Path(stream): Path<String>, uri: Uri, headers: HeaderMap) -> Response {
    let context = RequestContext { node, headers, uri, methods: STREAM };
    let outcome = delete_stream(&context, &stream).await;
    context.respond(outcome)
}

async fn delete_stream(context: &RequestContext, stream: &str) -> Result<Response, Rejection> {
    let is_hard_delete = context.flag("HardDelete", false)?;
    let write = if is_hard_delete { Write::Tombstone } else { Write::Delete };
    perform_write(context, stream, write).await?;
    Ok(context.empty_response(StatusCode::NO_CONTENT))
}

/// The response formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// `application/vnd.eventstore.atom+json`: feeds and entries.
    Atom,
    /// `application/json`: a feed, or only the payload of a single event.
    Json,
    /// The description document, which lists the formats. It is used if the client accepts any format or names none.
    Description,
}

impl Format {
    fn of(headers: &HeaderMap) -> Result<Format, Rejection> {
        let Some(accept) = headers.get(ACCEPT).and_then(|a| a.to_str().ok()) else { return Ok(Format::Description) };
        accept.split(',').find_map(Format::named).ok_or(Rejection::NotSimulated(
            StatusCode::NOT_ACCEPTABLE,
            "the simulated nodes respond only in application/json and application/vnd.eventstore.atom+json",
        ))
    }

    /// Returns the format that one entry of an `Accept` header names.
    fn named(entry: &str) -> Option<Format> {
        let entry = HeaderValue::from_str(entry).ok();
        match media_type(entry.as_ref()).as_deref() {
            Some("application/vnd.eventstore.atom+json") => Some(Format::Atom),
            Some("application/json" | "text/json") => Some(Format::Json),
            Some("application/vnd.eventstore.streamdesc+json" | "*/*") => Some(Format::Description),
            _ => None,
        }
    }

    fn content_type(self) -> &'static str {
        match self {
            Format::Atom => "application/vnd.eventstore.atom+json; charset=utf-8",
            Format::Json => "application/json; charset=utf-8",
            Format::Description => "application/vnd.eventstore.streamdesc+json; charset=utf-8",
        }
    }

    /// Returns the ETag for a revision or position in this format.
    fn tag(self, position: impl std::fmt::Display) -> String {
        // The real server uses a hash of the content type, which differs between processes.
        let kind = match self {
            Format::Atom => 1,
            Format::Json => 2,
            Format::Description => 3,
        };
        format!("\"{position};{kind}\"")
    }
}

#[derive(Deserialize)]
struct EmbedQuery {
    embed: Option<String>,
}
