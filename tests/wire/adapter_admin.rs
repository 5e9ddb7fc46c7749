//! Tests of the node admin adapter over real HTTP, against a minimal stub server.
#![expect(clippy::disallowed_methods, reason = "a test measures how long a call took")]

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use axum::routing::any;
use esdb_rollout::domain::cluster::NodeState;
use esdb_rollout::domain::disk::Disk;
use esdb_rollout::domain::ids::Address;
use esdb_rollout::esdb::{AdminConfig, Credentials, EventStoreLog, HttpAdmin, StoreConfig};
use esdb_rollout::ports::{ClusterAdmin, EventLog, NodeError};
use esdb_rollout::sim::wire::{Certificates, Options, Security, serve_nodes};
use esdb_rollout::sim::world::{SimWorld, World};

/// A request that the stub received.
#[derive(Clone)]
struct Seen {
    method_and_path: String,
    authorization: Option<String>,
    body: Vec<u8>,
}

#[derive(Clone)]
struct Node {
    seen: Arc<Mutex<Vec<Seen>>>,
    answer: fn(&str) -> Response<Body>,
}

async fn handle(State(node): State<Node>, request: Request) -> Response<Body> {
    let method_and_path = format!("{} {}", request.method(), request.uri().path());
    let authorization = request.headers().get("authorization").map(|h| h.to_str().unwrap().to_owned());
    let body = axum::body::to_bytes(request.into_body(), 1 << 20).await.unwrap().to_vec();
    node.seen.lock().unwrap().push(Seen { method_and_path: method_and_path.clone(), authorization, body });
    (node.answer)(&method_and_path)
}

async fn serve(answer: fn(&str) -> Response<Body>) -> (Address, Arc<Mutex<Vec<Seen>>>) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let app = Router::new().fallback(any(handle)).with_state(Node { seen: seen.clone(), answer });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    (address, seen)
}

fn status(code: u16) -> Response<Body> {
    Response::builder().status(code).body(Body::empty()).unwrap()
}

fn json(text: &str) -> Response<Body> {
    let body = Body::from(text.to_owned());
    Response::builder().header("content-type", "application/json").body(body).unwrap()
}

/// Builds a trailers-only gRPC response, which has a status but no message.
fn grpc(code: u8, message: &str) -> Response<Body> {
    let builder =
        Response::builder().header("content-type", "application/grpc").header("grpc-status", code.to_string());
    builder.header("grpc-message", message).body(Body::empty()).unwrap()
}

/// Builds a gRPC response with an empty message and the status in the trailers.
fn grpc_with_trailers(code: u16) -> Response<Body> {
    use http_body_util::BodyExt;
    let mut trailers = axum::http::HeaderMap::new();
    trailers.insert("grpc-status", code.into());
    let body = http_body_util::Full::new(axum::body::Bytes::from_static(&[0; 5]));
    let body = body.with_trailers(async move { Some(Ok(trailers)) });
    Response::builder().header("content-type", "application/grpc").body(Body::new(body)).unwrap()
}

fn admin() -> HttpAdmin {
    let credentials = Some(Credentials::new("admin", "s3cret"));
    HttpAdmin::new(AdminConfig { tls: false, ca_file: None, credentials }).unwrap()
}

