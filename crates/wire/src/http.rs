//! The nodes' HTTP API: gossip, health, information and admin requests. The optional streams API is in `atom`.

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, VARY};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};
use tonic::Status;
use uuid::Uuid;

use super::headers::{build_response, is_grpc, not_found, other_method};
use super::node::{Node, Version};
use super::{accounts, atom, scavenge};
use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::license::License;

const GET: &str = "GET, OPTIONS";
const POST: &str = "POST, OPTIONS";
const JSON: &str = "application/json; charset=utf-8";
const XML: &str = "application/xml; charset=utf-8";
const NO_CACHE: &str = "max-age=0, no-cache, must-revalidate";
/// The client TCP port that nodes up to 23.10 announce.
const CLIENT_TCP_PORT: u16 = 1113;

/// Builds a node's HTTP routes. A gRPC call to an unknown service gets a gRPC error rather than a 404.
pub(super) fn router(node: Node) -> Router {
    let allow = |methods: &'static str| {
        move |State(node): State<Node>, method: Method| async move { other_method(&node, &method, methods) }
    };
    let streams = if node.atom_pub { atom::router() } else { Router::new() };
    streams
        .route("/health/live", get(live).fallback(no_method))
        .route("/gossip", get(gossip).fallback(allow(GET)))
        .route("/info", get(info).fallback(allow(GET)))
        .route("/info/options", get(options).fallback(allow(GET)))
        .route("/license", get(license).fallback(no_method))
        .route("/metrics", get(metrics).fallback(no_method))
        .route("/ping", get(ping).fallback(allow(GET)))
        .route("/stats", get(statistics).fallback(allow(GET)))
        .route("/stats/replication", get(replication).fallback(allow("GET, GET, OPTIONS")))
        .route("/subscriptions", get(subscriptions).fallback(allow(GET)))
        .merge(accounts::router())
        .route("/admin/node/priority/{priority}", post(priority).fallback(allow(POST)))
        .route("/admin/node/resign", post(resign).fallback(allow(POST)))
        .merge(scavenge::router())
        .route("/admin/shutdown", post(shutdown).fallback(allow(POST)))
        .fallback(unknown_route)
        .with_state(node)
        .layer(axum::middleware::map_response(server_name))
}

/// Lists the persistent subscription groups, with only their names and connections.
async fn subscriptions(State(node): State<Node>) -> Response {
    match node.world.with(|w| w.subscription_groups()) {
        Ok(groups) => {
            let groups: Vec<_> =
                groups.into_iter().map(|(name, connections)| subscription_group(&name, connections)).collect();
            json(&node.version, GET, None, &groups)
        }
        Err(status) => {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE);
            build_response(&node.version, status, Some(GET), Some(JSON), "[]".to_owned())
        }
    }
}

/// Describes a group whose name is `stream::group`.
fn subscription_group(name: &str, connections: u32) -> serde_json::Value {
    let (stream, group) = name.rsplit_once("::").unwrap_or_default();
    serde_json::json!({ "eventStreamId": stream, "groupName": group, "connectionCount": connections })
}

async fn server_name(mut response: Response) -> Response {
    response.headers_mut().entry(axum::http::header::SERVER).or_insert(HeaderValue::from_static("Kestrel"));
    response
}

fn json(version: &Version, methods: &'static str, cache: Option<&'static str>, body: &impl Serialize) -> Response {
    let text = match serde_json::to_string_pretty(body) {
        Ok(text) => text,
        Err(error) => {
            return build_response(
                version,
                StatusCode::INTERNAL_SERVER_ERROR,
                Some(methods),
                Some("text/plain"),
                error.to_string(),
            );
        }
    };

    let mut response = build_response(version, StatusCode::OK, Some(methods), Some(JSON), text);
    if let Some(cache) = cache {
        set_cache_headers(&mut response, cache);
    }
    response
}

fn set_cache_headers(response: &mut Response, cache: &'static str) {
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(cache));
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
}

