//! Checks that a secure simulated cluster responds like the recorded one: TLS, authentication and authorization.
#![allow(clippy::wildcard_enum_match_arm, reason = "any unexpected variant fails the test")]

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use esdb_rollout::sim::model::Reachability;
use esdb_rollout::sim::wire::Hardening;
use esdb_rollout::sim::wire::proto::event_store::client::{StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid};
use esdb_rollout::sim::wire::proto::gossip::gossip_client::GossipClient;
use esdb_rollout::sim::wire::proto::operations::SetNodePriorityReq;
use esdb_rollout::sim::wire::proto::operations::operations_client::OperationsClient;
use esdb_rollout::sim::wire::proto::streams::streams_client::StreamsClient;
use esdb_rollout::sim::wire::proto::streams::*;
use futures::stream;
use serde_json::{Map, Value, json};
use tonic::transport::{Certificate, Channel, ClientTlsConfig};
use tonic::{Code, Request, Status};
use uuid::Uuid;

use crate::support::recorded::{GRPC_SECURE, HTTP_SECURE, Recording, without_its_id};
use crate::support::{Cluster, PATIENCE, config};

async fn secure() -> (Cluster, String) {
    hardened(Hardening::default()).await
}

pub(crate) async fn install_tls_provider() {
    // tonic needs a process-wide rustls provider. The first client of the `eventstore` crate installs one, and every
    // client of the other tests would panic if it found one there.
    drop(eventstore::Client::new("esdb://127.0.0.1:1?tls=false".parse().unwrap()).unwrap());
    while tokio_rustls::rustls::crypto::CryptoProvider::get_default().is_none() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

async fn hardened(hardening: Hardening) -> (Cluster, String) {
    install_tls_provider().await;
    let names = |_| vec!["127.0.0.1".to_owned()];
    let (cluster, ca) = Cluster::start_hardened(config("23.10.5.0"), names, hardening).await;
    cluster.until("a leader", |w| w.leader().is_some()).await;
    (cluster, ca)
}

/// Returns the `Authorization` header for a caller named in the recordings.
fn authorization(caller: &str) -> Option<String> {
    let (user, password) = match caller {
        "anonymous" => return None,
        "admin" => ("admin", "changeit"),
        "ops" => ("ops", "changeit"),
        "worker" => ("worker", "W0rker-secret"),
        "wrong password" => ("admin", "wrong"),
        "unknown user" => ("nobody", "changeit"),
        other => panic!("{other} is unknown"),
    };
    Some(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
}

fn request<T>(caller: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(line) = authorization(caller) {
        request.metadata_mut().insert("authorization", line.parse().expect("ASCII"));
    }
    request
}

pub(crate) async fn channel(cluster: &Cluster, ca: &str, n: usize) -> Channel {
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
    let channel = Channel::from_shared(cluster.https(n, "")).expect("an address").tls_config(tls).expect("TLS");
    channel.connect().await.expect("a connection")
}

fn name(stream: &str) -> Option<StreamIdentifier> {
    Some(StreamIdentifier { stream_name: stream.as_bytes().to_vec() })
}

#[expect(clippy::disallowed_methods, reason = "a client's own id")]
fn append_messages(stream: &str, event_type: &str, data: &str) -> Vec<AppendReq> {
    use append_req::{Content, Options, ProposedMessage, options::ExpectedStreamRevision};
    let content_type = if event_type == "$>" { "application/octet-stream" } else { "application/json" };
    let options = Content::Options(Options {
        stream_identifier: name(stream),
        expected_stream_revision: Some(ExpectedStreamRevision::Any(())),
    });

    let message = Content::ProposedMessage(ProposedMessage {
        id: Some(WireUuid { value: Some(wire_uuid::Value::String(Uuid::new_v4().to_string())) }),
        metadata: BTreeMap::from([
            ("type".to_owned(), event_type.to_owned()),
            ("content-type".to_owned(), content_type.to_owned()),
        ]),
        custom_metadata: Vec::new(),
        data: data.as_bytes().to_vec(),
    });
    [options, message].into_iter().map(|content| AppendReq { content: Some(content) }).collect()
}

async fn append(channel: &Channel, caller: &str, stream: &str, event_type: &str, data: &str) -> Result<Value, Status> {
    let messages = stream::iter(append_messages(stream, event_type, data));
    let answer = StreamsClient::new(channel.clone()).append(request(caller, messages)).await?;
    match answer.into_inner().result.expect("a result") {
        append_resp::Result::Success(append_resp::Success {
            current_revision_option: Some(append_resp::success::CurrentRevisionOption::CurrentRevision(n)),
            ..
        }) => Ok(json!({"ok": {"current_revision": n.to_string()}})),
        other => panic!("unexpected {other:?}"),
    }
}

/// The options of [`read`].
fn read_options(stream: Option<&str>, count: u64) -> read_req::Options {
    use read_req::options::*;
    let prefix = filter_options::Expression { regex: String::new(), prefix: vec!["clusterUpdate-".to_owned()] };
    read_req::Options {
        stream_option: Some(match stream {
            Some(stream) => StreamOption::Stream(StreamOptions {
                stream_identifier: name(stream),
                revision_option: Some(stream_options::RevisionOption::Start(())),
            }),
            None => StreamOption::All(AllOptions { all_option: Some(all_options::AllOption::Start(())) }),
        }),
        read_direction: ReadDirection::Forwards.into(),
        resolve_links: false,
        count_option: Some(match count {
            0 => CountOption::Subscription(SubscriptionOptions {}),
            count => CountOption::Count(count),
        }),
        filter_option: Some(match count {
            0 => FilterOption::Filter(FilterOptions {
                filter: Some(filter_options::Filter::StreamIdentifier(prefix)),
                window: Some(filter_options::Window::Max(32)),
                checkpoint_interval_multiplier: 1,
            }),
            _ => FilterOption::NoFilter(()),
        }),
        uuid_option: Some(UuidOption { content: Some(uuid_option::Content::String(())) }),
        control_option: None,
    }
}

/// Reads up to `count` events from a stream, or from `$all` if `stream` is `None`. A count of 0 subscribes instead.
async fn read(channel: &Channel, caller: &str, stream: Option<&str>, count: u64) -> Result<Value, Status> {
    let options = read_options(stream, count);
    let answer = StreamsClient::new(channel.clone()).read(request(caller, ReadReq { options: Some(options) })).await?;
    let mut messages = answer.into_inner();
    let mut kinds = Vec::new();

    // A call that goes idle without ending is a subscription.
    let open = loop {
        let Ok(next) = tokio::time::timeout(Duration::from_millis(250), messages.message()).await else { break true };
        let Some(message) = next? else { break false };
        kinds.push(match message.content.expect("content") {
            read_resp::Content::Event(_) => "event",
            read_resp::Content::Confirmation(_) => "confirmation",
            read_resp::Content::CaughtUp(_) => "caught_up",
            read_resp::Content::Checkpoint(_) => "checkpoint",
            other => panic!("unexpected {other:?}"),
        });
    };

    // The recording has the number of messages, and the kinds of the first two.
    let number = kinds.len();
    kinds.truncate(2);
    let mut shown = json!({"out": kinds, "count": number});
    if open {
        shown["open"] = true.into();
        // The number of checkpoints depends on the rest of the log.
        shown["count"] = Value::Null;
    }
    Ok(shown)
}

/// Makes a unary call to a service that is not simulated, and returns its status.
async fn status_of(http: &reqwest::Client, cluster: &Cluster, caller: &str, method: &str) -> Result<Value, Status> {
    let mut call = http
        .post(cluster.https(cluster.leader(), &format!("/event_store.client.{method}")))
        .version(reqwest::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(vec![0; 5]);

    if let Some(line) = authorization(caller) {
        call = call.header("authorization", line);
    }

    let answer = call.send().await.expect("a response");
    let mut status = Status::from_header_map(answer.headers()).expect("a status");
    if let Some(value) = answer.headers().get("exception") {
        status.metadata_mut().insert("exception", value.to_str().expect("ASCII").parse().expect("ASCII"));
    }
    Err(status)
}

/// Converts an error from the simulator to the recorder's format.
fn refused(error: &Status) -> Value {
    let mut trailers = Map::new();
    for key in ["exception", "leader-endpoint-host", "leader-endpoint-port"] {
        if let Some(value) = error.metadata().get(key) {
            trailers.insert(key.to_owned(), value.to_str().expect("ASCII").into());
        }
    }
    json!({"code": i32::from(error.code()), "details": error.message(), "trailers": trailers})
}

fn client(ca: &str) -> reqwest::Client {
    let ca = reqwest::Certificate::from_pem(ca.as_bytes()).expect("a certificate");
    let builder = reqwest::Client::builder().tls_certs_only([ca]);
    builder.timeout(PATIENCE).build().expect("a client")
}

/// The recorded response to a gRPC call, with the address of the simulated leader, and without the length of a
/// subscription.
fn expected_response(recording: &Recording, cluster: &Cluster) -> Value {
    let mut expected = recording.clone();
    expected.remove("case");
    expected.remove("as");

    if expected.contains_key("open") {
        expected.insert("count".to_owned(), Value::Null);
    }

    if let Some(trailers) = expected.get_mut("trailers")
        && trailers.get("leader-endpoint-host").is_some()
    {
        let leader = &cluster.addresses[cluster.leader()];
        trailers["leader-endpoint-host"] = leader.host.as_str().into();
        trailers["leader-endpoint-port"] = leader.port.to_string().into();
    }
    Value::Object(expected)
}

#[tokio::test]
async fn grpc_authorization_matches_the_recording() {
    const STREAM: &str = "clusterUpdate-95aa05cd-180d-4c86-bd47-2025b645afed";
    const CATEGORY: &str = "$ce-clusterUpdate";
    const ANYBODY_READS: &str = r#"{"$acl":{"$r":"$all"}}"#;
    const WORKER_READS: &str = r#"{"$acl":{"$r":["worker","$admins"]}}"#;
    const WORKER_ONLY: &str = r#"{"$acl":{"$r":["worker","$admins"],"$w":["worker","$admins"],"$d":"$admins","$mr":"$admins","$mw":"$admins"}}"#;

    let (cluster, ca) = secure().await;
    let http = client(&ca);
    let leader = channel(&cluster, &ca, cluster.leader()).await;
    let follower = channel(&cluster, &ca, cluster.follower()).await;
    let replica = channel(&cluster, &ca, cluster.replica()).await;

    // The simulator does not run the category projection, so the test writes its ACL and links itself.
    append(&leader, "admin", &format!("$${CATEGORY}"), "$metadata", ANYBODY_READS).await.expect("metadata");

    let mut replayed = 0;
    for recording in GRPC_SECURE.lines() {
        let case = recording["case"].as_str().expect("a case");
        let caller = recording["as"].as_str().expect("a caller");
        if GRPC_SECURE.excuse(&recording).is_some() {
            continue;
        }

        let metadata = format!("$${STREAM}");
        // A repeated case has a prefix, as in "after …: read $all".
        let what = match case.split_once(": ") {
            Some((when, what)) if when.starts_with("after") => what,
            _ => case,
        };

        let answer = match what {
            "append clusterUpdate-…" => append(&leader, caller, STREAM, "t", "{}").await,
            "append $system" => append(&leader, caller, "$system-of-a-test", "t", "{}").await,
            "append over replica, with user, no requires-leader" => append(&replica, caller, STREAM, "t", "{}").await,
            "append over follower, with user, no requires-leader" => append(&follower, caller, STREAM, "t", "{}").await,
            "write metadata $$clusterUpdate-…" => append(&leader, caller, &metadata, "$metadata", "{}").await,
            "write ACL of $all ($$$all): $r worker" => {
                append(&leader, caller, "$$$all", "$metadata", WORKER_READS).await
            }
            "write ACL of stream: only worker and $admins" => {
                append(&leader, caller, &metadata, "$metadata", WORKER_ONLY).await
            }
            "read clusterUpdate-…" => read(&leader, caller, Some(STREAM), 5).await,
            "read $ce-clusterUpdate" => read(&leader, caller, Some(CATEGORY), 5).await,
            "read $all" => read(&leader, caller, None, 2).await,
            "subscribe $all, prefix filter" => read(&leader, caller, None, 0).await,
            "SetNodePriority 0 on follower" => {
                let message = request(caller, SetNodePriorityReq { priority: 0 });
                let answer = OperationsClient::new(follower.clone()).set_node_priority(message).await;
                answer.map(|_| json!({"ok": {}}))
            }
            "ResignNode on follower" => {
                let answer = OperationsClient::new(follower.clone()).resign_node(request(caller, ())).await;
                answer.map(|_| json!({"ok": {}}))
            }
            "Gossip read" => {
                let answer = GossipClient::new(leader.clone()).read(request(caller, ())).await;
                answer.map(|a| json!({"ok": {"members": a.into_inner().members.len()}}))
            }
            "projection create" => status_of(&http, &cluster, caller, "projections.Projections/Create").await,
            "projection state" => status_of(&http, &cluster, caller, "projections.Projections/State").await,
            "persistent subscription create" => {
                status_of(&http, &cluster, caller, "persistent_subscriptions.PersistentSubscriptions/Create").await
            }
            other => panic!("neither replayed nor excused: {other} as {caller}"),
        };

        let appended_on_leader = what.starts_with("append clusterUpdate") && answer.is_ok();
        if appended_on_leader || what.starts_with("append over follower") {
            append(&leader, "admin", CATEGORY, "$>", &format!("0@{STREAM}")).await.expect("a link");
        }

        let shown = answer.unwrap_or_else(|error| refused(&error));
        assert_eq!(shown, expected_response(&recording, &cluster), "{case} as {caller}");
        replayed += 1;
    }

    assert_eq!(replayed, 104, "all recordings except the listed exceptions");
    cluster.wire.shutdown().await;
}

/// Returns the distinct keys of pretty-printed JSON, in order of first appearance.
fn keys(body: &str) -> Vec<&str> {
    let mut seen = Vec::new();
    for (key, _) in body.lines().filter_map(|line| line.split_once("\":")) {
        if !seen.contains(&key) {
            seen.push(key);
        }
    }
    seen
}

/// Sends a recorded request to a node. A restarted node refuses connections until it has bound its port again.
async fn send_recorded(
    http: &reqwest::Client,
    cluster: &Cluster,
    node: usize,
    recording: &Recording,
) -> reqwest::Response {
    let case = recording["case"].as_str().expect("a case");
    let (method, path) = recording["request"].as_str().and_then(|r| r.split_once(' ')).expect("a request");

    let mut tries = 0;
    loop {
        let mut request = http.request(method.parse().expect("a method"), cluster.https(node, path));
        for (key, value) in recording["requestHeaders"].as_object().expect("headers") {
            request = request.header(key, value.as_str().expect("text"));
        }
        match request.send().await {
            Ok(response) => return response,
            Err(error) if error.is_connect() && tries < 50 => {
                tries += 1;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(error) => panic!("{case}: {error:?}"),
        }
    }
}

fn assert_headers_match(case: &str, ours: &reqwest::header::HeaderMap, recorded: &Map<String, Value>) {
    assert_eq!(ours.contains_key("www-authenticate"), recorded.contains_key("WWW-Authenticate"), "{case}");

    for (key, value) in recorded.iter().filter(|(key, _)| *key != "Content-Length") {
        let our_value = ours.get(key).map(|v| v.to_str().expect("ASCII"));
        if key == "ETag" {
            // The ETag consists of a position and a hash, and both differ between clusters.
            let is_tag = |text: &str| text.trim_matches('"').split(';').all(|n| n.parse::<u64>().is_ok());
            assert!(our_value.is_some_and(is_tag), "{case}: {our_value:?}");
            assert!(value.as_str().is_some_and(is_tag), "{case}: {value}");
        } else {
            assert_eq!(our_value, value.as_str(), "{case}: {key}");
        }
    }
}

/// Compares the keys of a JSON body, and the whole text of any other.
fn assert_bodies_match(case: &str, ours: &str, recorded: &str) {
    let is_nonempty_json = recorded.starts_with(['{', '[']) && recorded.len() > 2;
    if is_nonempty_json {
        // The recorder truncated long bodies.
        let is_whole = serde_json::from_str::<Value>(recorded).is_ok();
        let compared = if is_whole { usize::MAX } else { keys(recorded).len() };
        assert_eq!(keys(ours).into_iter().take(compared).collect::<Vec<_>>(), keys(recorded), "{case}");
    } else {
        assert_eq!(without_its_id(ours), without_its_id(recorded), "{case}");
    }

    if case.starts_with("info") {
        let authentication = |text: &str| serde_json::from_str::<Value>(text).ok().map(|v| v["authentication"].clone());
        assert_eq!(authentication(ours), authentication(recorded), "{case}");
    }

    if case.starts_with("gossip, a") {
        for line in ["\"internalTcpPort\": 0,", "\"externalTcpPort\": 0,", "\"externalSecureTcpPort\": 1113,"] {
            assert!(ours.contains(line), "{case}: {line}");
            assert!(recorded.contains(line), "{case}: {line}");
        }
    }
}

#[tokio::test]
async fn http_authorization_matches_the_recording() {
    let (cluster, ca) = secure().await;
    cluster.until("a live follower", |w| (0..4).all(|n| w.live(n))).await;
    let http = client(&ca);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let replica = cluster.replica();
    let mut replayed = 0;

    for recording in HTTP_SECURE.lines() {
        let case = recording["case"].as_str().expect("a case");
        if HTTP_SECURE.excuse(&recording).is_some() {
            continue;
        }

        // Before these two cases, the recorded cluster lost its leader, and then the follower was restarted.
        if case == "leaderless node: gossip with admin" {
            for n in (0..3).filter(|&n| n != follower) {
                cluster.world.with(|w| w.shutdown(n));
            }
            cluster.until("no leader", |w| w.leader().is_none()).await;
        }

        if case == "restarted leaderless node: gossip anonymous" {
            let generation_at_exit = cluster.world.with(|w| {
                w.kill(follower);
                w.process_generation(follower)
            });
            cluster
                .until("a new process responds", |w| {
                    let has_restarted = w.process_generation(follower) > generation_at_exit;
                    has_restarted && w.reachability(follower) == Reachability::Answers
                })
                .await;
        }

        let node = if case.starts_with("replica") {
            replica
        } else if case.starts_with("stats replication") {
            leader
        } else {
            follower
        };
        let response = send_recorded(&http, &cluster, node, &recording).await;

        assert_eq!(u64::from(response.status().as_u16()), recording["status"].as_u64().expect("a status"), "{case}");
        assert_headers_match(case, response.headers(), recording["headers"].as_object().expect("headers"));
        let body = response.text().await.expect("a body");
        assert_bodies_match(case, &body, recording["body"].as_str().expect("a body"));
        replayed += 1;
    }

    assert_eq!(replayed, 44, "all recordings except the listed exceptions");
    cluster.wire.shutdown().await;
}

#[tokio::test]
async fn a_grpc_content_type_does_not_change_the_permissions_of_an_http_route() {
    let (cluster, ca) = secure().await;
    let response = client(&ca)
        .post(cluster.https(cluster.follower(), "/admin/node/priority/1"))
        .header("authorization", authorization("worker").expect("credentials"))
        .header("content-type", "application/grpc")
        .send()
        .await
        .expect("a response");

    assert_eq!(response.status().as_u16(), 401);
    cluster.wire.shutdown().await;
}

/// Checks each user's permissions on each kind of node, with default and with hardened server options.
#[tokio::test]
async fn permissions_match_the_recording_on_default_and_hardened_servers() {
    let as_recorded = Hardening { gossip_for_users_alone: true, no_admin_page: true, no_gossip_on_http: false };
    for (options, hardening) in [("default", Hardening::default()), ("hardened", as_recorded)] {
        let (cluster, ca) = hardened(hardening).await;
        cluster.until("all are live", |w| (0..4).all(|n| w.live(n))).await;
        let http = client(&ca);
        let mut replayed = 0;

        for line in include_str!("../fixtures/recorded/23.10.5/rights.jsonl").lines() {
            let recorded: Value = serde_json::from_str(line).expect("JSON");
            let text = |key: &str| recorded[key].as_str().expect("text");
            if text("options") != options {
                continue;
            }

            let node = match text("node") {
                "leader" => cluster.leader(),
                "follower" => cluster.follower(),
                _ => cluster.replica(),
            };

            let caller = match text("user") {
                "in no group" => "worker",
                "in $ops" => "ops",
                other => other,
            };
            let (method, path) = text("request").split_once(' ').expect("a request");
            let mut request = http.request(method.parse().expect("a method"), cluster.https(node, path));
            if let Some(line) = authorization(caller) {
                request = request.header("authorization", line);
            }

            let answer = request.send().await.expect("a response");
            assert_eq!(json!(answer.status().as_u16()), recorded["status"], "{line}");

            if text("request") == "GET /stats" {
                // The recording contains only the process start time.
                let shape = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0");
                let ours = shape(&answer.text().await.expect("a body"));
                assert!(ours.starts_with(shape(text("body")).trim_end_matches('}')), "{line}\n{ours}");
            }
            replayed += 1;
        }

        assert_eq!(replayed, 108, "{options}");
        cluster.wire.shutdown().await;
    }
}

/// Follows `docs/how-to/database-user.md`. The responses are not recorded, and follow the server's source.
#[tokio::test]
async fn admins_manage_users_and_users_read_their_own_account() {
    const ADMIN: (&str, &str) = ("admin", "changeit");
    const OPS: (&str, &str) = ("ops", "changeit");
    const ADA: (&str, &str) = ("ada", "Ad4-secret");

    let (cluster, ca) = secure().await;
    let http = client(&ca);
    let at_leader = |path: &str| cluster.https(cluster.leader(), path);
    let at_follower = |path: &str| cluster.https(cluster.follower(), path);
    let send = async |(user, password): (&str, &str), request: reqwest::RequestBuilder| {
        request.basic_auth(user, Some(password)).send().await.expect("a response")
    };
    let create = |password: &str| {
        let user = json!({"LoginName": "ada", "FullName": "Ada", "Groups": ["$ops"], "Password": password});
        http.post(at_leader("/users/")).json(&user)
    };
    let change_groups = |path: &str| http.put(at_leader(path)).json(&json!({"FullName": "Ada", "Groups": ["team"]}));
    let operate = || http.get(at_follower("/info/options"));

    // Only an admin creates a user. A repetition succeeds if it has the same password.
    assert_eq!(send(OPS, create(ADA.1)).await.status(), 401);
    assert_eq!(send(ADMIN, create(ADA.1)).await.status(), 201);
    assert_eq!(send(ADMIN, create(ADA.1)).await.status(), 201);
    assert_eq!(send(ADMIN, create("another")).await.status(), 409);
    assert_eq!(send(ADA, operate()).await.status(), 200);

    // Only an admin changes the groups, and the new ones replace the old ones.
    assert_eq!(send(ADA, change_groups("/users/ada")).await.status(), 401);
    assert_eq!(send(ADMIN, change_groups("/users/nobody")).await.status(), 404);
    assert_eq!(send(ADMIN, change_groups("/users/ada")).await.status(), 200);
    assert_eq!(send(ADA, operate()).await.status(), 401);

    // Only an admin reads an account by its name.
    for (caller, path) in [(ADMIN, "/users/ada"), (ADA, "/users/$current")] {
        let account: Value = send(caller, http.get(at_follower(path))).await.json().await.expect("an account");
        assert_eq!(account["data"], json!({"loginName": "ada", "groups": ["team"], "disabled": false}), "{path}");
    }
    assert_eq!(send(ADA, http.get(at_follower("/users/ada"))).await.status(), 401);
    cluster.wire.shutdown().await;
}

/// An earlier response would reset the HTTP/2 stream, and a client may report that instead of the denial.
#[tokio::test]
async fn an_append_is_denied_only_after_its_request_has_ended() {
    let (cluster, ca) = secure().await;
    let mut streams = StreamsClient::new(channel(&cluster, &ca, cluster.leader()).await);

    for (caller, code) in [("worker", Code::PermissionDenied), ("wrong password", Code::Unauthenticated)] {
        let (sender, messages) = futures::channel::mpsc::unbounded();
        for message in append_messages("$system-of-a-test", "t", "{}") {
            sender.unbounded_send(message).expect("an open channel");
        }

        let mut call = std::pin::pin!(streams.append(request(caller, messages)));
        let early = tokio::time::timeout(Duration::from_millis(250), &mut call).await;
        assert!(early.is_err(), "{caller}: {early:?}");

        drop(sender);
        assert_eq!(call.await.expect_err("a denial").code(), code, "{caller}");
    }
    cluster.wire.shutdown().await;
}

/// A batch append to a stream without write permission gets an error response, and the call continues.
#[tokio::test]
async fn denied_batch_append_does_not_end_the_call() {
    let (cluster, ca) = secure().await;
    let leader = channel(&cluster, &ca, cluster.leader()).await;

    let batch = |stream: &str, id: u128| {
        use batch_append_req::{Options, ProposedMessage, options::ExpectedStreamPosition};
        let id = Some(WireUuid { value: Some(wire_uuid::Value::String(Uuid::from_u128(id).to_string())) });
        BatchAppendReq {
            correlation_id: id.clone(),
            options: Some(Options {
                stream_identifier: name(stream),
                expected_stream_position: Some(ExpectedStreamPosition::Any(())),
                deadline_option: None,
            }),
            proposed_messages: vec![ProposedMessage {
                id,
                metadata: BTreeMap::from([
                    ("type".to_owned(), "t".to_owned()),
                    ("content-type".to_owned(), "application/json".to_owned()),
                ]),
                custom_metadata: Vec::new(),
                data: b"{}".to_vec(),
            }],
            is_final: true,
        }
    };

    let requests = request("worker", stream::iter([batch("$system-of-a-test", 1), batch("orders-1", 2)]));
    let mut answers = StreamsClient::new(leader).batch_append(requests).await.expect("a call").into_inner();
    let mut codes = Vec::new();
    while let Some(answer) = answers.message().await.expect("a response") {
        codes.push(match answer.result.expect("a result") {
            batch_append_resp::Result::Error(e) => (e.code, e.message),
            batch_append_resp::Result::Success(_) => (0, String::new()),
        });
    }

    // 7 is gRPC's PERMISSION_DENIED.
    assert_eq!(codes, [(7, "AccessDenied".to_owned()), (0, String::new())]);
    cluster.wire.shutdown().await;
}

/// A client that does not trust the CA, or does not use TLS, cannot connect.
#[tokio::test]
async fn client_without_the_ca_or_tls_cannot_connect() {
    let (cluster, ca) = secure().await;
    let (other, other_ca) = Cluster::start_secure(config("23.10.5.0"), |_| vec!["127.0.0.1".to_owned()]).await;

    let error = client(&other_ca).get(cluster.https(0, "/gossip")).send().await.expect_err("another CA");
    assert!(format!("{error:?}").contains("InvalidCertificate"), "{error:?}");

    let error = client(&ca).get(cluster.http(0, "/gossip")).send().await.expect_err("no TLS");
    assert!(!error.is_timeout(), "{error:?}");

    let protocol = client(&ca).get(cluster.https(0, "/gossip")).send().await.expect("a response").version();
    assert_eq!(protocol, reqwest::Version::HTTP_2, "ALPN selects the preferred protocol");
    cluster.wire.shutdown().await;
    other.wire.shutdown().await;
}