fn healthy(what: &str) -> Response<Body> {
    match what {
        "GET /gossip" => json(include_str!("../fixtures/recorded/gossip-23.10.5.json")),
        "GET /health/live" => status(204),
        "GET /info/options" => json(r#"[{"name":"ClusterSize","value":"3"}]"#),
        "GET /stats" => json(r#"{"proc": {"startTime": "2026-12-20T05:32:52.2756328Z", "id": 7}, "sys": {}}"#),
        "GET /stats/replication" => json(include_str!("../fixtures/recorded/replication-23.10.5.json")),
        "POST /admin/node/priority/-1" | "POST /admin/node/resign" => status(200),
        _ => status(404),
    }
}

#[tokio::test]
async fn credentials_are_sent_only_to_endpoints_that_need_them() {
    let (node, seen) = serve(healthy).await;
    let admin = admin();

    let view = admin.gossip(&node).await.unwrap();
    assert_eq!(view.own().unwrap().state, NodeState::Follower);
    assert!(admin.live(&node).await.unwrap());
    assert_eq!(admin.cluster_size(&node).await.unwrap(), Some(3));
    assert_eq!(admin.replication(&node).await.unwrap().len(), 3);
    let started = "2026-12-20T05:32:52.2756328Z".parse().unwrap();
    assert_eq!(admin.process_start(&node).await.unwrap(), Some(started));
    admin.set_priority(&node, -1).await.unwrap();
    admin.resign(&node).await.unwrap();

    // `admin:s3cret` in Base64.
    let basic = Some("Basic YWRtaW46czNjcmV0".to_owned());
    let seen: Vec<(String, Option<String>)> =
        seen.lock().unwrap().iter().map(|r| (r.method_and_path.clone(), r.authorization.clone())).collect();

    let expected = [
        ("GET /gossip", None),
        ("GET /health/live", None),
        ("GET /info/options", basic.clone()),
        ("GET /stats/replication", basic.clone()),
        ("GET /stats", basic.clone()),
        ("POST /admin/node/priority/-1", basic.clone()),
        ("POST /admin/node/resign", basic),
    ];
    assert_eq!(seen, expected.map(|(request, authorization)| (request.to_owned(), authorization)));
}

#[tokio::test]
async fn database_disk_is_read_from_stats_when_reported() {
    fn stats(recorded: &str) -> Response<Body> {
        let recorded: serde_json::Value = serde_json::from_str(recorded).unwrap();
        json(&recorded["body"].to_string())
    }
    let disk_with = |available| Disk::new("/var/lib/eventstore", 3_145_728_000, available);
    type Answer = fn(&str) -> Response<Body>;

    let rows: [(Answer, Option<Disk>); 8] = [
        (|_| stats(include_str!("../fixtures/recorded/stats-23.10.5.json")), disk_with(3_145_572_352)),
        (|_| stats(include_str!("../fixtures/recorded/stats-24.10.14.json")), disk_with(2_877_132_800)),
        // The server could not determine its disk.
        (
            |_| {
                json(
                    r#"{"sys": {"drive": {"Unknown": {"availableBytes": 0, "totalBytes": 0, "usage": 0, "usedBytes": 0}}}}"#,
                )
            },
            None,
        ),
        (|_| json(r#"{"sys": {"freeMem": 7}}"#), None),
        (|_| json(r#"{"sys": {"drive": {"/": {"totalBytes": "8 GB"}}}}"#), None),
        (|_| json("<html>"), None),
        (|_| status(401), None),
        (|_| status(404), None),
    ];

    for (n, (answer, disk)) in rows.into_iter().enumerate() {
        let (node, _) = serve(answer).await;
        assert_eq!(admin().disk(&node).await, Ok(disk), "response {n}");
    }
}

/// A missing start time is not an error. An unavailable node is an error, so that the caller retries.
#[tokio::test]
async fn missing_process_start_time_is_not_an_error() {
    let without_start_time: [fn(&str) -> Response<Body>; 8] = [
        |_| status(401),
        |_| status(403),
        |_| status(404),
        |_| json("{}"),
        |_| json(r#"{"proc": {"id": 7}}"#),
        |_| json(r#"{"proc": {"startTime": 1766208772}}"#),
        |_| json(r#"{"proc": {"startTime": "a while ago"}}"#),
        |_| json("<html>"),
    ];

    for (n, answer) in without_start_time.into_iter().enumerate() {
        let (node, _) = serve(answer).await;
        assert_eq!(admin().process_start(&node).await, Ok(None), "response {n}");
    }

    let (node, _) = serve(|_| status(503)).await;
    assert!(matches!(admin().process_start(&node).await, Err(NodeError::Status { status: 503, .. })));
}

#[tokio::test]
async fn admin_calls_fall_back_to_grpc_when_http_routes_are_disabled() {
    let (node, seen) = serve(|what| match what {
        "POST /event_store.client.operations.Operations/SetNodePriority" => grpc_with_trailers(0),
        "POST /event_store.client.operations.Operations/ResignNode" => grpc(0, ""),
        _ => status(404),
    })
    .await;

    let admin = admin();
    admin.set_priority(&node, -1).await.unwrap();
    admin.resign(&node).await.unwrap();
    let seen = seen.lock().unwrap().clone();

    // Each call tries HTTP first, and then gRPC.
    let grpc_priority = &seen[1];
    let grpc_resign = &seen[3];

    // Field 1, the varint of −1 in ten bytes, behind the five-byte prefix.
    assert_eq!(grpc_priority.body, [&[0, 0, 0, 0, 11, 8][..], &[0xff; 9], &[1]].concat());
    assert_eq!(grpc_resign.body, [0; 5]);
    assert!(seen.iter().all(|request| request.authorization.is_some()));
    assert_eq!(admin.cluster_size(&node).await.unwrap(), None, "without /info/options the size is unknown");
}

#[tokio::test]
async fn http_and_grpc_errors_map_to_status_codes() {
    // gRPC's status 7 is PERMISSION_DENIED, and 16 is UNAUTHENTICATED.
    let (node, _) = serve(|what| match what {
        "POST /event_store.client.operations.Operations/ResignNode" => grpc(7, "Access Denied"),
        "POST /event_store.client.operations.Operations/SetNodePriority" => grpc_with_trailers(16),
        "POST /admin/node/priority/5" | "GET /stats/replication" => status(401),
        "GET /health/live" => status(503),
        "GET /gossip" => json("{}"),
        "GET /info/options" => status(307),
        _ => status(404),
    })
    .await;
    let admin = admin();

    let code = |e: NodeError| match e {
        NodeError::Status { status, .. } => status,
        NodeError::Refused { .. } | NodeError::TimedOut { .. } | NodeError::Tls { .. } | NodeError::Other { .. } => {
            panic!("{e}")
        }
    };

    assert_eq!(code(admin.resign(&node).await.unwrap_err()), 403);
    assert_eq!(code(admin.set_priority(&node, 0).await.unwrap_err()), 401);
    assert_eq!(code(admin.set_priority(&node, 5).await.unwrap_err()), 401);
    assert_eq!(code(admin.replication(&node).await.unwrap_err()), 401);
    assert_eq!(code(admin.cluster_size(&node).await.unwrap_err()), 307, "a redirect is not followed");
    assert!(!admin.live(&node).await.unwrap());

    let error = admin.gossip(&node).await.unwrap_err();
    assert!(matches!(&error, NodeError::Other { .. }), "{error}");
    assert!(!error.to_string().contains("s3cret"));
}

#[tokio::test]
async fn a_closed_port_is_refused() {
    // No other test listens on this address, so the port stays closed.
    let listener = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
    let node = Address::new("127.0.0.2", listener.local_addr().unwrap().port());
    drop(listener);

    let admin = admin();
    assert_eq!(admin.gossip(&node).await.unwrap_err(), NodeError::Refused { node: node.clone() });
    assert_eq!(admin.resign(&node).await.unwrap_err(), NodeError::Refused { node });
}

#[tokio::test]
async fn a_frozen_node_times_out() {
    // The kernel accepts connections into the backlog, but nothing responds.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    let admin = admin();

    let started = Instant::now();
    let error = admin.set_priority(&node, -1).await.unwrap_err();
    assert_eq!(error, NodeError::TimedOut { node, after_ms: 3000 });
    assert!(started.elapsed() < Duration::from_secs(6), "HTTP and the gRPC fallback share one timeout");
}

#[tokio::test]
async fn non_http_server_is_reported_as_another_error() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::io::AsyncWriteExt::write_all(&mut stream, b"220 mail\r\n").await.unwrap();
        }
    });

    let error = admin().gossip(&node).await.unwrap_err();
    assert!(matches!(error, NodeError::Other { .. }), "{error}");
}

/// The HTTP library reports a TLS mismatch only as "received corrupt message" or "invalid HTTP version".
#[tokio::test]
async fn tls_mismatch_error_names_the_setting_to_change() {
    let (plain, _) = serve(healthy).await;
    let certificates = Certificates::make(&[vec!["127.0.0.1".to_owned()]]).unwrap();
    let (_wire, secure) = {
        let mut world = crate::support::config(crate::support::VERSION);
        world.voters = 1;
        world.replicas = 0;
        world.names = vec!["n".into()];
        world.addresses = world.addresses[..1].to_vec();
        let addresses = world.addresses.clone();
        let options = Options { security: Some(Security::new(certificates, vec![])), atom_pub: false };
        (serve_nodes(SimWorld::new(World::new(world)), options).await.unwrap(), addresses[0].clone())
    };

    for (node, tls, message) in [
        (&plain, true, "the node does not use TLS; set `clusters.NAME.tls` to false in the configuration"),
        (
            &secure,
            false,
            "the node requires TLS, but was called without it; set `clusters.NAME.tls` to true in the configuration",
        ),
    ] {
        let admin = HttpAdmin::new(AdminConfig { tls, ca_file: None, credentials: None }).unwrap();
        let found = message.to_owned();
        assert_eq!(admin.gossip(node).await, Err(NodeError::Tls { node: node.clone(), found: found.clone() }));
        assert_eq!(admin.resign(node).await, Err(NodeError::Tls { node: node.clone(), found }));

        let connection = format!("esdb://{node}?tls={tls}");
        let log = EventStoreLog::new(StoreConfig { connection, ..StoreConfig::default() }).unwrap();
        let error = log.read_last(&"x".into()).await.unwrap_err().to_string();
        assert!(error.contains(&format!("set ?tls={} in the event store's connection string", !tls)), "{error}");
    }
}

#[tokio::test]
async fn endless_response_is_cut_off_at_the_size_limit() {
    let (node, _) = serve(|_| {
        let endless = futures::stream::repeat_with(|| Ok::<_, std::io::Error>(vec![b' '; 1 << 20]));
        Response::builder().body(Body::from_stream(endless)).unwrap()
    })
    .await;
    match admin().gossip(&node).await {
        Err(NodeError::Other { found, .. }) => {
            assert!(found.starts_with("the response exceeds the limit of"), "{found}")
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn names_resolve() {
    let admin = admin();
    assert_eq!(admin.resolve("10.1.2.3").await.unwrap(), ["10.1.2.3".parse::<std::net::IpAddr>().unwrap()]);
    assert!(!admin.resolve("localhost").await.unwrap().is_empty());
    let error = admin.resolve("no-such-host.invalid").await.unwrap_err();
    assert!(matches!(error, NodeError::Other { .. }), "{error}");
}

#[test]
fn missing_ca_file_is_named_in_the_error() {
    let config = AdminConfig { tls: true, ca_file: Some("/no/such/ca.pem".into()), credentials: None };
    let error = HttpAdmin::new(config).unwrap_err();
    assert!(error.to_string().contains("/no/such/ca.pem"), "{error}");
}

#[tokio::test]
async fn subscription_groups_are_read_as_recorded_and_only_404_means_none() {
    let (node, _) = serve(|_| json(include_str!("../fixtures/recorded/subscriptions-26.0.3.json"))).await;
    let groups = admin().subscription_groups(&node).await.unwrap();
    assert_eq!(groups["$all::js-all"], 1, "{groups:?}");
    assert_eq!(groups["js-orders::js-unused"], 0, "{groups:?}");

    let (node, _) = serve(|_| status(404)).await;
    assert_eq!(admin().subscription_groups(&node).await, Ok([].into()));

    let (electing, _) = serve(|_| Response::builder().status(503).body(Body::from("[]")).unwrap()).await;
    assert!(matches!(admin().subscription_groups(&electing).await, Err(NodeError::Status { status: 503, .. })));
}