async fn no_method() -> StatusCode {
    StatusCode::METHOD_NOT_ALLOWED
}

async fn unknown_route(State(node): State<Node>, uri: Uri, headers: HeaderMap) -> Response {
    if is_grpc(&headers) {
        let method = uri.path().trim_start_matches('/');
        let message = format!(
            "the simulated cluster does not implement {method}; it serves Streams, Gossip, ServerFeatures, and parts of Operations and Projections"
        );
        return Status::unimplemented(message).into_http().map(Body::new);
    }
    not_found(&node.version)
}

#[derive(Deserialize)]
struct LiveQuery {
    #[serde(rename = "liveCode")]
    live_code: Option<String>,
}

async fn live(State(node): State<Node>, Query(query): Query<LiveQuery>) -> StatusCode {
    if !node.world.with(|w| w.live(node.n)) {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    if !node.version.at_least(24, 10) {
        return StatusCode::NO_CONTENT;
    }

    let requested = query.live_code.and_then(|code| code.parse().ok());
    requested.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::NO_CONTENT)
}

/// The response of `/gossip`. The fields are in the same order as on the real server.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Gossip {
    members: Vec<Member>,
    server_ip: String,
    server_port: u16,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    instance_id: Uuid,
    time_stamp: String,
    state: NodeState,
    is_alive: bool,
    internal_tcp_ip: String,
    internal_tcp_port: u16,
    internal_secure_tcp_port: u16,
    external_tcp_ip: String,
    external_tcp_port: u16,
    external_secure_tcp_port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    internal_http_end_point_ip: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    internal_http_end_point_port: Option<u16>,
    http_end_point_ip: String,
    http_end_point_port: u16,
    last_commit_position: i64,
    writer_checkpoint: i64,
    chaser_checkpoint: i64,
    epoch_position: i64,
    epoch_number: i32,
    epoch_id: Uuid,
    node_priority: i32,
    is_read_only_replica: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    es_version: Option<String>,
}

impl Member {
    fn of(node: &Node, entry: MemberEntry) -> Member {
        let Address { host, port } = entry.address;
        let is_24_10_or_later = node.version.at_least(24, 10);
        let client_port = if is_24_10_or_later { 0 } else { CLIENT_TCP_PORT };

        // Each port is advertised as either plain or secure, and the other field is 0.
        let plain_and_secure = |port: u16| if node.uses_tls() { (0, port) } else { (port, 0) };
        let (internal_tcp_port, internal_secure_tcp_port) = plain_and_secure(entry.replication.port);
        let (external_tcp_port, external_secure_tcp_port) = plain_and_secure(client_port);

        Member {
            instance_id: entry.process.0,
            time_stamp: entry.time_stamp,
            state: entry.state,
            is_alive: entry.is_alive,
            internal_http_end_point_ip: is_24_10_or_later.then(|| entry.replication.host.clone()),
            internal_tcp_ip: entry.replication.host,
            internal_tcp_port,
            internal_secure_tcp_port,
            external_tcp_ip: host.clone(),
            external_tcp_port,
            external_secure_tcp_port,
            internal_http_end_point_port: is_24_10_or_later.then_some(port),
            http_end_point_ip: host,
            http_end_point_port: port,
            last_commit_position: entry.last_commit,
            writer_checkpoint: entry.writer,
            chaser_checkpoint: entry.chaser,
            epoch_position: entry.epoch_position,
            epoch_number: entry.epoch,
            epoch_id: entry.epoch_id,
            node_priority: entry.priority,
            is_read_only_replica: entry.is_read_only_replica,
            es_version: entry.version,
        }
    }

    /// Returns the names and values of the member's XML elements.
    fn elements(&self) -> Vec<(&'static str, String)> {
        let all = [
            ("InstanceId", Some(self.instance_id.to_string())),
            ("TimeStamp", Some(self.time_stamp.to_string())),
            ("State", Some(self.state.to_string())),
            ("IsAlive", Some(self.is_alive.to_string())),
            ("InternalTcpIp", Some(self.internal_tcp_ip.to_string())),
            ("InternalTcpPort", Some(self.internal_tcp_port.to_string())),
            ("InternalSecureTcpPort", Some(self.internal_secure_tcp_port.to_string())),
            ("ExternalTcpIp", Some(self.external_tcp_ip.to_string())),
            ("ExternalTcpPort", Some(self.external_tcp_port.to_string())),
            ("ExternalSecureTcpPort", Some(self.external_secure_tcp_port.to_string())),
            ("InternalHttpEndPointIp", self.internal_http_end_point_ip.as_ref().map(ToString::to_string)),
            ("InternalHttpEndPointPort", self.internal_http_end_point_port.as_ref().map(ToString::to_string)),
            ("HttpEndPointIp", Some(self.http_end_point_ip.to_string())),
            ("HttpEndPointPort", Some(self.http_end_point_port.to_string())),
            ("LastCommitPosition", Some(self.last_commit_position.to_string())),
            ("WriterCheckpoint", Some(self.writer_checkpoint.to_string())),
            ("ChaserCheckpoint", Some(self.chaser_checkpoint.to_string())),
            ("EpochPosition", Some(self.epoch_position.to_string())),
            ("EpochNumber", Some(self.epoch_number.to_string())),
            ("EpochId", Some(self.epoch_id.to_string())),
            ("NodePriority", Some(self.node_priority.to_string())),
            ("IsReadOnlyReplica", Some(self.is_read_only_replica.to_string())),
            ("ESVersion", self.es_version.as_ref().map(ToString::to_string)),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

/// Renders a gossip response for a client that accepts only XML.
fn gossip_xml(gossip: &Gossip) -> String {
    let mut xml = "<?xml version=\"1.0\" encoding=\"utf-8\"?><ClientClusterInfo \
                   xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" \
                   xmlns:xsd=\"http://www.w3.org/2001/XMLSchema\"><Members>"
        .to_owned();
    for member in &gossip.members {
        let elements = member.elements().into_iter();
        let elements: String = elements.map(|(name, value)| format!("<{name}>{}</{name}>", escaped(&value))).collect();
        xml.push_str(&format!("<ClientMemberInfo>{elements}</ClientMemberInfo>"));
    }
    let Gossip { server_ip, server_port, .. } = gossip;
    let server = escaped(server_ip);
    xml + &format!("</Members><ServerIp>{server}</ServerIp><ServerPort>{server_port}</ServerPort></ClientClusterInfo>")
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

async fn gossip(State(node): State<Node>, headers: HeaderMap) -> Response {
    let view = node.world.with(|w| w.view(node.n));
    let body = Gossip {
        members: view.members.into_iter().map(|m| Member::of(&node, m)).collect(),
        server_ip: view.server.host,
        server_port: view.server.port,
    };

    let xml_type = match headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()) {
        Some("application/xml") => XML,
        Some("text/xml") => "text/xml; charset=utf-8",
        _ => return json(&node.version, GET, Some(NO_CACHE), &body),
    };
    let mut response = build_response(&node.version, StatusCode::OK, Some(GET), Some(xml_type), gossip_xml(&body));
    set_cache_headers(&mut response, NO_CACHE);
    response
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Info {
    #[serde(skip_serializing_if = "Option::is_none")]
    db_version: Option<String>,
    es_version: String,
    state: String,
    features: Features,
    authentication: Authentication,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Features {
    projections: bool,
    user_management: bool,
    atom_pub: bool,
}

#[derive(Serialize)]
struct Authentication {
    r#type: &'static str,
    properties: Option<[(); 0]>,
}

async fn info(State(node): State<Node>) -> Response {
    let body = Info {
        db_version: node.version.at_least(25, 0).then(|| node.version.text.clone()),
        es_version: node.version.text.clone(),
        state: node.world.with(|w| w.own_state(node.n)).to_string().to_lowercase(),
        features: Features { projections: true, user_management: false, atom_pub: node.atom_pub },
        authentication: Authentication {
            r#type: if node.security.is_some() { "internal" } else { "insecure" },
            properties: node.version.at_least(24, 10).then_some([]),
        },
    };
    json(&node.version, GET, None, &body)
}

/// An option of the server, as `/info/options` lists it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServerOption {
    name: &'static str,
    description: &'static str,
    group: &'static str,
    allowed_values: Option<&'static str>,
    value: String,
    configuration_source: &'static str,
    deprecation_message: Option<&'static str>,
}

async fn options(State(node): State<Node>) -> Response {
    if node.world.with(|w| w.shape().hides_options) {
        return StatusCode::NOT_FOUND.into_response();
    }

    let (voters, is_replica, address) = node.world.with(|w| {
        let voters = w.config().voters;
        (voters, node.n >= voters, w.config().addresses[node.n].clone())
    });
    let is_in_memory = node.world.with(|w| w.is_in_memory(node.n));
    let is_archiver = node.world.with(|w| w.is_archiver(node.n));

    let option = |name, group, description, value: String| ServerOption {
        name,
        description,
        group,
        allowed_values: None,
        value,
        configuration_source: "Command Line",
        deprecation_message: None,
    };
    let mut body = vec![
        option("ClusterSize", "Cluster", "The number of nodes in the cluster.", voters.to_string()),
        option("ReadOnlyReplica", "Cluster", "Sets this node as a read only replica.", is_replica.to_string()),
        option("NodePriority", "Cluster", "The node priority used during leader election.", "0".to_owned()),
        option("MemDb", "Database", "Keep everything in memory.", is_in_memory.to_string()),
        option("NodeIp", "Interface", "The IP Address for the node.", address.host),
        option("NodePort", "Interface", "The Port to run the HTTP server on.", address.port.to_string()),
        option(
            "Insecure",
            "Application",
            "Disable Authentication, Authorization and TLS on all TCP/HTTP interfaces.",
            node.security.is_none().to_string(),
        ),
    ];
    // Servers before 25.0 lack this option.
    if is_archiver {
        body.push(option("Archiver", "Cluster", "Sets this node as an Archiver node.", "True".into()));
    }
    if node.world.with(|w| w.is_data_plane_node(node.n)) {
        body.push(option("IsDataPlaneNode", "Cluster", "Lets the Kontrol Plane appoint the leader.", "True".into()));
    }
    json(&node.version, GET, None, &body)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Ping {
    text: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    msg_type_id: Option<u32>,
    label: &'static str,
}

async fn ping(State(node): State<Node>) -> Response {
    let msg_type_id = if node.version.at_least(25, 0) { None } else { Some(123) };
    json(&node.version, GET, None, &Ping { text: "Ping request successfully handled", msg_type_id, label: "Http" })
}

/// The subset of the server's `/stats` response that `esdb-rollout` reads.
#[derive(Serialize)]
struct Statistics {
    #[serde(rename = "proc")]
    process: Process,
    sys: serde_json::Value,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Process {
    start_time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    mem: Option<u64>,
}

/// Returns the node's process and system statistics.
async fn statistics(State(node): State<Node>) -> Response {
    let (started, disk, usage) =
        node.world.with(|w| (w.process_start(node.n), w.disk(node.n), w.usage(node.n).unwrap_or_default()));

    let mut sys = serde_json::json!({ "loadavg": { "1m": usage.recent_load, "15m": usage.load }, "totalMem": usage.total_memory });
    if let Some(disk) = disk {
        let used = disk.total - disk.available;
        let percent = used * 100 / disk.total;
        let disk_usage: serde_json::Value =
            if node.version.at_least(24, 10) { percent.into() } else { format!("{percent}%").into() };
        let drive: serde_json::Value = serde_json::json!({
            "availableBytes": disk.available, "totalBytes": disk.total, "usage": disk_usage, "usedBytes": used
        });
        // The server nests its statistics by splitting their keys at hyphens, including those of the mount point.
        sys["drive"] = disk.mount.rsplit('-').fold(drive, |nested, part| serde_json::json!({ part: nested }));
    }

    let process = Process { start_time: format!("{started:.7}"), mem: usage.process_memory };
    json(&node.version, GET, Some("max-age=1, public"), &Statistics { process, sys })
}

/// Returns a summary of the node's license, or 404 if it has none.
async fn license(State(node): State<Node>) -> Response {
    let is_valid = match node.world.with(|w| w.license(node.n)) {
        License::Absent => return not_found(&node.version),
        License::Temporary => "false",
        License::Validated => "true",
    };
    let summary = serde_json::json!({ "licenseId": "simulated", "isExpired": "false", "isValid": is_valid });
    json(&node.version, GET, None, &summary)
}

/// Returns the only series that are simulated: the counts of gossip calls between the node and its peers.
async fn metrics(State(node): State<Node>) -> Response {
    let counts = match node.world.with(|w| w.gossip_counts(node.n)) {
        Ok(counts) => counts,
        Err(404) => return not_found(&node.version),
        Err(_) => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    };

    let (prefix, scope) = if node.version.at_least(25, 0) {
        ("kurrentdb", r#"otel_scope_name="KurrentDB.Core",otel_scope_version="1.0.0","#)
    } else {
        ("eventstore", "")
    };
    let series = [
        ("latency", "push-to-peer", "successful", counts.succeeded),
        ("latency", "push-to-peer", "failed", counts.failed),
        ("processing_duration", "push-from-peer", "successful", counts.accepted),
    ];

    let mut body = String::new();
    for (name, activity, status, count) in series {
        if count > 0 {
            let labels = format!(r#"{scope}activity="{activity}",status="{status}""#);
            body += &format!("{prefix}_gossip_{name}_seconds_count{{{labels}}} {count}\n");
        }
    }
    build_response(&node.version, StatusCode::OK, None, Some("text/plain; charset=utf-8; version=0.0.4"), body)
}

/// One replica, as the leader's `/stats/replication` lists it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Replica {
    subscription_id: Uuid,
    connection_id: Uuid,
    subscription_endpoint: String,
    total_bytes_sent: u64,
    total_bytes_received: u64,
    pending_send_bytes: u64,
    pending_received_bytes: u64,
    send_queue_size: u64,
}

async fn replication(State(node): State<Node>) -> Response {
    let replicas: Vec<_> = node
        .world
        .with(|w| w.replication(node.n))
        .into_iter()
        .map(|r| Replica {
            subscription_id: r.subscription,
            connection_id: Uuid::new_v5(&r.subscription, b"connection"),
            subscription_endpoint: format!("Unspecified/{}", r.endpoint),
            total_bytes_sent: r.total_bytes_sent,
            total_bytes_received: 0,
            pending_send_bytes: 0,
            pending_received_bytes: 0,
            send_queue_size: 0,
        })
        .collect();
    json(&node.version, "GET, GET, OPTIONS", Some("max-age=1, public"), &replicas)
}

async fn priority(State(node): State<Node>, Path(priority): Path<String>) -> Response {
    match priority.parse() {
        Ok(priority) => {
            node.world.with(|w| w.set_priority(node.n, priority));
            build_response(&node.version, StatusCode::OK, Some(POST), None, Body::empty())
        }
        Err(_) => build_response(
            &node.version,
            StatusCode::BAD_REQUEST,
            Some(POST),
            Some("text/plain"),
            "nodePriority must be an integer.",
        ),
    }
}

async fn resign(State(node): State<Node>) -> Response {
    node.world.with(|w| w.resign(node.n));
    build_response(&node.version, StatusCode::OK, Some(POST), None, Body::empty())
}

async fn shutdown(State(node): State<Node>) -> Response {
    node.world.with(|w| w.shutdown(node.n));
    build_response(&node.version, StatusCode::OK, Some(POST), None, Body::empty())
}
